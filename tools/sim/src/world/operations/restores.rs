//! The bucket of a continuous backup. Restores moments from it, and compares them with the logs
//! that the nodes applied.

use crate::scenario::{Bounds, FaultKind, RedisSettings};
use crate::violation::Invariant;
use crate::world::coverage_points::{MOMENT_RESTORED, RESTORED_WITH_WRONG_CLOCK};
use crate::world::devices::wall_clocks::{CORRECTED_ERROR_MS, true_unix_ms};
use crate::world::environment::Environment;
use crate::world::environment::event::Event;
use crate::world::environment::timing_seed::Topic;
use crate::world::operations::followers::FollowedKeyspace;
use quorate_archive::{
    ArchivedKeyspace, Archiver, Confirmed, Manifest, MemoryLimits, ObjectError, Policy, ReadError,
    Reader, Restored, Source, Window,
};
use quorate_consensus::raft::{Entry, Payload};
use quorate_node::declaration::{DATABASES_MAX, Data, Keyspace};
use quorate_node::{EntrySequence, RedisEntry};
use quorate_redis_data::{Dataset, TransactionId};
use quorate_table::{MemoryTables, TableError, Tables};
use quorate_types::codec::decode_whole;
use quorate_types::{Bytes, GroupId, LogIndex, Rng, StateHash, Term, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The reads with which a backup confirms its leaderships have numbers from here on.
pub const FIRST_CONFIRMATION: u64 = 1 << 55;
const CHECK_INTERVAL: Duration = Duration::from_millis(2_500);
/// How many moments of a keyspace each check restores.
const MOMENTS: usize = 6;
/// A leader has caught up after this time without faults.
const CATCH_UP: Duration = Duration::from_secs(3);

/// The backup on one node.
pub struct NodeBackup {
    pub archiver: Archiver,
    /// When each round began.
    pub began_ms: Vec<i64>,
    pub confirmed: Vec<Confirmed>,
}

#[derive(Default)]
pub struct Backups {
    pub objects: BTreeMap<String, Bytes>,
    /// The moments of each keyspace at the last check.
    windows: BTreeMap<GroupId, Vec<Window>>,
    /// When each leadership was first and last confirmed since the healing.
    confirmed: BTreeMap<(GroupId, Term), (Time, Time)>,
    /// By the name of the keyspace.
    followers: BTreeMap<String, FollowedKeyspace>,
}

/// In half of the runs, moments expire.
pub fn policy(env: &Environment) -> Policy {
    let keep_ms = if env.scenario.timing_seed.is_multiple_of(2) { 4_000 } else { 60_000 };
    Policy {
        keep_ms,
        interval_ms: keep_ms,
        requested_ms: 0,
        object_len_bytes: 1 << (12 + env.scenario.timing_seed % 5),
    }
}

/// By how much two times can differ that should be equal. `None` if clocks jump, or if a wrong
/// one was not corrected.
pub fn clock_error_ms(env: &Environment) -> Option<i64> {
    let scenario = &env.scenario;
    let is_of_clock = |kind: &FaultKind| {
        matches!(
            kind,
            FaultKind::ClockJump { .. }
                | FaultKind::ClockDrift { .. }
                | FaultKind::ClockStrobe { .. }
        )
    };
    let skew_ms = scenario
        .redis
        .iter()
        .flat_map(|redis| &redis.skews_ms)
        .map(|skew| match skew.abs() {
            RedisSettings::WRONG_CLOCK_MS.. => CORRECTED_ERROR_MS / 2,
            skew_ms => skew_ms,
        })
        .max()
        .unwrap_or(0);
    let drift_ppm =
        scenario.settings.clocks.iter().map(|clock| clock.drift_ppm.abs()).max().unwrap_or(0);
    let is_steady = scenario.leaderless.is_empty()
        && !env.was_time_unknown
        && !scenario.faults.iter().any(|fault| is_of_clock(&fault.kind));
    is_steady.then_some(2 * (skew_ms + drift_ppm * scenario.faulty_ms as i64 / 1_000_000) + 3)
}

/// The same for the entries of a keyspace. Those with etcd keys get their times from any node, even
/// if it has just started.
pub fn entry_error_ms(keyspace: &Keyspace, env: &Environment) -> Option<i64> {
    clock_error_ms(env).filter(|_| keyspace.data == Data::Redis || !env.has_wrong_clock())
}

impl Source for Backups {
    fn read(
        &self,
        names: Vec<String>,
    ) -> Box<dyn Iterator<Item = Result<Bytes, ObjectError>> + '_> {
        Box::new(
            names
                .into_iter()
                .map(|name| self.objects.get(&name).cloned().ok_or(ObjectError::Missing)),
        )
    }

    fn tables(&self, _: Data) -> Result<Box<dyn Tables>, TableError> {
        Ok(Box::new(MemoryTables::new()))
    }

    /// Most shards get several slices.
    fn memory_limits(&self) -> MemoryLimits {
        MemoryLimits { slice_len_bytes: 1 << 10, max_bytes: u64::MAX }
    }

    fn on_fallback(&self, error: &ReadError) {
        panic!("the bucket loses nothing, but {error}");
    }
}

