//! Members that do not take part.

use super::{critical_if, data_dir, names, or_replace, warning_if};
use crate::cluster::{Cluster, Member, Unreached, alone_ms};
use crate::events::EVENTS_KEPT_S;
use crate::finding::{Finding, Kind, Severity};
use crate::health::NodeState;
use crate::keyspace::{Keyspace, Shard};
use crate::start::StartPhase;
use crate::status::EventKind;
use crate::text::{list, time};
use crate::tolerance::spare_nodes;

/// Initial members start within this time, unless something is wrong.
const FORMING_MS: u64 = 5_000;
/// A node opens its client port within this time after its start.
const OPENING_MS: u64 = 10_000;
/// If more members than this are down, they are not reported one by one.
const DOWN_SINGLY_MAX: usize = 4;

pub fn check(cluster: &Cluster<'_>, keyspaces: &[Keyspace<'_>], out: &mut Vec<Finding>) {
    let alone = alone(cluster, keyspaces);
    let down_count = silent_members(cluster).count();
    // Together, they are the one cause of a lost quorum.
    let lacks_quorum = keyspaces
        .iter()
        .flat_map(|keyspace| &keyspace.shards)
        .any(|shard| !shard.has_quorum(cluster));
    let lists_down = down_count <= if lacks_quorum { 1 } else { DOWN_SINGLY_MAX };
    if !lists_down && (alone.is_none() || down_count <= DOWN_SINGLY_MAX) {
        out.push(many_down(cluster, keyspaces));
    }
    out.extend(alone.into_iter().chain(forming(cluster, keyspaces)));

    for (name, member) in &cluster.members {
        let finding = match member.state {
            NodeState::Up => {
                client_port(cluster, name, member).or_else(|| redis_port(cluster, name, member))
            }
            _ if member.listed.is_replaced => Some(replaced(cluster, keyspaces, name)),
            NodeState::Down | NodeState::Restarting if member.starting().is_some() => {
                member.starting().map(|phase| starting(cluster, keyspaces, name, member, phase))
            }
            NodeState::Down => lists_down.then(|| down(cluster, keyspaces, name, member)),
            NodeState::Restarting => Some(restarting(cluster, keyspaces, name, member)),
            NodeState::Failed => failed(keyspaces, name, member),
            NodeState::CutOff => Some(cut_off(cluster, keyspaces, name, member)),
            NodeState::NeverStarted => {
                (!cluster.is_forming()).then(|| never_started(cluster, keyspaces, name, member))
            }
        };
        out.extend(finding.into_iter().chain(rebuilt(cluster, keyspaces, name)));
    }

    let is_known = |endpoint: &&Unreached| {
        cluster
            .members
            .values()
            .any(|member| endpoint.is_of(member.listed) || is_redis_port(endpoint, member))
    };
    let unknown: Vec<&Unreached> =
        cluster.unreached.iter().filter(|endpoint| !is_known(endpoint)).collect();
    if !unknown.is_empty() {
        let endpoints = list(unknown.iter().map(|unreached| &unreached.endpoint));
        let problem =
            format!("There is no response from {endpoints}, and no member has such an address.");
        let finding = Finding::new(Kind::ClientPortUnreachable, Severity::Warning, problem);
        let finding = finding.impact("Clients that try it first lose time.");
        out.push(finding.fix(
            "quorate member list",
            "shows the addresses: correct the settings of the clients",
        ));
    }
}

/// The only finding if there is no status at all.
pub fn nobody_responds(unreached: &[Unreached]) -> Finding {
    let starting = unreached.iter().find_map(|node| Some((&node.endpoint, node.starting?)));
    if let Some((endpoint, phase)) = starting {
        let problem = format!("No node serves requests. The one at {endpoint} {phase}.");
        let finding = Finding::new(Kind::NodeDown, Severity::Critical, problem);
        return advise_start(finding.impact("All requests fail."), "its machine", phase);
    }

    let errors = list(unreached.iter().map(|node| format!("{} ({})", node.endpoint, node.error)));
    let separator = if errors.is_empty() { "" } else { ": " };
    Finding::new(
        Kind::NodeDown,
        Severity::Critical,
        format!("No node responds{separator}{errors}."),
    )
    .impact("Either no node is running, or this command has the wrong connection settings.")
    .fix(
        "set -a; . client.env; set +a",
        "`quorate init` writes this file: addresses, authority, password",
    )
    .fix("systemctl status quorate", "on the machine of a node: shows whether it runs")
}

