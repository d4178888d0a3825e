//! `quorate backup enable` and `disable`.

use super::archive::{Archive, POLL_INTERVAL};
use super::options::{Access, Context, read_trimmed};
use super::status;
use crate::api::repeated;
use quorate_archive::driver::{AUTHORITIES_LEN_MAX_BYTES, Destination, Environment};
use quorate_command::args::duration;
use quorate_command::confirmation::Confirmation;
use quorate_command::failure::Failure;
use quorate_health::NodeStatus;
use quorate_health::text::time;
use quorate_management::{BackupInfo, BackupRequest};
use quorate_types::GroupId;
use serde_json::json;
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Within this time, each node has tried the new settings, and reported the result.
const REPORT_TIME: Duration = Duration::from_secs(3);

/// Start backing up to a bucket or a directory, or change the settings
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate backup enable s3://backups/production --keep 7d
  quorate backup enable s3://backups/production --s3-endpoint https://s3.example.com --encryption-key-file backup.key
  quorate backup enable /mnt/backups

All nodes must see the same directory. The cluster stores the access key in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or in ~/.aws/credentials for AWS_PROFILE, unless it is temporary. Otherwise, each node uses its own environment, or the role of its instance or pod. Keep a copy of the key outside of the cluster.

Each call needs the key and the credentials again, and takes new snapshots.")]
pub(crate) struct Args {
    /// s3://BUCKET/PATH, or a directory
    url: String,
    /// For how long a moment can be restored; at least 30s [default: as before in this URL, or 7d]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    keep: Option<Duration>,
    /// Time between two snapshots of a causal or eventual keyspace; at most 20,000 can be kept
    /// [default: as before, or 1h]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    interval: Option<Duration>,
    /// Do not wait for the first snapshots
    #[arg(long)]
    no_wait: bool,
    /// Store no access key of this machine: each node uses its own environment or role
    #[arg(long)]
    node_credentials: bool,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    access: Access,
    /// Replace the key in this file by that of --encryption-key-file. The new one then restores all
    /// moments
    #[arg(long, value_name = "FILE", requires = "key_file")]
    old_encryption_key_file: Option<PathBuf>,
}

impl Args {
    pub(super) fn run(&self, context: &Context) -> Result<(), Failure> {
        let Context { runtime, api, .. } = context;
        let begun: BackupInfo = runtime.block_on(api.get("/v1/backup"))?;
        let mut destination = self.access.destination(&self.url)?;
        if destination.url.starts_with("s3://") {
            self.prepare_for_nodes(&mut destination)?;
        }
        if let Some(file) = self.old_encryption_key_file.as_deref() {
            destination.old_keys.push(read_trimmed(file)?);
        }
        if destination.key.as_ref().is_some_and(|key| destination.old_keys.contains(key)) {
            return Err(Failure::Usage(
                "the old and the new encryption key are the same".to_owned(),
            ));
        }

        let seconds = |time: Duration| u32::try_from(time.as_secs()).unwrap_or(u32::MAX);
        let keep_s = self.keep.map(seconds);
        let interval_s = self.interval.map(seconds);
        // A dry run finds the risks before anything changes.
        let request = BackupRequest { destination, keep_s, interval_s, dry_run: true };
        let risks = risks(&begun, &send(context, &request)?, &request);
        if !risks.is_empty() {
            self.confirmation.ask(&risks.join("\n"))?;
        }
        send(context, &BackupRequest { dry_run: false, ..request })?;

        let mut archive = Archive::open(context, None, None)?;
        let started = Instant::now();
        let mut is_done = self.no_wait;
        let mut is_announced = false;
        // The snapshots may be complete before a node reports a failure, so this waits for both.
        while !is_done || !self.no_wait && started.elapsed() < REPORT_TIME {
            std::thread::sleep(POLL_INTERVAL);
            archive.refresh()?;
            let list = runtime.block_on(repeated(async || api.list().await))?;
            is_done = list.keyspaces.iter().all(|keyspace| {
                let stored = archive.manifest.keyspace(GroupId(keyspace.id));
                stored.and_then(|stored| stored.snapshot_ms.min(stored.last_moment(i64::MAX)))
                    >= Some(begun.unix_ms)
            });

            if started.elapsed() < REPORT_TIME {
                continue;
            }
            if let Some(problem) = reported_failure(context) {
                return Err(Failure::new(format!(
                    "{problem} The backup is enabled, and the nodes keep trying"
                )));
            }
            if !is_done && !is_announced {
                is_announced = true;
                eprintln!(
                    "waiting for the first snapshots; the backup continues if you press Ctrl-C"
                );
            }
        }

        status::print(context, &archive, &[])
    }

