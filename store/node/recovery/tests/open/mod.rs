//! Starts a node again after it has lost its disk or a part of its data.

#![expect(clippy::unwrap_used, reason = "these functions are only used by tests")]

mod restored;

use quorate_consensus::raft::{Config, Entry, HardState, LogWrite, Payload, SnapshotMeta};
use quorate_kv::KvOptions;
use quorate_kv::watch::HubOptions;
use quorate_node::MachineInput;
use quorate_node::declaration::{DEFAULT_GROUP, DEFAULT_KEYSPACE, Declarations, REDIS_KEYSPACE};
use quorate_recovery::{Log, OpenError, Opened, OpenedGroup, Plan, open, open_ephemeral};
use quorate_redis_data::{Change, Effect, encode_effects};
use quorate_storage::disk::Survivors;
use quorate_storage::{BootstrapRecord, DataDir, DataDirError, Disk, FaultyDisk};
use quorate_table::{Engine, LaggingEngine, TableError};
use quorate_types::{Bytes, ClusterId, DirectoryId, LogIndex, NodeId, Term, Time};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const DIR: &str = "/data";
const LOG_DIR: &str = "/data/log";
const SPACE: &str = "1";
const NOW: Time = Time(7_000_000_000);
const MEMBERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn plan(declarations: &Declarations) -> Plan<'_> {
    Plan {
        cluster: ClusterId(9),
        me: MEMBERS[0],
        name: "a",
        members: &MEMBERS,
        bootstrap: BootstrapRecord::new(DirectoryId(5), [MEMBERS[1], MEMBERS[2]]),
        declarations,
        min_incarnation: 0,
        raft: Config::new(MEMBERS[0]),
        leaderless: quorate_leaderless::Config::new(MEMBERS[0]),
        hub: HubOptions::default(),
        machine: KvOptions::default(),
        segment_bytes: 64 << 10,
        allows_data_loss: false,
        crash_recovery: quorate_node::CrashRecovery::default(),
    }
}

/// The parts of a node that survive its process.
struct Machinery {
    disk: FaultyDisk,
    tables: LaggingEngine,
}

impl Machinery {
    fn new(seed: u64) -> Self {
        Machinery { disk: FaultyDisk::new(seed), tables: LaggingEngine::new() }
    }

    fn open_as(&self, plan: &Plan<'_>) -> Result<Opened, OpenError> {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let engine: Arc<dyn Engine> = Arc::new(self.tables.clone());
        open(plan, &disk, Path::new(DIR), |_| Ok(engine), || NOW, || 3)
    }

    fn open(&self) -> Result<Opened, OpenError> {
        self.open_as(&plan(&Declarations::default()))
    }

    /// The cluster in the identity of the directory.
    fn cluster(&self) -> ClusterId {
        DataDir::open(&self.disk, Path::new(DIR)).unwrap().identity().unwrap().cluster
    }

    fn lose_power(&self, survivors: Survivors, commits: usize) {
        self.disk.power_cycle(survivors);
        self.tables.lose_power(|_| commits);
    }

    fn lose_log(&self) {
        for name in self.disk.list(Path::new(LOG_DIR)).unwrap() {
            self.disk.remove(&Path::new(LOG_DIR).join(name)).unwrap();
        }
        self.disk.sync_dir(Path::new(LOG_DIR)).unwrap();
    }
}

fn entries(from: u64, to: u64) -> Vec<Entry> {
    let entry = |index| Entry { term: Term(1), index: LogIndex(index), payload: Payload::NoOp };
    (from..=to).map(entry).collect()
}

fn append(log: &mut Log, from: u64, to: u64) {
    let hard_state = Some(HardState { term: Term(1), vote: Some(MEMBERS[1]) });
    let write = LogWrite { hard_state, entries: entries(from, to), ..LogWrite::default() };
    log.append(DEFAULT_GROUP, &write).unwrap();
}