impl Backups {
    pub fn manifest(&self) -> Manifest {
        let mut merged = Manifest::default();
        for (_, content) in
            self.objects.iter().take_while(|(name, _)| name.starts_with("manifests/"))
        {
            merged.merge(decode_whole(content.clone()).expect("the bucket alters nothing"));
        }
        merged
    }

    pub fn on_confirmed(&mut self, group: GroupId, term: Term, now: Time) {
        self.confirmed.entry((group, term)).or_insert((now, now)).1 = now;
    }

    pub fn check(&mut self, env: &mut Environment) {
        env.timeline.schedule(CHECK_INTERVAL.as_nanos() as u64, Event::CheckBackup);
        let manifest = self.manifest();
        let mut rng = env.timeline.timing_seed().of(Topic::Backup, 0, env.now().0);
        let checked = self.check_progress(&manifest, env).and_then(|()| {
            manifest.keyspaces().try_for_each(|keyspace| {
                let checked = self.check_keyspace(&manifest, &keyspace, env, &mut rng);
                checked.map_err(|text| {
                    format!("In the backup of keyspace {}, {text}.", keyspace.declaration.name)
                })
            })
        });
        if let Err(description) = checked.and_then(|()| self.follow(&manifest, env)) {
            env.report_violation(Invariant::Backup, description);
        }
    }

    /// Lets each follower stop just after some entries, and then at the newest moment.
    fn follow(&mut self, manifest: &Manifest, env: &Environment) -> Result<(), String> {
        let mut rng = env.timeline.timing_seed().of(Topic::Backup, 2, env.now().0);
        let mut times_ms = BTreeMap::<String, Vec<i64>>::new();
        for ArchivedKeyspace { declaration, .. } in manifest.keyspaces() {
            if declaration.data == Data::Redis {
                let logs = env.applied.iter().filter(|(id, _)| id.keyspace() == declaration.id);
                let stamps = logs.flat_map(|(_, log)| log).filter_map(|(_, entry)| stamp_ms(entry));
                times_ms.entry(declaration.name).or_default().extend(stamps);
            }
        }

        for (name, mut times_ms) in times_ms {
            let known = self.followers.remove(&name);
            let mut followed = known.unwrap_or_else(|| FollowedKeyspace::new(&name));
            times_ms
                .retain(|at_ms| followed.at_ms().is_some_and(|reached_ms| reached_ms <= *at_ms));

            let draw = |_| times_ms[rng.below(times_ms.len() as u64) as usize] + 1;
            let mut moments: BTreeSet<i64> = (0..MOMENTS.min(times_ms.len())).map(draw).collect();
            moments.insert(i64::MAX);
            for until_ms in moments {
                let followed = followed.follow(&*self, manifest, until_ms);
                followed.map_err(|text| format!("The follower of keyspace {name} {text}."))?;
            }
            self.followers.insert(name, followed);
        }
        Ok(())
    }

