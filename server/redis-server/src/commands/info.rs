//! `INFO`: sections with Redis' field names.
//!
//! Exporters and `redis-cli --stat` read them. All values are real; fields that do not apply are
//! left out. A tenant gets the figures of its own keyspace and of its open connections, and none
//! about the load of the node.

use super::server::{COMPATIBILITY_VERSION, last_save};
use crate::clients::Counts;
use crate::info::{Address, Info, NodeInfo, Synced};
use crate::state::ConnectionState;
use bytes::Bytes;
use quorate_os::{Process, machine_memory_bytes};
use quorate_resp::Reply;
use std::fmt::Display;
use std::sync::atomic::Ordering;
use std::time::{SystemTime, UNIX_EPOCH};

/// The lines of a section.
struct Lines(String);

impl Lines {
    fn put(&mut self, name: &str, value: impl Display) {
        self.0 += &format!("{name}:{value}\r\n");
    }

    /// A size in bytes, and in a readable unit.
    fn put_size(&mut self, name: &str, size: u64) {
        self.put(name, size);
        self.put(&format!("{name}_human"), for_people(size));
    }
}

/// With two decimals and the largest suitable unit.
fn for_people(size: u64) -> String {
    let units = [(1 << 40, "T"), (1 << 30, "G"), (1 << 20, "M"), (1 << 10, "K")];
    match units.into_iter().find(|(unit, _)| size >= *unit) {
        Some((unit, name)) => format!("{:.2}{name}", size as f64 / unit as f64),
        None => format!("{size}B"),
    }
}

type Section = fn(&ConnectionState, &Info, &mut Lines);

/// In the order of the output.
const SECTIONS: [(&str, Section); 12] = [
    ("Server", server),
    ("Clients", clients),
    ("Memory", memory),
    ("Persistence", persistence),
    ("Stats", stats),
    ("Replication", replication),
    ("CPU", processor),
    ("Commandstats", |state, _, lines| lines.0 += &state.port.statistics.lines()),
    ("Errorstats", |state, _, lines| lines.0 += &state.port.statistics.error_lines()),
    ("Latencystats", |state, _, lines| lines.0 += &state.port.statistics.latency_lines()),
    ("Cluster", |state, _, lines| {
        lines.put("cluster_enabled", u8::from(state.port.config.redirects));
    }),
    ("Keyspace", keyspace),
];

pub(crate) fn info(state: &ConnectionState, info: &Info, arguments: &[Bytes]) -> Reply {
    let wanted = &arguments[1..];
    let is = |name: &Bytes, text: &str| name.eq_ignore_ascii_case(text.as_bytes());
    let is_any =
        |names: &[&str]| wanted.iter().any(|name| names.iter().any(|known| is(name, known)));
    let has_default = wanted.is_empty() || is_any(&["default"]);
    let has_all = is_any(&["all", "everything"]);
    let mut text = String::new();
    for (name, write_section) in SECTIONS {
        if state.is_tenant && ["CPU", "Commandstats", "Errorstats", "Latencystats"].contains(&name)
        {
            continue;
        }
        let is_included =
            has_all || (has_default && !["Commandstats", "Latencystats"].contains(&name));
        if is_included || wanted.iter().any(|wanted| is(wanted, name)) {
            if !text.is_empty() {
                text += "\r\n";
            }
            let mut lines = Lines(format!("# {name}\r\n"));
            write_section(state, info, &mut lines);
            text += &lines.0;
        }
    }
    Reply::Verbatim { kind: *b"txt", text: text.into() }
}

fn server(state: &ConnectionState, info: &Info, lines: &mut Lines) {
    let uptime = state.port.since.elapsed().as_secs();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    lines.put("redis_version", COMPATIBILITY_VERSION);
    lines.put("quorate_version", env!("CARGO_PKG_VERSION"));
    lines.put("quorate_node", &info.node);
    if !state.is_tenant {
        lines.put("quorate_cluster", info.bootstrap_id);
        lines.put("quorate_client_urls", info.client_urls.join(","));
    }
    lines.put("redis_mode", state.port.config.mode());
    lines.put("os", format!("{} {}", std::env::consts::OS, std::env::consts::ARCH));
    lines.put("arch_bits", usize::BITS);
    lines.put("process_id", std::process::id());
    lines.put("tcp_port", state.port.address.port());
    lines.put("server_time_usec", now.as_micros());
    lines.put("uptime_in_seconds", uptime);
    lines.put("uptime_in_days", uptime / (24 * 60 * 60));
    lines.put("config_file", "");
}

fn counts(state: &ConnectionState) -> Counts {
    let clients = &state.port.clients;
    if state.is_tenant {
        Counts::of(clients.all().iter().filter(|other| state.may_see(other)))
    } else {
        clients.counts()
    }
}

fn clients(state: &ConnectionState, _: &Info, lines: &mut Lines) {
    let counts = counts(state);
    lines.put("connected_clients", counts.open);
    lines.put("maxclients", state.port.changeable.clients_max.load(Ordering::Relaxed));
    lines.put("blocked_clients", counts.waiting);
    lines.put("tracking_clients", counts.caching);
    lines.put("pubsub_clients", counts.subscribed);
    lines.put("watching_clients", counts.watching);
}

