//! Starts a node again after it has lost its disk or a part of its data.

#![expect(clippy::unwrap_used, reason = "these functions are only used by tests")]

mod catalog;
mod restored;

use quorate_consensus::raft::{Config, Entry, HardState, LogWrite, Payload};
use quorate_kv::KvOptions;
use quorate_kv::watch::HubOptions;
use quorate_node::MachineInput;
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_recovery::{Log, OpenError, Opened, OpenedGroup, Plan, fork, open, open_ephemeral};
use quorate_storage::disk::Survivors;
use quorate_storage::{BootstrapRecord, DataDir, DataDirError, Disk, FaultyDisk};
use quorate_table::{Engine, LaggingEngine, TableError};
use quorate_types::{ClusterId, DirectoryId, LogIndex, NodeId, Term, Time};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const DIR: &str = "/data";
const LOG_DIR: &str = "/data/log";
const SPACE: &str = "1";
const NOW: Time = Time(7_000_000_000);
const MEMBERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn plan() -> Plan {
    Plan {
        cluster: ClusterId(9),
        me: MEMBERS[0],
        name: "a".to_owned(),
        members: MEMBERS.to_vec(),
        bootstrap: BootstrapRecord::new(DirectoryId(5), [MEMBERS[1], MEMBERS[2]]),
        min_incarnation: 0,
        run_token: 1,
        raft: Config::new(MEMBERS[0]),
        leaderless: quorate_leaderless::Config::new(MEMBERS[0]),
        hub: HubOptions::default(),
        machine: KvOptions::default(),
        segment_bytes: 64 << 10,
        allows_data_loss: false,
        crash_recovery: quorate_node::CrashRecovery::default(),
        load_limit: None,
        load_progress: Arc::default(),
        run_load_tasks: quorate_recovery::load_in_turn,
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

    fn open_as(&self, plan: &Plan) -> Result<Opened, OpenError> {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        let engine: Arc<dyn Engine> = Arc::new(self.tables.clone());
        open(plan, &disk, Path::new(DIR), |_| Ok(engine), || NOW, || 3)
    }

    fn open(&self) -> Result<Opened, OpenError> {
        self.open_as(&plan())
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
        self.lose_files(LOG_DIR, |_| true);
    }

    fn lose_files(&self, dir: &str, is_lost: impl Fn(&str) -> bool) {
        let dir = Path::new(dir);
        for name in self.disk.list(dir).unwrap().iter().filter(|name| is_lost(name)) {
            self.disk.remove(&dir.join(name)).unwrap();
        }
        self.disk.sync_dir(dir).unwrap();
    }

    fn fork(&self) -> Result<(String, ClusterId), OpenError> {
        let disk: Arc<dyn Disk> = Arc::new(self.disk.clone());
        fork(&disk, Path::new(DIR), "copy")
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
        group
            .machine
            .step(NOW, MachineInput::Apply { entries: vec![entry] }, &mut Vec::new())
            .unwrap();
    }
}

fn applied(opened: &Opened) -> u64 {
    opened.groups[0].machine.stored().at.index.0
}

/// The state of log and machine after opening: term, vote, last index of the log, applied index.
fn state(opened: &Opened) -> (u64, Option<NodeId>, u64, u64) {
    let raft = opened.groups[0].group.raft();
    let HardState { term, vote } = raft.hard_state();
    assert_eq!(
        raft.applied().0,
        applied(opened),
        "the core and the machine have the same applied index"
    );
    (term.0, vote, raft.last_index().0, applied(opened))
}

#[test]
fn a_node_continues_after_a_power_failure() {
    // Entries 1 to 4 are synced and applied, and 1 and 2 are also durable in the tables. Entry 5 is
    // not synced. `commits` is the number of later commits that survive.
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
            let opened =
                opened.unwrap_or_else(|error| panic!("cut at {operation}, {survivors:?}: {error}"));
            assert_eq!(state(&opened), (0, None, 0, 0));
        }
    }
}

