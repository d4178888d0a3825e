//! Jobs end as done or undone, whatever happens to their command and to the node of their
//! controller.

use crate::harness::cluster::{Cluster, NODES, launcher, others, steady};
use crate::harness::process::{quorate, run, wait_until};
use crate::harness::redis::Redis;
use quorate_resp::Reply;
use serde_json::Value;
use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// With this many, a copy takes long enough to be interrupted.
const KEYS: usize = 20_000;

fn arguments(cluster: &Cluster, line: &str) -> Vec<String> {
    format!("{line} --endpoints {}", cluster.endpoints()).split(' ').map(str::to_owned).collect()
}

/// Runs the program, and checks how it ends. Returns its standard output.
fn check(cluster: &Cluster, line: &str, code: i32, expect: &str) -> String {
    let output = run(&arguments(cluster, line));
    let [out, err] = [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
    let is_expected = out.contains(expect) || err.contains(expect);
    assert!(
        output.status.code() == Some(code) && is_expected,
        "{line}: {}\n{out}{err}",
        output.status
    );
    out
}

fn json(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&check(cluster, &format!("{line} --json"), 0, "")).unwrap()
}

fn select(cluster: &Cluster, at: usize, database: u16) -> Redis {
    Redis::open(cluster, at, &format!("SELECT {database}"))
}

fn fill(redis: &mut Redis) {
    for first in (0..KEYS).step_by(1_000) {
        let pairs: Vec<String> =
            (first..first + 1_000).map(|number| format!("k{number} {number}")).collect();
        wait_until("the keys are written", || {
            redis.reply(&format!("MSET {}", pairs.join(" "))) == Reply::OK
        });
    }
}

/// A client that increments a counter of its own until it is stopped.
struct Counter {
    key: String,
    is_stopped: Arc<AtomicBool>,
    /// Returns the acknowledged increments, and the errors.
    thread: JoinHandle<(i64, Vec<Reply>)>,
}

impl Counter {
    fn start(mut redis: Redis, key: String) -> Counter {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let stop = is_stopped.clone();
        let increment = format!("INCR {key}");
        let thread = std::thread::spawn(move || {
            let mut acknowledged = 0;
            let mut errors = Vec::new();
            while !stop.load(Ordering::Relaxed) {
                match redis.reply(&increment) {
                    Reply::Integer(_) => acknowledged += 1,
                    error => errors.push(error),
                }
                std::thread::sleep(Duration::from_millis(5));
            }
            (acknowledged, errors)
        });
        Counter { key, is_stopped, thread }
    }

    /// Checks that no increment is lost or repeated. Returns the errors.
    fn finish(self, reader: &mut Redis) -> Vec<Reply> {
        self.is_stopped.store(true, Ordering::Relaxed);
        let (acknowledged, errors) = self.thread.join().unwrap();
        let mut total = Reply::Null;
        wait_until("the counter is read", || {
            total = reader.reply(&format!("INCRBY {} 0", self.key));
            !total.is_error()
        });
        let Reply::Integer(total) = total else { panic!("{total:?}") };
        assert!(
            (acknowledged..=acknowledged + errors.len() as i64).contains(&total),
            "{total} of {acknowledged}"
        );
        errors
    }
}

/// Starts a command, and returns when it has named its job.
fn start_job(cluster: &Cluster, line: &str) -> (Child, u64) {
    let mut command = quorate()
        .args(arguments(cluster, line))
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut said =
        BufReader::with_capacity(1, command.stderr.as_mut().unwrap()).lines().map(Result::unwrap);
    let id = said.find_map(|line| line.strip_prefix("job ")?.split(':').next()?.parse().ok());
    (command, id.unwrap_or_else(|| panic!("{line} has started no job")))
}

fn signal(command: &Child, name: &str) {
    assert!(
        Command::new("kill").args([name, &command.id().to_string()]).status().unwrap().success()
    );
}