/// Applies these entries with one commit for each.
fn apply(group: &mut OpenedGroup, from: u64, to: u64) {
    for entry in entries(from, to) {
        group.machine.step(NOW, MachineInput::Apply { entries: vec![entry] }, &mut Vec::new()).unwrap();
    }
}

fn applied(opened: &Opened) -> u64 {
    opened.groups[0].machine.stored().at.index.0
}

/// The state of log and machine after opening: term, vote, last index of the log, applied index.
fn state(opened: &Opened) -> (u64, Option<NodeId>, u64, u64) {
    let raft = opened.groups[0].group.raft();
    let HardState { term, vote } = raft.hard_state();
    assert_eq!(raft.applied().0, applied(opened), "the core and the machine have the same applied index");
    (term.0, vote, raft.last_index().0, applied(opened))
}

#[test]
fn a_node_continues_after_a_power_failure() {
    // Entries 1 to 4 are synced and applied, and 1 and 2 are also durable in the tables. Entry 5 is not synced.
    // `commits` is the number of later commits that survive.
    for (commits, expect) in [(0, 2), (1, 3), (2, 4)] {
        let machinery = Machinery::new(commits as u64);
        let mut opened = machinery.open().unwrap();
        assert_eq!(state(&opened), (0, None, 0, 0));
        let voters: Vec<NodeId> = opened.groups[0].group.raft().configuration().voters().to_vec();
        assert_eq!(voters, MEMBERS);
        append(&mut opened.log, 1, 4);
        opened.log.sync().unwrap();
        append(&mut opened.log, 5, 5);
        apply(&mut opened.groups[0], 1, 2);
        opened.groups[0].machine.persist_handle().persist().unwrap();
        apply(&mut opened.groups[0], 3, 4);
        machinery.lose_power(Survivors::Random, commits);
        drop(opened);
        assert_eq!(state(&machinery.open().unwrap()), (1, Some(MEMBERS[1]), 4, expect));
    }
}

#[test]
fn tables_that_are_ahead_of_the_log_reset_it_after_a_sync() {
    let machinery = Machinery::new(1);
    let mut opened = machinery.open().unwrap();
    append(&mut opened.log, 1, 2);
    opened.log.sync().unwrap();
    apply(&mut opened.groups[0], 1, 5);
    machinery.lose_power(Survivors::Nothing, 5);
    assert_eq!(machinery.tables.unsynced(SPACE), 0);
    // Only the process has ended. The tables keep their state, but are not durable.
    let mut opened = machinery.open().unwrap();
    assert_eq!(state(&opened), (1, Some(MEMBERS[1]), 5, 5));
    apply(&mut opened.groups[0], 6, 7);
    drop(opened);
    machinery.disk.kill_processes();
    machinery.tables.restart();
    assert_eq!(machinery.tables.unsynced(SPACE), 2);
    assert_eq!(state(&machinery.open().unwrap()), (1, Some(MEMBERS[1]), 7, 7));
    machinery.lose_power(Survivors::Nothing, 0);
    assert_eq!(state(&machinery.open().unwrap()), (1, Some(MEMBERS[1]), 7, 7));
}

#[test]
fn an_interrupted_start_can_be_repeated() {
    let operations = {
        let machinery = Machinery::new(0);
        machinery.open().unwrap();
        machinery.disk.operations()
    };
    assert!(operations > 10, "opening needs several operations");
    for operation in 1..=operations {
        for survivors in [Survivors::Nothing, Survivors::Random, Survivors::Everything] {
            let machinery = Machinery::new(operation);
            machinery.disk.crash_at(operation);
            assert!(machinery.open().is_err());
            machinery.lose_power(survivors, 0);
            let opened = machinery.open();
            let opened = opened.unwrap_or_else(|error| panic!("cut at {operation}, {survivors:?}: {error}"));
            assert_eq!(state(&opened), (0, None, 0, 0));
        }
    }
}

