//! Finds the synced watchers for the key of an event.
//!
//! Watchers with the same range form a group, and their events are selected and copied only once. A
//! map contains the groups of single keys, and an [`IntervalTree`] those of ranges. An event costs
//! O(log groups) plus its hits.
//!
//! **Invariant:** a group has at least one member, and the recorded place of each member is
//! correct.

use super::interval::{IntervalTree, RangeEnd, Span};
use super::slab::{GroupSlot, Slab, WatcherSlot};
use crate::requests::request::KeyRange;
use quorate_types::{Bytes, Rng};
use std::collections::BTreeMap;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct WatcherPosition {
    group: GroupSlot,
    member: usize,
}

#[derive(Debug)]
struct Group {
    range: KeyRange,
    members: Vec<WatcherSlot>,
}

/// The synced watchers by range.
#[derive(Debug)]
pub(super) struct Matcher {
    keys: BTreeMap<Bytes, GroupSlot>,
    ranges: IntervalTree,
    groups: Slab<GroupSlot, Group>,
}

fn span(range: &KeyRange) -> Span {
    let to = if range.is_open() { RangeEnd::Unbounded } else { RangeEnd::Key(range.end.clone()) };
    (range.key.clone(), to)
}

impl Matcher {
    pub(super) fn new(rng: Rng) -> Self {
        Matcher { keys: BTreeMap::new(), ranges: IntervalTree::new(rng), groups: Slab::new() }
    }

    pub(super) fn insert(&mut self, range: &KeyRange, watcher: WatcherSlot) -> WatcherPosition {
        let found = match range.is_one_key() {
            true => self.keys.get(&range.key).copied(),
            false => self.ranges.get(&span(range)),
        };
        let group = found.unwrap_or_else(|| self.insert_group(range.clone()));
        let members = &mut self.groups[group].members;
        members.push(watcher);
        WatcherPosition { group, member: members.len() - 1 }
    }

    fn insert_group(&mut self, range: KeyRange) -> GroupSlot {
        let group = self.groups.insert(Group { range: range.clone(), members: Vec::new() });
        if range.is_one_key() {
            self.keys.insert(range.key, group);
        } else {
            self.ranges.insert(span(&range), group);
        }
        group
    }

    /// Removes the watcher at `position`. Returns the watcher that has moved there, if there is
    /// one.
    #[must_use]
    pub(super) fn remove(&mut self, position: WatcherPosition) -> Option<WatcherSlot> {
        let group = &mut self.groups[position.group];
        group.members.swap_remove(position.member);
        let moved = group.members.get(position.member).copied();
        if group.members.is_empty() {
            let range = self.groups.remove(position.group).range;
            if range.is_one_key() {
                self.keys.remove(&range.key);
            } else {
                self.ranges.remove(&span(&range));
            }
        }
        moved
    }

    /// Calls `hit` once with each group whose range contains `key`.
    pub(super) fn search(&self, key: &Bytes, mut hit: impl FnMut(GroupSlot)) {
        if let Some(group) = self.keys.get(key) {
            hit(*group);
        }
        self.ranges.search(key, &mut hit);
    }

    pub(super) fn members(&self, group: GroupSlot) -> &[WatcherSlot] {
        &self.groups[group].members
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (WatcherSlot, WatcherPosition, &KeyRange)> {
        self.groups.iter().flat_map(|(group, entry)| {
            let numbered = entry.members.iter().enumerate();
            numbered.map(move |(member, watcher)| {
                (*watcher, WatcherPosition { group, member }, &entry.range)
            })
        })
    }

    pub(super) fn check_invariants(&self) {
        self.ranges.check_invariants();
        for (group, entry) in self.groups.iter() {
            assert!(!entry.members.is_empty(), "a group has at least one member");
            let found = match entry.range.is_one_key() {
                true => self.keys.get(&entry.range.key).copied(),
                false => self.ranges.get(&span(&entry.range)),
            };
            assert_eq!(found, Some(group), "each group has an entry for its range");
        }
    }
}
