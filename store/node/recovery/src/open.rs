//! Opens the data of a node according to a plan.

use crate::opened::{Opened, OpenedGroup, OpenedReplica};
use crate::shard_tables::{self, Shard};
use crate::undeclared::{self, KnownKeyspace};
use crate::{Bootstrap, Log, OpenError, databases, skipped};
use quorate_consensus::raft::{
    CompactedTerms, Config, Configuration, Entry, HardState, LogWrite, Raft, Restored, SnapshotMeta,
};
use quorate_kv::watch::{HubOptions, WatchHub};
use quorate_kv::{Kv, KvOptions};
use quorate_leaderless as leaderless;
use quorate_membership::{HandoverTurns, PreferredLeader};
use quorate_node::declaration::{
    DATABASES_MAX, DEFAULT_GROUP, DEFAULT_WRITE_QUORUM, Data, Declarations, Durability, Keyspace, Level,
};
use quorate_node::{
    CrashRecovery, EntryId, Group, KeysMachine, LocalReads, Machine, RecoveredLog, RecoveredReplica,
    RedisMachine, RedisOptions, Replica, ReplicaOptions, SoleLeader, StoredState, TablesBehindLog,
};
use quorate_redis_data::{DatabaseSize, Eviction};
use quorate_storage::{BootstrapRecord, DataDir, Disk, Gaps, Identity, RecoveredGroup, Wal, WalOptions};
use quorate_table::{Engine, MemoryEngine, TableError, Tables};
use quorate_types::{ClusterId, GroupId, LogIndex, NodeId, Rng, Term, Time};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// The settings that are needed to open a node.
#[derive(Clone, Debug)]
pub struct Plan<'a> {
    /// A data directory of another cluster is rejected.
    pub cluster: ClusterId,
    /// A data directory of another node is rejected.
    pub me: NodeId,
    /// The name of the node. It is part of the data directory's identity.
    pub name: &'a str,
    /// The initial voters of the default keyspace. Its log contains those of the other keyspaces.
    pub members: &'a [NodeId],
    /// The initial record of a new data directory.
    pub bootstrap: BootstrapRecord,
    pub declarations: &'a Declarations,
    /// The lowest incarnation number for a replica without a leader. It must grow with each start, like the Unix time
    /// in seconds.
    pub min_incarnation: u32,
    /// The settings of the Raft cores.
    pub raft: Config,
    /// The settings of replicas without a leader, except for what their keyspaces declare.
    pub leaderless: leaderless::Config,
    /// The settings of the watch hubs.
    pub hub: HubOptions,
    /// The settings of the state machines, which must be equal on all nodes.
    pub machine: KvOptions,
    /// The maximum size of a segment of the log.
    pub segment_bytes: u64,
    /// Whether this node votes as if it had lost nothing, although a crash may have lost unsynced entries that it had
    /// acknowledged. An operator sets this if the members that may still have these entries will never return.
    pub allows_data_loss: bool,
    /// How the node handles log entries at which it may die.
    pub crash_recovery: CrashRecovery,
}