#[test]
#[ignore = "slow"]
fn a_conversion_gives_clients_no_error_and_outlives_its_command() {
    let cluster = Cluster::start(&steady());
    check(
        &cluster,
        "keyspace create players --level linearizable --data redis --select 1 --shards 8",
        0,
        "",
    );
    let mut reader = select(&cluster, 0, 1);
    fill(&mut reader);
    let counter = |at| Counter::start(select(&cluster, at, 1), format!("counter{at}"));
    let counters: Vec<Counter> = (0..NODES).map(counter).collect();

    for (shards, name) in [(2, "-INT"), (3, "-KILL"), (4, "-STOP")] {
        let (mut command, id) =
            start_job(&cluster, &format!("keyspace alter players --shards {shards} --yes"));
        signal(&command, name);
        check(&cluster, &format!("job show {id} --follow"), 0, "20,003 keys");
        if name == "-STOP" {
            signal(&command, "-CONT");
        }
        let mut said = String::new();
        command.stderr.take().unwrap().read_to_string(&mut said).unwrap();
        let code = command.wait().unwrap().code();
        match name {
            "-INT" => {
                assert!(
                    code == Some(4) && said.contains(&format!("quorate job cancel {id}")),
                    "{said}"
                );
            }
            "-STOP" => assert_eq!(code, Some(0), "{said}"),
            _ => {}
        }
        assert_eq!(json(&cluster, "keyspace show players")["declaration"]["shards"], shards);
        check(&cluster, &format!("job cancel {id}"), 1, "has ended");
    }

    for counter in counters {
        assert_eq!(counter.finish(&mut reader), []);
    }
    assert_eq!(reader.reply("DBSIZE"), Reply::count(KEYS + NODES));
    assert_eq!(reader.reply("GET k19999"), Reply::Bulk("19999".into()));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_conversion_outlives_the_node_of_its_controller() {
    let mut cluster = Cluster::start(&launcher());
    check(
        &cluster,
        "keyspace create players --level linearizable --data redis --select 1 --shards 2",
        0,
        "",
    );
    fill(&mut select(&cluster, 0, 1));
    for (shards, is_killed) in [(3, false), (4, true)] {
        let leader = cluster.leader().await;
        let survivor = others(leader)[0];
        let counter = Counter::start(select(&cluster, survivor, 1), format!("counter{shards}"));
        let (mut command, id) =
            start_job(&cluster, &format!("keyspace alter players --shards {shards} --yes"));
        if is_killed {
            cluster[leader].kill();
        } else {
            cluster[leader].pause();
        }
        let output = run(&[
            "job",
            "show",
            &id.to_string(),
            "--follow",
            "--endpoints",
            cluster.endpoint(survivor),
        ]);
        assert!(output.status.success(), "{output:?}");
        if !is_killed {
            // Its worker continues where it has stopped.
            cluster[leader].resume();
        }
        assert!(command.wait().unwrap().success());
        let mut reader = select(&cluster, survivor, 1);
        counter.finish(&mut reader);
        assert_eq!(reader.reply("DBSIZE"), Reply::count(KEYS + shards - 2));
    }
    // One node is down. Each node of this level would serve reads alone.
    check(
        &cluster,
        "keyspace alter players --level eventual --unset shards --yes",
        1,
        "all members must respond",
    );
    assert_eq!(json(&cluster, "keyspace show players")["level"], "linearizable");
}

#[test]
fn a_canceled_replacement_removes_the_new_member() {
    let cluster = Cluster::start(&steady());
    let (mut command, id) = start_job(&cluster, "member replace n3 http://127.0.0.1:1 --yes");
    assert_eq!(check(&cluster, "member list", 0, "127.0.0.1:1").lines().count(), NODES + 2);
    check(&cluster, &format!("job cancel {id}"), 0, "canceled");
    assert_eq!(command.wait().unwrap().code(), Some(1));
    assert_eq!(check(&cluster, "member list", 0, "n3").lines().count(), NODES + 1);
}

#[test]
fn a_database_number_never_hides_the_keys_of_a_deleted_keyspace() {
    let cluster = Cluster::start(&steady().nodes(1));
    assert_eq!(select(&cluster, 0, 3).reply("SET kept 1"), Reply::OK);
    check(&cluster, "keyspace delete redis --yes", 0, "");
    check(
        &cluster,
        "keyspace create carts --level causal --data redis --select 3",
        1,
        "the deleted keyspace",
    );
    check(&cluster, "keyspace create carts --level causal --data redis --select 4", 0, "created");
    check(&cluster, "keyspace undelete redis", 0, "");
    assert_eq!(select(&cluster, 0, 3).reply("GET kept"), Reply::Bulk("1".into()));
}

#[test]
fn a_conversion_announces_no_load_and_overfills_no_shard() {
    let cluster = Cluster::start(&steady().nodes(1));
    check(
        &cluster,
        "keyspace create cache --level linearizable --data redis --select 1 --maxmemory 2mb",
        0,
        "",
    );
    let mut redis = select(&cluster, 0, 1);
    for number in 0..100 {
        assert_eq!(redis.reply(&format!("SET {{hot}}{number} {}", "x".repeat(10_000))), Reply::OK);
    }
    check(&cluster, "keyspace alter cache --shards 8 --yes", 1, "give fewer keys the same {tag}");

    assert_eq!(redis.reply(&format!("PEXPIREAT {{hot}}0 {}", i64::MAX)), Reply::Integer(1));
    assert_eq!(redis.reply("CONFIG SET notify-keyspace-events KA"), Reply::OK);
    let mut subscriber = select(&cluster, 0, 1);
    subscriber.reply("PSUBSCRIBE __keyspace@1__:*");
    check(&cluster, "keyspace alter cache --level eventual --unset maxmemory --yes", 0, "100 keys");
    assert_eq!(redis.reply("SET after 1"), Reply::OK);
    // The first message after the subscription takes the place of the reply.
    let mut first = subscriber.reply("PING");
    wait_until("the write is announced", || {
        let is_message = format!("{first:?}").contains("pmessage");
        if !is_message {
            first = subscriber.reply("PING");
        }
        is_message
    });
    assert!(format!("{first:?}").contains("after"), "{first:?}");
}

#[test]
#[ignore = "slow"]
fn a_restore_has_the_writes_after_a_conversion_or_says_that_it_lacks_them() {
    let cluster = Cluster::start(&steady().nodes(1));
    let dir = tempfile::tempdir().unwrap();
    let mut redis = select(&cluster, 0, 0);
    fill(&mut redis);
    check(&cluster, &format!("backup enable {}", dir.path().display()), 0, "");
    check(&cluster, "keyspace alter redis --shards 2 --yes", 0, "");
    assert_eq!(redis.reply("SET after 1"), Reply::OK);
    // Times have milliseconds.
    std::thread::sleep(Duration::from_millis(2));
    let now = Command::new("date").args(["-u", "+%Y-%m-%dT%H:%M:%S.%3NZ"]).output().unwrap();
    let at = String::from_utf8(now.stdout).unwrap().trim().to_owned();
    let restored =
        run(&arguments(&cluster, &format!("backup restore redis --at {at} --as back --json")));
    let report: Value = serde_json::from_slice(&restored.stdout).unwrap();
    let says_so = String::from_utf8_lossy(&restored.stderr).contains("a job replaced its shards");
    assert_eq!(report["loaded"], if says_so { KEYS } else { KEYS + 1 }, "{restored:?}");
}
