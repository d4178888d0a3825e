//! Checks that members catch up from the log on disk, and that a snapshot is not started again.

use super::nodes::{Addresses, Node, Setup, disk_len_bytes};
use super::wait::until;
use super::{Check, SEGMENT_LEN_BYTES, put_segments, unless_exited};
use quorate_processes::{Process, free_address};
use serde_json::json;
use std::fs;
use std::process::Command;

const SNAPSHOT_STARTED: &str = "sending a snapshot to a member";
const SNAPSHOT_SENT: &str = "sent the last chunk of a snapshot";
const DEFAULT_KEYSPACE: &str = "keyspace=\"default\"";
/// The amount of data that a stopped member misses. The log in memory has one segment.
const MISSED_SEGMENTS: u64 = 48;
/// The size of the snapshot for a new member, and of the writes during its transfer.
const SNAPSHOT_SEGMENTS: u64 = 24;
const MEANWHILE_SEGMENTS: u64 = 16;
/// The snapshot takes twelve seconds, much longer than the writes.
const LINK_KB_PER_S: u64 = 2000;

/// A member that missed much more than the log in memory gets only what it missed.
pub async fn stopped_member_needs_no_snapshot(check: &Check<'_>) -> Result<(), String> {
    let mut nodes = check.setup("", &[]).start::<3>().await?;
    let outcome = async {
        nodes[2].stop(Some("TERM")).await?;
        put_segments(&nodes[0].client(), "missed", MISSED_SEGMENTS).await?;
        nodes[2].spawn();
        nodes[2].caught_up().await?;
        let count = |line| nodes.iter().map(|node| node.count_in_log(&[line])).sum::<usize>();
        match count(SNAPSHOT_STARTED).max(count(SNAPSHOT_SENT)) {
            0 => Ok(()),
            count => Err(format!(
                "the member should catch up from the log, but snapshots were sent: {count}"
            )),
        }
    };
    let outcome = outcome.await;
    unless_exited(&mut nodes, outcome)
}

/// A new member behind a slow link gets one snapshot, although much more than the log in memory is
/// written meanwhile.
pub async fn new_member_needs_one_snapshot(check: &Check<'_>) -> Result<(), String> {
    let setup = check.setup("", &[]);
    let mut nodes = Vec::from(setup.start::<1>().await?);
    let outcome = join(check, &setup, &mut nodes).await;
    unless_exited(&mut nodes, outcome)
}

async fn join(check: &Check<'_>, setup: &Setup, nodes: &mut Vec<Node>) -> Result<(), String> {
    let client = nodes[0].client();
    put_segments(&client, "before", SNAPSHOT_SEGMENTS).await?;
    until("the leader has dropped the start of its log", async || {
        let segments = disk_len_bytes(&nodes[0].data.join("log")) / SEGMENT_LEN_BYTES;
        if segments < SNAPSHOT_SEGMENTS {
            Ok(())
        } else {
            Err(format!("the log has {segments} segments"))
        }
    })
    .await?;

    let addresses = Addresses::free();
    let advertised = free_address();
    let _proxy = slow_link(check, &advertised, &addresses.peer)?;
    let (new, _) = setup.add(&nodes[0], "n2", addresses, &advertised).await?;
    nodes.push(new);
    let started = || nodes[0].count_in_log(&[SNAPSHOT_STARTED, DEFAULT_KEYSPACE]);
    until("a snapshot starts", async || {
        (started() > 0).then_some(()).ok_or("the leader has logged none")
    })
    .await?;
    let revision = put_segments(&client, "meanwhile", MEANWHILE_SEGMENTS).await?;
    until("the new member has caught up", async || match nodes[1].revision().await {
        // The check below fails, so there is no need to wait.
        _ if started() > 1 => Ok(()),
        Ok(applied) if applied < revision => {
            Err(format!("it has revision {applied} of {revision}"))
        }
        other => other.map(drop),
    })
    .await?;
    match (started(), nodes[0].count_in_log(&[SNAPSHOT_SENT, DEFAULT_KEYSPACE])) {
        (1, 1) => Ok(()),
        (started, sent) => Err(format!(
            "one snapshot should suffice, but {started} were started and {sent} finished"
        )),
    }
}

/// Starts a proxy that limits what `upstream` receives.
fn slow_link(check: &Check<'_>, listen: &str, upstream: &str) -> Result<Process, String> {
    let toxic = json!({ "type": "bandwidth", "stream": "upstream", "attributes": { "rate": LINK_KB_PER_S } });
    let proxies =
        json!([{ "name": "peer", "listen": listen, "upstream": upstream, "toxics": [toxic] }]);
    let file = check.dir.join(check.name).join("proxy.json");
    fs::write(&file, proxies.to_string())
        .map_err(|source| format!("cannot write {}: {source}", file.display()))?;
    let mut command = Command::new(check.binary);
    command.args(["chaos", "--listen", &free_address(), "--config"]).arg(&file);
    Ok(Process::start(&mut command, &file.with_extension("log")))
}