/// The disk of a node with the entries 1 to 8. All of them are applied and durable, and those up to
/// `floor` are compacted.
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
    assert!(matches!(missing_log.open(), Err(OpenError::LogMissing)));

    let everything_but_identity = used(0);
    everything_but_identity.lose_log();
    everything_but_identity.tables.wipe();
    assert!(
        matches!(everything_but_identity.open(), Err(OpenError::LogMissing)),
        "a run has recorded that the log exists"
    );

    let old_tables = used(3);
    old_tables.tables.wipe();
    let opened = old_tables.open().unwrap();
    assert_eq!(state(&opened), (1, Some(MEMBERS[1]), 8, 0), "the log and the vote stay");
    assert!(
        opened.groups[0].group.raft().has_lost_state() && opened.catalog.awaited().is_some(),
        "entries 1 to 3 are lost"
    );

    let whole_log = used(0);
    whole_log.tables.wipe();
    assert_eq!(
        state(&whole_log.open().unwrap()),
        (1, Some(MEMBERS[1]), 8, 0),
        "the log is complete"
    );
}

#[test]
fn a_lost_log_is_not_replaced() {
    for left in [&[][..], &["progress"]] {
        let forked = used(0);
        forked.fork().unwrap();
        for machinery in [used(0), forked] {
            machinery.lose_files(LOG_DIR, |name| !left.contains(&name));
            machinery.lose_files(DIR, |name| name.starts_with("gaps"));
            machinery.tables.wipe();
            assert!(matches!(machinery.open(), Err(OpenError::LogMissing)));
            assert!(matches!(machinery.fork(), Err(OpenError::IncompleteCopy { .. })));
            assert_eq!(machinery.disk.list(Path::new(LOG_DIR)).unwrap(), left);
        }
    }
}

#[test]
fn a_log_needs_one_copy_of_its_extent_or_consent() {
    let complete = (1, Some(MEMBERS[1]), 8, 8);
    for lost in ["extent", "extent.copy"] {
        let machinery = used(0);
        machinery.lose_files(LOG_DIR, |name| name == lost);
        assert_eq!(state(&machinery.open().unwrap()), complete);
    }
    let machinery = used(0);
    machinery.lose_files(LOG_DIR, |name| name.starts_with("extent"));
    assert!(matches!(machinery.open(), Err(OpenError::ExtentMissing)));
    assert!(matches!(machinery.fork(), Err(OpenError::IncompleteCopy { .. })));
    assert!(
        machinery.open().is_err_and(|error| error.needs_new_member()),
        "a refusal creates no extent"
    );
    assert_eq!(
        state(&machinery.open_as(&Plan { allows_data_loss: true, ..plan() }).unwrap()),
        complete
    );
}

#[test]
fn a_log_without_segments_continues_after_its_terms() {
    let machinery = used(0);
    machinery.lose_files(LOG_DIR, |name| !name.starts_with("extent"));
    let opened = machinery.open().unwrap();
    let raft = opened.groups[0].group.raft();
    assert!(raft.hard_state().term > Term(1));
    assert!(raft.loss().is_some_and(|loss| loss.is_certain()));
}

#[test]
fn directories_of_other_nodes_are_rejected() {
    let machinery = used(0);
    let own = plan();
    let refused = |plan: &Plan| match machinery.open_as(plan) {
        Err(OpenError::DataDir(error)) => error,
        Err(error) => panic!("{error}"),
        Ok(_) => panic!("opened"),
    };
    let other_node = Plan { me: MEMBERS[1], name: "b".to_owned(), ..own.clone() };
    assert!(matches!(refused(&other_node), DataDirError::OtherNode { .. }));
    let other_cluster = Plan { cluster: ClusterId(8), ..own.clone() };
    assert!(matches!(refused(&other_cluster), DataDirError::OtherCluster { .. }));
    let opened = machinery.open().unwrap();
    assert!(matches!(refused(&own), DataDirError::InUse { .. }));
    drop(opened);
}

#[test]
fn errors_name_failed_tables_and_invalid_timing() {
    let machinery = used(0);
    let disk: Arc<dyn Disk> = Arc::new(machinery.disk.clone());
    let no_tables = open(
        &plan(),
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
    let mut mad = plan();
    mad.raft.heartbeat_interval = Duration::from_secs(10);
    assert!(matches!(machinery.open_as(&mad), Err(OpenError::Timing(_))));
    assert!(matches!(open_ephemeral(&mad, || NOW, || 3), Err(OpenError::Timing(_))));
}

#[test]
fn a_node_in_memory_starts_without_data() {
    let mut opened = open_ephemeral(&plan(), || NOW, || 3).unwrap();
    append(&mut opened.log, 1, 2);
    opened.log.sync().unwrap();
    assert_eq!(opened.log.appended_len_bytes(), 0, "the log stores nothing");
    apply(&mut opened.groups[0], 1, 2);
    assert_eq!(state(&open_ephemeral(&plan(), || NOW, || 3).unwrap()), (0, None, 0, 0));
}
