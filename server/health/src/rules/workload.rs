//! Paused clients, uneven load, and background work that falls behind.

use super::{names, warning_if};
use crate::cluster::Cluster;
use crate::finding::{Finding, Kind, Severity};
use crate::keyspace::Keyspace;
use crate::spanning_scripts::SpanningScripts;
use crate::status::SagaStatus;
use crate::text::{bytes, counted, list, time};
use quorate_node::declaration::{DEFAULT_KEYSPACE, Data};
use std::collections::BTreeMap;

/// With fewer requests, no shard and no key is hot.
const HOT_REQUESTS_PER_S: u64 = 200;
/// A hot shard gets this many times the mean load of the others.
const HOT_SHARD_FACTOR: u64 = 4;
/// A hot key gets this share of the requests to its keyspace.
const HOT_KEY_PERCENT: u64 = 30;
/// A split usually takes less than a second.
const SPLIT_STUCK_S: u64 = 60;
/// A script that has run across shards is shown for this long.
const SEPARATED_SHOWN_S: u64 = 600;
const BUCKET_SLOTS: u16 = 64;
/// History that was never compacted counts from either of these on.
const UNCOMPACTED_REVISIONS: i64 = 10_000;
const UNCOMPACTED_BYTES: u64 = 64 << 20;
/// Other history counts from this size on.
const HISTORY_BYTES: u64 = 1 << 30;
const LEASE_LATE_MS: u64 = 5_000;
/// Fewer failed reads of replies are usual while a broker restarts.
const FAILED_READS: u64 = 3;

pub fn check(cluster: &Cluster<'_>, keyspaces: &[Keyspace<'_>], out: &mut Vec<Finding>) {
    for keyspace in keyspaces {
        let found = [
            stuck_split(cluster, keyspace),
            large_shards(keyspace),
            spanning_scripts(cluster, keyspace),
            hot_bucket(keyspace).or_else(|| hot_shards(keyspace)).or_else(|| overload(keyspace)),
            hot_key(keyspace),
            history(keyspace),
            leases(cluster, keyspace),
        ];
        out.extend(found.into_iter().flatten().map(|finding| finding.keyspace(keyspace.name)));
    }
    out.extend(pause(cluster, keyspaces));
    sagas(cluster, out);
    saga_replies(cluster, out);
}

/// `CLIENT PAUSE` reaches all nodes, so it gets one finding.
fn pause(cluster: &Cluster<'_>, keyspaces: &[Keyspace<'_>]) -> Option<Finding> {
    let paused = || {
        cluster.statuses.iter().filter_map(|(name, status)| Some((*name, status.pause.as_ref()?)))
    };
    let left = time(paused().map(|(_, pause)| pause.left_ms).max()?);
    let what =
        if paused().any(|(_, pause)| pause.has_reads) { "reads and writes" } else { "writes" };
    let nodes = list(paused().map(|(name, _)| name));
    let redis = names(keyspaces, |keyspace| keyspace.declaration.data == Data::Redis);
    let problem = format!("CLIENT PAUSE holds back Redis {what} on {nodes} for another {left}.");
    let finding = Finding::new(Kind::ClientsPaused, Severity::Critical, problem)
        .keyspaces(&redis)
        .impact(format!(
            "The {what} to {} wait, until the pause ends or their clients give up.",
            list(&redis)
        ));
    Some(finding.fix("quorate redis client unpause", "ends the pause on all nodes"))
}

fn stuck_split(cluster: &Cluster<'_>, keyspace: &Keyspace<'_>) -> Option<Finding> {
    let split = keyspace.split.filter(|split| split.lasted_s >= SPLIT_STUCK_S)?;
    let parent = keyspace.shards.iter().rfind(|shard| shard.number < split.new_shard)?;
    let problem =
        format!("The split of shard {} of {} does not finish.", parent.number, keyspace.name);
    let finding = Finding::new(Kind::SplitStuck, Severity::Warning, problem)
        .since(cluster.unix_s.saturating_sub(split.lasted_s))
        .impact("No other shard of the keyspace can split meanwhile.")
        .fix(
            "quorate status",
            format!("most of {} must be up, and all shards need leaders", list(parent.nodes())),
        );
    Some(finding.shards(vec![parent.number, split.new_shard]))
}