/// The disk of a node with the entries 1 to 8. All of them are applied and durable, and those up to `floor` are
/// compacted.
fn used(floor: u64) -> Machinery {
    let machinery = Machinery::new(5);
    let mut opened = machinery.open().unwrap();
    append(&mut opened.log, 1, 8);
    opened.log.sync().unwrap();
    apply(&mut opened.groups[0], 1, 8);
    opened.groups[0].machine.persist_handle().persist().unwrap();
    opened.log.compact(DEFAULT_GROUP, LogIndex(floor), Default::default()).unwrap();
    opened.log.close().unwrap();
    machinery.disk.kill_processes();
    machinery.tables.restart();
    machinery
}

#[test]
fn missing_data_is_detected() {
    let missing_log = used(0);
    missing_log.lose_log();
    assert!(matches!(missing_log.open(), Err(OpenError::LogMissing { .. })));

    let everything_but_identity = used(0);
    everything_but_identity.lose_log();
    everything_but_identity.tables.wipe();
    assert!(
        matches!(everything_but_identity.open(), Err(OpenError::LogMissing { .. })),
        "a declared keyspace"
    );

    let old_tables = used(3);
    old_tables.tables.wipe();
    let Err(OpenError::TablesBehindLog { source, .. }) = old_tables.open() else {
        panic!("entries 1 to 3 are lost");
    };
    assert_eq!((source.applied, source.start), (LogIndex(0), LogIndex(3)));

    let whole_log = used(0);
    whole_log.tables.wipe();
    assert_eq!(state(&whole_log.open().unwrap()), (1, Some(MEMBERS[1]), 8, 0), "the log is complete");
}

#[test]
fn a_replica_without_the_rows_before_its_log_is_rejected() {
    let carts = "[[keyspace]]\nname = \"carts\"\nlevel = \"causal\"\ndata = \"redis\"\nselect = 1";
    let (machinery, declarations) = (Machinery::new(6), Declarations::parse(carts).unwrap());
    let mut opened = machinery.open_as(&plan(&declarations)).unwrap();
    let reset = Some(SnapshotMeta { index: LogIndex(3), ..SnapshotMeta::default() });
    let id = declarations.get("carts").unwrap().shards()[0];
    opened.log.append(id, &LogWrite { reset, ..LogWrite::default() }).unwrap();
    opened.log.close().unwrap();
    machinery.disk.kill_processes();
    machinery.tables.restart();
    assert!(matches!(machinery.open_as(&plan(&declarations)), Err(OpenError::TablesBehindLog { .. })));
}

#[test]
fn directories_of_other_nodes_are_rejected() {
    let machinery = used(0);
    let declarations = Declarations::default();
    let own = plan(&declarations);
    let refused = |plan: &Plan<'_>| match machinery.open_as(plan) {
        Err(OpenError::DataDir(error)) => error,
        Err(error) => panic!("{error}"),
        Ok(_) => panic!("opened"),
    };
    let other_node = Plan { me: MEMBERS[1], name: "b", ..own.clone() };
    assert!(matches!(refused(&other_node), DataDirError::OtherNode { .. }));
    let other_cluster = Plan { cluster: ClusterId(8), ..own.clone() };
    assert!(matches!(refused(&other_cluster), DataDirError::OtherCluster { .. }));
    let opened = machinery.open().unwrap();
    assert!(matches!(refused(&own), DataDirError::InUse { .. }));
    drop(opened);

    let more = Declarations::parse("[[keyspace]]\nname = \"extra\"\nlevel = \"linearizable\"\n").unwrap();
    assert_eq!(machinery.open_as(&plan(&more)).unwrap().groups.len(), 2, "a new keyspace is empty");
}

