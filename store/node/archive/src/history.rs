//! What the bucket has of one shard.
//!
//! **Invariant:** a name never gets two contents. An upload that has timed out can still arrive, so
//! the next one has another writer id.

use quorate_node::{Causes, Split};
use quorate_types::{GroupId, LogIndex, Revision, StateHash, Term, bug, layout, reach};
use std::collections::BTreeMap;

/// A history lists this many periods without an agreed time. Earlier ones are joined.
const DOUBTS_MAX: usize = 8;
const TOMBSTONE: (Term, u64) = (Term(u64::MAX), 0);

/// The objects of a shard, or of a whole keyspace without a leader.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct History {
    pub(crate) group: GroupId,
    /// The term of the leader that has written this, and a counter. The highest version is the
    /// valid one.
    pub(crate) version: (Term, u64),
    /// The newest declaration of the keyspace. Only the first shard has it.
    pub(crate) declaration: String,
    /// The lineage of the keyspace, which a conversion keeps. Only the first shard has it.
    pub(crate) lineage: GroupId,
    /// The moments at which the leader knew no time that most clocks showed, and those that
    /// occur twice because the clocks were set back. Oldest first.
    pub(crate) doubts: Vec<Window>,
    /// The split that has created the shard, if one has, and its own. By child.
    pub(crate) splits: BTreeMap<usize, Split>,
    /// Oldest first. There are gaps between them.
    pub(crate) spans: Vec<Span>,
    /// The writer id of the segments from each number on.
    pub(crate) writers: BTreeMap<u64, u64>,
    /// The slot of the manifest that has first listed this version.
    pub(crate) slot: u64,
    /// For how long the backup had run when this was written, by the steady clocks of its nodes.
    pub(crate) run_ms: i64,
    /// The numbers and names of listed objects that were found to be missing.
    pub lost: BTreeMap<u64, String>,
}

/// A part of the log without a gap.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Span {
    /// Oldest first. Empty until the first one is complete.
    pub snapshots: Vec<Snapshot>,
    /// The number of the next segment.
    pub end: u64,
    pub last: Position,
    /// Of all entries up to `last`.
    pub causes: Causes,
    /// The state hash at `last`, if it is known.
    pub hash: Option<StateHash>,
    /// The span has every write that was acknowledged before this time.
    pub until_ms: i64,
    /// The size of all its segments, including deleted ones.
    pub logged_bytes: u64,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Snapshot {
    /// The segments from this one on have all later entries.
    pub number: u64,
    pub id: u64,
    /// 0 for the first state of a shard that a split has created. A restore gets that from the
    /// history of its parent.
    pub parts: u64,
    pub len_bytes: u64,
    /// It has nothing that was written after this time.
    pub at_ms: i64,
    /// [`History::run_ms`] when it began.
    pub run_ms: i64,
    /// If the shard was idle after it: it has everything that was acknowledged before this time.
    /// Otherwise 0.
    pub complete_ms: i64,
    pub index: LogIndex,
    pub revision: Revision,
    pub causes: Causes,
    /// [`Span::logged_bytes`] when it began.
    pub logged_bytes: u64,
}

/// A log entry.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Position {
    pub index: LogIndex,
    pub term: Term,
}

/// Moments that can be restored, including both ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Window {
    pub from_ms: i64,
    pub until_ms: i64,
}

layout! {
    struct History { group, version, declaration, lineage, doubts, splits, spans, writers, slot, run_ms, lost }
    struct Span { snapshots, end, last, causes, hash, until_ms, logged_bytes }
    struct Snapshot { number, id, parts, len_bytes, at_ms, run_ms, complete_ms, index, revision, causes, logged_bytes }
    struct Position { index, term }
    struct Window { from_ms, until_ms }
}

impl Window {
    #[must_use]
    pub fn contains(self, at_ms: i64) -> bool {
        (self.from_ms..=self.until_ms).contains(&at_ms)
    }

    /// The moments that are in each of the lists.
    pub fn common(lists: impl Iterator<Item = Vec<Window>>) -> Vec<Window> {
        let both = |left: &Window, right: &Window| {
            let from_ms = left.from_ms.max(right.from_ms);
            let until_ms = left.until_ms.min(right.until_ms);
            (from_ms <= until_ms).then_some(Window { from_ms, until_ms })
        };
        let common = lists.reduce(|ones, others| {
            ones.iter()
                .flat_map(|window| others.iter().filter_map(|other| both(window, other)))
                .collect()
        });
        common.unwrap_or_default()
    }
}

impl Span {
    pub fn window(&self) -> Option<Window> {
        let from_ms = self.snapshots.first()?.at_ms;
        (from_ms <= self.until_ms).then_some(Window { from_ms, until_ms: self.until_ms })
    }

    /// The size of one of its snapshots, and of the log up to the next one.
    pub fn len_bytes_from(&self, base: &Snapshot) -> u64 {
        let next = self.snapshots.iter().find(|next| next.number > base.number);
        let end = next.map_or(self.logged_bytes, |next| next.logged_bytes);
        base.len_bytes + end.saturating_sub(base.logged_bytes)
    }
}

impl History {
    /// Oldest first. Without a leader, each snapshot is a window of one moment.
    #[must_use]
    pub fn windows(&self) -> Vec<Window> {
        self.spans.iter().filter_map(Span::window).collect()
    }