fn large_shards(keyspace: &Keyspace<'_>) -> Option<Finding> {
    let max =
        keyspace.declaration.splits_by_itself().then(|| keyspace.declaration.split_len_bytes())?;
    let shards = keyspace.numbers(|shard| {
        let large = shard.newest.replica.as_ref().filter(|replica| replica.len_bytes > max);
        large
            .is_some_and(|replica| replica.split_needs_bytes > 0 || keyspace.buckets_of(shard) == 1)
    });
    let problem = format!(
        "{} is larger than {}, and its keys are too uneven for a split.",
        keyspace.part(&shards),
        bytes(max)
    );
    (!shards.is_empty()).then(|| {
        Finding::new(Kind::ShardTooLarge, Severity::Note, problem)
            .shards(shards)
            .impact("Its nodes can be fuller than the others, and it takes longer to move.")
            .fix(
                format!("quorate redis --bigkeys --keyspace {}", keyspace.name),
                "shows large keys: divide them, or give fewer keys the same {tag}",
            )
    })
}

/// Some applications want scripts across shards, and others never grow. So this is a note.
fn spanning_scripts(cluster: &Cluster<'_>, keyspace: &Keyspace<'_>) -> Option<Finding> {
    let Keyspace { name, declaration, .. } = keyspace;
    let reports = keyspace.reports.iter().map(|(_, report)| *report);
    let scripts = SpanningScripts::find(reports, cluster.unix_s)?;
    let max = declaration.split_len_bytes();
    let large = keyspace.numbers(|shard| {
        shard.newest.replica.as_ref().is_some_and(|replica| replica.len_bytes > max)
    });

    let is_shown = |ago_s: Option<u64>| ago_s.is_some_and(|ago_s| ago_s < SEPARATED_SHOWN_S);
    let is_failing = keyspace.shards.len() > 1 && is_shown(scripts.command_s_ago());
    let problem = if is_failing {
        format!("Scripts in {name} fail, because they need all keys in one shard.")
    } else if is_shown(scripts.separated_s_ago()) {
        format!("Scripts in {name} use keys of several shards, which makes them slow.")
    } else if declaration.splits_by_itself() && !large.is_empty() {
        let part = keyspace.part(&large);
        format!("{part} is larger than {}, but its scripts prevent a split.", bytes(max))
    } else {
        return None;
    };

    let finding =
        Finding::new(Kind::ScriptsSpanSlots, Severity::Note, problem).impact(scripts.effect());
    let finding = if keyspace.shards.len() > 1 {
        let plan = format!("quorate keyspace alter {name} --shards 1 --dry-run");
        finding.fix(plan, "shows how all keys go back into one shard")
    } else {
        let size = format!("quorate keyspace show {name}");
        finding.fix(size, "shows its size: it can stay one shard while it fits into a node")
    };
    Some(Finding { key: scripts.keys(), ..finding })
}

/// Only a measurement shows whether more shards help, so the operator decides.
fn overload(keyspace: &Keyspace<'_>) -> Option<Finding> {
    let shard = keyspace.shards.iter().find(|shard| shard.newest.is_overloaded)?.number;
    let problem = format!("{} keeps its leader busy.", keyspace.part(&[shard]));
    let finding = Finding::new(Kind::HotShard, Severity::Note, problem)
        .impact("Its keys are limited by the speed of one CPU core.")
        .fix(
            format!("quorate keyspace split {} --shard {shard}", keyspace.name),
            "helps if the nodes have idle cores; shards never merge",
        );
    Some(finding.shards(vec![shard]))
}

fn hot_bucket(keyspace: &Keyspace<'_>) -> Option<Finding> {
    let (shard, bucket) =
        keyspace.shards.iter().find_map(|shard| Some((shard.number, shard.newest.hot_bucket?)))?;
    let first = u16::from(bucket) * BUCKET_SLOTS;
    let part = keyspace.part(&[shard]);
    let last = first + BUCKET_SLOTS - 1;
    let problem = format!("{part} keeps its leader busy, mostly with the slots {first} to {last}.");
    let finding = Finding::new(Kind::HotShard, Severity::Warning, problem)
        .impact(
            "These keys are limited by the speed of one shard. Neither splits nor more nodes help.",
        )
        .fix(
            format!("quorate redis monitor --keyspace {}", keyspace.name),
            "shows the keys: use more of them, and give fewer the same {tag}",
        );
    Some(finding.shards(vec![shard]))
}