    fn check_progress(&self, manifest: &Manifest, env: &Environment) -> Result<(), String> {
        let Some(error_ms) = clock_error_ms(env) else { return Ok(()) };
        let is_due = |(first, last): &(Time, Time)| {
            last.since(*first) >= CATCH_UP && env.now().since(*last) < Duration::from_secs(1)
        };
        for ((group, _), (first, _)) in self.confirmed.iter().filter(|(_, times)| is_due(times)) {
            let until_ms = manifest
                .shards
                .get(group)
                .and_then(|history| Some(history.windows().last()?.until_ms));
            // While clients write, a short log can be gone before each round.
            let has_log = env.scenario.settings.bounds.log_retention_kib >= Bounds::AMPLE_LOG_KIB
                || env.applied[group].last().is_some_and(|(at, _)| at <= first);
            if has_log && until_ms < Some(true_unix_ms(*first) - error_ms) {
                return Err(format!("The backup of shard {group} does not catch up."));
            }
        }
        Ok(())
    }

    fn check_keyspace(
        &mut self,
        manifest: &Manifest,
        keyspace: &ArchivedKeyspace,
        env: &Environment,
        rng: &mut Rng,
    ) -> Result<(), String> {
        let (Some(oldest), error_ms) = (keyspace.windows.first(), clock_error_ms(env)) else {
            return Ok(());
        };

        let kept_ms = true_unix_ms(env.now()) - policy(env).keep_ms + error_ms.unwrap_or(0);
        let before = self
            .windows
            .insert(keyspace.declaration.id, keyspace.windows.clone())
            .unwrap_or_default();
        let kept = before.iter().find(|window| window.until_ms >= kept_ms);
        if error_ms.is_some() && kept.is_some_and(|kept| oldest.from_ms > kept.from_ms.max(kept_ms))
        {
            return Err("moments have expired too early".to_owned());
        }

        let reader = Reader::new(&*self, manifest, &keyspace.declaration)
            .map_err(|error| error.to_string())?;
        let logs = Log::of_keyspace(&keyspace.declaration, env);

        // Most of the time, nothing happens. So the moments are those of entries, and the ends of
        // windows.
        let times = logs
            .values()
            .flat_map(|log| log.entries)
            .map(|(at, entry)| stamp_ms(entry).map_or(true_unix_ms(*at), |at_ms| at_ms + 1));
        let mut moments: Vec<i64> = times
            .chain(keyspace.windows.iter().flat_map(|window| [window.from_ms, window.until_ms]))
            .collect();
        moments.retain(|at_ms| {
            keyspace.moment_for(*at_ms).is_some()
                && (*at_ms >= kept_ms)
                && (error_ms.is_some() || !env.catalog_changes())
        });

        for _ in 0..MOMENTS.min(moments.len()) {
            let at_ms = moments[rng.below(moments.len() as u64) as usize];
            let is_at_start = |error_ms| {
                keyspace
                    .windows
                    .iter()
                    .any(|window| (0..=error_ms).contains(&(at_ms - window.from_ms)))
            };
            match reader.shards_at(at_ms).and_then(Iterator::collect::<Result<Vec<_>, _>>) {
                Ok(shards) => {
                    MOMENT_RESTORED.reach();
                    let error_ms = entry_error_ms(&keyspace.declaration, env);
                    if error_ms.is_some() && env.has_wrong_clock() {
                        RESTORED_WITH_WRONG_CLOCK.reach();
                    }
                    check_moment(at_ms, error_ms, shards, &logs)
                }
                Err(ReadError::TooEarly) if error_ms.is_none_or(is_at_start) => Ok(()),
                Err(error) => Err(format!("fails: {error}")),
            }
            .map_err(|text| {
                format!("the restore to {} ms {text}", at_ms - true_unix_ms(Time(0)))
            })?;
        }
        Ok(())
    }
}