    /// Replaces all other versions when the objects of a purged shard have expired.
    pub(crate) fn tombstone(group: GroupId, slot: u64, run_ms: i64) -> History {
        History { group, version: TOMBSTONE, slot, run_ms, ..History::default() }
    }

    pub(crate) fn is_tombstone(&self) -> bool {
        self.version == TOMBSTONE
    }

    pub(crate) fn span_at(&self, at_ms: i64) -> Option<&Span> {
        self.spans.iter().rfind(|span| span.window().is_some_and(|window| window.contains(at_ms)))
    }

    /// The span from which the entry at `index` can be applied.
    pub(crate) fn span_with(&self, index: LogIndex) -> Option<&Span> {
        let has_it = |span: &&Span| {
            span.snapshots.first().is_some_and(|first| first.index < index)
                && index <= span.last.index
        };
        self.spans.iter().rfind(has_it)
    }

    pub(crate) fn snapshots(&self) -> impl DoubleEndedIterator<Item = &Snapshot> {
        self.spans.iter().flat_map(|span| &span.snapshots)
    }

    /// The size of all objects before compression.
    pub(crate) fn len_bytes(&self) -> u64 {
        let logged = |span: &Span| Some(span.logged_bytes - span.snapshots.first()?.logged_bytes);
        self.snapshots()
            .map(|snapshot| snapshot.len_bytes)
            .chain(self.spans.iter().filter_map(logged))
            .sum()
    }

    /// Begins a span after a gap. It replaces a last one that nothing can be restored from.
    pub(crate) fn begin_span(&mut self, span: Span) {
        let end = self.spans.last().map_or(0, |last| last.end + 1);
        self.spans.pop_if(|last| last.window().is_none());
        self.spans.push(Span { end, ..span });
    }

    /// Notes that the times between these two, in any order, may be wrong.
    pub(crate) fn doubt(&mut self, one_ms: i64, other_ms: i64) {
        self.doubts.push(Window { from_ms: one_ms.min(other_ms), until_ms: one_ms.max(other_ms) });
        self.doubts.sort_by_key(|doubt| doubt.from_ms);
        self.doubts.dedup_by(|next, last| {
            let overlaps = next.from_ms <= last.until_ms;
            if overlaps {
                last.until_ms = last.until_ms.max(next.until_ms);
            }
            overlaps
        });
        if self.doubts.len() > DOUBTS_MAX {
            let oldest = self.doubts.remove(0);
            self.doubts[0].from_ms = oldest.from_ms;
        }
    }

    /// Forgets what only moments before `horizon_ms` need. The entries from `needed` on can still
    /// be applied. They must also be `age_ms` old by the time that the backup has run, so a wrong
    /// wall clock deletes nothing.
    pub(crate) fn expire(&mut self, horizon_ms: i64, age_ms: i64, needed: Option<LogIndex>) {
        reach!(
            "backup: an expired snapshot was kept for a new shard",
            if self.snapshots().any(|snapshot| snapshot.at_ms <= horizon_ms && Some(snapshot.index) >= needed)
                && needed.is_some()
        );
        let base_of = |span: &Span| {
            bug!(
                BACKUP_EXPIRED_EARLY,
                return span.snapshots.iter().position(|snapshot| snapshot.at_ms > horizon_ms)
            );
            span.snapshots.iter().rposition(|snapshot| {
                snapshot.at_ms <= horizon_ms.min(span.until_ms)
                    && snapshot.run_ms <= self.run_ms - age_ms
                    && needed.is_none_or(|index| snapshot.index < index)
            })
        };
        let base =
            self.spans.iter().enumerate().rev().find_map(|(at, span)| Some((at, base_of(span)?)));
        let Some((span, snapshot)) = base else { return };
        self.spans.drain(..span);
        self.spans[0].snapshots.drain(..snapshot);
        assert!(
            !self.spans[0].snapshots.is_empty(),
            "the oldest moment keeps a snapshot to start from"
        );
        self.lost = self.lost.split_off(&self.first_number());
        if let Some((&first, _)) = self.writers.range(..=self.first_number()).next_back() {
            self.writers.retain(|number, _| *number >= first);
        }
    }

    /// Nothing needs the objects with lower numbers.
    pub(crate) fn first_number(&self) -> u64 {
        if self.is_tombstone() {
            u64::MAX
        } else {
            self.snapshots().next().map_or(0, |snapshot| snapshot.number)
        }
    }

    pub(crate) fn segment_name(&self, number: u64) -> String {
        let writer = self.writers.range(..=number).next_back().map_or(0, |(_, writer)| *writer);
        format!("{}-{writer:016x}.log", prefix(self.group, number))
    }
}

impl Snapshot {
    pub fn part_name(&self, group: GroupId, part: u64) -> String {
        format!("{}-{:016x}-{part}.snapshot", prefix(group, self.number), self.id)
    }
}

/// The keyspace of a segment or of a part of a snapshot. `None` for any other name, so also for one
/// that leads into another folder.
#[must_use]
pub fn keyspace_of_object(name: &str) -> Option<GroupId> {
    let (group, file) = name.strip_prefix("shards/")?.split_once('/')?;
    let numbers = file.strip_suffix(".log").or(file.strip_suffix(".snapshot"))?;
    let is_plain = numbers.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit());
    Some(GroupId(group.parse().ok().filter(|_| is_plain)?).keyspace())
}

/// How the names of the objects with this number begin. Those with lower numbers sort before it.
pub(crate) fn prefix(group: GroupId, number: u64) -> String {
    format!("shards/{}/{number:020}", group.0)
}
