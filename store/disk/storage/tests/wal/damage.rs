//! A damaged log is never opened as if it were intact.

use super::script::{DIR, Groups, draw, open, options, run};
use quorate_consensus::raft::{Entry, LogWrite, Loss, Payload};
use quorate_storage::disk::Survivors;
use quorate_storage::wal::UNKNOWN_GROUPS;
use quorate_storage::{FaultyDisk, RecoveredGroup, Wal, WalOptions};
use quorate_testkit::{assert_coverage, sample};
use quorate_types::{ClusterId, GroupId, LogIndex, NodeId, Rng, Term};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A log of several segments, closed cleanly.
fn closed_log(disk: &FaultyDisk, seed: u64) -> Groups {
    let (wal, groups) = open(disk).expect("an empty disk");
    let script = draw(&mut Rng::new(seed), &groups, 90);
    let after = run(wal, &groups, &script);
    after.outcome.expect("nothing fails").close().expect("nothing fails");
    after.acknowledged
}

fn segments(disk: &FaultyDisk) -> Vec<PathBuf> {
    let names = quorate_storage::Disk::list(disk, Path::new(DIR)).expect("the directory exists");
    names
        .iter()
        .filter(|name| name.ends_with(".wal"))
        .map(|name| Path::new(DIR).join(name))
        .collect()
}

/// What damage has cost.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Cost {
    Unnoticed,
    Nothing,
    Commands,
    Entries,
}

/// Opens a copy of the disk. The log must know all that it lacks, also after a power failure during
/// its repair.
fn cost(disk: &FaultyDisk, whole: &Groups, context: &str) -> Cost {
    let reopen = |disk: &FaultyDisk| {
        Wal::open(Arc::new(disk.clone()), Path::new(DIR), options()).map(|(_, recovered)| recovered)
    };
    let found = reopen(&disk.copy()).unwrap_or_else(|error| panic!("{context}: {error}"));
    if found.damage.is_none() && found.groups == *whole {
        return Cost::Unnoticed;
    }
    let interrupted = disk.copy();
    interrupted
        .crash_at(interrupted.operations() + 1 + context.bytes().map(u64::from).sum::<u64>() % 40);
    drop(reopen(&interrupted));
    interrupted.power_cycle(Survivors::Random);
    let again = reopen(&interrupted).unwrap_or_else(|error| panic!("{context}, again: {error}"));
    let mut cost = Cost::Nothing;
    for (id, was) in whole {
        for groups in [&found.groups, &again.groups] {
            let group = groups
                .get(id)
                .or(groups.get(&UNKNOWN_GROUPS))
                .unwrap_or_else(|| panic!("{context}: {id} is forgotten"));
            cost = cost.max(cost_for(group, was, context));
        }
    }
    cost
}

fn cost_for(group: &RecoveredGroup, was: &RecoveredGroup, context: &str) -> Cost {
    if group.loss != Loss::default() {
        assert!(
            group.hard_state.term > was.hard_state.term && group.loss.upto >= was.last(),
            "{context}: {:?}",
            group.loss
        );
        return Cost::Entries;
    }
    let mut expect = was.clone();
    for (entry, found) in expect.entries.iter_mut().zip(&group.entries) {
        if matches!((&entry.payload, &found.payload), (Payload::Command(_), Payload::Damaged)) {
            entry.payload = Payload::Damaged;
        }
    }
    assert!(*group == expect, "{context}: opened without all that was acknowledged");
    if group == was { Cost::Nothing } else { Cost::Commands }
}

#[test]
fn flipped_bits_are_found() {
    let disk = FaultyDisk::new(1);
    let whole = closed_log(&disk, 1);
    let files = segments(&disk);
    assert!(files.len() > 1, "several segments");
    let mut found = 0;
    for file in &files {
        let content = disk.content(file).expect("it exists");
        // Every byte of every header, and some of everything else.
        let used = |offset: usize| offset % 4096 < 48 && content[offset & !4095] != 0;
        for offset in sample((0..content.len()).filter(|offset| used(*offset) || offset % 211 == 0))
        {
            let bit = (offset % 8) as u8;
            disk.flip_bit(file, offset, bit);
            let context = format!("bit {bit} of byte {offset} in {}", file.display());
            let cost = cost(&disk, &whole, &context);
            assert!(cost <= Cost::Commands, "{context}");
            found += u32::from(cost > Cost::Unnoticed);
            disk.flip_bit(file, offset, bit);
        }
    }
    assert_coverage!(found > 500, "only {found} flips mattered");
}

