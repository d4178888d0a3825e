//! The faults: how each is caused and repaired, and what the cluster must say.

use super::api::{PASSWORD, client, pipeline};
use super::background::SERVICE;
use super::nodes::{DAY, FREE_MIB, Nodes, Outcome, Setup};
use crate::bounds::values::value;
use crate::network::{block_connections, partition, throttle};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Method, StatusCode};
use quorate_client::Keys;
use quorate_health::{NodeState, NodeStatus};
use serde_json::json;
use std::thread::sleep;
use std::time::{Duration, Instant};

/// The faults of `--smoke`. They need no load, and last until they are repaired.
pub const SMOKE: [&str; 5] =
    ["node-killed", "link-both-ways", "disk-full", "memory-full", "certificate"];

pub struct Fault {
    pub name: &'static str,
    pub setup: Setup,
    /// Must not lead to a finding.
    pub prepare: fn(&mut Nodes) -> Outcome,
    /// The fault counts from when this returns.
    pub cause: fn(&mut Nodes) -> Outcome,
    /// All of them must appear. Each has words of [`brief`](super::trial::brief).
    pub findings: &'static [&'static str],
    /// Further findings above a note that are true during the fault.
    pub related: &'static [&'static str],
    /// What else must hold while the findings are shown.
    pub check: fn(&Nodes) -> Outcome,
    pub repair: fn(&mut Nodes) -> Outcome,
}

pub fn named(name: &str) -> Option<&'static Fault> {
    FAULTS.iter().find(|fault| fault.name == name)
}

const PLAYERS: &str = r#"keyspace = [
    { name = "players", level = "linearizable", data = "redis", select = 0, shards = 16, replicas = 3 },
]"#;
const VISITS: &str = r#"keyspace = [
    { name = "visits", level = "eventual", data = "redis", select = 0, shards = 16, replicas = 3, writes = 2 },
]"#;
const SMALL: &str = r#"keyspace = [
    { name = "small", level = "linearizable", data = "redis", select = 0, maxmemory = "1mb" },
]"#;
const QUOTA: Setup = Setup { config: "quota-backend-bytes = 1000000", ..Setup::THREE };
const ONE: Setup = Setup { count: 1, ..Setup::THREE };
const SECURE: Setup = Setup { is_secure: true, ..Setup::THREE };
const REGIONS: &[&str] = &["eu", "eu", "us", "us", "ap"];
/// The number of keys that a client uses in turn.
const KEYS: u64 = 1000;
const HOT_KEY: &str = "favorite";
/// A node that lacks data is only catching up for this long after its start.
const STARTING: Duration = Duration::from_secs(20);
const LEASE_TTL: Duration = Duration::from_secs(15);

const BASE: Fault = Fault {
    name: "",
    setup: Setup::THREE,
    prepare: |_| Ok(()),
    cause: |_| Ok(()),
    findings: &[],
    related: &[],
    check: |_| Ok(()),
    repair: Nodes::start_all,
};

