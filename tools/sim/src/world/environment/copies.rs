//! **Jobs:** when a copy begins to serve, it has the data of its source. In the end, each job is
//! done or undone.
//!
//! The check reads both keyspaces with the commands of clients. It does not use the digests that
//! the job compares.

use crate::oracle::Published;
use crate::oracle::undos::{RESTORED, UNWRITTEN, redis_backup};
use crate::scenario::FaultKind;
use crate::violation::Invariant;
use crate::world::World;
use quorate_membership::{ClusterMetadata, Phase, Stage, Task};
use quorate_node::Replica;
use quorate_node::declaration::{Durability, Keyspace, KeyspaceState};
use quorate_redis_data::{Command, Dataset, UnixMs};
use quorate_resp::Reply;
use quorate_types::{Bytes, GroupId};
use std::collections::BTreeMap;

/// Reads at this time ignore expiry.
const BEFORE_ALL: UnixMs = UnixMs(i64::MIN / 2);
/// Simulated clients use no other databases.
const DATABASES: u16 = 2;

/// The keys of a shard or a keyspace, by database and name.
type Contents = BTreeMap<(u16, Bytes), Content>;

#[derive(Clone, PartialEq, Debug)]
struct Content {
    value: Vec<Reply>,
    expires: bool,
}

fn contents(dataset: &Dataset) -> Contents {
    let mut contents = Contents::new();
    for database in 0..DATABASES.min(dataset.databases()) {
        for key in dataset.keys(database, BEFORE_ALL).map(Bytes::copy_from_slice) {
            contents.insert((database, key.clone()), content(dataset, database, &key));
        }
    }
    contents
}

fn content(dataset: &Dataset, database: u16, key: &Bytes) -> Content {
    let read = |line: &str| {
        let word =
            |word: &str| if word == "key" { key.clone() } else { Bytes::from(word.to_owned()) };
        let command =
            Command::parse(line.split(' ').map(word).collect(), database).expect("it is valid");
        dataset.read(BEFORE_ALL, 0, &command)
    };
    // The other kinds give errors, which are the same in both keyspaces.
    let lines = [
        "GET key",
        "LRANGE key 0 -1",
        "ZRANGE key 0 -1 WITHSCORES",
        "XRANGE key - +",
        "XPENDING key workers",
    ];
    Content { value: lines.map(read).into(), expires: read("PTTL key") != Reply::Integer(-1) }
}

impl World {
    /// Checks the copies that the last event has published.
    pub(crate) fn check_copies(&mut self) {
        while let Some(Published { source, copy }) = self.env.checks.take_published() {
            self.env.keyspaces.on_published(&copy);
            let mut expected = self.source_contents(&source);
            if let Some(expected) = expected.as_mut().filter(|_| self.undos.has_loaded(copy.id)) {
                self.expect_import(&copy, expected);
            }
            for shard in copy.shards() {
                let replicas = self.shard_contents(shard);
                self.note_counters(shard, replicas.first().or(expected.as_ref()));
                let wrong = |found| difference(expected.as_ref()?, found, &source, &copy, shard);
                if let Some(difference) = replicas.iter().find_map(wrong) {
                    let description = format!("Shard {shard} begins to serve, but {difference}.");
                    self.env.report_violation(Invariant::Jobs, description);
                }
            }
        }
    }

    /// Turns the data of its source into the result of the import that has made `copy`.
    fn expect_import(&mut self, copy: &Keyspace, expected: &mut Contents) {
        // A client writes the other imported keys meanwhile, and either write can be the last one.
        let is_raced = |key: &Bytes| key.starts_with(RESTORED.as_bytes()) && key != UNWRITTEN;
        let found = self.source_contents(copy).expect("it has a leader");

        expected.extend(contents(&redis_backup()));
        expected.retain(|(_, key), _| !is_raced(key));
        expected.extend(found.into_iter().filter(|((_, key), _)| is_raced(key)));
    }

    fn note_counters(&mut self, shard: GroupId, loaded: Option<&Contents>) {
        let Some(oracle) = self.env.checks.leaderless_shard(shard) else { return };
        for ((_, key), content) in
            loaded.into_iter().flatten().filter(|((_, key), _)| key.starts_with(b"counter/"))
        {
            let Reply::Bulk(text) = &content.value[0] else {
                unreachable!("a counter is a string")
            };
            oracle.on_loaded(
                key,
                String::from_utf8_lossy(text).parse().expect("a counter is a number"),
            );
        }
    }

