//! Entries that the log keeps for other members.

use super::script::{self, Groups, Step};
use quorate_consensus::raft::{Entry, LogWrite, Need, Payload, Retention};
use quorate_storage::{FaultyDisk, RetentionLimits, Wal};
use quorate_testkit::seeds;
use quorate_types::{GroupId, LogIndex, NodeId, Rng, Term};
use std::collections::BTreeMap;

/// All entries of `group` from `first` on that the log can still read.
fn read_all(wal: &Wal, group: GroupId, mut first: LogIndex, max_bytes: usize) -> Vec<Entry> {
    let mut reader = wal.reader();
    let mut all = Vec::new();
    while let Some(location) = wal.locate(group, first, wal.last_index(group)) {
        let entries = reader.read(location, max_bytes).expect("the disk works");
        let Some(last) = entries.last() else { break };
        assert!(
            entries.len() == 1 || entries.iter().map(Entry::len_bytes).sum::<usize>() <= max_bytes
        );
        first = last.index.next();
        all.extend(entries);
    }
    all
}

#[test]
fn retained_entries_are_the_last_written_ones_also_after_a_restart() {
    for seed in seeds(30) {
        let disk = FaultyDisk::new(seed);
        let mut rng = Rng::new(seed);
        let (mut wal, _) = script::open(&disk).expect("a new log");
        let steps = script::draw(&mut rng, &Groups::new(), 300);
        let mut expect: BTreeMap<GroupId, Vec<Entry>> = BTreeMap::new();
        for step in &steps {
            let Step::Append(group, write) = step else { continue };
            wal.retain(*group, Retention::unknown());
            let entries = expect.entry(*group).or_default();
            let first = write.entries.first();
            entries.retain(|entry| {
                write.reset.is_none() && first.is_none_or(|first| entry.index < first.index)
            });
            entries.extend(write.entries.iter().cloned());
        }
        let check = |wal: &Wal, max_bytes| {
            for (group, entries) in expect.iter().filter(|(_, entries)| !entries.is_empty()) {
                assert!(
                    read_all(wal, *group, entries[0].index, max_bytes) == *entries,
                    "seed {seed}"
                );
            }
        };
        check(&script::run(wal, &Groups::new(), &steps).outcome.expect("the disk works"), 1_000);
        check(&script::open(&disk).expect("an intact log").0, usize::MAX);
    }
}

#[test]
fn segments_stay_while_a_member_needs_them_and_its_limit_allows() {
    let group = GroupId(1);
    // Ten segments, with one entry each.
    let first_kept = |needs: &[(u64, bool)], segments: (u64, u64)| {
        let (mut wal, _) = script::open(&FaultyDisk::new(1)).expect("a new log");
        for index in (1..=10).map(LogIndex) {
            let entries = vec![Entry {
                term: Term(1),
                index,
                payload: Payload::Command(vec![7; 50 << 10].into()),
            }];
            wal.append(group, &LogWrite { entries, ..LogWrite::default() })
                .expect("the disk works");
            wal.sync().expect("the disk works");
        }
        let need = |(after, is_stalled): &(u64, bool)| Need {
            member: NodeId(2),
            after: LogIndex(*after),
            is_stalled: *is_stalled,
        };
        wal.retain(group, Retention(needs.iter().map(need).collect()));
        wal.set_retention_limits(RetentionLimits {
            progressing_bytes: segments.0 * 60_000,
            stalled_bytes: segments.1 * 60_000,
        });
        wal.compact(group, LogIndex(10)).expect("the disk works");
        while wal.maintain().expect("the disk works") {}
        (1..=10).find(|first| !read_all(&wal, group, LogIndex(*first), usize::MAX).is_empty())
    };
    assert_eq!(first_kept(&[], (99, 99)), Some(10));
    assert_eq!(first_kept(&[(3, false)], (99, 0)), Some(4));
    assert_eq!(first_kept(&[(3, true)], (99, 8)), Some(4));
    assert_eq!(first_kept(&[(3, true)], (99, 5)), Some(10), "the rest is useless");
    assert_eq!(first_kept(&[(3, true), (6, false)], (99, 5)), Some(7));
    assert_eq!(first_kept(&[(0, true)], (99, 5)), Some(6), "an unknown position keeps what fits");
}