/// The memory of the data, as `MEMORY USAGE` and eviction count it, and that of the process. The
/// limit of the process is Redis' `maxmemory`.
fn memory(state: &ConnectionState, info: &Info, lines: &mut Lines) {
    lines.put_size("used_memory", info.data_memory_bytes);
    if !state.is_tenant
        && let Ok(memory) = Process::current().memory()
    {
        lines.put_size("used_memory_rss", memory.resident_bytes);
        lines.put_size(
            "used_memory_peak",
            memory.resident_peak_bytes.unwrap_or(memory.resident_bytes),
        );
        let overhead_bytes = memory.resident_bytes.saturating_sub(info.data_memory_bytes);
        lines.put("used_memory_overhead", overhead_bytes);
        lines.put("mem_fragmentation_bytes", overhead_bytes);
        let ratio = memory.resident_bytes as f64 / info.data_memory_bytes.max(1 << 20) as f64;
        lines.put("mem_fragmentation_ratio", format_args!("{ratio:.2}"));
    }
    lines.put("used_memory_dataset", info.data_memory_bytes);
    if let Some(size) = machine_memory_bytes() {
        lines.put_size("total_system_memory", size);
    }
    lines.put_size("maxmemory", state.port.config.memory.max());
    lines.put("maxmemory_policy", info.eviction_policy(state.database));
    if let Some(eviction) = info.eviction(state.database) {
        lines.put("quorate_keyspace_maxmemory", eviction.max_memory_bytes);
    }
}

fn persistence(state: &ConnectionState, info: &Info, lines: &mut Lines) {
    lines.put("loading", 0);
    lines.put("rdb_bgsave_in_progress", 0);
    lines.put("rdb_last_save_time", last_save(state, info));
    // Clients use `WAITAOF` instead of `WAIT` if this is set.
    lines.put("aof_enabled", u8::from(info.synced == Synced::First));
    lines.put("aof_rewrite_in_progress", 0);
}

fn stats(state: &ConnectionState, info: &Info, lines: &mut Lines) {
    let counts = counts(state);
    lines.put("total_connections_received", counts.accepted);
    lines.put("total_commands_processed", counts.traffic.commands);
    lines.put("instantaneous_ops_per_sec", counts.commands_per_second);
    lines.put("total_net_input_bytes", counts.traffic.received_len_bytes);
    lines.put("total_net_output_bytes", counts.traffic.sent_len_bytes);
    lines.put("rejected_connections", counts.refused);
    if !state.is_tenant {
        lines.put("total_error_replies", state.port.statistics.error_count());
    }
    lines.put("expired_keys", info.lookups.expired);
    lines.put("evicted_keys", info.evicted);
    lines.put("keyspace_hits", info.lookups.hits);
    lines.put("keyspace_misses", info.lookups.misses);
    lines.put("pubsub_channels", info.channels);
    lines.put("pubsub_patterns", info.patterns);
}

fn replication(_: &ConnectionState, info: &Info, lines: &mut Lines) {
    lines.put("quorate_nodes", info.nodes.len());
    lines
        .put("quorate_reachable_nodes", info.nodes.iter().filter(|node| node.is_connected).count());
    lines.put("quorate_shards", info.shards.len());
    if info.is_leader {
        let followers: Vec<&NodeInfo> =
            info.others().filter(|node| node.position.is_some()).collect();
        lines.put("role", "master");
        lines.put("connected_slaves", followers.len());
        for (number, follower) in followers.iter().enumerate() {
            let Address { host, port } = &follower.address;
            let position = follower.position.unwrap_or(0);
            let value = format!("ip={host},port={port},state=online,offset={position},lag=0");
            lines.put(&format!("slave{number}"), value);
        }
    } else {
        lines.put("role", "slave");
        let leader = info.leader();
        if let Some(NodeInfo { address: Address { host, port }, .. }) = leader {
            lines.put("master_host", host);
            lines.put("master_port", port);
        }
        lines.put("master_link_status", if leader.is_some() { "up" } else { "down" });
        // A leader that sends no heartbeats for a second does not count as connected.
        lines.put("master_last_io_seconds_ago", if leader.is_some() { 0 } else { -1 });
        lines.put("master_sync_in_progress", 0);
        lines.put("slave_read_repl_offset", info.position);
        lines.put("slave_repl_offset", info.position);
        lines.put("slave_read_only", 0);
        lines.put("connected_slaves", 0);
    }
    lines.put("master_repl_offset", info.position);
}

fn processor(_: &ConnectionState, _: &Info, lines: &mut Lines) {
    if let Ok(time) = Process::current().cpu_time() {
        lines.put("used_cpu_sys", format!("{:.6}", time.system.as_secs_f64()));
        lines.put("used_cpu_user", format!("{:.6}", time.user.as_secs_f64()));
    }
}

fn keyspace(_: &ConnectionState, info: &Info, lines: &mut Lines) {
    for database in &info.databases {
        lines.put(
            &format!("db{}", database.number),
            format!("keys={},expires={}", database.keys, database.expiring),
        );
    }
}
