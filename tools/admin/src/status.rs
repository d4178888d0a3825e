//! `quorate status`: shows the findings of a cluster, and its state by node and keyspace.

use crate::checkup::Checkup;
use crate::findings;
use crate::survey::Survey;
use quorate_command::connection::{ConnectionArgs, block_on};
use quorate_command::failure::Failure;
use quorate_command::output::{counted, grouped, print_columns, print_json};
use quorate_health::status::{ClientLoad, Event, EventKind, LookupStatus, NodeStatus, SlowRequest};
use quorate_health::text::{bytes, latency, percent, time};
use quorate_health::{
    Health, KeyspaceHealth, NodeHealth, NodeState, Severity, StopObstacle, TrafficSummary,
    UserHealth, stop_obstacle,
};
use serde_json::json;
use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

/// Further findings of the same kind get one line each, so that the tables of a large cluster stay
/// in sight.
const DETAILS_MAX: usize = 3;
/// How often `--may-stop` asks the nodes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Show what is wrong in a cluster, which nodes respond, and what each keyspace can lose
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate status
  quorate status --endpoints 127.0.0.1:2379,127.0.0.1:2380,127.0.0.1:2381
  quorate status --check
  quorate status --clients
  quorate status --usage
  quorate status --events
  quorate status --may-stop n2
  quorate status --json | jq -r '.findings[].problem'

The command prints what clients got in the last minute, a row for each user, the findings, and tables of the nodes and keyspaces. One endpoint is enough, and it needs no majority. Each node has 2 s to respond, or --timeout.

The figures of a user in parentheses are those of its last hour. Refused connections, handshakes and logins count as errors. SHARDS and LEADS count the shards that a node keeps and leads; a keyspace that is not sharded counts as one. LAG is the number of log entries or updates that replicas have lacked for several seconds. KEYS and DATA count each current key and value once. DISK is the size of a node's tables.