#[test]
fn an_undeclared_keyspace_without_data_keeps_its_votes() {
    let declared = |level: &str, data: &str| {
        let text = format!("[[keyspace]]\nname = \"a\"\nlevel = {level:?}\ndata = {data:?}");
        Declarations::parse(&text).unwrap()
    };
    for (level, data) in [("linearizable", "keys"), ("sequential", "redis"), ("causal", "redis")] {
        let (machinery, with) = (Machinery::new(1), declared(level, data));
        let id = with.get("a").unwrap().shards()[0];
        let mut opened = machinery.open_as(&plan(&with)).unwrap();
        let hard_state = HardState { term: Term(4), vote: Some(MEMBERS[2]) };
        if level != "causal" {
            let write = LogWrite { hard_state: Some(hard_state), ..LogWrite::default() };
            opened.log.append(id, &write).unwrap();
            opened.log.sync().unwrap();
        }
        drop(opened);
        for _ in 0..2 {
            let without = machinery.open().unwrap();
            assert_eq!((without.groups.len(), without.replicas.len()), (1, 0), "{level}");
        }
        let other = declared("sequential", if data == "keys" { "redis" } else { "keys" });
        let refused = machinery.open_as(&plan(&other)).err();
        assert!(matches!(refused, Some(OpenError::DeclaredOtherwise { .. })), "{level}: {refused:?}");
        let opened = machinery.open_as(&plan(&with)).unwrap();
        match opened.groups.iter().find(|group| group.keyspace.name == "a") {
            Some(again) => assert_eq!(again.group.raft().hard_state(), hard_state),
            None => assert_eq!(opened.replicas.len(), 1),
        }
    }
}

#[test]
fn errors_name_failed_tables_and_invalid_timing() {
    let machinery = used(0);
    let declarations = Declarations::default();
    let disk: Arc<dyn Disk> = Arc::new(machinery.disk.clone());
    let no_tables = open(
        &plan(&declarations),
        &disk,
        Path::new(DIR),
        |dir| {
            assert_eq!(dir, Path::new("/data/tables"));
            Err(TableError::Full)
        },
        || NOW,
        || 3,
    );
    assert!(matches!(no_tables, Err(OpenError::Tables { source: TableError::Full, .. })));
    let mut mad = plan(&declarations);
    mad.raft.heartbeat_interval = Duration::from_secs(10);
    assert!(matches!(machinery.open_as(&mad), Err(OpenError::Timing(_))));
    assert!(matches!(open_ephemeral(&mad, || NOW, || 3), Err(OpenError::Timing(_))));
}

#[test]
fn a_node_in_memory_starts_without_data() {
    let declarations = Declarations::default();
    let mut opened = open_ephemeral(&plan(&declarations), || NOW, || 3).unwrap();
    append(&mut opened.log, 1, 2);
    assert_eq!(opened.log.sync().unwrap(), 0, "the log stores nothing");
    apply(&mut opened.groups[0], 1, 2);
    assert_eq!(state(&open_ephemeral(&plan(&declarations), || NOW, || 3).unwrap()), (0, None, 0, 0));
}

#[test]
fn with_durability_in_memory_a_log_has_a_gap_after_an_unclean_shutdown() {
    let text =
        "[[keyspace]]\nname = \"a\"\nlevel = \"linearizable\"\ndata = \"redis\"\ndurability = \"memory\"";
    let declarations = Declarations::parse(text).unwrap();
    let (machinery, plan) = (Machinery::new(1), plan(&declarations));
    let state = |opened: &Opened| {
        let group = |name| opened.groups.iter().find(|group| group.keyspace.name == name).unwrap();
        assert!(!group(DEFAULT_KEYSPACE).group.raft().has_gap(), "a log that is synced first has no gap");
        let raft = group("a").group.raft();
        (raft.term().0, raft.has_gap())
    };
    let end = |opened: Opened| {
        opened.log.close().unwrap();
        opened.bootstrap.end().unwrap();
    };
    let opened = machinery.open_as(&plan).unwrap();
    assert_eq!(state(&opened), (0, false), "a new log has no gap");
    end(opened);
    let opened = machinery.open_as(&plan).unwrap();
    assert_eq!(state(&opened), (0, false));
    drop(opened);
    machinery.disk.kill_processes();
    let opened = machinery.open_as(&plan).unwrap();
    assert_eq!(state(&opened), (1, true), "other members relied on the lost entries in earlier terms");
    end(opened);
    let opened = machinery.open_as(&plan).unwrap();
    assert_eq!(state(&opened), (1, true), "nothing has filled the gap");
    drop(opened);
    machinery.disk.kill_processes();
    let opened = machinery.open_as(&Plan { allows_data_loss: true, ..plan }).unwrap();
    assert_eq!(state(&opened), (2, false), "the operator accepts the loss");
}

