//! Backs up the shards that one node leads.
//!
//! A round stores the new entries of each shard, and then one manifest for all of them. Snapshots
//! are stored beside that, one at a time. Each round also checks that one listed object still
//! exists.
//!
//! **Invariant:** entries leave the log, and objects are deleted, only after a stored manifest no
//! longer needs them.

use crate::branch::ABANDONED_S;
use crate::history::{self, History};
use crate::interface::{Confirmed, Effect, Input, Job, JobId, LogRead, Outcome, Policy, Round};
use crate::manifest::Manifest;
use crate::writer::ShardWriter;
use quorate_membership::{CatalogEntry, ClusterMetadata, KeyspaceState};
use quorate_table::TableError;
use quorate_types::codec::Codec;
use quorate_types::{GroupId, LogIndex, Rng, Term, reach};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// How many shards store a segment at the same time. This limits the memory.
const SEGMENTS_MAX: usize = 4;
/// The manifests of the other nodes are read after this many rounds, and in each one while a
/// keyspace has no moment.
const REFRESH_ROUNDS: u64 = 16;
/// Snapshots are given up after this many rounds without progress, because they keep old rows on
/// the disk.
const STALLED_ROUNDS: u64 = 32;
/// A node asks this often for another leader before it accepts a gap. All logs may lack the
/// entries, so the search must end.
const HANDOVERS_MAX: u32 = 2;
/// A [short](Job::is_short) job hangs if it takes this long. A mount or a disk can do so for hours
/// without an error.
const HANGING_MS: i64 = 12_000;

/// The tombstone of a shard is kept until all older manifests are gone.
const TOMBSTONE_KEPT_MS: i64 = 3 * ABANDONED_S * 1000;

pub struct Archiver {
    /// As [`History::run_ms`].
    run_ms: i64,
    /// The purged shards whose objects have expired. The next manifest has their tombstones.
    ended: BTreeSet<GroupId>,
    /// Why nothing is deleted: another branch may need the objects.
    fork: Option<String>,
    /// The round since which this node has failed to store a manifest.
    failing_since: Option<u64>,
    /// What the bucket is known to list.
    published: Manifest,
    /// The catalog and the time just before the last read of the bucket. Other nodes may have
    /// stored more since.
    last_read: Option<(Arc<ClusterMetadata>, i64)>,
    writers: BTreeMap<GroupId, ShardWriter>,
    jobs: BTreeMap<JobId, Purpose>,
    /// How long each of the short ones has been running.
    waited_ms: BTreeMap<JobId, i64>,
    last_job: u64,
    policy: Policy,
    round: u64,
    /// The last round that has a manifest.
    manifest_round: u64,
    /// The last rounds in which a snapshot has made progress, and has failed.
    progress_round: u64,
    paused_round: u64,
    /// The last round in which a deletion has failed.
    undeleted_round: u64,
    /// The name of the next manifest. Two names take turns until a write fails, because that one
    /// can still arrive.
    slot: u64,
    /// Whether the last manifest could not be read or written. Until one can, nothing else is
    /// tried.
    is_blocked: bool,
    /// For each shard, the number below which all objects are deleted.
    deleted: BTreeMap<GroupId, u64>,
    /// For each shard, the entry after which the local log has a gap, and how often this node has
    /// asked for another leader since. It outlasts a term.
    handovers: BTreeMap<GroupId, (LogIndex, u32)>,
    /// The last error, and its round.
    error: Option<(u64, String)>,
    rng: Rng,
}

enum Purpose {
    /// These shards wait for the history that earlier leaders have written.
    ReadManifests(Vec<Confirmed>, (Arc<ClusterMetadata>, i64)),
    WriteManifest(Manifest),
    Log(GroupId, Term),
    /// With the id of the snapshot.
    Snapshot(GroupId, u64),
    Delete(GroupId, u64),
    Check(GroupId, u64, String),
}

