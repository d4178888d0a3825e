//! The log on a failing disk. After any fault at any operation, all acknowledged writes are
//! recovered, no others are invented, and the log accepts new writes.

use super::script::{Groups, Run, Step, draw, open, run};
use quorate_consensus::raft::{Entry, LogWrite, LossKind, Payload};
use quorate_storage::disk::Survivors;
use quorate_storage::{DiskError, FaultyDisk, RecoveredGroup, WalError};
use quorate_testkit::{sample, seeds};
use quorate_types::{Bytes, GroupId, LogIndex, Rng, Term};

const SCRIPT_LEN: usize = 110;

/// A fault that affects the disk's unsynced writes and the processes.
#[derive(Clone, Copy, Debug)]
enum Fault {
    PowerFails(Survivors),
    ProcessIsKilled,
}

const FAULTS: [Fault; 6] = [
    Fault::PowerFails(Survivors::Nothing),
    Fault::PowerFails(Survivors::Everything),
    Fault::PowerFails(Survivors::Random),
    Fault::PowerFails(Survivors::Random),
    Fault::PowerFails(Survivors::Random),
    Fault::ProcessIsKilled,
];

fn inject(disk: &FaultyDisk, fault: Fault) {
    match fault {
        Fault::PowerFails(survivors) => disk.power_cycle(survivors),
        Fault::ProcessIsKilled => disk.kill_processes(),
    }
}

/// Runs the script from an empty disk.
fn run_from_nothing(disk: &FaultyDisk, script: &[Step]) -> Run {
    match open(disk) {
        Ok((wal, groups)) => run(wal, &groups, script),
        Err(error) => {
            Run { acknowledged: Groups::new(), written: Groups::new(), outcome: Err(error) }
        }
    }
}

/// Whether the log has all that was written, or exactly the acknowledged entries. A torn batch also
/// leaves its votes, a later term, and a loss that is known to be torn.
fn is_outcome_of(found: &Groups, run: &Run) -> bool {
    let is_kept = |(id, group): (&GroupId, &RecoveredGroup)| {
        let was = run.acknowledged.get(id).cloned().unwrap_or_default();
        let has_written_vote =
            run.written.get(id).is_none_or(|written| written.hard_state == group.hard_state);
        let keeps_vote = group.hard_state == was.hard_state
            || group.hard_state.term > was.hard_state.term
            || has_written_vote;
        keeps_vote
            && group.loss.kind == LossKind::Torn
            && *group == RecoveredGroup { hard_state: group.hard_state, loss: group.loss, ..was }
    };
    *found == run.written
        || run.acknowledged.keys().all(|id| found.contains_key(id)) && found.iter().all(is_kept)
}

/// Opens the log after a fault and checks its content. Then checks that it is durable, and that the
/// log accepts new writes.
fn assert_recovers(disk: &FaultyDisk, before: &Run, context: &str) {
    let (wal, found) = open(disk).unwrap_or_else(|error| panic!("{context}: {error}"));
    assert!(is_outcome_of(&found, before), "{context}: neither what was acknowledged nor all");
    drop(wal);
    disk.power_cycle(Survivors::Nothing);
    let (wal, again) = open(disk).unwrap_or_else(|error| panic!("{context}, again: {error}"));
    assert!(again == found, "{context}: what was recovered must be durable");
    let more = draw(&mut Rng::new(5), &again, 12);
    let after = run(wal, &again, &more);
    after
        .outcome
        .unwrap_or_else(|error| panic!("{context}, going on: {error}"))
        .close()
        .expect("the disk works");
    disk.power_cycle(Survivors::Nothing);
    let (_, last) = open(disk).unwrap_or_else(|error| panic!("{context}, at last: {error}"));
    assert!(last == after.acknowledged, "{context}: what was written after recovery is there");
}

fn every_crash_point(script_seed: u64) {
    let script = draw(&mut Rng::new(script_seed), &Groups::new(), SCRIPT_LEN);
    let whole = FaultyDisk::new(0);
    run_from_nothing(&whole, &script).outcome.expect("nothing fails");
    assert!(whole.operations() > 70, "the script does something: {}", whole.operations());
    for point in sample(1..=whole.operations()) {
        for (number, fault) in FAULTS.into_iter().enumerate() {
            let context =
                format!("script {script_seed}, crash at {point}, fault {number} {fault:?}");
            let disk = FaultyDisk::new(point * 10 + number as u64);
            match fault {
                Fault::PowerFails(_) => disk.crash_at(point),
                Fault::ProcessIsKilled => disk.fail_sync_at(point),
            }
            let before = run_from_nothing(&disk, &script);
            inject(&disk, fault);
            if number == 2 {
                // Recovery itself is interrupted too.
                disk.crash_at(disk.operations() + 1 + point % 3);
                let _ = open(&disk);
                disk.power_cycle(Survivors::Random);
            }
            assert_recovers(&disk, &before, &context);
        }
    }
}

#[test]
fn every_crash_point_of_the_first_script() {
    every_crash_point(1);
}

#[test]
fn every_crash_point_of_the_second_script() {
    every_crash_point(2);
}