#[test]
fn level_and_durability_can_change_but_a_gap_remains() {
    let declared = |more: &str| {
        Declarations::parse(&format!("[[keyspace]]\nname = \"a\"\ndata = \"redis\"\n{more}")).unwrap()
    };
    let in_memory = declared("level = \"linearizable\"\ndurability = \"memory\"");
    let on_disk = declared("level = \"sequential\"\nmax_staleness_ms = 10");
    let machinery = Machinery::new(1);
    let has_gap = |declarations| {
        let opened = machinery.open_as(&plan(declarations)).unwrap();
        let has_gap = opened.groups.iter().any(|group| group.group.raft().has_gap());
        drop(opened);
        machinery.disk.kill_processes();
        has_gap
    };
    assert!(!has_gap(&on_disk), "a new log has no gap");
    assert!(!has_gap(&in_memory), "a log that was synced first lost nothing");
    assert!(has_gap(&on_disk), "unsynced entries may be lost, whatever is declared now");
    for other in ["select = 2\ndata = \"redis\"", ""] {
        let text = format!("[[keyspace]]\nname = \"a\"\nlevel = \"sequential\"\n{other}");
        let other = Declarations::parse(&text).unwrap();
        assert!(
            matches!(machinery.open_as(&plan(&other)), Err(OpenError::DeclaredOtherwise { .. })),
            "{text}"
        );
    }
}

/// Keys in unapplied log entries also count.
#[test]
fn a_new_keyspace_cannot_take_a_database_that_has_keys() {
    let taking = |number| {
        let causal = "level = \"causal\"\ndata = \"redis\"\nselect";
        Declarations::parse(&format!("[[keyspace]]\nname = \"players{number}\"\n{causal} = {number}"))
            .unwrap()
            .with_redis()
            .unwrap()
    };
    let before = Declarations::default().with_redis().unwrap();
    let machinery = Machinery::new(1);
    drop(machinery.open_as(&plan(&taking(2))).expect("nothing has keys"));
    let mut opened = machinery.open_as(&plan(&before)).expect("it is not declared any more");
    let [key, member] = [b"k", b"m"].map(|name| Bytes::from_static(name));
    let change = Change::AddMembers { key, members: vec![member] };
    // The kind, the time, the epoch and the number of the entry.
    let mut command = vec![3, 0, 1, 1];
    encode_effects(&[Effect { database: 2, change }], &mut command);
    let payload = Payload::Command(Bytes::from(command));
    let entries = vec![Entry { term: Term(1), index: LogIndex(1), payload }];
    let hard_state = Some(HardState { term: Term(1), vote: None });
    let write = LogWrite { hard_state, entries, ..LogWrite::default() };
    opened.log.append(before.get(REDIS_KEYSPACE).unwrap().shards()[0], &write).unwrap();
    opened.log.sync().unwrap();
    drop(opened);
    for _ in 0..2 {
        let refused = machinery.open_as(&plan(&taking(2))).err();
        assert!(matches!(refused, Some(OpenError::HidesDatabase { number: 2, .. })), "{refused:?}");
    }
    drop(machinery.open_as(&plan(&before)).expect("nothing has changed"));
    drop(machinery.open_as(&plan(&taking(1))).expect("database 1 is empty"));
}