impl Archiver {
    /// `rng` must differ between all archivers of a backup.
    #[must_use]
    pub fn new(mut rng: Rng) -> Archiver {
        Archiver {
            run_ms: 0,
            ended: BTreeSet::new(),
            fork: None,
            failing_since: None,
            published: Manifest::default(),
            last_read: None,
            writers: BTreeMap::new(),
            jobs: BTreeMap::new(),
            waited_ms: BTreeMap::new(),
            last_job: 0,
            policy: Policy::default(),
            round: 0,
            manifest_round: 0,
            progress_round: 0,
            paused_round: 0,
            undeleted_round: 0,
            slot: rng.next_u64(),
            is_blocked: false,
            deleted: BTreeMap::new(),
            handovers: BTreeMap::new(),
            error: None,
            rng,
        }
    }

    /// What can be restored. It is up to date for the shards that this node leads.
    #[must_use]
    pub fn published(&self) -> &Manifest {
        &self.published
    }

    /// What fails at the moment.
    #[must_use]
    pub fn error(&self) -> Option<&str> {
        let current =
            self.error.as_ref().filter(|(round, _)| self.is_blocked || round + 2 > self.round);
        current.map(|(_, text)| text.as_str())
    }

    /// Says that a copy of the cluster writes to the bucket, if one does.
    #[must_use]
    pub fn fork(&self) -> Option<&str> {
        self.fork.as_deref()
    }

    /// Whether the bucket has failed for more than a round, or a job hangs. `None` until this node
    /// has tried the bucket.
    #[must_use]
    pub fn is_cut_off(&self) -> Option<bool> {
        match self.failing_since {
            _ if self.is_hanging() => Some(true),
            Some(round) => (self.round > round).then_some(true),
            None => self.last_read.as_ref().map(|_| false),
        }
    }

    /// Processes one input, and appends the effects to `out`. It can read a part of a snapshot from
    /// the tables.
    pub fn step(&mut self, now_ms: i64, input: Input, out: &mut Vec<Effect>) {
        match input {
            Input::Round(round) => self.on_round(now_ms, round, out),
            Input::Done(id, result) => {
                let outcome = result.map_err(|text| self.error = Some((self.round, text))).ok();
                let purpose = self.jobs.remove(&id).expect("each job ends once");
                self.waited_ms.remove(&id);
                self.on_done(purpose, outcome, out);
            }
        }
        self.writers.values_mut().for_each(|writer| writer.finish_snapshot(now_ms));
        if self.is_blocked {
            self.failing_since.get_or_insert(self.round);
        } else {
            self.store_logs(out);
            self.store_snapshot(out);
            self.write_manifest(out);
            self.delete_expired(out);
        }
    }

    fn run(&mut self, purpose: Purpose, job: Job, out: &mut Vec<Effect>) {
        self.last_job += 1;
        let id = JobId(self.last_job);
        self.jobs.insert(id, purpose);
        self.waited_ms.extend(job.is_short().then_some((id, 0)));
        out.push(Effect::Run(id, job));
    }

    fn is_hanging(&self) -> bool {
        self.waited_ms.values().any(|waited_ms| *waited_ms >= HANGING_MS)
    }

    fn watch_jobs(&mut self, elapsed_ms: i64) {
        // One long round means that the whole process has stood still.
        let counted_ms = elapsed_ms.min(HANGING_MS / 3);
        self.waited_ms.values_mut().for_each(|waited_ms| *waited_ms += counted_ms);

        if self.is_hanging() {
            let text = "the destination or the disk of this node does not respond";
            self.error = Some((self.round, text.to_owned()));
        }
    }

    fn running(&self, is_meant: fn(&Purpose) -> bool) -> usize {
        self.jobs.values().filter(|purpose| is_meant(purpose)).count()
    }

    fn note(&mut self, done: Result<(), TableError>) {
        if let Err(error) = done {
            self.error = Some((self.round, error.to_string()));
        }
    }