#[test]
#[ignore = "slow"]
fn misdirected_and_lost_writes_are_found() {
    let whole_disk = FaultyDisk::new(1);
    closed_log(&whole_disk, 2);
    let mut found = 0;
    // A log that is damaged while it is created fails to open, before anything is acknowledged.
    let created = FaultyDisk::new(1);
    open(&created).expect("an empty disk");
    for operation in created.operations()..whole_disk.operations() {
        for block in [1, 3, 9] {
            let disk = FaultyDisk::new(1);
            disk.misdirect_write_at(operation, block * 4096);
            let whole = closed_log(&disk, 2);
            disk.power_cycle(Survivors::Nothing);
            let context = format!("write {operation} went to block {block}");
            found += u32::from(cost(&disk, &whole, &context) > Cost::Unnoticed);
        }
    }
    assert!(found > 50, "only {found} misdirected writes mattered");
}

#[test]
fn a_file_that_is_missing_cut_or_zeroed_is_found() {
    for seed in sample(3..8) {
        let intact = FaultyDisk::new(1);
        let whole = closed_log(&intact, seed);
        let mut costs = Vec::new();
        for (file, _) in intact.files() {
            let content = intact.content(&file).expect("it exists");
            let disk = intact.copy();
            for at in (0..content.len()).step_by(5000) {
                let mut zeroed = content.clone();
                zeroed[at..content.len().min(at + 12_000)].fill(0);
                for damaged in [&content[..at], &zeroed] {
                    disk.install(&file, damaged);
                    costs.push(cost(
                        &disk,
                        &whole,
                        &format!("seed {seed}, {} at {at}", file.display()),
                    ));
                }
            }
            quorate_storage::Disk::remove(&disk, &file).expect("it exists");
            costs.push(cost(&disk, &whole, &format!("seed {seed}, without {}", file.display())));
        }
        assert!(costs.contains(&Cost::Entries) && costs.contains(&Cost::Unnoticed), "{costs:?}");
    }
}

/// The newest file, truncated anywhere, after a shutdown or a crash.
#[test]
fn a_newest_segment_cut_short_is_found() {
    for (is_closed, percent) in
        [(true, 20), (true, 60), (true, 99), (false, 20), (false, 60), (false, 99)]
    {
        let disk = FaultyDisk::new(1);
        let (mut wal, _) = open(&disk).expect("an empty disk");
        for index in 1..=9 {
            wal.append(GroupId(1), &one_entry(index)).expect("it runs");
            wal.sync().expect("the disk works");
        }
        let used_len_bytes = wal.position().1 as usize;
        if is_closed {
            wal.close().expect("the disk works");
        } else {
            drop(wal);
            disk.power_cycle(Survivors::Nothing);
        }
        let newest = segments(&disk).pop().expect("there is a segment");
        let content = disk.content(&newest).expect("it exists");
        disk.install(&newest, &content[..used_len_bytes * percent / 100]);
        let (_, groups) = open(&disk.copy()).expect("it knows a bound for its terms");
        assert!(
            groups[&GroupId(1)].loss.is_certain
                && groups[&GroupId(1)].loss.concerns((Term(1), LogIndex(9)))
        );
        disk.install(&newest, &content);
        assert_eq!(open(&disk).expect("it is whole").1[&GroupId(1)].entries.len(), 9);
    }
}

fn one_entry(index: u64) -> LogWrite {
    let entry = Entry { term: Term(1), index: LogIndex(index), payload: Payload::NoOp };
    LogWrite { entries: vec![entry], ..LogWrite::default() }
}

#[test]
fn another_nodes_log_is_refused() {
    let disk = FaultyDisk::new(1);
    closed_log(&disk, 4);
    for (cluster, node) in [(8, 9), (7, 8)] {
        let other = WalOptions { cluster: ClusterId(cluster), node: NodeId(node), ..options() };
        let refused =
            Wal::open(Arc::new(disk.clone()), Path::new(DIR), other).expect_err("it is another's");
        let expect = "belongs to node 9 of cluster 7: choose this node's own data directory";
        assert!(refused.to_string().ends_with(expect), "{refused}");
    }
}
