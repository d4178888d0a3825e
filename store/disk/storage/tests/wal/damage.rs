//! A damaged log is never opened as if it were intact.

use super::script::{DIR, Groups, draw, open, options, run};
use quorate_consensus::raft::{Entry, LogWrite, Loss, LossKind, Payload};
use quorate_storage::disk::{SECTOR_BYTES, Survivors};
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
            groups[&GroupId(1)].loss.is_certain()
                && groups[&GroupId(1)].loss.concerns((Term(1), LogIndex(9)))
        );
        disk.install(&newest, &content);
        assert_eq!(open(&disk).expect("it is whole").1[&GroupId(1)].entries.len(), 9);
    }
}

/// A log whose last batch has a large entry with zeros. Nothing records its sync.
struct LastBatch {
    disk: FaultyDisk,
    file: PathBuf,
    offset: usize,
    /// The file before that batch was written.
    earlier: Vec<u8>,
}

impl LastBatch {
    /// Writes it after `count` other entries.
    fn after(count: u64) -> LastBatch {
        let disk = FaultyDisk::new(1);
        let (mut wal, _) = open(&disk).expect("an empty disk");
        let write = |wal: &mut Wal, index: u64, value: Vec<u8>| {
            let mut write = one_entry(index);
            write.entries[0].payload = Payload::Command(value.into());
            wal.append(GroupId(1), &write).and_then(|()| wal.sync()).expect("the disk works");
        };
        for index in 1..=count {
            write(&mut wal, index, vec![7; 8000]);
            wal.compact(GroupId(1), LogIndex(index)).expect("it runs");
        }

        let file = segments(&disk).pop().expect("there is a segment");
        let earlier = disk.content(&file).expect("it exists");
        let (sequence, offset) = wal.position();
        write(&mut wal, count + 1, [[7; 2000], [0; 2000], [8; 2000]].concat());
        assert_eq!(wal.position().0, sequence, "it is not the first batch of a segment");

        drop(wal);
        disk.install(&Path::new(DIR).join("progress"), &[]);
        LastBatch { disk, file, offset: offset as usize, earlier }
    }

    /// A copy of the disk, with a change to the bytes from the batch on.
    fn changed(&self, change: impl FnOnce(&mut [u8])) -> FaultyDisk {
        let disk = self.disk.copy();
        let mut content = disk.content(&self.file).expect("it exists");
        change(&mut content[self.offset..]);
        disk.install(&self.file, &content);
        disk
    }

    /// Gives a sector of the batch its earlier content.
    fn revert(&self, batch: &mut [u8], sector: usize) {
        let earlier = &self.earlier[self.offset..];
        batch[sector * SECTOR_BYTES..][..SECTOR_BYTES]
            .copy_from_slice(&earlier[sector * SECTOR_BYTES..][..SECTOR_BYTES]);
    }
}

fn kind_of_loss(disk: &FaultyDisk) -> Option<LossKind> {
    let (_, groups) = open(disk).expect("it knows a bound for its terms");
    let group = &groups[&GroupId(1)];
    group.loss.concerns(group.last()).then_some(group.loss.kind)
}

#[test]
fn a_last_batch_is_torn_only_if_it_lacks_nothing_but_whole_sectors() {
    for (count, is_reused) in [(1, false), (23, true)] {
        let last = LastBatch::after(count);
        assert_eq!(last.earlier[last.offset + SECTOR_BYTES] != 0, is_reused);
        let check = |change: &dyn Fn(&mut [u8]), expect| {
            assert_eq!(kind_of_loss(&last.changed(change)), expect, "after {count} entries");
        };

        check(&|_| {}, None);
        check(&|batch| last.revert(batch, 9), Some(LossKind::Torn));
        check(&|batch| (1..16).for_each(|at| last.revert(batch, at)), Some(LossKind::Torn));

        let doubtful = Some(LossKind::Doubtful);
        for byte in [4, 8, 20, 36, 600, 3000, 6000] {
            check(&|batch| batch[byte] ^= 1, doubtful);
            check(
                &|batch| {
                    last.revert(batch, 9);
                    batch[byte] ^= 1;
                },
                doubtful,
            );
        }
        check(&|batch| batch[600..1600].fill(0), doubtful);
        check(&|batch| batch[512..1024].fill(0xa5), doubtful);
        check(&|batch| batch.copy_within(512..1024, 5120), doubtful);

        let unreadable = last.disk.copy();
        unreadable.break_sector(&last.file, last.offset as u64 + 5000);
        assert_eq!(kind_of_loss(&unreadable), doubtful);
    }
}

/// Otherwise, a power failure during the start could leave a torn batch in its place.
#[test]
fn a_damaged_last_batch_is_not_overwritten() {
    let last = LastBatch::after(1);
    let disk = last.changed(|batch| batch[600] ^= 1);
    let damaged = disk.content(&last.file);
    for _ in 0..2 {
        assert_eq!(kind_of_loss(&disk), Some(LossKind::Doubtful));
        assert!(disk.content(&last.file) == damaged);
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
