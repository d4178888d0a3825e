//! A node that starts with backups.

use super::{DIR, MEMBERS, Machinery, plan};
use quorate_kv::{Import, ImportError, KeyValue, Record, View};
use quorate_node::Machine;
use quorate_node::declaration::{DEFAULT_KEYSPACE, Declarations, Keyspace};
use quorate_recovery::{
    OpenError, Opened, OpenedGroup, Plan, RESTORED, RestoreError, RestoredData, restore,
};
use quorate_storage::disk::Survivors;
use quorate_storage::{DataDirError, Disk};
use quorate_table::Engine;
use quorate_types::Revision;
use std::path::Path;
use std::sync::Arc;

fn with_more() -> Declarations {
    Declarations::parse("[[keyspace]]\nname = \"more\"\nlevel = \"sequential\"").unwrap()
}

/// Restores keyspaces with one key each. With `fails`, filling one of them fails halfway.
fn restored(
    machinery: &Machinery,
    keyspaces: &[&str],
    fails: bool,
) -> Result<Vec<String>, RestoreError<ImportError>> {
    let disk: Arc<dyn Disk> = Arc::new(machinery.disk.clone());
    let engine: Arc<dyn Engine> = Arc::new(machinery.tables.clone());
    let pair = |key: &str| KeyValue {
        key: key.to_owned().into(),
        create_revision: Revision(5),
        mod_revision: Revision(5),
        version: 1,
        ..KeyValue::default()
    };
    let fill = |keyspace: &Keyspace, mut tables: Vec<Option<_>>| {
        let mut import = Import::new(tables.remove(0).unwrap(), Revision(0))?;
        import.add(Record::Put(pair("key")))?;
        if fails {
            import.add(Record::Put(pair("")))?;
        }
        Ok((RestoredData::Keys(import.finish(RESTORED.0, RESTORED.1)?), keyspace.name.clone()))
    };
    let declarations = with_more();
    let keyspaces: Vec<Keyspace> =
        keyspaces.iter().map(|name| declarations.get(name).unwrap().clone()).collect();
    restore(&plan(), &declarations, &keyspaces, &disk, Path::new(DIR), |_| Ok(engine), fill)
}

#[test]
fn a_node_can_start_with_a_restored_directory() {
    let machinery = Machinery::new(1);
    restored(&machinery, &[DEFAULT_KEYSPACE], false).unwrap();
    assert!(matches!(
        restored(&machinery, &[DEFAULT_KEYSPACE], false),
        Err(RestoreError::HasData { .. })
    ));
    machinery.lose_power(Survivors::Nothing, 0);
    assert!(matches!(machinery.open(), Err(OpenError::DataDir(DataDirError::OtherCluster { .. }))));
    let cluster = machinery.cluster();
    let opened = machinery.open_as(&Plan { cluster, ..plan() }).unwrap();
    let group = &opened.groups[0];
    assert_eq!(view(group).revision(), Revision(5));
    assert_eq!(view(group).applied(), RESTORED);
    assert_eq!(group.group.raft().configuration().voters(), MEMBERS);
    drop(opened);
    // A declared keyspace without a backup is empty.
    assert_eq!(revisions(&machinery.open_as(&Plan { cluster, ..plan() }).unwrap()), [5, 1]);
}

#[test]
fn a_restored_directory_that_has_lost_its_data_does_not_start_empty() {
    let machinery = Machinery::new(1);
    restored(&machinery, &[DEFAULT_KEYSPACE], false).unwrap();
    machinery.lose_log();
    machinery.tables.wipe();
    let cluster = machinery.cluster();
    assert!(matches!(machinery.open_as(&Plan { cluster, ..plan() }), Err(OpenError::LogMissing)));
}

#[test]
fn only_members_with_the_same_backups_form_a_cluster() {
    let cluster = |keyspaces: &[&str]| {
        let machinery = Machinery::new(1);
        assert_eq!(restored(&machinery, keyspaces, false).unwrap(), keyspaces);
        machinery.cluster()
    };
    let more = cluster(&["more"]);
    assert_eq!(more, cluster(&["more"]));
    assert_ne!(more, cluster(&[DEFAULT_KEYSPACE]));
    let both = cluster(&["more", DEFAULT_KEYSPACE]);
    assert_eq!(both, cluster(&[DEFAULT_KEYSPACE, "more"]));
    assert!(both != more && both != cluster(&[DEFAULT_KEYSPACE]));
}

#[test]
fn several_keyspaces_are_restored_together() {
    let machinery = Machinery::new(1);
    restored(&machinery, &[DEFAULT_KEYSPACE, "more"], false).unwrap();
    machinery.lose_power(Survivors::Nothing, 0);
    let cluster = machinery.cluster();
    assert_eq!(revisions(&machinery.open_as(&Plan { cluster, ..plan() }).unwrap()), [5, 5]);
}

fn view(opened: &OpenedGroup) -> Arc<View> {
    let Machine::Keys(machine) = &opened.machine else { panic!("it holds keys") };
    machine.view()
}

/// The revisions of the keyspaces, sorted by name.
fn revisions(opened: &Opened) -> Vec<i64> {
    opened.groups.iter().map(|group| view(group).revision().0).collect()
}

#[test]
fn other_keyspaces_than_the_default_one_can_be_restored() {
    let machinery = Machinery::new(1);
    restored(&machinery, &["more"], false).unwrap();
    let cluster = machinery.cluster();
    let opened = machinery.open_as(&Plan { cluster, ..plan() }).unwrap();
    assert_eq!(revisions(&opened), [1, 5]);
    for group in &opened.groups {
        assert_eq!(group.group.raft().configuration().voters(), MEMBERS);
    }
}

#[test]
fn an_incomplete_restore_cannot_be_started() {
    let machinery = Machinery::new(1);
    assert!(matches!(
        restored(&machinery, &[DEFAULT_KEYSPACE], true),
        Err(RestoreError::Fill(ImportError::Record { .. }))
    ));
    machinery.disk.create_dir(Path::new("/data/tables")).unwrap();
    assert!(matches!(machinery.open(), Err(OpenError::DataDir(DataDirError::Foreign { .. }))));
}