fn redis_entry(entry: &Entry) -> Option<RedisEntry> {
    if let Payload::Command(command) = &entry.payload {
        RedisEntry::decode(command.clone()).ok()
    } else {
        None
    }
}

/// The wall clock of the leader that has made an entry with Redis data.
fn stamp_ms(entry: &Entry) -> Option<i64> {
    redis_entry(entry).map(|entry| entry.at.0 + entry.stamp.ahead_ms)
}

/// The position and the data with which shards begin.
type FirstStates = BTreeMap<usize, (LogIndex, Dataset)>;

/// What has happened in a shard.
pub struct Log<'a> {
    entries: &'a [(Time, Entry)],
    hashes: BTreeMap<LogIndex, StateHash>,
    /// The indexes of its splits, with their children.
    splits: Vec<(LogIndex, usize)>,
    /// The transactions that it has committed, with their other shards.
    decided: BTreeMap<TransactionId, (LogIndex, Vec<usize>)>,
    /// The last entry after which each transaction was still prepared.
    prepared_until: BTreeMap<TransactionId, LogIndex>,
    /// By the job of an undo: its first write here, and the last entry before its end.
    undos: BTreeMap<u64, (LogIndex, LogIndex)>,
}

impl Log<'_> {
    /// The logs of all shards that exist, by their numbers.
    pub fn of_keyspace<'a>(keyspace: &Keyspace, env: &'a Environment) -> BTreeMap<usize, Log<'a>> {
        let first = keyspace
            .shard_set()
            .iter()
            .map(|shard| (shard, (LogIndex(0), Dataset::new(DATABASES_MAX))));
        let mut left: FirstStates = first.collect();
        let mut logs = BTreeMap::new();
        while let Some((shard, (first, dataset))) = left.pop_first() {
            let entries = env.applied.get(&keyspace.id.shard(shard)).map_or(&[][..], Vec::as_slice);
            logs.insert(shard, Log::of(entries, first, dataset, &mut left));
        }
        logs
    }

    /// Adds the shards that its splits create to `children`.
    fn of<'a>(
        entries: &'a [(Time, Entry)],
        first: LogIndex,
        mut dataset: Dataset,
        children: &mut FirstStates,
    ) -> Log<'a> {
        let mut log = Log {
            entries,
            hashes: [(first, dataset.state_hash())].into(),
            splits: Vec::new(),
            decided: BTreeMap::new(),
            prepared_until: BTreeMap::new(),
            undos: BTreeMap::new(),
        };
        let mut last = EntrySequence::default();
        for (_, entry) in entries {
            if let Some(valid) = redis_entry(entry).filter(|next| next.sequence.follows(last)) {
                last = valid.sequence;
                valid.effects.iter().for_each(|effect| _ = dataset.apply(effect));
                if let Payload::Command(command) = &entry.payload
                    && let Some(at) = RedisEntry::split_at(command)
                {
                    children.insert(at.into(), (entry.index, dataset.split_off(at)));
                    log.splits.push((entry.index, at.into()));
                }
            }
            log.hashes.insert(entry.index, dataset.state_hash());
            log.prepared_until.extend(dataset.prepared_transactions().map(|id| (id, entry.index)));
            for (id, shards) in dataset.decisions() {
                log.decided.entry(id).or_insert_with(|| (entry.index, shards.to_vec()));
            }
            if let Some(merge) = dataset.running_merge()
                && (merge.number > 0 || log.undos.contains_key(&merge.job))
            {
                log.undos.entry(merge.job).or_insert((entry.index, entry.index)).1 = entry.index;
            }
        }
        log
    }
}

