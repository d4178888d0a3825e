//! A node opens, changes and closes keyspaces as its catalog says.

use super::{MEMBERS, Machinery, NOW, SPACE, plan};
use quorate_consensus::raft::{Entry, HardState, LogWrite, Payload, SnapshotMeta};
use quorate_kv::{Command, Envelope};
use quorate_membership::{ClusterMetadata, Member, MemberCommand};
use quorate_node::declaration::{Change, DEFAULT_GROUP, Declarations, Keyspace};
use quorate_node::{Machine, MachineInput};
use quorate_recovery::{CatalogUpdate, OpenError, Opened, Plan};
use quorate_storage::disk::Survivors;
use quorate_types::{GroupId, Term};
use std::sync::Arc;

/// The id of the first keyspace after the default one.
const FIRST: GroupId = GroupId(256);

fn keyspace(settings: &str) -> Keyspace {
    Keyspace::parse_all(&format!("keyspace = [{{ name = 'a', data = 'redis', {settings} }}]"))
        .unwrap()
        .remove(0)
}

fn list(opened: &Opened) -> Arc<ClusterMetadata> {
    let Machine::Keys(machine) = &opened.groups[0].machine else { panic!("it holds keys") };
    machine.view().members().clone()
}

/// Logs and applies a command, and begins to put the result in force.
fn execute(opened: &mut Opened, command: MemberCommand) -> CatalogUpdate {
    let index = opened.groups[0].machine.stored().at.index.next();
    let payload = Payload::Command(Envelope::by_node(Command::Members(command)).encode());
    let entries = vec![Entry { term: Term(1), index, payload }];
    let hard_state = HardState { term: Term(1), vote: None };
    let write = LogWrite {
        loss: None,
        hard_state: Some(hard_state),
        entries: entries.clone(),
        reset: None,
    };
    opened.log.append(DEFAULT_GROUP, &write).unwrap();
    opened.log.sync().unwrap();
    opened.groups[0].machine.step(NOW, MachineInput::Apply { entries }, &mut Vec::new()).unwrap();
    let list = list(opened);
    let tables = opened.groups[0].machine.persist_handle();
    opened.catalog.follow(&list, &*tables, || NOW, || 3).unwrap().unwrap()
}

fn change(opened: &mut Opened, change: &Change) -> CatalogUpdate {
    let change = change.plan(&list(opened), MEMBERS[0]).unwrap().change.unwrap();
    execute(opened, MemberCommand::from(change))
}

/// A new node whose second keyspace has these settings, and this write in its log.
fn started(machinery: &Machinery, settings: &str, write: &LogWrite) -> Opened {
    let mut opened = machinery.open().unwrap();
    let members = MEMBERS.map(|id| Member::new(id, "n", &format!("host{}:1", id.0))).to_vec();
    let (keyspaces, _) = Declarations::default()
        .seed(&Declarations::of(vec![keyspace(settings)]).unwrap(), MEMBERS[0]);
    let update = execute(
        &mut opened,
        MemberCommand::Bootstrap {
            members,
            bootstrap_id: 1,
            hash_secret: 9,
            keyspaces: Box::new(keyspaces),
        },
    );
    assert_eq!(update.groups.len() + update.replicas.len(), 1);
    opened.catalog.finish().unwrap();
    opened.log.append(FIRST, write).unwrap();
    opened.log.sync().unwrap();
    opened
}

fn vote() -> LogWrite {
    LogWrite {
        hard_state: Some(HardState { term: Term(4), vote: Some(MEMBERS[2]) }),
        ..LogWrite::default()
    }
}

fn after_power_failure(
    machinery: &Machinery,
    opened: Opened,
    plan: &Plan,
) -> Result<Opened, OpenError> {
    machinery.lose_power(Survivors::Nothing, 0);
    drop(opened);
    machinery.open_as(plan)
}

