//! Ownership and locking of a data directory.

use quorate_storage::disk::{Disk, RealDisk, Survivors};
use quorate_storage::{BootstrapRecord, DataDir, DataDirError, FaultyDisk, Identity};
use quorate_types::{ClusterId, DirectoryId, NodeId};
use std::path::Path;
use tempfile::TempDir;

const DIR: &str = "/data";
/// Names the directory that a child process tries to open.
const CHILD_DIR: &str = "QUORATE_TEST_DATA_DIR";

fn identity() -> Identity {
    Identity {
        cluster: ClusterId(0xabc),
        node: NodeId(3),
        name: "berlin-1".to_owned(),
        bootstrap: BootstrapRecord::new(DirectoryId(7), [NodeId(4), NodeId(5)]),
        history: Default::default(),
    }
}

fn established(disk: &dyn Disk, path: &Path) -> DataDir {
    let mut dir = DataDir::open(disk, path).expect("an empty directory");
    dir.establish(disk, &identity()).expect("it is new");
    dir
}

#[test]
fn an_identity_is_kept() {
    let disk = FaultyDisk::new(1);
    drop(established(&disk, Path::new(DIR)));
    disk.power_cycle(Survivors::Nothing);
    let mut dir = DataDir::open(&disk, Path::new(DIR)).expect("it is ours");
    assert_eq!(dir.identity(), Some(&identity()));
    dir.establish(&disk, &identity()).expect("it is the same");
    assert_eq!(
        (dir.log_dir(), dir.tables_dir()),
        (Path::new(DIR).join("log"), Path::new(DIR).join("tables"))
    );
}

#[test]
fn other_nodes_are_refused_with_advice() {
    let disk = FaultyDisk::new(1);
    let mut dir = established(&disk, Path::new(DIR));
    let mut check = |claimed: Identity, expect: &str| {
        let refused = dir.establish(&disk, &claimed).expect_err("it is another's").to_string();
        assert!(refused.contains(expect), "{refused}");
        assert_eq!(dir.identity(), Some(&identity()), "nothing changed");
    };
    check(
        Identity { cluster: ClusterId(1), ..identity() },
        "was created with another cluster token or member list (cluster abc, not 1): check",
    );
    check(
        Identity { node: NodeId(4), ..identity() },
        "belongs to node 3 (`berlin-1`), not 4 (`berlin-1`): start that node",
    );
    check(
        Identity { name: "x".to_owned(), ..identity() },
        "belongs to node 3 (`berlin-1`), not 3 (`x`)",
    );
}

#[test]
fn a_directory_is_opened_once() {
    let dir = TempDir::new().expect("a directory");
    let disk = RealDisk;
    let open = established(&disk, dir.path());
    let refused = DataDir::open(&disk, dir.path()).expect_err("it is open");
    assert!(matches!(refused, DataDirError::InUse { .. }), "{refused}");
    quorate_processes::run_test_in_child(
        std::process::Command::new("env").env(CHILD_DIR, dir.path()),
        "data_dir::as_a_child_process_this_finds_the_directory_in_use",
    );
    drop(open);
    assert_eq!(DataDir::open(&disk, dir.path()).expect("it is free").identity(), Some(&identity()));
}

#[test]
fn as_a_child_process_this_finds_the_directory_in_use() {
    if let Some(dir) = std::env::var_os(CHILD_DIR) {
        let refused = DataDir::open(&RealDisk, Path::new(&dir)).expect_err("the parent has it");
        assert!(
            refused.to_string().contains("is in use by another process: stop that process"),
            "{refused}"
        );
    }
}

#[test]
fn a_directory_of_something_else_is_refused() {
    let disk = FaultyDisk::new(1);
    disk.create_dir(Path::new(DIR)).expect("an empty disk");
    let check = |found: &str, expect: &str| {
        disk.install(&Path::new(DIR).join(found), b"x");
        let refused =
            DataDir::open(&disk, Path::new(DIR)).expect_err("it holds something").to_string();
        assert!(refused.contains(expect), "{refused}");
    };
    check("thesis.tex", "is not a data directory of Quorate, and it contains `thesis.tex`: choose");
    check("log", "has no file `identity`. If `quorate snapshot restore` was interrupted");
}

#[test]
fn only_its_owner_can_read_a_new_directory() {
    use std::os::unix::fs::PermissionsExt;
    let parent = tempfile::tempdir().expect("a directory");
    let dir = parent.path().join("data").join("n1");
    drop(DataDir::open(&RealDisk, &dir).expect("a new one"));
    let mode = std::fs::metadata(&dir).expect("it is there").permissions().mode();
    assert_eq!(mode & 0o777, 0o700);
}

#[test]
fn damage_and_newer_formats_are_refused() {
    let whole = FaultyDisk::new(1);
    drop(established(&whole, Path::new(DIR)));
    let file = Path::new(DIR).join("identity");
    let content = whole.content(&file).expect("it is there");
    let open = |content: &[u8]| {
        let disk = FaultyDisk::new(1);
        disk.create_dir(Path::new(DIR)).expect("an empty disk");
        disk.install(&file, content);
        DataDir::open(&disk, Path::new(DIR)).map(|dir| dir.identity().cloned())
    };
    assert_eq!(open(&content).expect("it is whole"), Some(identity()));
    for byte in 0..content.len() {
        let mut flipped = content.clone();
        flipped[byte] ^= 1 << (byte % 8);
        let refused = open(&flipped).expect_err("a bit is wrong");
        let expected = matches!(refused, DataDirError::IdentityLost { .. });
        assert!(expected, "byte {byte}: {refused}");
        assert!(open(&content[..byte]).is_err(), "cut at {byte}");
        whole.install(&file, &flipped);
        assert_eq!(
            DataDir::open(&whole, Path::new(DIR)).expect("it has a copy").identity(),
            Some(&identity())
        );
        assert_eq!(whole.content(&file).as_ref(), Some(&content), "it is repaired");
    }
    quorate_storage::mirrored::write(&whole, &file, &[2]).expect("the disk works");
    let newer = whole.content(&file).expect("it is there");
    let refused = open(&newer).expect_err("a newer build wrote it").to_string();
    assert!(
        refused.ends_with(
            "has format 2, but this version reads formats up to 1: start a newer version"
        ),
        "{refused}"
    );
}

#[test]
fn a_crash_leaves_no_identity_or_the_whole() {
    let whole = FaultyDisk::new(0);
    drop(established(&whole, Path::new(DIR)));
    for cut in 1..=whole.operations() {
        for survivors in
            [Survivors::Nothing, Survivors::Everything, Survivors::Random, Survivors::Random]
        {
            let disk = FaultyDisk::new(cut);
            disk.crash_at(cut);
            let mut dir = DataDir::open(&disk, Path::new(DIR)).expect("opening changes nothing");
            dir.establish(&disk, &identity()).expect_err("the power fails");
            drop(dir);
            disk.power_cycle(survivors);
            let mut dir = DataDir::open(&disk, Path::new(DIR))
                .unwrap_or_else(|error| panic!("cut {cut}: {error}"));
            assert!(dir.identity().is_none_or(|stored| *stored == identity()), "cut {cut}");
            dir.establish(&disk, &identity()).expect("the disk works");
        }
    }
}