/// Opens or creates everything in `plan`, in the directory `path` of `disk`. `open_engine` gets the directory of the
/// tables, after the data directory was checked. `seed` is called once for each keyspace. `now` is called when the
/// shards of a keyspace are ready, so that the time for opening does not count towards election timeouts.
///
/// # Errors
/// [`OpenError`]. A new data directory may already have its identity and empty logs. In an existing one, nothing was
/// lost or replaced.
pub fn open(
    plan: &Plan<'_>,
    disk: &Arc<dyn Disk>,
    path: &Path,
    open_engine: impl FnOnce(&Path) -> Result<Arc<dyn Engine>, TableError>,
    now: impl FnMut() -> Time,
    seed: impl FnMut() -> u64,
) -> Result<Opened, OpenError> {
    let mut data_dir = claim(plan, disk.as_ref(), path)?;
    plan.crash_recovery.recorder.iter().for_each(|recorder| recorder.start());
    let options = WalOptions { cluster: plan.cluster, node: plan.me, segment_bytes: plan.segment_bytes };
    let (wal, recovered) = Wal::open(disk.clone(), &data_dir.log_dir(), options)?;
    if let Some(torn) = &recovered.truncated_tail {
        tracing::info!(?torn, "recovery removed an unfinished write from the end of the log");
    }
    let engine = open_engine(&data_dir.tables_dir())
        .map_err(|source| OpenError::Tables { keyspace: "all".to_owned(), source })?;
    let mut opener = Opener {
        plan,
        engine,
        log: Log::durable(wal),
        recovered: recovered.groups,
        compacted_terms: recovered.compacted_terms,
        known: data_dir.identity().map(undeclared::known).unwrap_or_default(),
        gaps: data_dir.gaps(disk.as_ref())?,
        complete_since: BTreeMap::new(),
        turns: HandoverTurns::default(),
    };
    let (groups, replicas) = opener.keyspaces(now, seed)?;
    skipped::check(&plan.crash_recovery.newly_skipped, &groups, &replicas)?;
    let mut log = opener.log;
    log.sync()?;
    data_dir.begin(disk.as_ref(), opener.complete_since)?;
    // From here on, each declared keyspace has a log. If one is missing later, it was lost.
    for KnownKeyspace { keyspace: was, was_declared } in &opener.known {
        let now = plan.declarations.get(&was.name);
        if now != Some(was) && (now.is_some() || *was_declared) {
            tracing::info!(was = was.canonical_line(), "the declaration of a keyspace has changed");
        }
    }
    let declarations = undeclared::lines(plan.declarations, &opener.known);
    if data_dir.identity().is_none_or(|identity| identity.declarations != declarations) {
        data_dir.set_declarations(disk.as_ref(), &declarations)?;
    }
    let mut opened = Opened { groups, replicas, log, bootstrap: Bootstrap::durable(disk.clone(), data_dir) };
    opened.await_first_voters();
    Ok(opened)
}

/// Creates everything in `plan` in memory. All data is lost when the node stops. For `now` and `seed`, see [`open`].
///
/// # Errors
/// [`OpenError::Timing`].
pub fn open_ephemeral(
    plan: &Plan<'_>,
    now: impl FnMut() -> Time,
    seed: impl FnMut() -> u64,
) -> Result<Opened, OpenError> {
    let mut opener = Opener {
        plan,
        engine: Arc::new(MemoryEngine::default()),
        log: Log::Memory,
        recovered: BTreeMap::new(),
        compacted_terms: BTreeMap::new(),
        known: Vec::new(),
        gaps: Gaps::default(),
        complete_since: BTreeMap::new(),
        turns: HandoverTurns::default(),
    };
    let (groups, replicas) = opener.keyspaces(now, seed)?;
    let bootstrap = Bootstrap::in_memory(plan.bootstrap.clone());
    Ok(Opened { groups, replicas, log: Log::Memory, bootstrap })
}

/// Locks the directory. Checks that it belongs to this node and that each keyspace still has the same kind of data. A
/// new directory gets its declarations later, when each keyspace has a log.
fn claim(plan: &Plan<'_>, disk: &dyn Disk, path: &Path) -> Result<DataDir, OpenError> {
    let mut data_dir = DataDir::open(disk, path)?;
    if let Some(identity) = data_dir.identity() {
        let is_served = |was: &&str| {
            let now = |was: &Keyspace| plan.declarations.get(&was.name);
            KnownKeyspace::of_line(was).is_some_and(|KnownKeyspace { keyspace, .. }| {
                now(&keyspace).is_none_or(|now| now.can_follow(&keyspace))
            })
        };
        if let Some(was) = identity.declarations.lines().find(|was| !is_served(was)) {
            return Err(OpenError::DeclaredOtherwise { was: was.to_owned() });
        }
    }
    let identity = Identity {
        cluster: plan.cluster,
        node: plan.me,
        name: plan.name.to_owned(),
        declarations: String::new(),
        bootstrap: plan.bootstrap.clone(),
    };
    data_dir.establish(disk, &identity)?;
    Ok(data_dir)
}

struct Opener<'a> {
    plan: &'a Plan<'a>,
    engine: Arc<dyn Engine>,
    log: Log,
    recovered: BTreeMap<GroupId, RecoveredGroup>,
    compacted_terms: BTreeMap<GroupId, CompactedTerms>,
    /// The keyspaces that have had a log here.
    known: Vec<KnownKeyspace>,
    /// The gaps that the last run left in logs that are acknowledged before they are synced.
    gaps: Gaps,
    complete_since: BTreeMap<GroupId, Term>,
    turns: HandoverTurns,
}