#[test]
fn random_scripts_and_crash_points() {
    for seed in seeds(400) {
        let mut rng = Rng::new(1000 + seed);
        let disk = FaultyDisk::new(seed);
        let mut groups = Groups::new();
        for round in 0..4 {
            let script = draw(&mut rng, &groups, 60);
            disk.crash_at(disk.operations() + rng.between(4, 120));
            let (wal, found) = match open(&disk) {
                Ok(opened) => opened,
                Err(WalError::Disk(_)) => {
                    disk.power_cycle(Survivors::Random);
                    open(&disk)
                        .unwrap_or_else(|error| panic!("seed {seed}, round {round}: {error}"))
                }
                Err(error) => panic!("seed {seed}, round {round}: {error}"),
            };
            assert!(found == groups, "seed {seed}, round {round}");
            let after = run(wal, &found, &script);
            disk.power_cycle(Survivors::Random);
            let (_, survived) =
                open(&disk).unwrap_or_else(|error| panic!("seed {seed}, round {round}: {error}"));
            assert!(is_outcome_of(&survived, &after), "seed {seed}, round {round}");
            groups = survived;
        }
    }
}

#[test]
fn a_failed_sync_stops_the_log_and_nothing_acknowledged_is_lost() {
    let script = draw(&mut Rng::new(3), &Groups::new(), SCRIPT_LEN);
    let whole = FaultyDisk::new(0);
    run_from_nothing(&whole, &script).outcome.expect("nothing fails");
    for operation in sample((1..=whole.operations()).step_by(3)) {
        for fault in FAULTS {
            let disk = FaultyDisk::new(operation);
            disk.fail_sync_at(operation);
            let before = run_from_nothing(&disk, &script);
            if let Err(error) = &before.outcome {
                let failed_sync = matches!(
                    error,
                    WalError::Stopped { cause: DiskError::Failed { op: "sync", .. } }
                        | WalError::Disk(DiskError::Failed { op: "sync", .. })
                );
                assert!(failed_sync, "{error}");
            }
            inject(&disk, fault);
            assert_recovers(&disk, &before, &format!("failed sync at {operation}, {fault:?}"));
        }
    }
}

#[test]
fn a_full_disk_stops_the_log_until_there_is_space() {
    let script = draw(&mut Rng::new(4), &Groups::new(), SCRIPT_LEN);
    let mut stopped = 0;
    for capacity in (2_000..400_000).step_by(3_700) {
        let disk = FaultyDisk::new(capacity);
        disk.set_capacity_bytes(Some(capacity));
        let before = run_from_nothing(&disk, &script);
        if let Err(error) = &before.outcome {
            let full =
                WalError::Stopped { cause: DiskError::Full { path: "any".into() } }.to_string();
            let says_full = full.split("any").all(|part| error.to_string().contains(part));
            assert!(
                says_full || matches!(error, WalError::Disk(DiskError::Full { .. })),
                "{error}"
            );
            stopped += 1;
        }
        disk.kill_processes();
        disk.set_capacity_bytes(None);
        assert_recovers(&disk, &before, &format!("capacity {capacity}"));
    }
    assert!(stopped > 10, "the limit was met {stopped} times");
}

/// Only the record of the log's extent needs space, and it can wait.
#[test]
fn a_log_can_be_opened_on_a_full_disk() {
    let disk = FaultyDisk::new(1);
    let (mut wal, _) = open(&disk).expect("an empty disk");
    // The second entry begins a new segment.
    for index in 1..=2 {
        let payload = Payload::Command(Bytes::from(vec![1; 40_000]));
        let entry = Entry { term: Term(1), index: LogIndex(index), payload };
        wal.append(GroupId(1), &LogWrite { entries: vec![entry], ..LogWrite::default() })
            .expect("it runs");
        wal.sync().expect("there is space");
    }
    assert_eq!(wal.position().0, 2, "the newest segment");
    assert!(wal.maintain().expect("there is space"), "the new segment gets its length");
    drop(wal);
    disk.kill_processes();
    disk.set_capacity_bytes(Some(0));
    let (mut wal, found) = open(&disk).expect("nothing of the log needs space");
    assert_eq!(found[&GroupId(1)].entries.len(), 2);
    assert!(!wal.maintain().expect("the note can wait"), "trying again at once is no use");
    disk.set_capacity_bytes(None);
    assert!(wal.maintain().expect("there is space"), "the note is written");
    assert!(!wal.maintain().expect("there is space"), "nothing is left to do");
}

#[test]
fn an_idle_group_does_not_keep_the_log_from_shrinking() {
    let disk = FaultyDisk::new(1);
    let script = draw(&mut Rng::new(6), &Groups::new(), 4000);
    let (wal, groups) = open(&disk).expect("an empty disk");
    let after = run(wal, &groups, &script);
    let wal = after.outcome.expect("nothing fails");
    assert!(wal.segment_count() <= 9, "{} segments", wal.segment_count());
    let idle = &after.acknowledged[&quorate_types::GroupId(0)];
    assert!(!idle.entries.is_empty(), "the idle group has entries that were never given up");
    drop(wal);
    disk.power_cycle(Survivors::Nothing);
    assert!(open(&disk).expect("an undamaged log").1 == after.acknowledged);
}
