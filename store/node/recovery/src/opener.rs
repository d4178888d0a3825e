//! Opens the shards of keyspaces from their tables and their log.
//!
//! Most of the time goes into loading Redis data. That step has one task for each shard, and the
//! caller may run them in parallel. Tasks use neither the log, nor the clock, nor the seeds.

use crate::error::OpenError;
use crate::load_limit::Loading;
use crate::load_progress::KeyspaceProgress;
use crate::log::Log;
use crate::opened::{OpenedGroup, OpenedReplica};
use crate::plan::{LoadTask, Plan, load_in_turn};
use crate::shard_tables;
use quorate_consensus::raft::{
    CompactedTerms, Configuration, HardState, LogWrite, Loss, LossKind, Payload, Raft, Restored,
    SnapshotMeta,
};
use quorate_kv::Kv;
use quorate_kv::watch::WatchHub;
use quorate_membership::HandoverTurns;
use quorate_node::declaration::{DATABASES_MAX, DEFAULT_GROUP, Data, Durability, Keyspace};
use quorate_node::{
    EntryId, Group, KeysMachine, Machine, Offers, RangeEnd, RecoveredLog, RecoveredReplica,
    RedisMachine, RedisOptions, Replica, ReplicaOptions, SoleLeader, StoredState, TableSpace,
};
use quorate_redis_data::{Dataset, HashSeed};
use quorate_storage::wal::UNKNOWN_GROUPS;
use quorate_storage::{Gap, Gaps, Recovered, RecoveredGroup};
use quorate_table::{Engine, Salvage, ShardEngine, ShardedTables, TableError, Tables};
use quorate_types::{GroupId, Lock, LogIndex, Rng, Term, Time, VersionVector};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex};

#[derive(Default)]
pub(crate) struct Shards {
    pub(crate) groups: Vec<OpenedGroup>,
    pub(crate) replicas: Vec<OpenedReplica>,
}

/// A state machine, and what it shares with its group.
struct OpenedMachine {
    machine: Machine,
    seed: u64,
    redis_seed: u64,
    sole_leader: SoleLeader,
    range_end: RangeEnd,
}

/// A shard whose data is in memory.
enum Loaded {
    Machine(OpenedMachine),
    /// With what its log needs before it runs.
    Replica(Box<Replica>, LogWrite),
}

/// Loads the data of one shard.
type Load<T> = Box<dyn FnOnce() -> Result<T, TableError> + Send>;

/// A keyspace to open, and a seed for each of its shards.
struct Seeded<'a> {
    keyspace: &'a Keyspace,
    seeds: Vec<u64>,
}

/// All shards share one log, which knows what it has lost. So a shard without a log or a loss has
/// never synced a write.
pub(crate) struct Opener {
    pub(crate) plan: Plan,
    pub(crate) engine: Arc<dyn Engine>,
    /// The logs of the shards that are not open yet.
    recovered: BTreeMap<GroupId, RecoveredGroup>,
    compacted_terms: BTreeMap<GroupId, CompactedTerms>,
    /// What the last run has recorded about logs that are acknowledged before they are synced.
    pub(crate) gaps: Gaps,
    /// What this run must record about them.
    pub(crate) logs: BTreeMap<GroupId, Gap>,
    pub(crate) turns: HandoverTurns,
    /// What the shards of each keyspace with a leader and Redis data share, also with later ones.
    pub(crate) spaces: BTreeMap<GroupId, (ShardedTables, Offers)>,
    /// Whether the cluster has a continuous backup, as far as this node knows.
    pub(crate) is_backed_up: bool,
    /// As in the metadata of the cluster. It is known before any keyspace with Redis data.
    pub(crate) hash_secret: u64,
    /// The log of a shard whose records are all lost, if there can be one.
    pub(crate) unknown: Option<RecoveredGroup>,
    pub(crate) damage: Vec<String>,
    pub(crate) loading: Loading,
    /// The updates that damaged replicas have had. Functions that read tables add to it.
    pub(crate) missing: Arc<Mutex<BTreeMap<GroupId, VersionVector>>>,
}