/// The term of the second keyspace, and whether its log has a gap.
fn state(opened: &Opened) -> (u64, bool) {
    assert!(!opened.groups[0].group.raft().has_gap(), "a log that is synced first has no gap");
    let raft = opened.groups[1].group.raft();
    (raft.term().0, raft.has_gap())
}

#[test]
fn a_keyspace_keeps_its_votes_until_it_is_purged() {
    let machinery = Machinery::new(1);
    let mut opened = started(&machinery, "level = 'linearizable'", &vote());
    change(&mut opened, &Change::Delete { name: "a".to_owned(), until_s: 9 });
    let mut opened = after_power_failure(&machinery, opened, &plan()).unwrap();
    assert_eq!(Some(opened.groups[1].group.raft().hard_state()), vote().hard_state);
    assert!(opened.catalog.declarations().get("a").is_none());
    assert_eq!(change(&mut opened, &Change::Purge { id: FIRST }).purged.len(), 1);
    let opened = after_power_failure(&machinery, opened, &plan()).unwrap();
    assert_eq!(opened.groups.len(), 1);
    // If the log still had the group, the node would wait for it.
    machinery.tables.wipe();
    let reopened = after_power_failure(&machinery, opened, &plan());
    assert!(
        format!("{:?}", reopened.unwrap().catalog.awaited()).contains("version: 3, groups: []")
    );
}

#[test]
fn tables_that_are_older_than_the_log_are_not_served() {
    let machinery = Machinery::new(6);
    let reset = Some(SnapshotMeta { index: quorate_types::LogIndex(3), ..SnapshotMeta::default() });
    let opened =
        started(&machinery, "level = 'causal'", &LogWrite { reset, ..LogWrite::default() });
    assert_eq!(machinery.tables.unsynced(SPACE), 0, "the catalog is durable");
    let opened = after_power_failure(&machinery, opened, &plan()).unwrap();
    assert!(opened.replicas[0].replica.status().is_damaged);
    let opened = after_power_failure(&machinery, opened, &plan()).unwrap();
    assert!(opened.replicas[0].replica.status().is_damaged, "the log remembers that");
    machinery.tables.wipe();
    assert!(after_power_failure(&machinery, opened, &plan()).unwrap().catalog.awaited().is_some());
}

#[test]
fn with_durability_in_memory_a_log_has_a_gap_after_an_unclean_shutdown() {
    let machinery = Machinery::new(1);
    let restart = |opened: Opened| {
        opened.log.close().unwrap();
        opened.catalog.end().unwrap();
        drop(opened.bootstrap);
        machinery.open().unwrap()
    };
    let opened =
        restart(started(&machinery, "level = 'linearizable', durability = 'memory'", &vote()));
    assert_eq!(state(&opened), (4, false));
    let opened = after_power_failure(&machinery, opened, &plan()).unwrap();
    assert_eq!(
        state(&opened),
        (5, true),
        "other members relied on the lost entries in earlier terms"
    );
    let opened = restart(opened);
    assert_eq!(state(&opened), (5, true), "nothing has filled the gap");
    let opened =
        after_power_failure(&machinery, opened, &Plan { allows_data_loss: true, ..plan() })
            .unwrap();
    assert_eq!(state(&opened), (6, false), "the operator accepts the loss");
}

#[test]
fn a_crash_leaves_a_gap_until_the_durability_on_disk_is_in_force() {
    for is_finished in [false, true] {
        let machinery = Machinery::new(1);
        let mut opened = started(&machinery, "level = 'linearizable'", &vote());
        for settings in ["level = 'sequential', durability = 'memory'", "level = 'sequential'"] {
            assert_eq!(
                change(&mut opened, &Change::Alter { keyspace: keyspace(settings) }).altered.len(),
                1
            );
        }
        if is_finished {
            opened.catalog.finish().unwrap();
        }
        assert_eq!(
            state(&after_power_failure(&machinery, opened, &plan()).unwrap()).1,
            !is_finished
        );
    }
}