    fn on_round(
        &mut self,
        now_ms: i64,
        Round { policy, elapsed_ms, members, led, confirmed }: Round,
        out: &mut Vec<Effect>,
    ) {
        self.policy = policy;
        self.round += 1;
        self.run_ms += elapsed_ms;
        self.watch_jobs(elapsed_ms);
        self.forget_tombstones();

        // A writer belongs to one term of a leader.
        self.writers.retain(|group, writer| led.get(group) == Some(&writer.term()));
        if self.round > self.progress_round + STALLED_ROUNDS {
            for writer in self.writers.values_mut() {
                *writer.upload() = None;
            }
            self.progress_round = self.round;
        }

        let (known, new): (Vec<_>, Vec<_>) =
            confirmed.into_iter().partition(|shard| self.writers.contains_key(&shard.group));
        let is_over = |history: &&History| {
            let Some((members, read_ms)) = &self.last_read else { return false };
            reach!(
                "backup: a purged shard had expired only by an old manifest",
                if members.catalog.is_purged(history.group)
                    && history.spans.iter().map(|span| span.until_ms + policy.keep_ms).max()
                        .is_some_and(|end_ms| (*read_ms..now_ms).contains(&end_ms))
            );
            members.catalog.is_purged(history.group)
                && !history.is_tombstone()
                && history.run_ms <= self.run_ms - policy.keep_ms
                && history
                    .spans
                    .iter()
                    .all(|span| span.until_ms < now_ms.min(*read_ms) - policy.keep_ms)
        };
        // Only a node that reaches a majority knows the time.
        if !known.is_empty() && !self.is_blocked {
            self.ended.extend(
                self.published.shards.values().filter(is_over).map(|history| history.group),
            );
        }

        for shard in known {
            self.on_confirmed(shard, out);
        }
        self.check_one(out);

        let lacks_moment = |(id, entry): (&GroupId, &CatalogEntry)| {
            let has_one = |group| {
                self.published.shards.get(&group).is_some_and(|known| !known.windows().is_empty())
            };
            entry.state == KeyspaceState::Serving
                && !entry.groups(*id).filter(|group| entry.has_leader || group == id).all(has_one)
        };
        let must_read = members.catalog.keyspaces.iter().any(lacks_moment)
            || !new.is_empty()
            // Each member must know whether it can take over.
            || members.backup.cut_off.iter().any(|id| members.present.contains_key(id))
            || self.is_blocked
            || self.round % REFRESH_ROUNDS == 1;
        if must_read && self.running(|purpose| matches!(purpose, Purpose::ReadManifests(..))) == 0 {
            self.run(Purpose::ReadManifests(new, (members, now_ms)), Job::ReadManifests, out);
        }
    }

    fn forget_tombstones(&mut self) {
        self.published.shards.retain(|_, history| {
            !history.is_tombstone() || self.run_ms - history.run_ms < TOMBSTONE_KEPT_MS
        });
        self.deleted.retain(|group, _| self.published.shards.contains_key(group));
        self.handovers.retain(|group, _| self.published.shards.contains_key(group));
    }

    fn check_one(&mut self, out: &mut Vec<Effect>) {
        let turn = self.round as usize % self.writers.len().max(1);
        if !self.is_blocked
            && self.running(|purpose| matches!(purpose, Purpose::Check(..))) == 0
            && let Some((&group, writer)) = self.writers.iter_mut().nth(turn)
            && let Some((number, name)) = writer.sample()
        {
            self.run(Purpose::Check(group, number, name.clone()), Job::Check { name }, out);
        }
    }

    fn on_confirmed(&mut self, confirmed: Confirmed, out: &mut Vec<Effect>) {
        let history = || self.published.shards.get(&confirmed.group).cloned().unwrap_or_default();
        let new = || ShardWriter::new(history(), confirmed.clone(), self.rng.fork());
        let writer = self.writers.entry(confirmed.group).or_insert_with(new);
        let done = writer.on_confirmed(confirmed, self.run_ms, &self.policy, &self.published, out);
        self.note(done);
    }