impl Opener {
    pub(crate) fn new(
        plan: Plan,
        engine: Arc<dyn Engine>,
        recovered: Recovered,
        gaps: Gaps,
    ) -> Opener {
        let Recovered { groups: mut recovered, compacted_terms, damage, .. } = recovered;
        Opener {
            unknown: recovered.remove(&UNKNOWN_GROUPS),
            damage: damage.iter().map(ToString::to_string).collect(),
            loading: Loading::begin(plan.load_limit.clone()),
            plan,
            engine,
            recovered,
            compacted_terms,
            gaps,
            logs: BTreeMap::new(),
            turns: HandoverTurns::default(),
            spaces: BTreeMap::new(),
            is_backed_up: false,
            hash_secret: 0,
            missing: Arc::default(),
        }
    }

    pub(crate) fn unopened_logs(&self) -> impl Iterator<Item = GroupId> {
        self.recovered.keys().copied()
    }

    /// Adds the shards of `keyspaces` to `shards`. What they append to `log` must be durable before
    /// they run.
    pub(crate) fn open(
        &mut self,
        keyspaces: &[&Keyspace],
        log: &mut Log,
        shards: &mut Shards,
        now: &mut impl FnMut() -> Time,
        seed: &mut impl FnMut() -> u64,
    ) -> Result<(), OpenError> {
        let mut all = Vec::new();
        for keyspace in keyspaces {
            self.prepare_logs(keyspace, log)?;
            let seeds = keyspace.shards().iter().map(|_| seed()).collect();
            all.push(Seeded { keyspace, seeds });
        }

        let results = self.load(&all, now)?;
        for (seeded, result) in all.iter().zip(results) {
            let keyspace = seeded.keyspace;
            let loaded = self.repair(seeded, result, now)?;
            for (id, shard) in keyspace.shards().into_iter().zip(loaded) {
                match shard {
                    Loaded::Machine(machine) => {
                        shards.groups.push(self.group_of(keyspace, id, machine, log, now)?);
                    }
                    Loaded::Replica(replica, write) => {
                        self.recovered.remove(&id);
                        if write != LogWrite::default() {
                            log.append(id, &write)?;
                        }
                        let keyspace = keyspace.clone();
                        shards.replicas.push(OpenedReplica { keyspace, replica: *replica });
                    }
                }
            }
        }
        Ok(())
    }

    fn prepare_logs(&mut self, keyspace: &Keyspace, log: &mut Log) -> Result<(), OpenError> {
        if let Some(recorder) = &self.plan.crash_recovery.recorder {
            recorder.on_open(keyspace);
        }

        // The log has lost records of unknown shards. Each shard without a log may be one of them.
        if let Some(unknown) = &self.unknown {
            for id in keyspace.shards() {
                if let Entry::Vacant(vacant) = self.recovered.entry(id) {
                    log.append(id, &vacant.insert(unknown.clone()).promises())?;
                }
            }
        }
        Ok(())
    }

