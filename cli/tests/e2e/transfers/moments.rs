//! Which moment a restore shows, if a clock is wrong or the cluster is lost during a job.

use crate::harness::cluster::{Cluster, steady};
use crate::harness::process::{run, wait_until};
use crate::harness::redis::Redis;
use quorate_processes::ClockOffsets;
use serde_json::Value;
use std::fs;

const HOUR_NS: i64 = 3_600_000_000_000;
const SESSIONS: u64 = 60;

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}

fn sessions(cluster: &Cluster) -> Redis {
    cluster.run("keyspace create sessions --level linearizable --data redis --shards 6");
    let mut redis = Redis::log_in(cluster, 0, "root");
    redis.until("KEYSPACE sessions", "OK");
    redis
}

#[test]
#[ignore = "slow"]
fn one_wrong_clock_changes_no_restore() {
    if !cfg!(target_os = "linux") {
        return quorate_processes::skip("clocks can be moved only on Linux");
    }
    let dir = tempfile::tempdir().unwrap();
    let cluster = Cluster::start(&steady().movable_clocks());
    let mut redis = sessions(&cluster);
    cluster.run(&format!("backup enable {}/bucket", dir.path().display()));

    // The commands go to the node with the wrong clock.
    for wall_ns in [-HOUR_NS, HOUR_NS] {
        cluster[1].set_clocks(ClockOffsets { wall_ns, monotonic_ns: 0 });
        for number in 0..SESSIONS {
            redis.until(&format!("SET session{number} {wall_ns} EX 1800"), "OK");
        }

        let undo = "backup restore sessions --at now --in-place --yes --json";
        let report = json(&cluster[1].run(undo));
        assert_eq!([&report["loaded"], &report["expired"]], [SESSIONS, 0], "{report}");
        for number in 0..SESSIONS {
            redis.until(&format!("GET session{number}"), &wall_ns.to_string());
            let left = redis.text(&format!("TTL session{number}"));
            let left_s: u64 = left.trim_matches(|c: char| !c.is_ascii_digit()).parse().unwrap();
            assert!((1..=1801).contains(&left_s), "{left}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_conversion_without_a_snapshot_restores_the_old_shards() {
    let dir = tempfile::tempdir().unwrap();
    let base = dir.path().display();
    let mut cluster = Cluster::start(&steady().nodes(1));
    sessions(&cluster).check("MSET a 1 b 2 c 3", "OK");
    cluster.run(&format!("backup enable {base}/bucket"));

    // A file in the place of their folder keeps the new shards out of the backup.
    let id = json(&cluster.run("keyspace show sessions --json"))["id"].as_u64().unwrap();
    fs::write(format!("{base}/bucket/shards/{}", id + 256), "").unwrap();
    cluster.run("keyspace alter sessions --shards 2 --yes");

    let restore = |line: String| {
        let output = run(&line.split(' ').collect::<Vec<_>>());
        let said = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{said}");
        (json(&String::from_utf8_lossy(&output.stdout)), said.contains("a job replaced its shards"))
    };
    let mut files = 0..;
    wait_until("the backup has the new catalog", || {
        let file = format!("{base}/{}.rdb", files.next().unwrap());
        let (report, says_so) = restore(format!(
            "backup restore sessions --from {base}/bucket --to-file {file} --json"
        ));
        assert_eq!(report["loaded"], 3, "{report}");
        says_so
    });
    cluster.kill_all();

    let node = format!("--cluster-token second --name alone --data-dir {base}/alone");
    let (report, says_so) = restore(format!("backup restore-cluster {base}/bucket {node} --json"));
    let keyspaces = report["keyspaces"].as_array().unwrap();
    let restored = keyspaces.iter().find(|keyspace| keyspace["keyspace"] == "sessions").unwrap();
    assert!(says_so && restored["loaded"] == 3 && restored["incomplete"] == true, "{report}");
}