    fn on_done(&mut self, purpose: Purpose, outcome: Option<Outcome>, out: &mut Vec<Effect>) {
        match (purpose, outcome) {
            (Purpose::ReadManifests(new, began), Some(Outcome::Manifest(read))) => {
                self.is_blocked = false;
                self.last_read = Some(began);
                self.fork = read.fork();
                self.published.merge(read.manifest);
                self.run_ms = self
                    .published
                    .shards
                    .values()
                    .map(|history| history.run_ms)
                    .fold(self.run_ms, i64::max);
                self.forget_tombstones();

                // A leader of a later term may have written the history already.
                for shard in new {
                    let known = self.published.shards.get(&shard.group);
                    if known.is_none_or(|known| known.version.0 <= shard.term) {
                        self.on_confirmed(shard, out);
                    }
                }
            }
            (Purpose::WriteManifest(written), Some(_)) => {
                assert!(
                    written.shards.values().all(|history| history.slot == self.slot),
                    "entries leave the log only for the manifest that was just stored"
                );
                self.slot ^= 1;
                self.failing_since = None;
                for (group, history) in &written.shards {
                    if let Some(span) = history.spans.last() {
                        out.push(Effect::Archived { group: *group, upto: span.last.index });
                    }
                }
                self.published.merge(written);
            }
            (Purpose::ReadManifests(..), _) => self.is_blocked = true,
            (Purpose::WriteManifest(_), None) => {
                self.is_blocked = true;
                self.slot = self.rng.next_u64();
            }

            (Purpose::Log(group, term), outcome) => self.on_log_done(group, term, outcome, out),
            (Purpose::Snapshot(group, id), outcome) => {
                if outcome.is_some() {
                    self.progress_round = self.round;
                } else {
                    self.paused_round = self.round;
                }
                if let Some(writer) = self.writers.get_mut(&group)
                    && let Some(upload) = writer.upload()
                    && upload.snapshot.id == id
                    && !upload.on_done(outcome)
                {
                    *writer.upload() = None;
                }
            }

            (Purpose::Check(group, number, name), Some(Outcome::Missing)) => {
                self.error = Some((
                    self.round,
                    format!("the object {name} is missing, so a new snapshot follows"),
                ));
                if let Some(writer) = self.writers.get_mut(&group) {
                    writer.on_lost(number, name);
                }
            }
            (Purpose::Check(..), _) => {}
            (Purpose::Delete(group, below), Some(_)) => {
                self.deleted.insert(group, below);
            }
            (Purpose::Delete(..), None) => self.undeleted_round = self.round,
        }
    }

    /// A log lacks entries after a snapshot, after a crash that left the tables ahead of it, and on
    /// a small disk. Other members usually have them, so one of those leads before a gap begins.
    fn on_log_done(
        &mut self,
        group: GroupId,
        term: Term,
        mut outcome: Option<Outcome>,
        out: &mut Vec<Effect>,
    ) {
        let Some(writer) = self.writers.get_mut(&group).filter(|writer| writer.term() == term)
        else {
            return;
        };

        let members = self.last_read.as_ref().map(|(members, _)| members);
        if let Some(after) = writer.gap_after(outcome.as_ref())
            && let Some(configuration) = members.and_then(|members| members.configuration(group))
            && configuration.voters().len() > 1
        {
            let (asked_after, count) = self.handovers.entry(group).or_default();
            if std::mem::replace(asked_after, after) != after {
                *count = 0;
            }
            if *count < HANDOVERS_MAX {
                reach!("backup: a leader handed over because its log lacked entries");
                *count += 1;
                out.push(Effect::HandOver { group });
                // If this node still leads in the next round, it reads again.
                outcome = Some(Outcome::Log(LogRead::Unwritten));
            }
        }

        let done = writer.on_log_done(outcome, &self.policy, out);
        self.note(done);
    }

