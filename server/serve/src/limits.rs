//! Limits for clients, as flags and in a file. Names and meanings are etcd's, where etcd has them.

use quorate_api::ServerOptions;
use quorate_command::args::{Size, duration};
use quorate_command::failure::Failure;
use quorate_driver::StorageOptions;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const SEGMENT_BYTES: std::ops::RangeInclusive<u64> = 64 << 10..=256 << 20;
/// etcd rejects shorter intervals.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);

#[derive(clap::Args, Serialize, Deserialize, Clone, Debug, Default)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct LimitArgs {
    /// Maximum size of a write request [default: 1.5mb]
    #[arg(long, value_name = "SIZE")]
    max_request_bytes: Option<Size>,
    /// Maximum number of comparisons, and of operations in each branch of a transaction [default:
    /// 128]
    #[arg(long, value_name = "N")]
    max_txn_ops: Option<usize>,
    /// Reject writes that add data while less than this is free on the disk [default: 256mb; on a
    /// smaller disk 5 %, but at least 128mb or a third]
    #[arg(long, value_name = "SIZE")]
    disk_reserve_bytes: Option<Size>,
    /// Maximum size of the log while it keeps entries for a member that catches up [default: 4gb]
    #[arg(long, value_name = "SIZE")]
    log_retention_bytes: Option<Size>,
    /// Size of write buffers and log segments, from 64kb to 256mb. Smaller ones need less memory
    /// and disk space, and more CPU time [default: 16mb]
    #[arg(long, value_name = "SIZE")]
    segment_bytes: Option<Size>,
    /// Interval between progress notifications for watchers without events, if they requested them
    /// [default: 10m]
    #[arg(long, value_name = "TIME")]
    watch_progress_notify_interval: Option<String>,
    /// Directory of the audit log [default: audit in the data directory]
    #[arg(long, value_name = "DIR")]
    pub(crate) audit_dir: Option<std::path::PathBuf>,
    /// Size of the audit log for each user and kind of event; 0 turns it off [default: 8mb]
    #[arg(long, value_name = "SIZE")]
    pub(crate) audit_bytes: Option<Size>,
}

impl LimitArgs {
    pub(crate) fn apply(&self, options: &mut ServerOptions) {
        options.max_request_len_bytes =
            self.max_request_bytes.map_or(options.max_request_len_bytes, |size| size.0 as usize);
        options.txn_operations_max = self.max_txn_ops.unwrap_or(options.txn_operations_max);
    }

    /// How the node uses its disk.
    ///
    /// # Errors
    /// A [`Failure`] that names the flag.
    pub(crate) fn storage(&self) -> Result<StorageOptions, Failure> {
        let default = StorageOptions::default();
        let segment_bytes = self.segment_bytes.map_or(default.segment_bytes, |size| size.0);
        if !SEGMENT_BYTES.contains(&segment_bytes) {
            let (min, max) = SEGMENT_BYTES.into_inner();
            return Err(Failure::Usage(format!(
                "--segment-bytes: {segment_bytes} must be from {min} to {max}"
            )));
        }
        let log_retention_bytes =
            self.log_retention_bytes.map_or(default.log_retention_bytes, |size| size.0);
        Ok(StorageOptions {
            reserve_bytes: self.disk_reserve_bytes.map(|size| size.0),
            segment_bytes,
            log_retention_bytes,
            ..default
        })
    }

    /// The interval of progress notifications, if it was set.
    ///
    /// # Errors
    /// A [`Failure`] that names the flag.
    pub(crate) fn watch_progress_interval(&self) -> Result<Option<Duration>, Failure> {
        let Some(text) = &self.watch_progress_notify_interval else { return Ok(None) };
        let interval = duration(text).ok().filter(|interval| *interval >= PROGRESS_INTERVAL_MIN);
        interval.map(Some).ok_or_else(|| {
            let flag = "--watch-progress-notify-interval";
            Failure::Usage(format!(
                "{flag}: {text:?} must be a time of at least 100ms, such as 10m"
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::LimitArgs;
    use quorate_api::ServerOptions;
    use std::time::Duration;

    #[test]
    fn what_was_given_counts() {
        let text = "max-txn-ops = 1000\nwatch-progress-notify-interval = \"1m\"";
        let args: LimitArgs = toml::from_str(text).expect("valid");
        let mut options = ServerOptions::default();
        args.apply(&mut options);
        assert_eq!((options.txn_operations_max, options.max_request_len_bytes), (1000, 3 << 19));
        assert_eq!(args.watch_progress_interval().ok(), Some(Some(Duration::from_secs(60))));
        let short: LimitArgs =
            toml::from_str("watch-progress-notify-interval = \"1ms\"").expect("valid");
        assert!(short.watch_progress_interval().is_err());
    }
}
