//! Applies all rules, and summarizes their findings.

use crate::cluster::{Cluster, Member, Unreached};
use crate::finding::{Finding, Kind, Severity};
use crate::health::{Health, KeyspaceHealth, NodeHealth, NodeState, ShardHealth};
use crate::keyspace::{Keyspace, Shard};
use crate::rules;
use crate::status::{NodeStatus, Traffic};
use crate::text::{counted, latency, list, percent};
use crate::tolerance::tolerance;
use crate::user::User;
use std::cmp::Reverse;

/// The health of a cluster, from the statuses of any of its nodes. The newest status of each node
/// counts. `unreached` has the client endpoints that the caller has tried in vain; a node passes
/// none.
#[must_use]
pub fn assess(statuses: &[NodeStatus], unreached: &[Unreached]) -> Health {
    let Some(cluster) = Cluster::new(statuses, unreached) else {
        let finding = rules::nobody_responds(unreached);
        return Health {
            severity: Some(finding.severity),
            summary: finding.problem.clone(),
            findings: vec![finding],
            ..Health::default()
        };
    };
    let keyspaces = Keyspace::all(&cluster);
    let findings = sorted_findings(&cluster, &keyspaces);
    let nodes: Vec<NodeHealth> =
        cluster.members.values().map(|member| of_node(member, &keyspaces, &findings)).collect();
    let keyspaces = keyspaces
        .iter()
        .map(|keyspace| of_keyspace(&cluster, &keyspaces, keyspace, &findings))
        .collect();

    let users = User::all(&cluster);
    let findings = nested(&cluster, findings);
    let problems: Vec<&Finding> =
        findings.iter().filter(|finding| finding.severity > Severity::Note).collect();
    let sentences = [Some(measurement(&nodes, &users)), worst(&problems)];
    Health {
        unix_s: cluster.unix_s,
        severity: problems.first().map(|finding| finding.severity),
        summary: Vec::from_iter(sentences.into_iter().flatten()).join(" "),
        users: users.iter().map(|user| user.health(&cluster)).collect(),
        findings,
        nodes,
        keyspaces,
        events: crate::events::merged(&cluster),
    }
}

/// The findings that follow from one status, without the summaries of [`assess`].
pub(crate) fn findings_of(status: &NodeStatus) -> Vec<Finding> {
    let cluster = Cluster::new(std::slice::from_ref(status), &[]).expect("there is a status");
    sorted_findings(&cluster, &Keyspace::all(&cluster))
}

fn sorted_findings(cluster: &Cluster<'_>, keyspaces: &[Keyspace<'_>]) -> Vec<Finding> {
    let mut findings = rules::all(cluster, keyspaces);
    for finding in &mut findings {
        finding.since_unix_s = finding.since_unix_s.or_else(|| onset(cluster, finding));
    }
    findings.sort_by_key(|finding| (Reverse(finding.severity), finding.kind));
    findings
}

/// Moves what follows from missing nodes below their finding. `findings` has causes before their
/// consequences.
fn nested(cluster: &Cluster<'_>, findings: Vec<Finding>) -> Vec<Finding> {
    let mut roots: Vec<Finding> = Vec::new();
    for finding in findings {
        let causes = |root: &&mut Finding| {
            if cluster.statuses.len() == 1
                && (root.kind, finding.kind) == (Kind::NodeDown, Kind::NodeCutOff)
            {
                // The only node that reports cannot tell these apart.
                return true;
            }
            let is_alone = root.kind == Kind::NodeCutOff && cluster.statuses.len() == 1;
            let stops =
                |name: &String| is_alone || root.kind == Kind::NodeDown && root.is_noticed_in(name);
            let lacks_nodes = matches!(finding.kind, Kind::NoLeader | Kind::TooFewReplicas)
                && finding.severity == Severity::Critical;
            root.severity == Severity::Critical
                && lacks_nodes
                && finding.subject.keyspace.as_ref().is_some_and(stops)
        };
        match roots.iter_mut().find(causes) {
            Some(root) => root.effects.push(finding),
            None => roots.push(finding),
        }
    }
    roots
}

/// When the first node saw a finding by itself.
fn onset(cluster: &Cluster<'_>, finding: &Finding) -> Option<u64> {
    let all = cluster.statuses.iter().flat_map(|(_, status)| &status.onsets);
    let same = all.filter(|onset| {
        onset.kind == finding.kind.name() && onset.subject.overlaps(&finding.subject)
    });
    same.map(|onset| onset.unix_s).min()
}