fn hot_shards(keyspace: &Keyspace<'_>) -> Option<Finding> {
    let all = keyspace.requests_per_s();
    let shards = keyspace.numbers(|shard| {
        let own = shard.requests_per_s;
        let buckets = keyspace.buckets_of(shard);
        let others = u64::from(quorate_types::BUCKETS).saturating_sub(buckets);
        // After splits, a shard can have more slots than the others, or fewer.
        let exceeds =
            |own_part: u64, others: u64| own * others >= HOT_SHARD_FACTOR * (all - own) * own_part;
        others > 0
            && own >= HOT_REQUESTS_PER_S
            && exceeds(1, keyspace.shards.len() as u64 - 1)
            && exceeds(buckets, others)
    });
    let hot = || keyspace.shards.iter().filter(|shard| shards.contains(&shard.number));
    let load = hot().map(|shard| shard.requests_per_s).reduce(|sum, load| sum + load)?;
    let (noun, verb) = if shards.len() == 1 { ("Shard", "gets") } else { ("Shards", "get") };
    let numbers = list(&shards);
    let name = keyspace.name;
    let problem =
        format!("{noun} {numbers} of {name} {verb} {load} of its {all} requests per second.");
    let database = keyspace.declaration.select.unwrap_or(0);
    let finding = Finding::new(Kind::HotShard, Severity::Warning, problem)
        .impact("The keys of a shard are limited by the speed of its leader, however many nodes there are.")
        .fix(
            format!("quorate redis monitor --keyspace {name}"),
            format!("shows the keys in database {database}: give fewer of them the same {{tag}}"),
        );
    Some(finding.shards(shards))
}

fn hot_key(keyspace: &Keyspace<'_>) -> Option<Finding> {
    let mut loads: BTreeMap<(u32, &Option<String>), u64> = BTreeMap::new();
    for busiest in keyspace.reports.iter().filter_map(|(_, report)| report.busiest_key.as_ref()) {
        *loads.entry((busiest.shard, &busiest.key)).or_default() += busiest.requests_per_s;
    }
    let ((shard, key), load) = loads.into_iter().max_by_key(|(_, load)| *load)?;
    let all = keyspace.requests_per_s();
    if load < HOT_REQUESTS_PER_S || load * 100 < all * HOT_KEY_PERCENT {
        return None;
    }
    let problem =
        format!("One key of {} gets about {load} of its {all} requests per second.", keyspace.name);
    // Without shards, it does not matter how the requests are spread.
    let finding = Finding::new(Kind::HotKey, warning_if(keyspace.shards.len() > 1), problem)
        .shards(vec![shard])
        .impact("This key is limited by the speed of one shard. More nodes do not help.")
        .fix(
            "quorate status",
            "as root: shows the key: split it into several, or cache it in the clients",
        );
    Some(Finding { key: key.clone(), ..finding })
}

fn history(keyspace: &Keyspace<'_>) -> Option<Finding> {
    let all = || {
        keyspace.reports.iter().filter_map(|(_, report)| Some((report, report.history.as_ref()?)))
    };
    let (report, history) =
        all().max_by_key(|(_, history)| (history.compacted_revision, history.revision))?;
    let len_bytes = report.tables_len_bytes.saturating_sub(report.live_len_bytes);
    let revisions = history.revision - history.compacted_revision.max(0);
    let is_large = |limit| len_bytes >= limit && len_bytes > report.live_len_bytes;
    let is_due = match history.compacted_revision > 0 {
        true => is_large(HISTORY_BYTES) && revisions >= UNCOMPACTED_REVISIONS,
        false => is_large(UNCOMPACTED_BYTES) || revisions >= UNCOMPACTED_REVISIONS,
    };
    if !is_due || all().all(|(_, history)| history.is_compacted_automatically) {
        return None;
    }
    let name = keyspace.name;
    let size = bytes(report.tables_len_bytes);
    let problem = format!(
        "The history of {name} is not compacted: it has {revisions} revisions, in {size} of tables."
    );
    let finding = Finding::new(Kind::HistoryNotCompacted, Severity::Warning, problem)
        .impact("Each write uses more disk space, until the disk is full.")
        .fix(
            "systemctl restart quorate",
            "on each node in turn, after you have set --auto-compaction-retention 1h",
        );
    let compact = format!("quorate kv compact {} --keyspace {name}", history.revision);
    Some(finding.fix(compact, "deletes all history now"))
}

/// Only the leader expires leases.
fn leases(cluster: &Cluster<'_>, keyspace: &Keyspace<'_>) -> Option<Finding> {
    let shard = keyspace.shards.first()?;
    let (leader, report) = keyspace.reports.iter().find(|(node, _)| Some(*node) == shard.leader)?;
    let overdue_ms = report.history.as_ref()?.lease_overdue_ms;
    if overdue_ms.min(shard.newest.leader_for_s.saturating_mul(1000)) < LEASE_LATE_MS {
        return None;
    }
    let problem =
        format!("A lease of {} should have expired {} ago.", keyspace.name, time(overdue_ms));
    let finding = Finding::new(Kind::TimersLate, Severity::Warning, problem)
        .since(cluster.ago(overdue_ms))
        .impact("Its keys remain, and so do the locks of clients that have died.")
        .fix(
            "df -h",
            format!("on {leader}: an expiry needs disk space for the values that it deletes"),
        );
    Some(finding)
}