Exits with 0 if clients are served, even with warnings, with 1 if a finding is critical, and with 3 if no node has said how the cluster is. `quorate status --check` also fails on warnings.")]
pub struct Args {
    /// Print JSON instead of text: the fields of /v1/health, and the status of each node
    #[arg(long)]
    json: bool,
    /// Also show what uses the memory and the disk of each node
    #[arg(long)]
    usage: bool,
    /// Also show the starts, elections, findings and jobs of the last day
    #[arg(long)]
    events: bool,
    /// Also show the newest slow requests of each node, and its busiest clients
    #[arg(long)]
    clients: bool,
    /// Also check the configuration, secrets, disk and backups of this machine. List all findings,
    /// and fail on warnings
    #[arg(long, conflicts_with_all = ["usage", "events", "clients"])]
    check: bool,
    /// Wait until this node may stop, because other nodes have caught up in each of its shards.
    /// Fail if a shard has too few replicas for that
    #[arg(long, value_name = "NAME", conflicts_with_all = ["json", "usage", "events", "clients", "check"])]
    may_stop: Option<String>,
    #[command(flatten)]
    checkup: Checkup,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Args {
    pub fn run(self) -> Result<ExitCode, Failure> {
        if self.check {
            return self.checkup.run(self.connection, self.json);
        }
        if let Some(name) = &self.may_stop {
            return block_on(wait_to_stop(&self.connection, name)).map(|()| ExitCode::SUCCESS);
        }
        let survey = block_on(async {
            Ok(Survey::take(&self.connection).await.with_redis_ports(&self.connection).await)
        })?;
        survey.check_login()?;
        if self.json {
            print_json(&json!(survey))?;
        }
        if !survey.is_known() {
            let advice = if survey.endpoints.iter().any(|endpoint| endpoint.starting.is_some()) {
                "Its log has details."
            } else if !self.connection.has_endpoints() {
                "Start a cluster with `quorate up`, or name its nodes with --endpoints."
            } else {
                "Check --endpoints, and the flags for TLS."
            };
            return Err(Failure::Unreachable(format!("{} {advice}", survey.health.summary)));
        }
        if !self.json {
            print(&survey);
            print_events(&survey.health, self.events);
            survey.statuses().filter(|_| self.usage).for_each(print_usage);
            if self.clients {
                print_clients(&survey);
            }
        }
        Ok(ExitCode::from(u8::from(survey.health.severity == Some(Severity::Critical))))
    }
}

/// Has no time limit, because a new disk can take hours to fill.
async fn wait_to_stop(connection: &ConnectionArgs, name: &str) -> Result<(), Failure> {
    let mut shown = String::new();
    loop {
        let survey = Survey::take(connection).await;
        survey.check_login()?;
        if !survey.is_known() {
            return Err(Failure::Unreachable(survey.health.summary));
        }

        let statuses: Vec<NodeStatus> = survey.statuses().cloned().collect();
        match stop_obstacle(&statuses, name) {
            None => break,
            Some(StopObstacle::Permanent(reason)) => {
                return Err(Failure::new(format!("{name} may not stop. {reason}")));
            }
            Some(StopObstacle::Temporary(reason)) if reason != shown => {
                eprintln!("{name} may not stop yet. {reason}");
                shown = reason;
            }
            Some(StopObstacle::Temporary(_)) => {}
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    println!("{name} may stop.");
    Ok(())
}

fn print(survey: &Survey) {
    println!("{}", survey.health.summary);
    if !survey.health.users.is_empty() {
        println!();
        print_columns(&user_rows(&survey.health));
    }
    findings::paragraphs(&survey.health, DETAILS_MAX)
        .iter()
        .for_each(|paragraph| println!("{paragraph}"));
    println!();
    print_columns(&node_rows(survey));
    println!();
    print_columns(&keyspace_rows(survey));
    if let Some(version) = survey.statuses().map(|status| status.cluster_version).max() {
        println!("\ncluster version {version} (all nodes run this version or newer)");
    }
    let caches =
        survey.health.keyspaces.iter().filter_map(|keyspace| cache(survey, &keyspace.name));
    caches
        .chain(survey.health.keyspaces.iter().filter_map(omission))
        .chain(crate::rotations::lines(survey.statuses()))
        .for_each(|line| println!("{line}"));
}

/// The timeline, or a line that says whether it is worth a look.
fn print_events(health: &Health, is_wanted: bool) {
    if !is_wanted {
        let count = |kind| health.events.iter().filter(|event| event.kind == kind).count();
        let [crashes, problems] = [EventKind::Crash, EventKind::Problem].map(count);
        if crashes + problems > 0 {
            println!(
                "in the last day, the nodes that respond had {} and {}; see `quorate status --events`",
                counted(crashes, "crash", "crashes"),
                counted(problems, "finding", "findings")
            );
        }
        return;
    }
    let row = |event: &Event| {
        let keyspaces = if event.kind == EventKind::Election {
            format!(" ({})", event.keyspaces.join(", "))
        } else {
            String::new()
        };
        let age = time(health.unix_s.saturating_sub(event.unix_s).max(1) * 1000);
        [format!("{age} ago"), event.kind.name().to_owned(), format!("{}{keyspaces}", event.text)]
    };
    let header = ["WHEN", "EVENT", "WHAT"].map(str::to_owned);
    println!();
    print_columns(
        &std::iter::once(header).chain(health.events.iter().rev().map(row)).collect::<Vec<_>>(),
    );
}

fn print_clients(survey: &Survey) {
    let mut slow = vec![
        ["SLOW REQUEST", "KEY", "TOOK", "CAUSE", "WHEN", "NODE", "CLIENT", "USER", "KEYSPACE"]
            .map(str::to_owned),
    ];
    let mut busy =
        vec![["BUSY CLIENT", "REQUESTS/S", "NODE", "USER", "KEYSPACE"].map(str::to_owned)];

    // Clients choose some of these texts, so they must not control the terminal.
    let printable = |cell: String| cell.replace(char::is_control, "?");
    for status in survey.statuses() {
        for SlowRequest { unix_s, command, key, client, took_us, cause, .. } in
            status.slow_requests.iter().cloned()
        {
            let when =
                format!("{} ago", time(survey.health.unix_s.saturating_sub(unix_s).max(1) * 1000));
            let took = format!("{} ms", took_us / 1000);
            let row = [
                command,
                or_dash(key),
                took,
                cause,
                when,
                status.name.clone(),
                client.address,
                or_dash(client.user),
                client.keyspace,
            ];
            slow.push(row.map(printable));
        }

        for ClientLoad { client, requests_per_s } in status.busiest_clients.iter().cloned() {
            let row = [
                client.address,
                grouped(requests_per_s),
                status.name.clone(),
                or_dash(client.user),
                client.keyspace,
            ];
            busy.push(row.map(printable));
        }
    }

    println!();
    if slow.len() == 1 {
        println!("no slow requests");
    } else {
        print_columns(&slow);
    }
    println!();
    if busy.len() == 1 { println!("no busy clients") } else { print_columns(&busy) }
}

/// The memory and the disk of one node, by keyspace and by user.
fn print_usage(status: &NodeStatus) {
    let memory = &status.memory;
    let row = |name: String, sizes: [Option<u64>; 4]| {
        let [memory, disk, history, quota] = sizes.map(|size| or_dash(size.map(bytes)));
        [name, memory, disk, history, quota, or_dash(None)]
    };
    let in_memory = |name: &str, len_bytes| row(name.to_owned(), [len_bytes, None, None, None]);

    let mut rows = vec![
        [&format!("ON {}", status.name), "MEMORY", "DISK", "HISTORY", "QUOTA", "CONVERSION"]
            .map(str::to_owned),
    ];
    for keyspace in &status.keyspaces {
        let history = keyspace.history.as_ref().map(|history| history.len_bytes);
        let data = history.is_none().then_some(keyspace.live_len_bytes);
        let quota = keyspace.declaration.quota_bytes.map(|size| size.0);
        let sizes = [data, Some(keyspace.tables_len_bytes), history, quota];
        let [name, in_memory, disk, history, quota, _] =
            row(format!("keyspace {}", keyspace.name), sizes);

        let conversion = match keyspace.live_len_bytes.saturating_sub(memory.copy_room_bytes) {
            0 => "fits".to_owned(),
            missing_bytes => format!("lacks {}", bytes(missing_bytes)),
        };
        rows.push([name, in_memory, disk, history, quota, conversion]);
    }

    let in_use = status.keyspaces.iter().filter(|keyspace| keyspace.history.is_none());
    let in_use_bytes: u64 = in_use.map(|keyspace| keyspace.live_len_bytes).sum();
    let hidden_bytes = memory.data_bytes.saturating_sub(in_use_bytes);
    if hidden_bytes > 0 {
        rows.push(in_memory("deleted keyspaces, and copies of jobs", Some(hidden_bytes)));
    }

    for user in &memory.users {
        let owner = user
            .name
            .as_ref()
            .map_or("without a login".to_owned(), |name| format!("of user {name}"));
        rows.push(in_memory(
            &format!("{} {owner}", counted(user.connections as usize, "connection", "connections")),
            Some(user.memory_bytes),
        ));
    }

    let pool_bytes = memory.client_bytes + memory.work_bytes;
    let known =
        memory.data_bytes + memory.storage_bytes + pool_bytes + memory.program_bytes.unwrap_or(0);
    rows.push(in_memory("commands, scripts and bulk work", Some(memory.work_bytes)));
    rows.push(in_memory("log, write buffers and cache", Some(memory.storage_bytes)));
    rows.push(in_memory("program", memory.program_bytes));
    rows.push(in_memory("other", memory.resident_bytes.map(|all| all.saturating_sub(known))));
    rows.push(row("all".to_owned(), [memory.resident_bytes, None, None, memory.max_bytes]));

    println!();
    print_columns(&rows);
    println!(
        "Clients and work use {} of a pool of {}.",
        bytes(pool_bytes),
        bytes(memory.pool_bytes)
    );
}

/// Which shards the size of a keyspace omits.
fn omission(keyspace: &KeyspaceHealth) -> Option<String> {
    let name = &keyspace.name;
    let omitted = keyspace.uncounted_shards.len();
    let all = keyspace.shards.len();
    (omitted > 0).then(|| {
        format!("KEYS and DATA of {name} omit {omitted} of {all} shards: no node that keeps them responds")
    })
}

fn or_dash(value: Option<String>) -> String {
    value.unwrap_or_else(|| "-".to_owned())
}

/// One row for each user: its last minute, and in parentheses its last hour.
fn user_rows(health: &Health) -> Vec<[String; 6]> {
    type Figure = fn(&TrafficSummary) -> Option<String>;
    let rate: Figure = |traffic| match traffic.requests * 10 / traffic.period_s.max(1) {
        0 if traffic.requests > 0 => Some("<0.1".to_owned()),
        tenths @ 1..100 => Some(format!("{}.{}", tenths / 10, tenths % 10)),
        tenths => Some(grouped(tenths / 10)),
    };
    let errors: Figure =
        |traffic| (traffic.requests > 0).then(|| percent(traffic.failures, traffic.requests));
    let p50: Figure = |traffic| traffic.p50_us.map(latency);
    let p99: Figure = |traffic| traffic.p99_us.map(latency);

    let row = |user: &UserHealth| {
        let compared = |figure: Figure| {
            let usual = user.usual.as_ref().and_then(figure).map(|usual| format!(" ({usual})"));
            or_dash(figure(&user.recent)) + &usual.unwrap_or_default()
        };
        let name = user.name.as_deref().unwrap_or("(no login)").replace(char::is_control, "?");
        let [rate, errors, p50, p99] = [rate, errors, p50, p99].map(compared);
        [name, rate, errors, p50, p99, symptoms(user, health.unix_s)]
    };
    let header = ["USER", "REQUESTS/S (USUAL)", "ERRORS", "P50", "P99", ""].map(str::to_owned);
    std::iter::once(header).chain(health.users.iter().map(row)).collect()
}

/// Such as `slow for 3 minutes`.
fn symptoms(user: &UserHealth, now_s: u64) -> String {
    let all = [
        ("failing", user.failing_since_unix_s),
        ("slow", user.slow_since_unix_s),
        ("silent", user.silent_since_unix_s),
    ];
    let text = |(state, since_s): (&str, Option<u64>)| {
        Some(format!("{state} for {}", time(now_s.saturating_sub(since_s?) * 1000)))
    };
    Vec::from_iter(all.into_iter().filter_map(text)).join(", ")
}

/// One row for each member. The column for regions is empty if no member has one.
fn node_rows(survey: &Survey) -> Vec<[String; 9]> {
    let Health { nodes, keyspaces, .. } = &survey.health;
    let has_regions = nodes.iter().any(|node| node.region.is_some());
    let shards = || keyspaces.iter().flat_map(|keyspace| &keyspace.shards);
    let row = |node: &NodeHealth| {
        let endpoint = survey.endpoint_of(node);
        let status = survey.statuses().find(|status| status.node_id == node.id);
        [
            node.name.clone(),
            or_dash(endpoint.map(|endpoint| endpoint.endpoint.clone())),
            if has_regions { or_dash(node.region.clone()) } else { String::new() },
            or_dash(status.map(|status| status.version.clone())),
            shards().filter(|shard| shard.replicas.contains(&node.name)).count().to_string(),
            shards().filter(|shard| shard.leader.as_ref() == Some(&node.name)).count().to_string(),
            or_dash(node.lag.filter(|_| node.responds).map(grouped)),
            or_dash(status.map(|status| {
                bytes(status.keyspaces.iter().map(|keyspace| keyspace.tables_len_bytes).sum())
            })),
            match endpoint.and_then(|endpoint| endpoint.starting) {
                Some(phase) => phase.brief(),
                None => state(node, endpoint.and_then(|endpoint| endpoint.error.as_deref())),
            },
        ]
    };
    let region = if has_regions { "REGION" } else { "" };
    let header = ["NODE", "ENDPOINT", region, "VERSION", "SHARDS", "LEADS", "LAG", "DISK", "STATE"];
    std::iter::once(header.map(str::to_owned)).chain(nodes.iter().map(row)).collect()
}

/// The state of a member, with the error of its endpoint.
fn state(node: &NodeHealth, error: Option<&str>) -> String {
    let state = match node.state {
        // No other member misses it yet, but nothing shows that it runs.
        NodeState::Up if !node.responds => "unknown",
        NodeState::Up if node.is_paused => "paused",
        NodeState::Up if node.is_starting => "starting",
        state => state.name(),
    };
    error.map_or(state.to_owned(), |error| format!("{state}, does not respond here: {error}"))
}

fn keyspace_rows(survey: &Survey) -> Vec<[String; 8]> {
    let row = |keyspace: &KeyspaceHealth| {
        let shards = &keyspace.shards;
        let at_least = if keyspace.uncounted_shards.is_empty() { "" } else { "at least " };
        let mut reports = survey.statuses().filter_map(|status| status.keyspace(&keyspace.name));
        let is_read_only = reports.any(|report| report.declaration.read_only);
        [
            keyspace.name.clone(),
            keyspace.level.name().to_owned() + if is_read_only { " (read-only)" } else { "" },
            match shards.iter().filter(|shard| !shard.moving_to.is_empty()).count() {
                0 if keyspace.splitting.is_some() => format!("{} (splitting)", shards.len()),
                0 => shards.len().to_string(),
                moving => format!("{} ({moving} moving)", shards.len()),
            },
            leaders(keyspace),
            format!("{at_least}{}", grouped(keyspace.keys)),
            format!("{at_least}{}", bytes(keyspace.len_bytes)),
            grouped(shards.iter().flat_map(|shard| shard.lags.values()).sum()),
            keyspace.tolerance.summary.clone(),
        ]
    };
    let header = ["KEYSPACE", "LEVEL", "SHARDS", "LEADER", "KEYS", "DATA", "LAG", "TOLERANCE"];
    let rows = survey.health.keyspaces.iter().map(row);
    std::iter::once(header.map(str::to_owned)).chain(rows).collect()
}

fn leaders(keyspace: &KeyspaceHealth) -> String {
    let all: Vec<&str> =
        keyspace.shards.iter().filter_map(|shard| shard.leader.as_deref()).collect();
    let missing = keyspace.shards.len() - all.len();
    let nodes = match Vec::from_iter(BTreeSet::from_iter(all))[..] {
        _ if !keyspace.level.has_leader() => return "-".to_owned(),
        [] => return "none".to_owned(),
        [one] => one.to_owned(),
        ref several => counted(several.len(), "node", "nodes"),
    };
    if missing == 0 { nodes } else { format!("{nodes} ({missing} missing)") }
}

/// How well a keyspace works as a cache, summed over the nodes that respond.
fn cache(survey: &Survey, name: &str) -> Option<String> {
    let reports = || survey.statuses().filter_map(|status| status.keyspace(name));
    let eviction =
        reports().next()?.declaration.eviction().filter(|eviction| eviction.policy.evicts())?;
    let sum = |count: fn(&LookupStatus) -> u64| -> u64 {
        reports().filter_map(|report| report.lookups.as_ref()).map(count).sum()
    };
    let hits = sum(|lookups| lookups.hits);
    let evicted = sum(|lookups| lookups.evicted_keys);
    let rate = match hits + sum(|lookups| lookups.misses) {
        0 => "no reads yet".to_owned(),
        reads => {
            format!("{:.1} % of {reads} reads found their key", hits as f64 * 100.0 / reads as f64)
        }
    };
    let policy = eviction.policy.name();
    let limit = bytes(eviction.max_memory_bytes);
    Some(format!("cache {name}: {policy} at {limit}, {rate}, {evicted} keys evicted"))
}

#[cfg(test)]
mod tests {
    use super::{keyspace_rows, node_rows};
    use crate::findings::paragraphs;
    use crate::survey::{Endpoint, Survey};
    use quorate_health::NodeStatus;
    use quorate_health::status::{KeyspaceStatus, MemberStatus, ReplicaStatus, ShardStatus};
    use quorate_node::declaration::Keyspace;

    const NAMES: [&str; 3] = ["n1", "n2", "n3"];

    /// Three nodes keep two shards with ten keys each. n3 has been silent for some time.
    fn status(name: &str, silent_ms: u64) -> NodeStatus {
        let member = |name: &str| MemberStatus {
            id: name.to_owned(),
            name: name.to_owned(),
            has_started: true,
            client_urls: vec![format!("http://{name}:1")],
            is_suspected: name == "n3" && silent_ms > 0,
            silent_ms: if name == "n3" { silent_ms } else { 0 },
            ..Default::default()
        };
        let shard = |leader: &str| ShardStatus {
            leader: Some(leader.to_owned()),
            voters: NAMES.map(str::to_owned).into(),
            replica: Some(ReplicaStatus { keys: 10, len_bytes: 100, ..Default::default() }),
            ..Default::default()
        };
        let declaration = Keyspace {
            shards: Some(2),
            ..Keyspace::plain("players", quorate_node::declaration::Data::Redis)
        };
        let shards = vec![shard("n1"), ShardStatus { number: 128, ..shard("n2") }];
        NodeStatus {
            name: name.to_owned(),
            node_id: name.to_owned(),
            version: "1.0".to_owned(),
            unix_s: 1000,
            uptime_ms: 100_000,
            members: NAMES.map(member).into(),
            keyspaces: vec![KeyspaceStatus { shards, ..KeyspaceStatus::new(declaration) }],
            ..Default::default()
        }
    }

    /// n1 responds at two addresses, and n3 at none.
    fn survey(silent_ms: u64, relayed: Vec<NodeStatus>) -> Survey {
        let up = |endpoint: &str, name| Endpoint {
            endpoint: endpoint.to_owned(),
            status: Some(status(name, silent_ms)),
            error: None,
            starting: None,
            is_login_refused: false,
        };
        let gone = Endpoint {
            endpoint: "n3:1".to_owned(),
            status: None,
            error: Some("refused".to_owned()),
            starting: None,
            is_login_refused: false,
        };
        Survey::new(
            vec![gone, up("n2:1", "n2"), up("localhost:1", "n1"), up("n1:1", "n1")],
            relayed,
        )
    }

    #[test]
    fn a_node_is_not_shown_as_up_before_it_is_ready() {
        let starting = NodeStatus { is_starting: true, ..status("n3", 0) };
        let rows = node_rows(&survey(0, vec![starting]));
        assert_eq!(rows[3][8], "starting, does not respond here: refused");
    }

    #[test]
    fn a_node_that_loads_is_shown_with_its_progress() {
        let mut survey = survey(30_000, Vec::new());
        survey.endpoints[2].starting = Some(quorate_health::StartPhase::Loading {
            loaded_shards: 1,
            shards: 2,
            loaded_bytes: 40,
            total_bytes: 100,
        });
        assert_eq!(node_rows(&survey)[3][8], "starting: 40 %");
    }

    #[test]
    fn each_member_and_each_key_counts_once() {
        let survey = survey(30_000, Vec::new());
        let expect = [
            ["n1", "localhost:1", "", "1.0", "2", "1", "0", "0 B", "up"],
            ["n2", "n2:1", "", "1.0", "2", "1", "0", "0 B", "up"],
            ["n3", "n3:1", "", "-", "2", "0", "-", "-", "down, does not respond here: refused"],
        ];
        assert_eq!(node_rows(&survey)[1..], expect);
        let expect = [
            "players",
            "linearizable",
            "2",
            "2 nodes",
            "20",
            "200 B",
            "0",
            "It cannot lose another node.",
        ];
        assert_eq!(keyspace_rows(&survey)[1..], [expect]);
    }

    #[test]
    fn a_member_is_up_only_with_a_status() {
        let state = |relayed| node_rows(&survey(0, relayed))[3][8].clone();
        assert_eq!(state(Vec::new()), "unknown, does not respond here: refused");
        assert_eq!(state(vec![status("n3", 0)]), "up, does not respond here: refused");
    }

    #[test]
    fn a_finding_has_all_its_parts_unless_there_are_too_many() {
        let health = survey(30_000, Vec::new()).health;
        let expect = "
1. warning: n3 has not responded for 30 s.
   since      30 s ago
   keyspaces  players
   impact     Its clients must use other nodes. One more failure can stop players.
   fix        systemctl restart quorate    # on n3; if it runs, read its log or repair its network
              quorate member replace n3 http://NEW-HOST:2380    # if the machine is lost
   guide      docs/reference/findings.md#node-down";
        assert_eq!(paragraphs(&health, 1), [expect]);
        assert_eq!(paragraphs(&health, 0), ["1. warning: n3 has not responded for 30 s."]);
    }
}
