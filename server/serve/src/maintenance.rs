//! Automatic maintenance by the leader, as flags and in a file. Names and meanings are etcd's, but
//! history is compacted by default.

use quorate_command::args::{Size, duration};
use quorate_command::failure::Failure;
use quorate_driver::{AutoCompaction, MaintenanceOptions, Quota};
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(clap::Args, Serialize, Deserialize, Clone, Debug, Default)]
#[serde(rename_all = "kebab-case")]
pub struct MaintenanceArgs {
    /// The `quota_bytes` of keyspaces with etcd keys that declare none; 0 means no limit [default:
    /// 0]
    #[arg(long, value_name = "SIZE")]
    pub quota_backend_bytes: Option<Size>,
    /// Compact history by age (`periodic`) or by number of revisions (`revision`) [default:
    /// periodic]
    #[arg(long, value_name = "MODE")]
    pub auto_compaction_mode: Option<String>,
    /// How much history to keep: a time such as 30m, or a number of hours or revisions; 0 turns
    /// compaction off and keeps everything [default: 1h, or 10000 revisions]
    #[arg(long, value_name = "TIME|NUMBER")]
    pub auto_compaction_retention: Option<String>,
    /// Copy the shards of a member to other members when it has not responded for this long; 0
    /// turns this off [default: 10m]
    #[arg(long, value_name = "TIME")]
    pub repair_after: Option<String>,
}

impl MaintenanceArgs {
    /// The node's options.
    ///
    /// # Errors
    /// A [`Failure`] that names the flag.
    pub fn options(&self) -> Result<MaintenanceOptions, Failure> {
        let len_bytes = self.quota_backend_bytes.map_or(0, |size| size.0);
        let mode = self.auto_compaction_mode.as_deref().unwrap_or("periodic");
        let default = if mode == "revision" { "10000" } else { "1h" };
        let retention = self.auto_compaction_retention.as_deref().unwrap_or(default);
        Ok(MaintenanceOptions {
            quota: Quota { len_bytes },
            auto_compaction: auto_compaction(mode, retention)?,
            repair_after: time_or_never(
                "--repair-after",
                self.repair_after.as_deref().unwrap_or("10m"),
            )?,
        })
    }
}

/// `None` for 0.
fn time_or_never(flag: &str, text: &str) -> Result<Option<Duration>, Failure> {
    let bad = |_| Failure::new(format!("{flag}: {text:?} is not a time, such as 10m, or 0"));
    let after = if text == "0" { Duration::ZERO } else { duration(text).map_err(bad)? };
    Ok(Some(after).filter(|after| !after.is_zero()))
}

fn auto_compaction(mode: &str, retention: &str) -> Result<AutoCompaction, Failure> {
    let number: Option<u64> = retention.parse().ok();
    let bad = |expected: &str| {
        Failure::new(format!("--auto-compaction-retention: {retention:?} is not {expected}"))
    };
    match mode {
        _ if number == Some(0) => Ok(AutoCompaction::Off),
        "revision" => {
            let retention = number.ok_or_else(|| bad("a number of revisions, such as 1000"))?;
            Ok(AutoCompaction::Revision { retention })
        }
        "periodic" => {
            let hours = |hours: u64| hours.checked_mul(3600).map(Duration::from_secs);
            let retention = number.map_or_else(|| duration(retention).ok(), hours);
            let retention =
                retention.ok_or_else(|| bad("a time, such as 30m, or a number of hours"))?;
            Ok(AutoCompaction::Periodic { retention })
        }
        _ => Err(Failure::new(format!(
            "--auto-compaction-mode: {mode:?} must be periodic or revision"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::{MaintenanceArgs, auto_compaction};
    use quorate_command::args::{flags, or};
    use quorate_driver::AutoCompaction;
    use std::time::Duration;

    #[test]
    fn flags_win_over_the_file() {
        let args = |text| toml::from_str::<MaintenanceArgs>(text).expect("valid");
        let file = args("quota-backend-bytes = 5\nauto-compaction-retention = \"1h\"");
        let both = or(&args("quota-backend-bytes = 0"), &file).expect("text and numbers");
        let shown = flags(&both).expect("text and numbers");
        assert_eq!(shown, ["--auto-compaction-retention=1h", "--quota-backend-bytes=0"]);
    }

    #[test]
    fn history_is_compacted_by_default() {
        let check = |settings: &str, expect| {
            let args: MaintenanceArgs = toml::from_str(settings).expect("valid");
            assert_eq!(args.options().ok().map(|options| options.auto_compaction), Some(expect));
        };
        check("", AutoCompaction::Periodic { retention: Duration::from_secs(3600) });
        check("auto-compaction-mode = 'revision'", AutoCompaction::Revision { retention: 10_000 });
        check("auto-compaction-retention = '0'", AutoCompaction::Off);
    }

    #[test]
    fn retentions() {
        let check = |mode: &str, retention: &str, expect: Option<AutoCompaction>| {
            assert_eq!(auto_compaction(mode, retention).ok(), expect, "{mode} {retention}");
        };
        let hours =
            |hours: u64| AutoCompaction::Periodic { retention: Duration::from_secs(hours * 3600) };
        check("periodic", "2", Some(hours(2)));
        check("periodic", "72h", Some(hours(72)));
        check("periodic", "0", Some(AutoCompaction::Off));
        check("revision", "1000", Some(AutoCompaction::Revision { retention: 1000 }));
        check("revision", "1h", None);
        check("periodic", "-1", None);
        check("hourly", "1", None);
    }
    #[test]
    fn a_negative_quota_is_none() {
        let args = MaintenanceArgs {
            quota_backend_bytes: Some(super::Size(0)),
            ..MaintenanceArgs::default()
        };
        assert_eq!(args.options().expect("a quota alone").quota.len_bytes, 0);
    }
}