fn keeps(shard: &Shard<'_>, name: &str) -> bool {
    shard.nodes().any(|node| node == name)
}

/// What the absence of members means for the keyspaces that they keep.
fn absence(
    finding: Finding,
    cluster: &Cluster<'_>,
    keyspaces: &[Keyspace<'_>],
    absent: &[&str],
) -> Finding {
    let is_affected = |shard: &Shard<'_>| absent.iter().any(|name| keeps(shard, name));
    let is_kept = |keyspace: &Keyspace<'_>| keyspace.shards.iter().any(is_affected);
    let (its, it_returns) =
        if absent.len() == 1 { ("Its", "it returns") } else { ("Their", "they return") };
    let stopped = names(keyspaces, |keyspace| {
        keyspace.shards.iter().any(|shard| is_affected(shard) && !shard.has_quorum(cluster))
    });
    let at_risk =
        names(keyspaces, |keyspace| is_kept(keyspace) && spare_nodes(cluster, keyspace) == Some(0));

    let is_down = finding.kind == Kind::NodeDown;
    let mut impact = match (&stopped[..], &at_risk[..]) {
        ([], []) => {
            format!("{its} clients must use other nodes. All keyspaces tolerate one more failure.")
        }
        ([], _) => {
            format!(
                "{its} clients must use other nodes. One more failure can stop {}.",
                list(&at_risk)
            )
        }
        _ => format!("Too few nodes are left for {}.", list(&stopped)),
    };
    let merging =
        names(keyspaces, |keyspace| is_kept(keyspace) && !keyspace.declaration.level.has_leader());
    if is_down && !merging.is_empty() {
        impact +=
            &format!(" Until {it_returns}, the others keep all tombstones of {}.", list(merging));
    }

    let finding = if is_down && !stopped.is_empty() {
        Finding { severity: Severity::Critical, ..finding }.affecting(stopped)
    } else {
        finding.affecting(names(keyspaces, is_kept))
    };
    finding.impact(impact)
}

fn down(
    cluster: &Cluster<'_>,
    keyspaces: &[Keyspace<'_>],
    name: &str,
    member: &Member<'_>,
) -> Finding {
    let marked = if member.listed.is_dead { ", and is marked as dead" } else { "" };
    let problem = format!("{name} has not responded for {}{marked}.", time(member.silent_ms));
    let mut finding = Finding::new(Kind::NodeDown, Severity::Warning, problem)
        .node(name)
        .since(cluster.ago(member.silent_ms))
        .fix(
            "systemctl restart quorate",
            format!("on {name}; if it runs, read its log or repair its network"),
        );
    if member.listed.is_dead {
        let advice = "if you do not need it any more";
        finding = finding.fix(format!("quorate member remove {name}"), advice);
    }
    finding =
        absence(or_replace(finding, name, "if the machine is lost"), cluster, keyspaces, &[name]);
    if let Some(left_ms) = repair_in_ms(cluster, keyspaces, name, member) {
        finding.impact += &format!(" The repair of its shards is due in {}.", time(left_ms));
    }
    finding
}

/// A member that has told the caller how far its start is. Others see it as down or restarting.
fn starting(
    cluster: &Cluster<'_>,
    keyspaces: &[Keyspace<'_>],
    name: &str,
    member: &Member<'_>,
    phase: StartPhase,
) -> Finding {
    let (kind, severity) = match member.state {
        NodeState::Down => (Kind::NodeDown, Severity::Warning),
        _ => (Kind::NodeRestarting, Severity::Note),
    };
    let finding = Finding::new(kind, severity, format!("{name} {phase}."))
        .node(name)
        .since(cluster.ago(member.silent_ms));
    absence(advise_start(finding, name, phase), cluster, keyspaces, &[name])
}

/// A restart would only repeat the start.
fn advise_start(finding: Finding, machine: &str, phase: StartPhase) -> Finding {
    if phase.is_waiting() {
        finding.fix("journalctl -u quorate", format!("on {machine}: says what to do"))
    } else {
        finding.fix("quorate status", "shows the progress. Wait before you stop another node")
    }
}

/// The members that are down, and do not say that they are starting.
fn silent_members<'a, 'b>(
    cluster: &'b Cluster<'a>,
) -> impl Iterator<Item = (&'a str, &'b Member<'a>)> {
    cluster.in_state(NodeState::Down).filter(|(_, member)| member.starting().is_none())
}

/// The rest of `--repair-after`, if a shard of this member has a quorum, and another node that
/// could take it.
fn repair_in_ms(
    cluster: &Cluster<'_>,
    keyspaces: &[Keyspace<'_>],
    name: &str,
    member: &Member<'_>,
) -> Option<u64> {
    let can_move = |shard: &Shard<'_>| {
        keeps(shard, name)
            && shard.has_quorum(cluster)
            && cluster
                .in_state(NodeState::Up)
                .any(|(other, member)| !member.listed.is_learner && !keeps(shard, other))
    };
    let mut placed = keyspaces.iter().filter(|keyspace| keyspace.is_placed(cluster));
    if member.listed.is_dead || !placed.any(|keyspace| keyspace.shards.iter().any(can_move)) {
        return None;
    }
    let after_ms =
        cluster.statuses.iter().filter_map(|(_, status)| status.repair_after_ms).max()?;
    after_ms.checked_sub(member.silent_ms)
}

/// One finding that names all members that are down.
fn many_down(cluster: &Cluster<'_>, keyspaces: &[Keyspace<'_>]) -> Finding {
    let down: Vec<&str> = silent_members(cluster).map(|(name, _)| name).collect();
    let silent_ms = silent_members(cluster).map(|(_, member)| member.silent_ms).max().unwrap_or(0);
    let problem = format!(
        "{} of {} nodes do not respond: {}.",
        down.len(),
        cluster.members.len(),
        down.join(", ")
    );
    let finding = Finding::new(Kind::NodeDown, Severity::Warning, problem)
        .since(cluster.ago(silent_ms))
        .fix("systemctl restart quorate", "on each of them; if they run, repair their network");
    absence(or_replace(finding, "NAME", "for each machine that is lost"), cluster, keyspaces, &down)
}

fn restarting(
    cluster: &Cluster<'_>,
    keyspaces: &[Keyspace<'_>],
    name: &str,
    member: &Member<'_>,
) -> Finding {
    let finding = Finding::new(
        Kind::NodeRestarting,
        Severity::Note,
        format!("{name} has shut down cleanly."),
    )
    .node(name)
    .since(cluster.ago(member.silent_ms))
    .fix("systemctl start quorate", format!("on {name}, before you stop another node"));
    absence(finding, cluster, keyspaces, &[name])
}

/// `None` if a replica differs, which has its own finding.
fn failed(keyspaces: &[Keyspace<'_>], name: &str, member: &Member<'_>) -> Option<Finding> {
    let status = member.status?;
    let mut replicas = status
        .keyspaces
        .iter()
        .flat_map(|keyspace| &keyspace.shards)
        .filter_map(|shard| shard.replica.as_ref());
    let failure =
        status.failure.as_ref().filter(|_| !replicas.any(|replica| replica.has_diverged))?;
    let problem = format!("{name} has stopped serving requests: {failure}.");
    let finding = Finding::new(Kind::NodeFailed, Severity::Critical, problem)
        .node(name)
        .affecting(names(keyspaces, |_| true))
        .impact(format!("Clients of {name} get errors. It does not recover by itself."))
        .fix("journalctl -u quorate", format!("on {name}: says what to do"));
    Some(finding)
}

fn cut_off(
    cluster: &Cluster<'_>,
    keyspaces: &[Keyspace<'_>],
    name: &str,
    member: &Member<'_>,
) -> Finding {
    let lasted_ms =
        member.status.and_then(|status| alone_ms(status).max(status.cut_off_ms)).unwrap_or(0);
    without_network(
        keyspaces,
        name,
        format!("{name} runs, but reaches no majority of the members."),
    )
    .since(cluster.ago(lasted_ms))
}

/// The only node that has reported hears nobody. It cannot tell whether the others are down.
fn alone(cluster: &Cluster<'_>, keyspaces: &[Keyspace<'_>]) -> Option<Finding> {
    let [(name, status)] = cluster.statuses[..] else { return None };
    let has_no_proof =
        cluster.in_state(NodeState::Down).any(|(_, member)| member.unreached.is_none());
    let lasted_ms = alone_ms(status).filter(|_| has_no_proof)?;
    let problem =
        format!("{name} reaches no other member: it is cut off, or all of them are down.");
    let finding = without_network(keyspaces, name, problem)
        .since(cluster.ago(lasted_ms))
        .fix("systemctl restart quorate", "on the others, if they are down");
    Some(or_replace(finding, "NAME", "for each machine that is lost"))
}

fn without_network(keyspaces: &[Keyspace<'_>], name: &str, problem: String) -> Finding {
    Finding::new(Kind::NodeCutOff, Severity::Critical, problem)
        .node(name)
        .affecting(names(keyspaces, |keyspace| keyspace.declaration.level.has_leader()))
        .impact(format!(
            "{name} refuses writes and linearizable reads. Its clients must use other nodes."
        ))
        .fix(
            "quorate member list",
            format!("shows the peer addresses, which {name} must be able to reach"),
        )
}

fn never_started(
    cluster: &Cluster<'_>,
    keyspaces: &[Keyspace<'_>],
    name: &str,
    member: &Member<'_>,
) -> Finding {
    let address = &member.listed.peer_address;
    let problem =
        format!("The member with the peer address {address} was added, but never started.");
    let stops = |keyspace: &Keyspace<'_>| {
        keyspace.shards.iter().any(|shard| keeps(shard, name) && !shard.has_quorum(cluster))
    };
    let stopped = names(keyspaces, stops);
    let remove = format!("quorate member remove {}", member.listed.id);
    Finding::new(Kind::MemberNeverStarted, critical_if(!stopped.is_empty()), problem)
        .node(name)
        .affecting(stopped)
        .impact(
            "It keeps no data yet, so the cluster tolerates fewer failures than its size suggests.",
        )
        .fix(remove, "or start it with the options that `quorate member add` has printed")
}

/// One finding for all initial members that a new cluster waits for.
fn forming(cluster: &Cluster<'_>, keyspaces: &[Keyspace<'_>]) -> Option<Finding> {
    let waiting = cluster.statuses.iter().filter(|(_, status)| !status.awaited_members.is_empty());
    let waited_ms = waiting.map(|(_, status)| status.uptime_ms).max()?;
    let awaited: Vec<_> = cluster.in_state(NodeState::NeverStarted).collect();
    let nodes = list(awaited.iter().map(|(name, _)| name));
    let severity = if waited_ms < FORMING_MS { Severity::Note } else { Severity::Critical };
    let finding = |problem| Finding::new(Kind::MemberNeverStarted, severity, problem);
    let finding = match awaited[..] {
        [] => return None,
        [(name, member)] => {
            let address = &member.listed.peer_address;
            finding(format!(
                "The initial member {name} was never started, or cannot be reached at {address}."
            ))
            .node(name)
        }
        _ => finding(format!(
            "The initial members {nodes} were never started, or cannot be reached."
        )),
    };
    let finding = finding
        .since(cluster.ago(waited_ms))
        .affecting(names(keyspaces, |_| true))
        .impact("All requests fail: a new cluster starts once all its initial members have been started.");
    Some(finding.fix("systemctl start quorate", format!("on {nodes}")))
}

/// A member that the caller could not reach, and that the other members do not miss.
fn client_port(cluster: &Cluster<'_>, name: &str, member: &Member<'_>) -> Option<Finding> {
    let Unreached { endpoint, error, .. } = member.unreached?;
    let problem = match member.status {
        Some(status) if status.uptime_ms < OPENING_MS => return None,
        Some(_) => format!("{name} runs, but cannot be reached at {endpoint}: {error}."),
        None if cluster.is_forming() => return None,
        // It may have stopped a moment ago.
        None => format!("{name} does not respond at {endpoint}: {error}."),
    };
    let finding = Finding::new(Kind::ClientPortUnreachable, Severity::Warning, problem)
        .node(name)
        .impact(format!("Clients on this machine cannot use {name}."))
        .fix(
            "ss -ltnp",
            format!("on {name}: compare with its client URL, then check the firewall"),
        );
    Some(finding)
}

fn is_redis_port(unreached: &Unreached, member: &Member<'_>) -> bool {
    member.status.is_some_and(|status| status.redis_address.as_ref() == Some(&unreached.endpoint))
}

/// A member that runs, and whose Redis port the caller could not reach.
fn redis_port(cluster: &Cluster<'_>, name: &str, member: &Member<'_>) -> Option<Finding> {
    let Unreached { endpoint, error, .. } =
        cluster.unreached.iter().find(|unreached| is_redis_port(unreached, member))?;
    let problem =
        format!("{name} runs, but its Redis port cannot be reached at {endpoint}: {error}.");
    let finding = Finding::new(Kind::ClientPortUnreachable, Severity::Warning, problem)
        .node(name)
        .impact(format!("Redis clients on this machine cannot use {name}."));
    Some(
        finding.fix(
            "ss -ltnp",
            format!("on {name}: compare with this address, then check the firewall"),
        ),
    )
}

/// The cluster heals this by itself. But the node may now write to the wrong disk.
fn rebuilt(cluster: &Cluster<'_>, keyspaces: &[Keyspace<'_>], name: &str) -> Option<Finding> {
    let events = cluster.statuses.iter().flat_map(|(_, status)| &status.events);
    let rejoins = events.filter(|event| event.kind == EventKind::Rejoin && event.topic == name);
    let unix_s = rejoins.map(|event| event.unix_s).max()?;
    if unix_s.saturating_add(EVENTS_KEPT_S) < cluster.unix_s {
        return None;
    }

    let is_copying = |shard: &Shard<'_>| {
        shard.newest.moving_to.iter().any(|new| new == name) && !shard.has_voter(name)
    };
    let copying = names(keyspaces, |keyspace| {
        keyspace.shards.iter().any(|shard| is_copying(shard) && shard.spare(|_| true) == Some(0))
    });
    let mut impact = "If its volume was not mounted, it now writes to the wrong disk.".to_owned();
    if !copying.is_empty() {
        impact += &format!(" Until it has copied {}, do not stop another node.", list(&copying));
    }

    let dir = data_dir(cluster.members.get(name).and_then(|member| member.status));
    let problem = format!("{name} has lost its data within the last day, and has rejoined.");
    let finding = Finding::new(Kind::NodeRebuilt, warning_if(!copying.is_empty()), problem)
        .node(name)
        .since(unix_s)
        .affecting(copying)
        .impact(impact)
        .fix(format!("findmnt --target {dir}"), format!("on {name}: shows the disk that it uses"));
    Some(finding)
}

fn replaced(cluster: &Cluster<'_>, keyspaces: &[Keyspace<'_>], name: &str) -> Finding {
    const MOUNT: &str = "on that machine, after mounting the old disk, if it still exists";
    let problem = format!("The disk of {name} is lost, and its node has rejoined as a new member.");
    let finding = Finding::new(Kind::MemberReplaced, Severity::Warning, problem).node(name);
    let voting_in = |applies: &dyn Fn(&Shard<'_>) -> bool| {
        names(keyspaces, |keyspace| {
            keyspace.declaration.level.has_leader()
                && keyspace.shards.iter().any(|shard| shard.has_voter(name) && applies(shard))
        })
    };

    let stopped = voting_in(&|shard| !shard.has_quorum(cluster));
    if !stopped.is_empty() {
        return finding
            .impact(format!("That disk is needed for a majority of {}.", list(&stopped)))
            .affecting(stopped)
            .fix("systemctl restart quorate", format!("{MOUNT}: then nothing is lost"))
            .fix(
                format!("quorate member recover {name} --dry-run"),
                "if that disk is lost for good",
            );
    }

    let copying = voting_in(&|_| true);
    if !copying.is_empty() {
        return finding
            .impact(format!(
                "Until its shards are copied, fault tolerance is reduced for {}.",
                list(&copying)
            ))
            .affecting(copying)
            .fix("quorate status", "shows the progress. Wait before you stop another node");
    }

    let mut views = cluster.statuses.iter().flat_map(|(_, status)| &status.members);
    if !views.any(|member| member.name == name && member.needs_removal) {
        return Finding { severity: Severity::Note, ..finding }
            .impact("The cluster removes the old member once all shards work without it.")
            .fix("quorate member list", "shows when that is done");
    }

    finding
        .affecting(names(keyspaces, |keyspace| !keyspace.declaration.level.has_leader()))
        .impact(
            "That disk may have writes of causal or eventual keyspaces that no other member has. \
             Until you decide, these keep all tombstones.",
        )
        .fix("systemctl restart quorate", MOUNT)
        .fix(
            format!("quorate member remove {name} --accept-lost-data --force"),
            "otherwise: gives these writes up",
        )
}