pub static FAULTS: &[Fault] = &[
    Fault {
        name: "node-killed",
        cause: |nodes| nodes.kill(&[2]),
        findings: &["node-down warning node=n3"],
        ..BASE
    },
    Fault {
        name: "node-stopped",
        cause: |nodes| nodes.stop(2),
        findings: &["node-restarting note node=n3"],
        ..BASE
    },
    Fault {
        name: "log-fails",
        setup: Setup { reserve_mib: 0, ..Setup::THREE },
        prepare: |nodes| nodes.separate_log(2).and_then(|()| nodes.lead_from_first()),
        cause: |nodes| nodes.leave_free_for_log(0).and_then(|()| nodes.put(20, 100_000)),
        findings: &["node-failed critical node=n3"],
        related: &["disk-full warning node=n3", "node-down node=n3"],
        repair: |nodes| {
            nodes.kill(&[2])?;
            nodes.leave_free_for_log(FREE_MIB)?;
            nodes.start(2)
        },
        ..BASE
    },
    Fault {
        name: "node-isolated",
        cause: |_| partition(&[(0, 1), (1, 0), (0, 2), (2, 0)], 3),
        findings: &["node-cut-off critical node=n1"],
        // n1 cannot tell whether the others are down.
        related: &["node-down", "no-leader"],
        repair: |_| partition(&[], 3),
        ..BASE
    },
    Fault {
        name: "majority-killed",
        cause: |nodes| nodes.kill(&[1, 2]),
        findings: &["no-leader critical keyspace=default", "node-down critical"],
        related: &["node-down", "no-leader", "node-cut-off node=n1"],
        check: is_unhealthy,
        ..BASE
    },
    Fault {
        name: "initial-member-missing",
        cause: |nodes| nodes.wipe().and_then(|()| nodes.start(0)).and_then(|()| nodes.start(1)),
        findings: &["member-never-started critical node=n3"],
        // Until the first elections are over.
        related: &["no-leader"],
        ..BASE
    },
    Fault {
        name: "added-member-missing",
        cause: |nodes| {
            let member = json!({ "peerURLs": ["http://10.77.0.99:2380"], "isLearner": true });
            nodes.post("/v3/cluster/member/add", member)
        },
        findings: &["member-never-started warning node=10.77.0.99:2380"],
        repair: |nodes| {
            nodes.post(
                "/v3/cluster/member/remove",
                json!({ "ID": nodes.id_of(NodeState::NeverStarted)? }),
            )
        },
        ..BASE
    },
    Fault {
        name: "link-to-leader",
        prepare: |nodes| nodes.lead_from_first(),
        cause: |_| block_connections(1, 0),
        findings: &["link-broken warning node=n2 peer=n1"],
        repair: |_| partition(&[], 3),
        ..BASE
    },
    Fault {
        name: "link-from-leader",
        prepare: |nodes| nodes.lead_from_first(),
        cause: |_| block_connections(0, 1),
        findings: &["link-broken warning node=n1 peer=n2"],
        repair: |_| partition(&[], 3),
        ..BASE
    },
    Fault {
        name: "link-both-ways",
        cause: |_| partition(&[(1, 2), (2, 1)], 3),
        findings: &["link-broken warning node=n2 peer=n3", "link-broken warning node=n3 peer=n2"],
        repair: |_| partition(&[], 3),
        ..BASE
    },
    Fault {
        name: "disk-almost-full",
        cause: |nodes| nodes.leave_free(1, 48),
        findings: &["disk-full warning node=n2"],
        repair: |nodes| nodes.leave_free(1, FREE_MIB),
        ..BASE
    },
    Fault {
        name: "disk-full",
        cause: |nodes| nodes.leave_free(1, 16),
        findings: &["disk-full critical node=n2"],
        repair: |nodes| nodes.leave_free(1, FREE_MIB),
        ..BASE
    },
    Fault {
        name: "disk-slow",
        setup: Setup { on_disk: &[2], ..Setup::THREE },
        prepare: |nodes| nodes.lead_from_first().map(|()| write_often(nodes, 0, 100)),
        cause: |nodes| nodes.slow_down(Some(2)),
        findings: &["disk-slow warning node=n3"],
        repair: |nodes| nodes.slow_down(None),
        ..BASE
    },
    Fault {
        name: "memory-almost-full",
        cause: |nodes| {
            let counted_bytes = status(nodes, 1)?.memory.counted_bytes();
            nodes.redis(1, &format!("CONFIG SET maxmemory {}", counted_bytes * 108 / 100))
        },
        findings: &["memory-full warning node=n2"],
        repair: |nodes| nodes.redis(1, "CONFIG SET maxmemory 0"),
        ..BASE
    },
    Fault {
        name: "memory-full",
        cause: |nodes| nodes.redis(1, "CONFIG SET maxmemory 1"),
        findings: &["memory-full critical node=n2"],
        repair: |nodes| nodes.redis(1, "CONFIG SET maxmemory 0"),
        ..BASE
    },
    Fault {
        name: "keyspace-full",
        setup: Setup { config: SMALL, ..Setup::THREE },
        cause: |nodes| {
            let lines: Vec<String> =
                (0..150).map(|key| format!("SET {key} {}", "x".repeat(10_000))).collect();
            refused(
                nodes.block_on(async { pipeline(&mut nodes.api.redis(0).await?, &lines).await }),
                "OOM",
            )
        },
        findings: &["memory-full critical keyspace=small"],
        // The repair can come before a node has seen the cause of the refused writes.
        related: &["memory-full warning keyspace=small", "requests-fail keyspace=small"],
        repair: |nodes| nodes.redis(0, "FLUSHDB"),
        ..BASE
    },
    Fault {
        name: "quota-almost-used",
        setup: QUOTA,
        cause: |nodes| nodes.put(9, 100_000),
        findings: &["quota-used warning keyspace=default"],
        repair: delete_keys,
        ..BASE
    },
    Fault {
        name: "quota-used",
        setup: QUOTA,
        cause: |nodes| refused(nodes.put(30, 39_000), "database space exceeded"),
        findings: &["quota-used critical keyspace=default"],
        // The repair can come before a node has seen the cause of the refused write.
        related: &["quota-used warning keyspace=default", "requests-fail keyspace=default"],
        check: is_unhealthy,
        repair: delete_keys,
        ..BASE
    },
    Fault {
        name: "too-many-clients",
        cause: |nodes| nodes.redis(1, "CONFIG SET maxclients 1").map(|()| connect_often(nodes)),
        findings: &["too-many-connections critical node=n2"],
        repair: |nodes| {
            stop_load(nodes).and_then(|()| nodes.redis(1, "CONFIG SET maxclients 1000"))
        },
        ..BASE
    },
    Fault {
        name: "few-open-files",
        cause: |nodes| nodes.limit_open_files(1, 1024),
        findings: &["open-files note node=n2"],
        repair: |nodes| nodes.limit_open_files(1, 8192),
        ..BASE
    },
    Fault {
        name: "corruption-alarm",
        cause: |nodes| corruption_alarm(nodes, "ACTIVATE"),
        findings: &["replica-differs critical keyspace=default"],
        check: is_unhealthy,
        repair: |nodes| corruption_alarm(nodes, "DEACTIVATE"),
        ..BASE
    },
    Fault {
        name: "member-lags",
        prepare: |nodes| {
            sleep(STARTING);
            nodes.lead_from_first().map(|()| write_often(nodes, 0, 30_000))
        },
        cause: |_| throttle(2, Some("256kbit")),
        findings: &["member-lags warning node=n3"],
        // The throttle drops packets.
        related: &["link-lossy"],
        repair: |nodes| stop_load(nodes).and_then(|()| throttle(2, None)),
        ..BASE
    },
    Fault {
        name: "member-catches-up",
        cause: |nodes| {
            nodes.stop(2)?;
            nodes.put(60, 100_000)?;
            throttle(2, Some("2mbit"))?;
            nodes.start(2)
        },
        findings: &["member-lags note node=n3"],
        // The throttle drops packets.
        related: &["link-lossy"],
        repair: |_| throttle(2, None),
        ..BASE
    },
    Fault {
        name: "shards-without-leader",
        setup: Setup { count: 5, config: PLAYERS, ..Setup::THREE },
        cause: |nodes| nodes.kill(&[3, 4]),
        findings: &["no-leader critical keyspace=players", "node-down critical"],
        related: &["node-down node=n4", "node-down node=n5"],
        check: is_unhealthy,
        ..BASE
    },
    Fault {
        name: "too-few-replicas",
        setup: Setup { count: 5, config: VISITS, ..Setup::THREE },
        cause: |nodes| nodes.kill(&[3, 4]),
        findings: &["too-few-replicas critical keyspace=visits", "node-down critical"],
        related: &["node-down node=n4", "node-down node=n5"],
        ..BASE
    },
    Fault {
        name: "region-with-majority",
        setup: Setup { count: 5, regions: REGIONS, ..Setup::THREE },
        cause: |nodes| {
            nodes.setup.regions = &["eu", "eu", "eu"];
            nodes.restart(2)
        },
        findings: &["region-holds-majority warning region=eu"],
        repair: |nodes| {
            nodes.setup.regions = REGIONS;
            nodes.restart(2)
        },
        ..BASE
    },
    Fault {
        name: "hot-shard",
        setup: Setup { config: PLAYERS, ..Setup::THREE },
        cause: |nodes| read_often(nodes, |number| format!("GET {{tag}}{}", number % KEYS)),
        findings: &["hot-shard warning keyspace=players"],
        repair: stop_load,
        ..BASE
    },
    Fault {
        name: "hot-key",
        setup: Setup { config: PLAYERS, ..SECURE },
        prepare: |nodes| {
            nodes.post("/v3/auth/user/add", json!({ "name": "guest", "password": PASSWORD }))
        },
        cause: |nodes| read_often(nodes, |_| format!("GET {HOT_KEY}")),
        findings: &["hot-key warning keyspace=players"],
        related: &["hot-shard keyspace=players"],
        check: only_root_sees_the_key,
        repair: stop_load,
    },
    Fault {
        name: "history-not-compacted",
        setup: Setup { config: "auto-compaction-retention = \"0\"", ..ONE },
        cause: |nodes| nodes.put(10_000, 1),
        findings: &["history-not-compacted warning keyspace=default"],
        repair: |nodes| nodes.post("/v3/kv/compaction", json!({ "revision": "10000" })),
        ..BASE
    },
    Fault {
        name: "service-unavailable",
        cause: |nodes| start_saga(nodes, StatusCode::SERVICE_UNAVAILABLE),
        findings: &["sagas-late warning keyspace=default"],
        repair: repair_service,
        ..BASE
    },
    Fault {
        name: "service-misbehaves",
        cause: |nodes| start_saga(nodes, StatusCode::FOUND),
        findings: &["sagas-need-operator warning keyspace=default"],
        repair: repair_service,
        ..BASE
    },
    Fault {
        name: "lease-cannot-expire",
        setup: ONE,
        cause: block_expiry,
        findings: &["timers-late warning keyspace=default"],
        related: &["disk-full critical node=n1"],
        repair: |nodes| nodes.leave_free(0, FREE_MIB),
        ..BASE
    },
    Fault {
        name: "requests-fail",
        setup: QUOTA,
        cause: |nodes| {
            write_often(nodes, 1, 1_100_000);
            Ok(())
        },
        // A client that exceeds a quota must not page the operators.
        findings: &["requests-fail warning node=n2 keyspace=default"],
        related: &["requests-fail node=n2 keyspace=default"],
        repair: stop_load,
        ..BASE
    },
    Fault {
        name: "certificate",
        setup: SECURE,
        cause: |nodes| nodes.certify(1, 10 * DAY),
        findings: &["certificate-expires warning node=n2"],
        repair: |nodes| nodes.certify(1, 365 * DAY),
        ..BASE
    },
    Fault {
        name: "access-control-off",
        setup: SECURE,
        cause: |nodes| {
            nodes.post("/v3/auth/disable", json!({})).map(|()| nodes.api = nodes.api.logged_out())
        },
        findings: &["access-control-off note"],
        repair: |nodes| nodes.post("/v3/auth/enable", json!({})).and_then(|()| nodes.log_in()),
        ..BASE
    },
    Fault {
        name: "clock-ahead",
        setup: Setup { has_own_clocks: true, ..Setup::THREE },
        cause: |nodes| nodes.set_clock_ahead(1, Duration::from_secs(30)),
        findings: &["clock-wrong warning node=n2"],
        repair: |nodes| nodes.set_clock_ahead(1, Duration::ZERO),
        ..BASE
    },
    Fault {
        name: "backup-missing",
        setup: Setup { has_own_clocks: true, ..ONE },
        // The node notes the time of a backup within a second.
        prepare: |nodes| nodes.back_up().map(|()| sleep(Duration::from_secs(3))),
        cause: |nodes| nodes.set_clock_ahead(0, 3 * DAY),
        findings: &["backup-missing warning"],
        repair: |nodes| nodes.back_up(),
        ..BASE
    },
];

