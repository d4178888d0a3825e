//! Network namespaces for the members, a bridge between them, and partitions between them.
//!
//! **Idea.** Each member has a namespace with one interface, whose other end is on a bridge. The
//! clients are on the host side of the bridge and can always reach all members, like the clients in
//! a data center that is partitioned only internally. A partition is a packet filter at the
//! receiving member: packets are silently dropped, in one direction.

use crate::namespaces::run;
use quorate_processes::{Addresses, Cluster, Launcher};
use std::collections::BTreeMap;
use std::io::Write as _;
use std::process::{Command, Stdio};

/// Private addresses, visible only in these namespaces.
const PREFIX: &str = "10.77.0.";
const CLIENTS: &str = "10.77.0.1/24";
pub const REDIS_PORT: u16 = 6379;
const FIRST_MEMBER: usize = 11;
/// The packet filter table with the blocked links.
const TABLE: &str = "faults";

/// A link: from a member, to a member.
pub type Link = (usize, usize);

/// A member's address.
pub fn address(at: usize) -> String {
    format!("{PREFIX}{}", FIRST_MEMBER + at)
}

/// Prepares a cluster whose members run in these namespaces, on the usual ports.
pub fn prepare(launcher: Launcher) -> Cluster {
    let addresses = |at| {
        let host = address(at);
        Addresses {
            client: format!("{host}:2379"),
            redis: format!("{host}:{REDIS_PORT}"),
            peer: format!("{host}:2380"),
        }
    };
    let mut cluster = launcher.addresses(addresses).prepare();
    cluster.iter_mut().enumerate().for_each(|(at, node)| node.wrap(&within(at)));
    cluster
}

/// Creates a command that runs in the namespace of a member.
pub fn within(at: usize) -> Command {
    let mut command = Command::new("ip");
    command.args(["netns", "exec", &namespace(at)]);
    command
}

/// Creates the bridge and the namespaces of `count` members.
///
/// # Errors
/// The error of `ip`.
pub fn build(count: usize) -> Result<(), String> {
    let ip = |line: &str| run(Command::new("ip").args(line.split(' ')));
    ip("link add bridge0 type bridge")?;
    ip(&format!("addr add {CLIENTS} dev bridge0"))?;
    ip("link set bridge0 up")?;
    for at in 0..count {
        let name = namespace(at);
        ip(&format!("netns add {name}"))?;
        ip(&format!("link add port{at} type veth peer name eth0 netns {name}"))?;
        ip(&format!("link set port{at} master bridge0 up"))?;
        ip(&format!("-n {name} addr add {}/24 dev eth0", address(at)))?;
        ip(&format!("-n {name} link set eth0 up"))?;
        ip(&format!("-n {name} link set lo up"))?;
    }
    Ok(())
}

/// Blocks these links, and restores all others, between `count` members.
///
/// # Errors
/// The error of `nft`.
pub fn partition(blocked: &[Link], count: usize) -> Result<(), String> {
    drop_packets(blocked, count, "")
}

/// Like [`partition`], but packets of up to 1,000 bytes still pass.
///
/// # Errors
/// The error of `nft`.
pub fn drop_large_packets(links: &[Link], count: usize) -> Result<(), String> {
    drop_packets(links, count, "meta length gt 1000")
}

/// `condition` selects packets, in the language of `nft`.
fn drop_packets(blocked: &[Link], count: usize, condition: &str) -> Result<(), String> {
    let mut senders: BTreeMap<usize, Vec<String>> = (0..count).map(|at| (at, Vec::new())).collect();
    for (from, to) in blocked {
        senders.entry(*to).or_default().push(address(*from));
    }
    senders.into_iter().try_for_each(|(at, from)| filter(at, &from, condition))
}

/// Blocks the connections that one member opens to another, until the next [`partition`]. Unlike
/// lost packets, this leaves the other direction intact, because its acknowledgments still arrive.
///
/// # Errors
/// The error of `nft`.
pub fn block_connections(from: usize, to: usize) -> Result<(), String> {
    let rules = format!(
        "add table ip {TABLE}; add chain ip {TABLE} input {{ type filter hook input priority 0; }}; \
         add rule ip {TABLE} input ip saddr {} tcp dport 2380 drop",
        address(from)
    );
    run(within(to).args(["nft", &rules]))
}

/// Limits what a member receives to a rate such as `1mbit`, or removes the limit.
///
/// # Errors
/// The error of `tc`.
pub fn throttle(at: usize, rate: Option<&str>) -> Result<(), String> {
    let line = match rate {
        Some(rate) => {
            format!("qdisc add dev port{at} root tbf rate {rate} burst 32k latency 200ms")
        }
        None => format!("qdisc delete dev port{at} root"),
    };
    run(Command::new("tc").args(line.split(' ')))
}

fn filter(at: usize, from: &[String], condition: &str) -> Result<(), String> {
    // The table is created first so that it can be deleted whether or not it existed.
    let mut rules = format!("table ip {TABLE}\ndelete table ip {TABLE}\n");
    if !from.is_empty() {
        rules += &format!(
            "table ip {TABLE} {{\nchain input {{\ntype filter hook input priority 0;\nip saddr {{ {} }} {condition} drop\n}}\n}}\n",
            from.join(", ")
        );
    }
    let lost = |source: std::io::Error| format!("nft: {source}");
    let mut command = within(at);
    command.args(["nft", "-f", "-"]).stdin(Stdio::piped()).stderr(Stdio::piped());
    let mut nft = command.spawn().map_err(lost)?;
    if let Some(mut input) = nft.stdin.take() {
        input.write_all(rules.as_bytes()).map_err(lost)?;
    }
    let output = nft.wait_with_output().map_err(lost)?;
    match output.status.success() {
        true => Ok(()),
        false => Err(format!("nft: {}", String::from_utf8_lossy(&output.stderr).trim())),
    }
}

fn namespace(at: usize) -> String {
    format!("n{}", at + 1)
}
