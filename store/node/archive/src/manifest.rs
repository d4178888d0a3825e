//! The list of everything that can be restored.
//!
//! Each node writes its own manifest, so no two nodes write one object, and the bucket needs no
//! conditional writes. It repeats what the node has read about other shards. So the loss of a
//! manifest loses only the newest moments.

use crate::history::{History, Snapshot, Span, Window};
use crate::source::ReadError;
use quorate_node::Split;
use quorate_node::declaration::Keyspace;
use quorate_types::{GroupId, ShardSet, layout};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Manifest {
    pub shards: BTreeMap<GroupId, History>,
}

layout! { struct Manifest = 1 { shards } }

/// What a backup has of a keyspace. The cluster may have deleted or renamed it since.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ArchivedKeyspace {
    /// The newest one.
    pub declaration: Keyspace,
    /// As [`Keyspace::lineage`].
    pub lineage: GroupId,
    /// The moments at which the leader of a shard knew no time that most clocks showed.
    pub doubts: Vec<Window>,
    /// The moments that all its shards have, oldest first.
    pub windows: Vec<Window>,
    /// Each of its shards has a snapshot from this time or later.
    pub snapshot_ms: Option<i64>,
    /// The size of its objects before compression.
    pub len_bytes: u64,
}

impl ArchivedKeyspace {
    /// False if one wrong clock may have set this moment, and the deadlines of its keys.
    #[must_use]
    pub fn is_time_agreed(&self, at_ms: i64) -> bool {
        !self.doubts.iter().any(|doubt| doubt.contains(at_ms))
    }

    /// The moment that a restore to `at_ms` shows. Without a leader, this is that of the last
    /// snapshot before.
    #[must_use]
    pub fn moment_for(&self, at_ms: i64) -> Option<i64> {
        let last = self.last_moment(at_ms)?;
        (last == at_ms || !self.declaration.level.has_leader()).then_some(last)
    }

    /// The last moment up to `at_ms` that can be restored.
    #[must_use]
    pub fn last_moment(&self, at_ms: i64) -> Option<i64> {
        let window = self.windows.iter().rfind(|window| window.from_ms <= at_ms)?;
        Some(window.until_ms.min(at_ms))
    }
}

impl Manifest {
    /// The groups that need a history for `keyspace`, in order, each with the split that has
    /// created it.
    pub(crate) fn groups(&self, keyspace: &Keyspace) -> BTreeMap<GroupId, Option<Split>> {
        let id = keyspace.id;
        let count = if keyspace.level.has_leader() { keyspace.first_shard_count() } else { 1 };
        let histories = self.shards.range(id..).take_while(|(group, _)| group.keyspace() == id);
        let splits = histories.flat_map(|(_, history)| history.splits.values());
        let mut splits: Vec<_> = splits.map(|split| self.after_parent(id, *split)).collect();
        // The parent can list a later time than the child. That one counts.
        splits.sort_by_key(|split| split.at_ms);
        let splits = splits.into_iter();
        let first = ShardSet::even(count).iter().map(|shard| (id.shard(shard), None));
        first.chain(splits.map(|split| (id.shard(split.child), Some(split)))).collect()
    }

    /// A split is committed after its time. So its child can list it while the parent still lists
    /// later moments without it. These must not need the child.
    fn after_parent(&self, keyspace: GroupId, split: Split) -> Split {
        let parent = self.shards.get(&keyspace.shard(split.parent));
        let last = parent.and_then(|parent| parent.spans.last());
        let before = last.filter(|span| span.last.index < split.index);
        Split { at_ms: before.map_or(split.at_ms, |span| span.until_ms.max(split.at_ms)), ..split }
    }

    /// False for the first state of a shard, unless the history of its parent leads there.
    pub(crate) fn can_load(&self, history: &History, snapshot: &Snapshot) -> bool {
        let Some(split) =
            history.splits.get(&history.group.number()).filter(|_| snapshot.parts == 0)
        else {
            return true;
        };
        let parent = self.shards.get(&history.group.keyspace().shard(split.parent));
        let Some((parent, span)) =
            parent.and_then(|parent| Some((parent, parent.span_with(split.index)?)))
        else {
            return false;
        };
        span.snapshots.iter().any(|base| base.index < split.index && self.can_load(parent, base))
    }