fn status(nodes: &Nodes, at: usize) -> Result<NodeStatus, String> {
    serde_json::from_str(&nodes.block_on(nodes.api.get(at, "/v1/status"))?)
        .map_err(|error| error.to_string())
}

/// Succeeds if a request has failed with this text.
fn refused(outcome: Outcome, text: &str) -> Outcome {
    match outcome {
        Err(error) if error.contains(text) => Ok(()),
        other => Err(format!("expected the error `{text}`, but got {other:?}")),
    }
}

fn is_unhealthy(nodes: &Nodes) -> Outcome {
    refused(nodes.block_on(nodes.api.get(0, "/health")).map(drop), r#""health":"false""#)
}

fn stop_load(nodes: &mut Nodes) -> Outcome {
    nodes.background.stop();
    Ok(())
}

/// Writes etcd keys through one node, and reads a missing one after each write.
fn write_often(nodes: &mut Nodes, at: usize, len_bytes: usize) {
    let client = nodes.block_on(async { client(at) });
    nodes.background.repeat(move |step| {
        let client = client.clone();
        async move {
            let written =
                client.put(format!("key/{at}/{}", step % KEYS), value(step, len_bytes)).await;
            (written, client.get("missing").await)
        }
    });
}

/// Sends up to 1,000 Redis commands per second to `n2`. `command` gets a growing number.
fn read_often(nodes: &mut Nodes, command: fn(u64) -> String) -> Outcome {
    const BATCH: u64 = 100;
    let api = nodes.api.clone();
    nodes.background.repeat(move |step| {
        let api = api.clone();
        let lines: Vec<String> = (step * BATCH..(step + 1) * BATCH).map(command).collect();
        async move { pipeline(&mut api.redis(1).await?, &lines).await }
    });
    Ok(())
}

/// Opens two Redis connections to `n2` at a time.
fn connect_often(nodes: &mut Nodes) {
    let api = nodes.api.clone();
    nodes.background.repeat(move |_| {
        let api = api.clone();
        async move { (api.redis(1).await, api.redis(1).await) }
    });
}

fn delete_keys(nodes: &mut Nodes) -> Outcome {
    let deleted = nodes.block_on(async {
        let deleted = client(0).delete(Keys::prefix("key/")).await?;
        // The quota counts the history, too.
        client(0).compact(deleted.header.map_or(0, |header| header.revision), true).await
    });
    deleted.map(drop).map_err(|error| error.to_string())
}

fn corruption_alarm(nodes: &Nodes, action: &str) -> Outcome {
    let alarm =
        json!({ "action": action, "memberID": nodes.id_of(NodeState::Up)?, "alarm": "CORRUPT" });
    nodes.post("/v3/maintenance/alarm", alarm)
}

fn only_root_sees_the_key(nodes: &Nodes) -> Outcome {
    nodes.block_on(async {
        let guest = nodes.api.logged_in("guest").await?;
        for path in ["/v1/health", "/v1/statuses"] {
            if !nodes.api.get(0, path).await?.contains(HOT_KEY)
                || guest.get(0, path).await?.contains(HOT_KEY)
            {
                return Err(format!("root, and only root, must see the key in {path}"));
            }
            refused(nodes.api.logged_out().get(0, path).await.map(drop), "status 40")?;
        }
        Ok(())
    })
}

/// Starts a saga whose service responds with `status`.
fn start_saga(nodes: &mut Nodes, status: StatusCode) -> Outcome {
    nodes.background.respond_with(status)?;
    let definition = format!(
        "[saga]\nname = \"order\"\n[[step]]\nname = \"charge\"\nkind = \"pivot\"\ncall = \"http://{SERVICE}/\"\n"
    );
    nodes.block_on(nodes.api.call(0, Method::PUT, "/v1/sagas/definitions/order", definition))?;
    nodes.post("/v1/sagas/order?id=order-1", json!({}))
}

fn repair_service(nodes: &mut Nodes) -> Outcome {
    nodes.background.respond_with(StatusCode::OK)?;
    // Otherwise, the saga would first finish its pause.
    nodes.post("/v1/sagas?operation=retry&definition=order", json!({}))
}

/// Gives a lease more data than the disk has space for, and waits until it is due.
fn block_expiry(nodes: &mut Nodes) -> Outcome {
    nodes.post("/v3/lease/grant", json!({ "ID": "1", "TTL": LEASE_TTL.as_secs().to_string() }))?;
    let due = Instant::now() + LEASE_TTL;
    for number in 0..30 {
        let key = STANDARD.encode(format!("key/{number}"));
        let value = STANDARD.encode(value(number, 200_000));
        nodes.post("/v3/kv/put", json!({ "key": key, "value": value, "lease": "1" }))?;
    }
    nodes.leave_free(0, 1)?;
    sleep(due.saturating_duration_since(Instant::now()));
    Ok(())
}