/// A restore adds `ahead_ms` to each deadline. That must turn the time of the last entry into a
/// true time, and so must the stamp of the entry.
fn check_deadlines(
    log: &Log<'_>,
    upto: LogIndex,
    ahead_ms: i64,
    error_ms: i64,
) -> Result<(), String> {
    let included = log.entries.iter().filter(|(_, entry)| entry.index <= upto);
    let Some((applied_at, last)) =
        included.rev().find_map(|(at, entry)| Some((*at, redis_entry(entry)?)))
    else {
        return Ok(());
    };

    // Without a later entry, the difference is a snapshot's, and the log may have lost time.
    let earliest_ms = true_unix_ms(Time(0)) - error_ms;
    let latest_ms = true_unix_ms(applied_at) + RedisSettings::WRONG_CLOCK_MS / 2 + error_ms;
    for ahead_ms in [ahead_ms, last.stamp.ahead_ms] {
        if !(earliest_ms..=latest_ms).contains(&(last.at.0 + ahead_ms)) {
            let wrong_ms = last.at.0 + ahead_ms - true_unix_ms(applied_at);
            return Err(format!("moves the deadlines of keys by {wrong_ms} ms"));
        }
    }
    Ok(())
}

/// An undo of Redis data that has written to one of these shards, but not ended in all its shards.
pub fn partial_undo(
    shards: &[(usize, LogIndex, Restored)],
    logs: &BTreeMap<usize, Log<'_>>,
) -> Option<u64> {
    let mut written = BTreeSet::new();
    let mut unended = BTreeSet::new();
    for (shard, upto, _) in shards {
        for (job, (first, last)) in &logs[shard].undos {
            written.extend((first <= upto).then_some(*job));
            unended.extend((upto <= last).then_some(*job));
        }
    }
    written.intersection(&unended).next().copied()
}

/// `shards` has the last one first.
pub fn check_moment(
    at_ms: i64,
    error_ms: Option<i64>,
    shards: Vec<(usize, LogIndex, Restored)>,
    logs: &BTreeMap<usize, Log<'_>>,
) -> Result<(), String> {
    let cut: BTreeMap<usize, LogIndex> =
        shards.iter().map(|(shard, index, _)| (*shard, *index)).collect();

    let mut decided = BTreeSet::new();
    for (shard, upto, data) in shards {
        let log = &logs[&shard];
        if let Some((_, child)) =
            log.splits.iter().find(|(index, child)| (*index <= upto) != cut.contains_key(child))
        {
            return Err(format!("has the keys of shard {child} twice, or not at all"));
        }

        let is_wrong = |(applied_at, entry): &&(Time, Entry)| match (error_ms, entry.index <= upto)
        {
            (None, _) => false,
            (Some(error_ms), true) => {
                stamp_ms(entry).is_some_and(|made_ms| made_ms > at_ms + error_ms)
            }
            (Some(error_ms), false) => true_unix_ms(*applied_at) < at_ms - error_ms,
        };
        if let Some((_, entry)) = log.entries.iter().find(is_wrong) {
            return Err(format!(
                "stops shard {shard} at {upto}, on the wrong side of entry {}",
                entry.index
            ));
        }

        let Restored::Redis(mut restored) = data else { continue };
        if let Some(error_ms) = error_ms {
            check_deadlines(log, upto, restored.ahead_ms, error_ms)?;
        }

        let prepared: BTreeSet<TransactionId> = restored.prepared_transactions().collect();
        let read = restored.finish_all(&mut decided).and_then(|()| restored.read(&mut |_| Ok(())));
        let found = read.map_err(|error| format!("fails: {error}"))?;
        if log.hashes.get(&upto).is_some_and(|hash| *hash != found) {
            return Err(format!("has other data in shard {shard} than the replicas had at {upto}"));
        }

        for (id, (index, _)) in logs
            .values()
            .flat_map(|log| &log.decided)
            .filter(|(_, (_, shards))| shards.contains(&shard))
        {
            let has_it = if prepared.contains(id) {
                decided.contains(id)
            } else {
                log.prepared_until[id] < upto
            };
            if has_it != (Some(index) <= cut.get(&id.coordinator)) {
                return Err(format!(
                    "has half of a transaction of the shards {shard} and {}",
                    id.coordinator
                ));
            }
        }
    }
    Ok(())
}