    /// Loads the shards of all keyspaces together, and returns a result for each keyspace. Fails as
    /// a whole only if the memory is used up.
    fn load(
        &mut self,
        all: &[Seeded<'_>],
        now: &mut impl FnMut() -> Time,
    ) -> Result<Vec<Result<Vec<Loaded>, OpenError>>, OpenError> {
        let mut loads: Vec<_> = all.iter().map(|seeded| self.loads_of(seeded, now)).collect();

        // Each task has its own place for its result, so their order does not matter.
        let shard_count = loads.iter().flatten().map(Vec::len).sum();
        let mut places: Vec<_> = std::iter::repeat_with(|| None).take(shard_count).collect();
        let each = loads.iter_mut().flatten().flat_map(std::mem::take);
        let tasks = each
            .zip(&mut places)
            .map(|(load, place)| -> LoadTask<'_> { Box::new(move || *place = Some(load())) });
        // The keyspaces that a running node opens are new, and have nothing to load.
        let run = if self.loading.has_ended() { load_in_turn } else { self.plan.run_load_tasks };
        run(tasks.collect());

        let mut places = places.into_iter().map(|place| place.expect("all tasks have run"));
        let mut results = Vec::new();
        for (Seeded { keyspace, seeds }, prepared) in all.iter().zip(loads) {
            let failed = |source| OpenError::Tables { keyspace: keyspace.name.clone(), source };
            let result = prepared.and_then(|_| {
                let shards: Vec<_> = places.by_ref().take(seeds.len()).collect();
                shards.into_iter().collect::<Result<_, _>>().map_err(failed)
            });
            if result.is_err() {
                self.loading.check(&keyspace.name)?;
            }
            results.push(result);
        }

        // A shard may have ignored a read that has failed.
        all.last().map_or(Ok(()), |last| self.loading.check(&last.keyspace.name))?;
        Ok(results)
    }

    /// Opens the tables of a keyspace, and returns what remains to be done for each shard.
    fn loads_of(
        &mut self,
        Seeded { keyspace, seeds }: &Seeded<'_>,
        now: &mut impl FnMut() -> Time,
    ) -> Result<Vec<Load<Loaded>>, OpenError> {
        // etcd keys stay on disk, and a running node reports no progress.
        let progress = if keyspace.data == Data::Keys || self.loading.has_ended() {
            Arc::default()
        } else {
            self.plan.load_progress.add(keyspace.id, seeds.len() as u64)
        };
        let shards = keyspace.shards().into_iter().zip(seeds.iter().copied());

        let mut loads: Vec<Load<Loaded>> = Vec::new();
        if keyspace.level.has_leader() {
            for (id, seed) in shards {
                let load = self.machine(keyspace, id, now, seed, &progress)?;
                loads.push(Box::new(move || load().map(Loaded::Machine)));
            }
        } else {
            let failed = |source| OpenError::Tables { keyspace: keyspace.name.clone(), source };
            let all_tables = shard_tables::opened(&self.engine, keyspace).map_err(failed)?;
            // Each shard reports the size of the files that all of them share.
            progress.expect(all_tables.first().map_or(0, |tables| tables.len_bytes()));
            for ((id, seed), tables) in shards.zip(all_tables) {
                let tables = self.loading.watch(tables, &progress);
                loads.push(self.replica(keyspace, id, tables, now, seed).map_err(failed)?);
            }
        }

        assert_eq!(loads.len(), seeds.len(), "each shard has one task");
        let counted = |load: Load<Loaded>| -> Load<Loaded> {
            let progress = progress.clone();
            Box::new(move || load().inspect(|_| progress.on_shard_loaded()))
        };
        Ok(loads.into_iter().map(counted).collect())
    }

    /// If `result` has met damage, keeps only the shards whose rows can be read, and then none.
    fn repair(
        &mut self,
        seeded: &Seeded<'_>,
        mut result: Result<Vec<Loaded>, OpenError>,
        now: &mut impl FnMut() -> Time,
    ) -> Result<Vec<Loaded>, OpenError> {
        let keyspace = seeded.keyspace;
        let missing = self.missing.clone();
        let on_lost = |shard, rows: &dyn Tables| {
            if !keyspace.level.has_leader() {
                missing.hold().entry(shard).or_default().merge(&Replica::traces(rows, &[]));
            }
        };
        let salvages: [Salvage<'_>; 2] =
            [&|old, new| shard_tables::copy_readable(keyspace, old, new, &on_lost), &|_, _| Ok(())];

        for salvage in salvages {
            let Some(damage) = result.as_ref().err().and_then(OpenError::table_damage) else {
                break;
            };
            self.damage.push(damage);
            self.spaces.remove(&keyspace.id);
            let failed = |source| OpenError::Tables { keyspace: keyspace.name.clone(), source };
            self.engine.set_aside(&keyspace.id.0.to_string(), salvage).map_err(failed)?;
            result = self.load(std::slice::from_ref(seeded), now)?.remove(0);
        }
        result
    }

    fn replica(
        &self,
        keyspace: &Keyspace,
        id: GroupId,
        tables: Box<dyn Tables>,
        now: &mut impl FnMut() -> Time,
        seed: u64,
    ) -> Result<Load<Loaded>, TableError> {
        let stored = Replica::secure_rows(&*tables)?;
        let recovered = self.recovered.get(&id).cloned().unwrap_or_default();
        let (_, last) = recovered.last();
        let RecoveredGroup { snapshot, mut entries, loss, .. } = recovered;

        // If the tables end before the log begins, no entry can be applied to them.
        let usable =
            if stored < snapshot.index { 0 } else { Replica::usable_entries(&*tables, &entries)? };
        let is_cut = stored < snapshot.index || usable < entries.len();
        if is_cut {
            self.missing.hold().entry(id).or_default().merge(&Replica::traces(&*tables, &entries));
        }
        entries.truncate(usable);
        entries.retain(|entry| entry.index > stored);

        let mut write = LogWrite::default();
        // The rows can also contain entries that the log has lost in a crash. The log continues
        // after them.
        if is_cut || stored > last {
            write.reset = Some(SnapshotMeta { index: stored, ..SnapshotMeta::default() });
            write.entries.clone_from(&entries);
        }

        // Other replicas send the updates of a doubtful last batch, if they were acknowledged.
        let has_lost = is_cut || loss.is_certain() && loss.upto.1 > stored.max(last);
        let is_damaged = has_lost && !self.plan.allows_data_loss;
        let recorded =
            if is_damaged { Loss::of_terms(Term(1), LossKind::Certain) } else { Loss::default() };
        write.loss = (recorded != loss).then_some(recorded);
        tracing::debug!(keyspace = keyspace.name, group = id.0, entries = entries.len(), "opened");

        let mut protocol = keyspace.protocol(&self.plan.leaderless);
        protocol.max_recent_bytes /= usize::from(keyspace.shard_count()); // for all shards
        let hash_seed = self.hash_seed(keyspace);
        let options = ReplicaOptions {
            id,
            level: keyspace.level.name(),
            databases: DATABASES_MAX,
            hash_seed,
            protocol,
        };
        let may_lack_entries = !self.gaps.ended || has_lost;
        let min_incarnation = self.plan.min_incarnation;

        let guard = self.plan.crash_recovery.guard(id, entries.len() as u64);
        let recovered = RecoveredReplica {
            tables,
            entries,
            may_lack_entries,
            is_damaged,
            min_incarnation,
            guard,
        };
        let now = now();
        let keyspace = keyspace.clone();
        Ok(Box::new(move || {
            let mut replica = Replica::open(options, recovered, now, seed)?;
            replica.follow_restrictions(&keyspace);
            Ok(Loaded::Replica(Box::new(replica), write))
        }))
    }

    pub(crate) fn group(
        &mut self,
        keyspace: &Keyspace,
        id: GroupId,
        log: &mut Log,
        now: &mut impl FnMut() -> Time,
        seed: u64,
    ) -> Result<OpenedGroup, OpenError> {
        let load = self.machine(keyspace, id, now, seed, &Arc::default())?;
        let machine = load()
            .map_err(|source| OpenError::Tables { keyspace: keyspace.name.clone(), source })?;
        self.group_of(keyspace, id, machine, log, now)
    }

    /// New shards get the seed of those that they replace, so that a scan continues in them.
    fn hash_seed(&self, keyspace: &Keyspace) -> HashSeed {
        HashSeed::of_keyspace(self.hash_secret, keyspace.lineage())
    }

    fn machine(
        &mut self,
        keyspace: &Keyspace,
        id: GroupId,
        now: &mut impl FnMut() -> Time,
        seed: u64,
        progress: &Arc<KeyspaceProgress>,
    ) -> Result<Load<OpenedMachine>, OpenError> {
        let mut rng = Rng::new(seed).fork();
        let redis_seed = rng.next_u64();
        let sole_leader = SoleLeader::default();
        let range_end = RangeEnd::default();
        let load: Load<Machine> = match keyspace.data {
            Data::Keys => {
                let machine = self.keys_machine(keyspace, id, now, seed)?;
                Box::new(move || Ok(machine))
            }
            Data::Redis => {
                let options = RedisOptions {
                    me: self.plan.me,
                    group: id,
                    databases: DATABASES_MAX,
                    hash_seed: self.hash_seed(keyspace),
                    keyspace: keyspace.clone(),
                    sole_leader: sole_leader.clone(),
                    range_end: range_end.clone(),
                    rng,
                };
                self.redis_machine(options, progress)?
            }
        };
        Ok(Box::new(move || {
            Ok(OpenedMachine { machine: load()?, seed, redis_seed, sole_leader, range_end })
        }))
    }

    fn group_of(
        &mut self,
        keyspace: &Keyspace,
        id: GroupId,
        machine: OpenedMachine,
        log: &mut Log,
        now: &mut impl FnMut() -> Time,
    ) -> Result<OpenedGroup, OpenError> {
        let OpenedMachine { mut machine, seed, redis_seed, sole_leader, range_end } = machine;
        let had_log = self.recovered.contains_key(&id);
        let mut restored = self.restore(keyspace, id, &machine, log)?;
        if let Machine::Redis(redis) = &mut machine {
            restored.lacks_data = redis.lacks_data();
            redis.assume_members(&restored.snapshot.configuration);
        }

        let is_ahead = |entry: &EntryId| matches!(entry, EntryId::Raft { group, index, .. } if *group == id && *index > restored.applied);
        if self.plan.crash_recovery.fetched.iter().any(is_ahead) {
            tracing::warn!(
                keyspace = keyspace.name,
                "this node applies no entries until a leader sends it a snapshot"
            );
            restored.lacks_data = true;
        }
        self.check_for_gap(keyspace, id, &mut restored, had_log, log)?;
        tracing::info!(
            keyspace = keyspace.name,
            applied = %restored.applied,
            entries = restored.entries.len(),
            term = %restored.hard_state.term,
            "opened"
        );

        self.plan.raft.validate()?;
        let config = Group::raft_config(self.plan.raft.clone(), keyspace);
        restored.compacted_terms = self.compacted_terms.remove(&id).unwrap_or_default();
        let mut raft = Raft::new(config, restored, now(), seed);

        if let Machine::Keys(machine) = &machine {
            self.is_backed_up |=
                machine.view().backup_settings().is_ok_and(|settings| !settings.is_empty());
        }
        // The backup of a new shard continues that of its parent.
        let is_continued = had_log || keyspace.splits.contains(id.number());
        raft.set_archived((self.is_backed_up && is_continued).then_some(LogIndex(0)));
        if let Some(wal) = log.wal() {
            wal.retain(id, raft.retention().clone());
        }

        let mut group = Group::new(id, raft);
        group.set_up(keyspace, self.turns.clone());
        if keyspace.data == Data::Redis {
            group.serve_redis(redis_seed, sole_leader, range_end);
        }
        Ok(OpenedGroup { keyspace: keyspace.clone(), group, machine })
    }

    fn keys_machine(
        &self,
        keyspace: &Keyspace,
        id: GroupId,
        now: &mut impl FnMut() -> Time,
        seed: u64,
    ) -> Result<Machine, OpenError> {
        let name = || keyspace.name.clone();
        let space = TableSpace::new(self.engine.clone(), id.0.to_string());
        let tables =
            space.open().map_err(|source| OpenError::Tables { keyspace: name(), source })?;
        let kv = Kv::open_with(tables, self.plan.machine)
            .map_err(|source| OpenError::Machine { keyspace: name(), source })?;
        kv.view().members().check_version()?;
        let hub = WatchHub::new(self.plan.hub.clone(), Rng::new(seed));
        let mut machine = KeysMachine::new(self.plan.me, id, space, kv, hub, now());
        machine.declare(keyspace);
        Ok(Machine::Keys(Box::new(machine)))
    }

    fn redis_machine(
        &mut self,
        options: RedisOptions,
        progress: &Arc<KeyspaceProgress>,
    ) -> Result<Load<Machine>, OpenError> {
        let keyspace = &options.keyspace;
        let failed = |source| OpenError::Tables { keyspace: keyspace.name.clone(), source };
        let (tables, offers) = match self.spaces.entry(keyspace.id) {
            Entry::Occupied(space) => space.into_mut(),
            Entry::Vacant(space) => {
                let tables = self.engine.open(&keyspace.id.0.to_string()).map_err(failed)?;
                let tables = shard_tables::divide(keyspace, self.loading.watch(tables, progress));
                space.insert((tables.map_err(failed)?, Offers::default()))
            }
        };

        let number = options.group.number() as u8;
        progress.expect(Dataset::stored_len_bytes(&*tables.shard(number)).map_err(failed)?);

        let engine = ShardEngine::new(tables, number);
        let offers = offers.clone();
        Ok(Box::new(move || {
            Ok(Machine::Redis(Box::new(RedisMachine::open(engine, offers, options)?)))
        }))
    }

    /// The initial state of the Raft core: the recovered log, based on the state in the tables.
    fn restore(
        &mut self,
        keyspace: &Keyspace,
        id: GroupId,
        machine: &Machine,
        log: &mut Log,
    ) -> Result<Restored, OpenError> {
        let StoredState { at, .. } = machine.stored();
        let group = self.recovered.remove(&id);
        if group.is_none() && id == DEFAULT_GROUP {
            // Only a first start has no log, and its tables are empty.
            if at.index > LogIndex(0) {
                return Err(OpenError::LogMissing);
            }
            let configuration = Configuration::of_voters(self.plan.members.clone());
            let snapshot = SnapshotMeta { configuration, ..SnapshotMeta::default() };
            reset(log, id, snapshot.clone())?;
            return Ok(Restored { snapshot, ..Restored::default() });
        }

        let RecoveredGroup { hard_state, mut snapshot, entries, commit, loss } =
            group.unwrap_or_default();
        if id == DEFAULT_GROUP
            && snapshot == SnapshotMeta::default()
            && entries.is_empty()
            && !self.plan.members.is_empty()
        {
            // The first batch with the initial members was interrupted or is lost.
            snapshot.configuration = Configuration::of_voters(self.plan.members.clone());
            reset(log, id, snapshot.clone())?;
        }

        let (mut restored, reset) =
            quorate_node::restore(RecoveredLog { hard_state, snapshot, entries, commit }, at);
        restored.loss = loss;
        if let Some(write) = reset {
            // The log continues from the state in the tables, so that must be durable first.
            let tables = |source| OpenError::Tables { keyspace: keyspace.name.clone(), source };
            machine.persist_handle().persist().map_err(tables)?;
            log.append(id, &write)?;
        }
        if self.plan.allows_data_loss {
            accept_loss(keyspace, id, &mut restored, log)?;
        }
        Ok(restored)
    }

    /// After a crash, a log that is acknowledged before it is synced may lack its end. The entries
    /// that other members rely on are from its last term or earlier ones, so the node starts a new
    /// term at once.
    fn check_for_gap(
        &mut self,
        keyspace: &Keyspace,
        id: GroupId,
        restored: &mut Restored,
        had_log: bool,
        log: &mut Log,
    ) -> Result<(), OpenError> {
        let term = restored.hard_state.term;
        let is_in_memory = keyspace.durability == Durability::Memory;
        // The record can be unreadable.
        let noted = self
            .gaps
            .logs
            .get(&id)
            .copied()
            .unwrap_or(Gap { complete_since: Term(0), is_in_memory });
        let mut complete_since = match had_log {
            true if noted.is_in_memory && !self.gaps.ended => term.next(),
            // A log that was synced first has no new gap, even after a crash.
            true => noted.complete_since,
            false => Term(0),
        };

        if complete_since > term {
            tracing::warn!(
                keyspace = keyspace.name,
                "the node did not shut down cleanly: its most recent writes may be missing here until it gets them from other members"
            );
            restored.hard_state = HardState { term: complete_since, vote: None };
            log.append(
                id,
                &LogWrite { hard_state: Some(restored.hard_state), ..LogWrite::default() },
            )?;
        }

        if self.plan.allows_data_loss {
            complete_since = Term(0);
        }
        restored.complete_since = complete_since;

        let last_term = restored.entries.last().map_or(restored.snapshot.term, |entry| entry.term);
        // A log that is synced first now, and has its missing entries again, needs no record any
        // more.
        if is_in_memory || last_term < complete_since {
            self.logs.insert(id, Gap { complete_since, is_in_memory });
        }
        Ok(())
    }
}

fn reset(log: &mut Log, group: GroupId, snapshot: SnapshotMeta) -> Result<(), OpenError> {
    Ok(log.append(group, &LogWrite { reset: Some(snapshot), ..LogWrite::default() })?)
}

/// Ends the log before its first damaged entry that is not applied, and forgets that it was longer.
fn accept_loss(
    keyspace: &Keyspace,
    id: GroupId,
    restored: &mut Restored,
    log: &mut Log,
) -> Result<(), OpenError> {
    if std::mem::take(&mut restored.loss) != Loss::default() {
        log.append(id, &LogWrite { loss: Some(Loss::default()), ..LogWrite::default() })?;
    }
    let Restored { entries, applied, hard_state, committed, snapshot, .. } = restored;
    let Some(kept) = entries
        .iter()
        .position(|entry| entry.index > *applied && entry.payload == Payload::Damaged)
    else {
        return Ok(());
    };
    tracing::warn!(
        keyspace = keyspace.name,
        entries = entries.len() - kept,
        "giving up the log from a damaged entry on"
    );
    *committed = entries[kept].index.previous().min(*committed);
    *hard_state = HardState { term: hard_state.term.next(), vote: None };
    entries.truncate(kept);
    let write = LogWrite {
        reset: Some(snapshot.clone()),
        hard_state: Some(*hard_state),
        loss: None,
        entries: entries.clone(),
    };
    Ok(log.append(id, &write)?)
}