    /// Adds the access key of this machine, and leaves out what the cluster cannot store.
    fn prepare_for_nodes(&self, destination: &mut Destination) -> Result<(), Failure> {
        // Such a file usually has all authorities of the system.
        if destination.authorities.take_if(|text| text.len() > AUTHORITIES_LEN_MAX_BYTES).is_some()
        {
            eprintln!(
                "warning: the cluster stores at most {} KiB of certificate authorities, so each node uses its own. Name a smaller file with --s3-cacert",
                AUTHORITIES_LEN_MAX_BYTES >> 10
            );
        }
        if self.node_credentials {
            return Ok(());
        }

        let found = Environment::of_process().credentials.map_err(|reason| {
            Failure::new(format!("{reason}. If the nodes have their own, use --node-credentials"))
        })?;
        // Temporary credentials would expire on the nodes.
        if let Some(lasting) = found.filter(|found| found.session_token.is_none()) {
            eprintln!("the cluster gets the access key {}", lasting.access_key_id);
            destination.access_key_id = Some(lasting.access_key_id);
            destination.secret_access_key = Some(lasting.secret_access_key);
        }
        Ok(())
    }
}

fn send(context: &Context, request: &BackupRequest) -> Result<BackupInfo, Failure> {
    let body = json!(request);
    context
        .runtime
        .block_on(repeated(async || context.api.send("/v1/backup/enable", Some(&body)).await))
}

/// The reasons to ask first. `stored` has the times that the new destination has had so far.
fn risks(running: &BackupInfo, stored: &BackupInfo, request: &BackupRequest) -> Vec<String> {
    let mut risks = Vec::new();
    let new_location = location(&request.destination.url, request.destination.endpoint.as_deref());
    let old_location = running.url.as_deref().map(|url| location(url, running.endpoint.as_deref()));
    let left_location = old_location.filter(|old| *old != new_location);
    if let Some(left) = &left_location {
        risks.push(format!(
            "This stops the backup in {left}. Its moments stay there, and a restore needs --from."
        ));
    }
    // The running backup refuses a request without its key, unless somebody has emptied its bucket.
    let is_another_backup = left_location.is_some() || stored.keep_s == 0;
    if is_another_backup && running.encrypted && request.destination.key.is_none() {
        risks.push("Unlike the present one, the new backup is not encrypted.".to_owned());
    }
    if let Some(keep_s) = request.keep_s.filter(|keep_s| *keep_s < stored.keep_s) {
        let [was, now] = [stored.keep_s, keep_s].map(|seconds| time(u64::from(seconds) * 1000));
        risks.push(format!(
            "This shortens the retention from {was} to {now}. The nodes delete older moments."
        ));
    }
    risks
}

/// Names a destination. Two S3 servers can have buckets with the same name.
fn location(url: &str, endpoint: Option<&str>) -> String {
    let url = url.trim_end_matches('/');
    match endpoint {
        Some(endpoint) => format!("{url} at {}", endpoint.trim_end_matches('/')),
        None => url.to_owned(),
    }
}

/// Why a node cannot store its part of the backup. A node that is merely behind reports nothing.
fn reported_failure(context: &Context) -> Option<String> {
    let statuses: Vec<NodeStatus> =
        context.runtime.block_on(context.api.get("/v1/statuses")).ok()?;
    let (node, error) =
        statuses.into_iter().find_map(|status| Some((status.name, status.backup?.error?)))?;
    Some(format!("The backup fails on {node}: {error}."))
}

/// Stop backing up all keyspaces. The objects stay, and nothing deletes them
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  quorate backup disable")]
pub(crate) struct Disable {
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Disable {
    pub(super) fn run(&self, context: &Context) -> Result<(), Failure> {
        let Context { runtime, api, .. } = context;
        let before: BackupInfo = runtime.block_on(api.get("/v1/backup"))?;
        if before.url.is_some() {
            let keyspaces = runtime.block_on(api.list())?.keyspaces.len();
            self.confirmation.ask(&format!(
                "This stops the backup of all {keyspaces} keyspaces. Later moments can never be restored."
            ))?;
        }
        runtime.block_on(repeated(async || {
            api.send::<BackupInfo>("/v1/backup/disable", Some(&json!({}))).await
        }))?;
        let text =
            before.url.as_ref().map_or("the cluster has no continuous backup".to_owned(), |url| {
                format!(
                    "the backup has stopped; its objects stay, and can be read with --from {url}"
                )
            });
        context.print(&text, &json!({ "url": before.url }))
    }
}

#[cfg(test)]
mod tests {
    use super::{BackupInfo, json, risks};

    #[test]
    fn another_server_or_an_emptied_bucket_is_another_backup() {
        let running = BackupInfo {
            url: Some("s3://b/p".to_owned()),
            endpoint: Some("https://one".to_owned()),
            encrypted: true,
            ..BackupInfo::default()
        };
        for (endpoint, key, keep_s, expect_move, expect_plain) in [
            (Some("https://one/"), Some("key"), 60, false, false),
            (Some("https://two"), Some("key"), 60, true, false),
            (None, None, 60, true, true),
            (Some("https://one"), None, 0, false, true),
        ] {
            let request =
                json!({ "destination": { "url": "s3://b/p/", "endpoint": endpoint, "key": key } });
            let stored = BackupInfo { keep_s, ..BackupInfo::default() };
            let text = risks(&running, &stored, &serde_json::from_value(request).unwrap()).concat();
            assert_eq!(
                text.contains("stops the backup in s3://b/p at https://one."),
                expect_move,
                "{text}"
            );
            assert_eq!(text.contains("not encrypted"), expect_plain, "{text}");
        }
    }
}