/// What the nodes have measured. It claims nothing that they have not.
fn measurement(nodes: &[NodeHealth], users: &[User<'_>]) -> String {
    let up = nodes.iter().filter(|node| node.state == NodeState::Up && node.responds).count();
    let members = format!("{up} of {} up.", counted(nodes.len(), "node"));

    let minutes: Vec<Traffic> = users.iter().map(User::last_minute).collect();
    let Traffic { requests, failures, latencies, .. } = Traffic::of_nodes(&minutes);
    if requests == 0 {
        return format!("{members} Last minute: no requests.");
    }

    let succeeded = percent(requests - failures, requests);
    let p99 = latencies.percentile_us(99).map(|us| format!(", p99 {}", latency(us)));
    let requests = counted(requests, "request");
    format!("{members} Last minute: {requests}, {succeeded} succeeded{}.", p99.unwrap_or_default())
}

/// The first problem, and the number of the others.
fn worst(problems: &[&Finding]) -> Option<String> {
    // A missing node alone does not show that clients get errors.
    let stops_writes = |finding: &Finding| {
        finding.kind == Kind::NodeDown
            && !finding.affects.is_empty()
            && rules::means_errors(finding)
    };
    let said = |first: &Finding| match stops_writes(first) {
        true => format!("Requests to {} fail. {}", list(&first.affects), first.problem),
        false => first.problem.clone(),
    };
    Some(match problems {
        [] => return None,
        [only] => said(only),
        [first, _] => format!("{} There is 1 more problem.", said(first)),
        [first, ..] => {
            format!("{} There are {}.", said(first), counted(problems.len() - 1, "more problem"))
        }
    })
}

fn of_node(member: &Member<'_>, keyspaces: &[Keyspace<'_>], findings: &[Finding]) -> NodeHealth {
    let name = member.listed.name.as_str();
    let is_about = |finding: &&Finding| {
        let is_of_many = finding.kind == Kind::NodeDown && finding.subject.node.is_none();
        is_of_many && member.state == NodeState::Down
            || [&finding.subject.node, &finding.subject.peer]
                .iter()
                .any(|node| node.as_deref() == Some(name))
    };
    let shards = keyspaces.iter().flat_map(|keyspace| &keyspace.shards);
    let lag = shards.filter_map(|shard| shard.behind.get(name)).map(|behind| behind.lag).sum();
    NodeHealth {
        name: name.to_owned(),
        id: member.listed.id.clone(),
        region: member.listed.region.clone(),
        client_urls: member.listed.client_urls.clone(),
        state: member.state,
        severity: findings.iter().filter(is_about).map(|finding| finding.severity).max(),
        responds: member.status.is_some(),
        is_starting: member.status.is_some_and(|status| status.is_starting),
        is_paused: member.status.is_some_and(NodeStatus::is_paused),
        lag: (member.state == NodeState::Up).then_some(lag),
    }
}

fn of_keyspace(
    cluster: &Cluster<'_>,
    keyspaces: &[Keyspace<'_>],
    keyspace: &Keyspace<'_>,
    findings: &[Finding],
) -> KeyspaceHealth {
    let own = || findings.iter().filter(|finding| finding.is_noticed_in(keyspace.name));
    let severity = own().map(|finding| finding.severity).max();
    let refusing: Vec<&Finding> = own().filter(|finding| rules::means_errors(finding)).collect();
    let shards: Vec<ShardHealth> =
        keyspace.shards.iter().map(|shard| of_shard(cluster, shard)).collect();
    KeyspaceHealth {
        name: keyspace.name.to_owned(),
        level: keyspace.declaration.level,
        severity,
        summary: impact(&refusing).unwrap_or_else(|| seen(keyspace).to_owned()),
        tolerance: tolerance(cluster, keyspaces, keyspace),
        restorable: rules::restorable(cluster, keyspace),
        keys: shards.iter().map(|shard| shard.keys).sum(),
        len_bytes: shards.iter().map(|shard| shard.len_bytes).sum(),
        uncounted_shards: keyspace
            .numbers(|shard| shard.newest.replica.is_none() && shard.nodes().count() > 0),
        requests_per_s: keyspace.requests_per_s(),
        shards,
        may_split: keyspace.declaration.may_split(),
        splitting: keyspace.split.map(|split| split.new_shard),
    }
}

/// What clients get. The last finding is the consequence, which describes that best.
fn impact(refusing: &[&Finding]) -> Option<String> {
    let (last, others) = refusing.split_last()?;
    let alike =
        others.iter().filter(|other| other.kind == last.kind && other.impact != last.impact);
    Some(match list(alike.filter_map(|other| other.subject.node.as_ref())) {
        nodes if nodes.is_empty() => last.impact.clone(),
        nodes => format!("{} The same holds for {nodes}.", last.impact),
    })
}

/// What clients have got without errors. It claims nothing about requests that nobody has sent.
fn seen(keyspace: &Keyspace<'_>) -> &'static str {
    let has_reads = keyspace.reports.iter().any(|(_, report)| report.reads > 0);
    let has_writes = keyspace.reports.iter().any(|(_, report)| report.writes > 0);
    match (has_reads, has_writes) {
        (true, _) if keyspace.declaration.read_only => "Reads succeed. It is read-only.",
        _ if keyspace.declaration.read_only => "No recent reads. It is read-only.",
        (true, true) => "Reads and writes succeed.",
        (true, false) => "Reads succeed. No recent writes.",
        (false, true) => "Writes succeed. No recent reads.",
        (false, false) => "No recent requests.",
    }
}

fn of_shard(cluster: &Cluster<'_>, shard: &Shard<'_>) -> ShardHealth {
    let replica = shard.newest.replica.as_ref();
    ShardHealth {
        number: shard.number,
        leader: shard.leader.map(str::to_owned),
        replicas: shard.nodes().map(str::to_owned).collect(),
        lags: shard.behind.iter().map(|(node, behind)| ((*node).to_owned(), behind.lag)).collect(),
        moving_to: shard.newest.moving_to.clone(),
        accepts_writes: shard.accepts_writes(cluster),
        keys: replica.map_or(0, |replica| replica.keys),
        len_bytes: replica.map_or(0, |replica| replica.len_bytes),
        requests_per_s: shard.requests_per_s,
    }
}