    /// The moments for which nothing of this shard is missing. That includes those before the split
    /// that has created it.
    fn windows(&self, group: GroupId, origin: Option<Split>) -> Vec<Window> {
        let mut all: Vec<Window> = origin
            .iter()
            .map(|split| Window { from_ms: i64::MIN, until_ms: split.at_ms })
            .collect();
        let Some(history) = self.shards.get(&group) else { return all };
        let window = |span: &Span| {
            let from_ms =
                span.snapshots.iter().find(|snapshot| self.can_load(history, snapshot))?.at_ms;
            (from_ms <= span.until_ms).then_some(Window { from_ms, until_ms: span.until_ms })
        };
        for next in history.spans.iter().filter_map(window) {
            match all
                .last_mut()
                .filter(|last| last.from_ms == i64::MIN && next.from_ms <= last.until_ms)
            {
                Some(last) => last.until_ms = last.until_ms.max(next.until_ms),
                None => all.push(next),
            }
        }
        all
    }

    /// Keeps the newer history of each shard.
    pub fn merge(&mut self, other: Manifest) {
        for (group, history) in other.shards {
            if self.shards.get(&group).is_none_or(|known| known.version < history.version) {
                self.shards.insert(group, history);
            }
        }
    }

    /// Keeps only the keyspaces with these ids, each with its moments up to that time.
    pub fn restrict(&mut self, keyspaces: &BTreeMap<GroupId, i64>) {
        self.shards.retain(|group, history| {
            let Some(until_ms) = keyspaces.get(&group.keyspace()) else { return false };
            for span in &mut history.spans {
                span.until_ms = span.until_ms.min(*until_ms);
            }
            true
        });
    }

    /// The slots that the histories come from, as far as they are at most this much older than the
    /// newest one.
    pub(crate) fn recent_slots(&self, age_ms: i64) -> BTreeSet<u64> {
        let all = || {
            self.shards
                .values()
                .filter_map(|history| Some((history.spans.last()?.until_ms, history.slot)))
        };
        let (newest_ms, _) = all().max().unwrap_or_default();
        all()
            .filter(|(until_ms, _)| *until_ms >= newest_ms - age_ms)
            .map(|(_, slot)| slot)
            .collect()
    }

    /// False if an error concerns an object that has expired since.
    #[must_use]
    pub fn still_needs(&self, error: &ReadError) -> bool {
        let ReadError::Object { group, number, .. } = error else { return true };
        self.shards.get(group).is_some_and(|history| history.first_number() <= *number)
    }

    /// All keyspaces, by id.
    pub fn keyspaces(&self) -> impl Iterator<Item = ArchivedKeyspace> {
        self.shards.keys().filter_map(|id| self.keyspace(*id))
    }

    /// The ids of the snapshots of a shard, oldest first. They are random, so the backup of another
    /// cluster has none of them.
    pub fn snapshot_ids(&self, shard: GroupId) -> impl Iterator<Item = u64> {
        let snapshots = self.shards.get(&shard).into_iter().flat_map(History::snapshots);
        snapshots.map(|snapshot| snapshot.id)
    }

    #[must_use]
    pub fn keyspace(&self, id: GroupId) -> Option<ArchivedKeyspace> {
        let first = self.shards.get(&id)?;
        let declaration = Keyspace { id, ..serde_json::from_str(&first.declaration).ok()? };
        let groups = self.groups(&declaration);
        let shards: Vec<_> = groups.keys().map(|group| self.shards.get(group)).collect();
        Some(ArchivedKeyspace {
            declaration,
            lineage: first.lineage,
            doubts: shards
                .iter()
                .flatten()
                .flat_map(|shard| shard.doubts.iter().copied())
                .collect(),
            snapshot_ms: shards
                .iter()
                .map(|shard| Some((*shard)?.snapshots().next_back()?.at_ms))
                .min()
                .flatten(),
            windows: Window::common(
                groups.iter().map(|(group, origin)| self.windows(*group, *origin)),
            ),
            len_bytes: shards.into_iter().flatten().map(History::len_bytes).sum(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{GroupId, History, Keyspace, Manifest, Snapshot, Span, Split};
    use crate::history::Position;
    use quorate_node::declaration::Data;
    use quorate_types::{LogIndex, Term};

    #[test]
    fn a_child_that_lists_its_split_first_takes_no_moment_away() {
        let id = GroupId(256);
        let term = Term(1);
        let span = Span {
            snapshots: vec![Snapshot { parts: 1, ..Snapshot::default() }],
            last: Position { index: LogIndex(8), term },
            until_ms: 900,
            ..Span::default()
        };
        let declaration = serde_json::json!(Keyspace::plain("redis", Data::Redis)).to_string();
        let parent = History { group: id, declaration, spans: vec![span], ..History::default() };

        let split = Split { parent: 0, child: 128, index: LogIndex(9), term, at_ms: 700 };
        let splits = [(128, split)].into();
        let child = History { group: id.shard(128), splits, ..History::default() };

        let manifest = Manifest { shards: [(id, parent), (child.group, child)].into() };
        assert_eq!(manifest.keyspace(id).unwrap().last_moment(i64::MAX), Some(900));
    }
}