impl Opener<'_> {
    fn keyspaces(
        &mut self,
        mut now: impl FnMut() -> Time,
        mut seed: impl FnMut() -> u64,
    ) -> Result<(Vec<OpenedGroup>, Vec<OpenedReplica>), OpenError> {
        let (mut groups, mut replicas) = (Vec::new(), Vec::new());
        let known = self.known.iter().map(|known| &known.keyspace);
        let undeclared: Vec<Keyspace> =
            known.filter(|keyspace| !self.is_declared(keyspace)).cloned().collect();
        for keyspace in self.plan.declarations.iter().chain(&undeclared) {
            if keyspace.level.has_leader() {
                for shard in shard_tables::of_groups(&self.engine, keyspace)? {
                    groups.extend(self.group(keyspace, shard, &mut now, seed())?);
                }
                continue;
            }
            for (shard, tables) in
                keyspace.shards().into_iter().zip(shard_tables::of_replicas(&self.engine, keyspace)?)
            {
                replicas.push(self.replica(keyspace, shard, tables, &mut now, seed())?);
            }
        }
        // The other ones have no data.
        replicas.retain(|opened| self.is_declared(&opened.keyspace));
        Ok((groups, replicas))
    }

    fn is_declared(&self, keyspace: &Keyspace) -> bool {
        self.plan.declarations.get(&keyspace.name).is_some()
    }

    fn is_known(&self, keyspace: &Keyspace) -> bool {
        self.known.iter().any(|known| known.keyspace.name == keyspace.name)
    }

    fn replica(
        &mut self,
        keyspace: &Keyspace,
        id: GroupId,
        tables: Box<dyn Tables>,
        now: &mut impl FnMut() -> Time,
        seed: u64,
    ) -> Result<OpenedReplica, OpenError> {
        let name = || keyspace.name.clone();
        let failed = |source| OpenError::Tables { keyspace: name(), source };
        let stored = Replica::secure_rows(&*tables).map_err(failed)?;
        let entries = match self.recovered.remove(&id) {
            Some(log) if stored < log.snapshot.index => {
                let source = TablesBehindLog { applied: stored, start: log.snapshot.index };
                return Err(OpenError::TablesBehindLog { keyspace: name(), source });
            }
            Some(log) => {
                let last = log.entries.last().map_or(log.snapshot.index, |entry| entry.index);
                if stored > last {
                    // The rows contain entries that the log has lost in a crash. The log continues after them.
                    self.reset(id, &SnapshotMeta { index: stored, ..SnapshotMeta::default() })?;
                }
                log.entries
            }
            None if stored > LogIndex(0) => return Err(OpenError::LogMissing { keyspace: name() }),
            None if self.is_known(keyspace) => {
                return Err(OpenError::LogMissing { keyspace: name() });
            }
            None => {
                self.reset(id, &SnapshotMeta::default())?;
                Vec::new()
            }
        };
        tracing::debug!(keyspace = keyspace.name, shard = %id, entries = entries.len(), "opened");
        // The next start must know whether this run shut down cleanly.
        self.complete_since.insert(id, Term(0));
        let protocol = leaderless::Config {
            durability: match keyspace.durability {
                Durability::Disk => leaderless::Durability::Disk,
                Durability::Memory => leaderless::Durability::Memory,
            },
            write_quorum: keyspace.writes.unwrap_or(DEFAULT_WRITE_QUORUM).into(),
            read_quorum: keyspace.reads.unwrap_or(1).into(),
            is_strict: keyspace.level == Level::Eventual,
            max_recent_bytes: self.plan.leaderless.max_recent_bytes / keyspace.shards().len(), // for all shards
            ..self.plan.leaderless.clone()
        };
        let level = keyspace.level.name();
        let options = ReplicaOptions { id, level, databases: DATABASES_MAX, protocol };
        let (may_lack_entries, min_incarnation) = (!self.gaps.ended(), self.plan.min_incarnation);
        let replayed = entries.iter().filter(|entry| entry.index > stored).count();
        let guard = self.plan.crash_recovery.guard(id, replayed as u64);
        let recovered = RecoveredReplica { tables, entries, may_lack_entries, min_incarnation, guard };
        let replica = Replica::open(options, recovered, now(), seed).map_err(failed)?;
        if !self.is_declared(keyspace) && replica.database_sizes().any(|size| size.keys > 0) {
            return Err(undeclared::refuse(keyspace));
        }
        self.check_databases(keyspace, replica.database_sizes(), &[])?;
        Ok(OpenedReplica { keyspace: keyspace.clone(), replica })
    }

    /// `None` if the keyspace is not declared and has no data.
    fn group(
        &mut self,
        keyspace: &Keyspace,
        shard: Shard,
        now: &mut impl FnMut() -> Time,
        seed: u64,
    ) -> Result<Option<OpenedGroup>, OpenError> {
        let (id, shard_index) = (shard.id, shard.index);
        let mut rng = Rng::new(seed).fork();
        let (redis_seed, sole_leader) = (rng.next_u64(), SoleLeader::default());
        let machine = match keyspace.data {
            Data::Keys => self.keys_machine(keyspace, shard, now, seed)?,
            Data::Redis => self.redis_machine(keyspace, shard, sole_leader.clone(), rng)?,
        };
        let had_log = self.recovered.contains_key(&id);
        let mut restored = self.restore(keyspace, id, &machine)?;
        restored.lacks_data = matches!(&machine, Machine::Redis(redis) if redis.lacks_data());
        let is_ahead = |entry: &EntryId| matches!(entry, EntryId::Raft { group, index, .. } if *group == id && *index > restored.applied);
        if self.plan.crash_recovery.fetched.iter().any(is_ahead) {
            tracing::warn!(
                keyspace = keyspace.name,
                "this node applies no entries until a leader sends it a snapshot"
            );
            restored.lacks_data = true;
        }
        let applied = restored.entries.partition_point(|entry| entry.index <= restored.applied);
        let unapplied = &restored.entries[applied..];
        if let Machine::Redis(redis) = &machine {
            self.check_databases(keyspace, redis.database_sizes(), unapplied)?;
        }
        let machine = if self.is_declared(keyspace) {
            Some(machine)
        } else if undeclared::has_data(machine, unapplied) {
            return Err(undeclared::refuse(keyspace));
        } else {
            None
        };
        if keyspace.durability == Durability::Memory || self.gaps.has(id) {
            self.check_for_gap(keyspace, id, &mut restored, had_log)?;
        }
        let Some(machine) = machine else { return Ok(None) };
        tracing::info!(
            keyspace = keyspace.name,
            applied = %restored.applied,
            entries = restored.entries.len(),
            term = %restored.hard_state.term,
            "opened"
        );
        self.plan.raft.validate()?;
        let config = self.plan.raft.clone().one_of(keyspace.shards().len());
        restored.compacted_terms = self.compacted_terms.remove(&id).unwrap_or_default();
        let raft = Raft::new(config, restored, now(), seed);
        self.log.wal().into_iter().for_each(|wal| wal.retain(id, raft.retention().clone()));
        let mut group = Group::new(id, raft);
        if keyspace.durability == Durability::Memory {
            group.acknowledge_from_memory();
        }
        if keyspace.is_sharded() || keyspace.leader_region.is_some() {
            let (region, shard) =
                (keyspace.leader_region.clone(), keyspace.is_sharded().then_some(shard_index));
            group.prefer_leader(PreferredLeader::new(region, shard, self.turns.clone()));
        }
        if keyspace.data == Data::Redis {
            group.serve_redis(redis_seed, sole_leader);
        }
        Ok(Some(OpenedGroup { keyspace: keyspace.clone(), group, machine }))
    }

    fn check_databases(
        &self,
        keyspace: &Keyspace,
        sizes: impl Iterator<Item = DatabaseSize>,
        unapplied: &[Entry],
    ) -> Result<(), OpenError> {
        databases::check(&self.known, self.plan.declarations, keyspace, sizes, unapplied)
    }

    fn keys_machine(
        &self,
        keyspace: &Keyspace,
        Shard { id, space, .. }: Shard,
        now: &mut impl FnMut() -> Time,
        seed: u64,
    ) -> Result<Machine, OpenError> {
        let name = || keyspace.name.clone();
        let tables = space.open().map_err(|source| OpenError::Tables { keyspace: name(), source })?;
        let kv = Kv::open_with(tables, self.plan.machine)
            .map_err(|source| OpenError::Machine { keyspace: name(), source })?;
        kv.view().members().check_version()?;
        let hub = WatchHub::new(self.plan.hub.clone(), Rng::new(seed));
        Ok(Machine::Keys(Box::new(KeysMachine::new(self.plan.me, id, space, kv, hub, now()))))
    }

    fn redis_machine(
        &self,
        keyspace: &Keyspace,
        Shard { id: group, space, index }: Shard,
        sole_leader: SoleLeader,
        rng: Rng,
    ) -> Result<Machine, OpenError> {
        let (local_reads, shards) = (LocalReads::new(keyspace), keyspace.shards().len());
        let share = |eviction: Eviction| Eviction {
            max_memory_bytes: (eviction.max_memory_bytes / shards as u64).max(1),
            ..eviction
        };
        let options = RedisOptions {
            me: self.plan.me,
            group,
            databases: DATABASES_MAX,
            eviction: keyspace.eviction().map(share),
            shard: keyspace.is_sharded().then(|| (index, keyspace.shards().into())),
            is_placed: keyspace.replicas.is_some(),
            durability: keyspace.durability,
            local_reads,
            sole_leader,
            rng,
        };
        let machine = RedisMachine::open(space, options);
        let failed = |source| OpenError::Tables { keyspace: keyspace.name.clone(), source };
        Ok(Machine::Redis(Box::new(machine.map_err(failed)?)))
    }

    /// The initial state of the Raft core: the recovered log, based on the state in the tables.
    fn restore(
        &mut self,
        keyspace: &Keyspace,
        id: GroupId,
        machine: &Machine,
    ) -> Result<Restored, OpenError> {
        let StoredState { at, .. } = machine.stored();
        let Some(group) = self.recovered.remove(&id) else {
            if self.is_known(keyspace) || at.index > LogIndex(0) {
                return Err(OpenError::LogMissing { keyspace: keyspace.name.clone() });
            }
            let initial_members = if id == DEFAULT_GROUP { self.plan.members } else { &[] };
            let configuration = Configuration::of_voters(initial_members.to_vec());
            let snapshot = SnapshotMeta { configuration, ..SnapshotMeta::default() };
            self.reset(id, &snapshot)?;
            return Ok(Restored { snapshot, ..Restored::default() });
        };
        let RecoveredGroup { hard_state, snapshot, entries } = group;
        let log = RecoveredLog { hard_state, snapshot, entries };
        let behind = |source| OpenError::TablesBehindLog { keyspace: keyspace.name.clone(), source };
        let (restored, reset) = quorate_node::restore(log, at).map_err(behind)?;
        if let Some(write) = reset {
            let tables = |source| OpenError::Tables { keyspace: keyspace.name.clone(), source };
            machine.persist_handle().persist().map_err(tables)?;
            self.log.append(id, &write)?;
        }
        Ok(restored)
    }

    /// After a crash, a log that is acknowledged before it is synced may lack its end. The entries that other members
    /// rely on are from its last term or earlier ones, so the node starts a new term at once.
    fn check_for_gap(
        &mut self,
        keyspace: &Keyspace,
        id: GroupId,
        restored: &mut Restored,
        had_log: bool,
    ) -> Result<(), OpenError> {
        let term = restored.hard_state.term;
        let in_memory = |known: &KnownKeyspace| {
            known.keyspace.name == keyspace.name && known.keyspace.durability == Durability::Memory
        };
        let was_in_memory = self.known.iter().any(in_memory);
        let complete_since = match had_log {
            true if was_in_memory => self.gaps.complete_since(id, term),
            // A log that was synced first has no new gap, even after a crash.
            true => self.gaps.noted(id),
            false => Term(0),
        };
        if complete_since > term {
            tracing::warn!(
                keyspace = keyspace.name,
                "the node did not shut down cleanly: its most recent writes may be missing here until it gets them from other members"
            );
            restored.hard_state = HardState { term: complete_since, vote: None };
            self.log
                .append(id, &LogWrite { hard_state: Some(restored.hard_state), ..LogWrite::default() })?;
        }
        restored.complete_since = if self.plan.allows_data_loss { Term(0) } else { complete_since };
        let last_term = restored.entries.last().map_or(restored.snapshot.term, |entry| entry.term);
        // A log that is synced first now, and has its missing entries again, needs no record any more.
        if keyspace.durability == Durability::Memory || last_term < restored.complete_since {
            self.complete_since.insert(id, restored.complete_since);
        }
        Ok(())
    }

    fn reset(&mut self, group: GroupId, snapshot: &SnapshotMeta) -> Result<(), OpenError> {
        let write = LogWrite { reset: Some(snapshot.clone()), ..LogWrite::default() };
        Ok(self.log.append(group, &write)?)
    }
}