    /// The shard that is furthest behind comes first.
    fn store_logs(&mut self, out: &mut Vec<Effect>) {
        let room = SEGMENTS_MAX
            .saturating_sub(self.running(|purpose| matches!(purpose, Purpose::Log(..))));
        let mut writers: Vec<_> = self.writers.iter_mut().collect();
        writers.sort_by_key(|(_, writer)| {
            (!writer.has_segment(), writer.history().spans.last().map(|span| span.until_ms))
        });
        let jobs = writers.into_iter().filter_map(|(group, writer)| {
            Some((Purpose::Log(*group, writer.term()), writer.log_job(&self.policy)?))
        });
        for (purpose, job) in jobs.take(room).collect::<Vec<_>>() {
            self.run(purpose, job, out);
        }
    }

    fn store_snapshot(&mut self, out: &mut Vec<Effect>) {
        if self.paused_round == self.round
            || self.running(|purpose| matches!(purpose, Purpose::Snapshot(..))) > 0
        {
            return;
        }
        let uploads = self
            .writers
            .iter_mut()
            .filter_map(|(group, writer)| Some((*group, writer.upload().as_mut()?)));
        // Ids are random, so a snapshot that always fails does not always come first.
        let next = uploads
            .filter(|(_, upload)| !upload.is_complete())
            .max_by_key(|(_, upload)| (upload.has_begun(), upload.snapshot.id));
        let Some((group, upload)) = next else {
            self.progress_round = self.round;
            return;
        };
        let purpose = Purpose::Snapshot(group, upload.snapshot.id);
        let job = upload.job(group, self.policy.object_len_bytes);
        let done = job.map(|job| self.run(purpose, job, out));
        self.note(done);
    }

    /// Writes the manifest of a round when its segments are stored, or else when the next round
    /// begins.
    fn write_manifest(&mut self, out: &mut Vec<Effect>) {
        let is_busy = self
            .running(|purpose| matches!(purpose, Purpose::Log(..) | Purpose::ReadManifests(..)))
            > 0;
        let round = self.round - u64::from(is_busy);
        let is_writing = self.running(|purpose| matches!(purpose, Purpose::WriteManifest(_))) > 0;
        // Only a write shows that the bucket works again.
        let is_needed = !self.writers.is_empty() || self.failing_since.is_some();
        if round <= self.manifest_round || is_writing || !is_needed {
            return;
        }
        self.manifest_round = round;
        let mut own = Manifest {
            shards: self
                .writers
                .iter_mut()
                .filter_map(|(group, writer)| Some((*group, writer.publish(self.slot)?)))
                .collect(),
        };
        for group in std::mem::take(&mut self.ended) {
            own.shards.insert(group, History::tombstone(group, self.slot, self.run_ms));
        }
        let mut all = self.published.clone();
        all.merge(own.clone());
        let job = Job::WriteManifest { slot: self.slot, content: all.encoded().into() };
        self.run(Purpose::WriteManifest(own), job, out);
    }

    fn delete_expired(&mut self, out: &mut Vec<Effect>) {
        let is_own = |history: &&History| {
            history.is_tombstone() || self.writers.contains_key(&history.group)
        };
        let mut firsts = self
            .published
            .shards
            .values()
            .filter(is_own)
            .map(|history| (history.group, history.first_number()));
        if let Some((group, first)) =
            firsts.find(|(group, first)| self.deleted.get(group).unwrap_or(&0) < first)
        {
            self.delete(group, first, out);
        }
    }

    fn delete(&mut self, group: GroupId, below: u64, out: &mut Vec<Effect>) {
        let first_needed = self.published.shards.get(&group).map_or(0, History::first_number);
        assert!(
            below <= first_needed,
            "objects are deleted only after a stored manifest no longer needs them"
        );
        if self.undeleted_round < self.round
            && self.fork.is_none()
            && self.running(|purpose| matches!(purpose, Purpose::Delete(..))) == 0
        {
            self.run(
                Purpose::Delete(group, below),
                Job::Delete { before: history::prefix(group, below) },
                out,
            );
        }
    }
}