fn sagas(cluster: &Cluster<'_>, out: &mut Vec<Finding>) {
    let mut totals: BTreeMap<&str, SagaStatus> = BTreeMap::new();
    for sagas in cluster.statuses.iter().flat_map(|(_, status)| &status.sagas) {
        let total = totals.entry(&sagas.keyspace).or_default();
        total.late += sagas.late;
        total.late_instances += sagas.late_instances;
        total.needing_operator += sagas.needing_operator;
        total.restored += sagas.restored;
    }

    for (keyspace, SagaStatus { late, late_instances, needing_operator, restored, .. }) in totals {
        let is_default = keyspace == DEFAULT_KEYSPACE;
        let option = if is_default { String::new() } else { format!(" --keyspace {keyspace}") };
        let place = if is_default { String::new() } else { format!(" in {keyspace}") };

        if late > 0 {
            let problem =
                format!("The calls of {}{place} fail or have to wait.", counted(late, "saga"));
            let finding = Finding::new(Kind::SagasLate, Severity::Warning, problem)
                .impact("These sagas end late, and keep their locks meanwhile.")
                .fix(
                    format!("quorate saga count --status active{option}"),
                    "shows the steps and their errors: repair that service",
                );
            out.push(finding.keyspace(keyspace));
        }

        if late_instances > 0 {
            let problem = format!(
                "An expected event is late for {}{place}.",
                counted(late_instances, "subject")
            );
            let finding = Finding::new(Kind::EventsLate, Severity::Warning, problem)
                .impact("A service of a choreography has not reacted, so these subjects may be half done.")
                .fix(
                    format!("quorate kv get --prefix sagas/expected/ --keys-only --limit 20{option}"),
                    "shows the choreography, the due time and the subject: repair the service or its consumer",
                );
            out.push(finding.keyspace(keyspace));
        }

        if restored > 0 {
            let problem = format!("A restore has parked {}{place}.", counted(restored, "saga"));
            let filter = format!("--because 'restored from a backup'{option}");
            let finding = Finding::new(Kind::SagasNeedOperator, Severity::Warning, problem)
                .impact("These sagas make no progress, and keep their locks. Their services may have done steps since the backup.")
                .fix(format!("quorate saga list --needs-operator{option}"), "shows them: compare each with its services")
                .fix(format!("quorate saga cancel ID --reason TEXT{option}"), "undoes one")
                .fix(format!("quorate saga resume {filter} --yes"), "continues the others");
            out.push(finding.keyspace(keyspace));
        } else if needing_operator > 0 {
            let problem =
                format!("An operator must look at {}{place}.", counted(needing_operator, "saga"));
            let finding = Finding::new(Kind::SagasNeedOperator, Severity::Warning, problem)
                .impact("These sagas make no progress, and keep their locks.")
                .fix(format!("quorate saga count --needs-operator{option}"), "shows the causes")
                .fix(
                    format!("quorate saga retry --needs-operator --yes{option}"),
                    "after you have repaired them",
                );
            out.push(finding.keyspace(keyspace));
        }
    }
}

fn saga_replies(cluster: &Cluster<'_>, out: &mut Vec<Finding>) {
    let nodes = |is_affected: fn(&SagaStatus) -> bool| {
        let affected =
            cluster.statuses.iter().filter(|(_, status)| status.sagas.iter().any(is_affected));
        Some(list(affected.map(|(name, _)| name))).filter(|nodes| !nodes.is_empty())
    };
    let unreadable = nodes(|sagas| sagas.failed_reads >= FAILED_READS).map(|nodes| {
        format!("A topic or stream with replies for sagas cannot be read by {nodes}.")
    });
    let lost = nodes(|sagas| sagas.lost_replies > 0).map(|nodes| {
        format!("Replies for sagas were deleted before {nodes} read them, or cannot be used.")
    });
    let problems: Vec<String> = unreadable.into_iter().chain(lost).collect();
    if problems.is_empty() {
        return;
    }

    let finding = Finding::new(Kind::SagaRepliesMissing, Severity::Warning, problems.join(" "))
        .impact("Their steps wait until a reply arrives, or until their time is over.")
        .fix(
            "journalctl -u quorate --grep saga",
            "on these nodes: shows the topic or stream, or the saga, and the reason",
        );
    out.push(finding);
}