    /// The running replicas of a shard without a leader. A node that has left gets no more updates.
    fn replicas_of(&self, shard: GroupId) -> impl Iterator<Item = &Replica> + Clone {
        let placement = self.env.checks.members().replicas.get(&shard);
        let nodes = placement.into_iter().flat_map(|placement| placement.replicas.next.keys());
        let replicas = nodes.filter_map(move |id| self.hosts.running(*id)?.replica(shard));
        replicas.filter(|replica| replica.core().has_data())
    }

    /// The committed data of a shard with a leader. Otherwise, the data of each replica.
    fn shard_contents(&mut self, shard: GroupId) -> Vec<Contents> {
        if let Some(oracle) = self.env.checks.group(shard) {
            return oracle.redis_dataset().map(contents).into_iter().collect();
        }
        self.replicas_of(shard).map(|replica| contents(replica.data().dataset())).collect()
    }

    /// All data of a fenced keyspace. `None` if faults may have destroyed a part that the job has
    /// read.
    fn source_contents(&mut self, source: &Keyspace) -> Option<Contents> {
        if source.level.has_leader() {
            return Some(
                source
                    .shards()
                    .into_iter()
                    .flat_map(|shard| self.shard_contents(shard))
                    .flatten()
                    .collect(),
            );
        }
        let scenario = &self.env.scenario;
        let has_old_copies =
            scenario.faults.iter().any(|fault| matches!(fault.kind, FaultKind::OldCopy { .. }));
        let are_all_up = self.hosts.ids().into_iter().all(|id| self.hosts.is_up(id));
        if source.durability == Durability::Memory
            || scenario.members_change()
            || has_old_copies
            || !are_all_up
        {
            return None;
        }
        let mut all = Contents::new();
        for shard in source.shards() {
            let replicas = self.replicas_of(shard);
            let has_all = |newest: &&Replica| {
                replicas.clone().all(|other| newest.core().covers(other.core().version()))
            };
            all.extend(contents(replicas.clone().find(has_all)?.data().dataset()));
        }
        Some(all)
    }
}

/// How the keys that were `found` in a shard of the copy differ from those of the source.
fn difference(
    expected: &Contents,
    found: &Contents,
    source: &Keyspace,
    copy: &Keyspace,
    shard: GroupId,
) -> Option<String> {
    let shards = copy.shard_map();
    let expected_here = expected.keys().filter(|(_, key)| shards.of(key) == shard.number());
    for name @ (database, key) in expected_here.chain(found.keys()) {
        let pair = [expected.get(name), found.get(name)];
        // Without a leader, keys expire at any time. Such a keyspace also lacks some kinds of
        // values.
        let may_expire = !(source.level.has_leader() && copy.level.has_leader())
            && pair.iter().flatten().all(|content| content.expires);
        let is_plain = key.starts_with(b"register/") || key.starts_with(b"counter/");
        let may_be_left = !copy.level.has_leader() && !is_plain && pair[1].is_none();
        if pair[0] != pair[1] && !may_expire && !may_be_left {
            let [expected, found] = pair.map(|content| content.map(|content| &content.value));
            let key = key.escape_ascii();
            return Some(format!(
                "{key} in database {database} is {found:?} instead of {expected:?}"
            ));
        }
    }
    None
}

/// What is wrong with the jobs at the end of a run.
pub(crate) fn check_ended(list: &ClusterMetadata) -> Result<(), String> {
    for (id, job) in &list.jobs {
        // Faults explain other failures. A recovery in the simulator finds a copy of each shard.
        let is_wrong =
            job.progress.note.contains("differs") || matches!(job.task, Task::Recover { .. });
        if job.phase == Phase::Failed && is_wrong {
            return Err(format!("Job {id} has failed: {}.", job.progress.note));
        }
    }
    for (id, entry) in &list.catalog.keyspaces {
        let is_held =
            entry.state == KeyspaceState::Serving && entry.restrictions.stage != Stage::Open;
        if list.running_jobs().all(|(_, job)| job.hidden.is_none())
            && (is_held || entry.state == KeyspaceState::Creating)
        {
            return Err(format!(
                "No job is running, but keyspace {id} is in the stage {:?}.",
                entry.restrictions.stage
            ));
        }
    }
    Ok(())
}
