//! All groups of a stream: how they change, and their rows.

use super::StreamId;
use super::blocks::Blocks;
use super::group::{GroupPosition, StreamGroup, Times, node_bytes};
use super::pending::{PendingBlock, PendingEntry};
use crate::value::PutRow;
use bytes::Bytes;
use quorate_types::codec::{DecodeError, Reader};
use std::collections::BTreeMap;

/// The names of rows: one of these letters and the number of the group; for pending entries also
/// the block's first id.
pub(super) const GROUP: u8 = b'g';
pub(super) const PENDING: u8 = b'p';
/// A letter and a number.
const NAME_LEN_BYTES: usize = 9;

/// A change of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum GroupChange {
    /// Sets how far the group has read. Creates the group if it does not exist.
    SetPosition(GroupPosition),
    /// Removes the group.
    Remove,
    /// A consumer has asked for entries. Creates it if it does not exist.
    Deliver {
        consumer: Bytes,
        /// Milliseconds since 1970.
        now_ms: i64,
        /// Whether it got entries that it did not have before.
        is_active: bool,
        position: GroupPosition,
        /// The unacknowledged entries: the id, when it was delivered, and how often.
        entries: Vec<(StreamId, i64, u64)>,
    },
    /// These entries are no longer pending.
    Acknowledge { ids: Vec<StreamId> },
    /// Removes a consumer and its pending entries.
    RemoveConsumer { consumer: Bytes },
}

/// The data that a change of a group replaced.
#[derive(Clone, Debug)]
pub(super) enum Before {
    /// There was no group.
    NoGroup,
    Group(Box<StreamGroup>),
    Position(GroupPosition),
    Delivered {
        consumer: Bytes,
        /// `None` if there was no consumer.
        times: Option<Times>,
        position: GroupPosition,
        entries: Vec<(StreamId, Option<PendingEntry>)>,
    },
    /// These entries were pending, and this consumer had these times, if it was removed.
    Pending(Vec<PendingEntry>, Option<(Bytes, Times)>),
}

/// A group with its name, if that was read, and its pending entries.
type Loading = (Option<(Bytes, StreamGroup)>, Blocks<PendingBlock>);

/// Groups by name.
#[derive(Clone, Default, Debug)]
pub(super) struct Groups {
    all: BTreeMap<Bytes, StreamGroup>,
    /// The number of the next group.
    next: u64,
    /// The sums over all groups.
    digest: u64,
    memory_bytes: usize,
    /// Numbers of removed groups that may have rows.
    gone: Vec<u64>,
    /// Parts that were read from rows before all of them are known.
    loading: BTreeMap<u64, Loading>,
}

impl Groups {
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&Bytes, &StreamGroup)> {
        self.all.iter()
    }

    pub fn get(&self, name: &[u8]) -> Option<&StreamGroup> {
        self.all.get(name)
    }

    pub fn digest(&self) -> u64 {
        self.digest
    }

    pub fn memory_bytes(&self) -> usize {
        self.memory_bytes + usize::from(!self.all.is_empty()) * node_bytes::<StreamGroup>()
    }

    /// The digest, computed from all groups.
    pub fn count_digest(&self) -> u64 {
        assert_eq!(
            self.memory_bytes,
            self.iter().map(|(name, group)| group.memory_bytes(name)).sum::<usize>()
        );
        let digest = |(name, group): (&Bytes, &StreamGroup)| {
            let mut group = group.clone();
            group.recount();
            group.digest(name)
        };
        self.all.iter().map(digest).fold(0, u64::wrapping_add)
    }

    /// Applies a change. `None` if it changes nothing.
    pub fn change(&mut self, name: &Bytes, change: &GroupChange) -> Option<Before> {
        let Some(group) = self.all.get_mut(name) else {
            let GroupChange::SetPosition(position) = change else { return None };
            let group = StreamGroup::new(self.next, *position);
            self.next += 1;
            self.digest = self.digest.wrapping_add(group.digest(name));
            self.memory_bytes += group.memory_bytes(name);
            self.all.insert(Bytes::copy_from_slice(name), group);
            return Some(Before::NoGroup);
        };

        // The totals lose the old state of the group here, and get the new one at the end.
        self.digest = self.digest.wrapping_sub(group.digest(name));
        self.memory_bytes -= group.memory_bytes(name);
        if *change == GroupChange::Remove {
            return self.remove(name).map(Before::Group);
        }

        let before = match change {
            GroupChange::SetPosition(position) => {
                Some(Before::Position(group.set_position(*position)))
            }
            GroupChange::Deliver { consumer, now_ms, is_active, position, entries } => {
                let active_ms =
                    is_active.then_some(*now_ms).or_else(|| group.consumer(consumer)?.active_ms);
                Some(Before::Delivered {
                    consumer: consumer.clone(),
                    times: group.see(consumer, (*now_ms, active_ms)),
                    position: group.set_position(*position),
                    entries: deliver(group, consumer, entries),
                })
            }
            GroupChange::Acknowledge { ids } => {
                let gone: Vec<_> = ids.iter().filter_map(|id| group.remove_pending(*id)).collect();
                (!gone.is_empty()).then_some(Before::Pending(gone, None))
            }
            GroupChange::RemoveConsumer { consumer } => {
                let theirs = |entry: &&PendingEntry| entry.consumer == *consumer;
                let ids: Vec<_> = group
                    .pending_from(StreamId::MIN)
                    .filter(theirs)
                    .map(|entry| entry.id)
                    .collect();
                let gone = ids.into_iter().filter_map(|id| group.remove_pending(id)).collect();
                let times = group.remove_consumer(consumer);
                times.map(|times| Before::Pending(gone, Some((consumer.clone(), times))))
            }
            GroupChange::Remove => unreachable!("it was removed above"),
        };

        self.digest = self.digest.wrapping_add(group.digest(name));
        self.memory_bytes += group.memory_bytes(name);
        before
    }

    fn remove(&mut self, name: &Bytes) -> Option<Box<StreamGroup>> {
        let group = self.all.remove(name)?;
        // The rows of its pending entries are ignored without the group's own row.
        self.gone.extend(group.row.is_stored().then_some(group.number));
        Some(Box::new(group))
    }

    /// Undoes the last change.
    pub fn restore(&mut self, name: &Bytes, before: Before) {
        if let Before::Group(mut group) = before {
            group.row.touch();
            self.digest = self.digest.wrapping_add(group.digest(name));
            self.memory_bytes += group.memory_bytes(name);
            self.all.insert(name.clone(), *group);
            return;
        }

        let group = self.all.get_mut(name).expect("the group that was changed exists");
        self.digest = self.digest.wrapping_sub(group.digest(name));
        self.memory_bytes -= group.memory_bytes(name);

        match before {
            Before::NoGroup => {
                self.next = group.number;
                self.all.remove(name);
                return;
            }
            Before::Group(_) => unreachable!("it was restored above"),
            Before::Position(position) => {
                group.set_position(position);
            }
            Before::Delivered { consumer, times, position, entries } => {
                for (id, old) in entries.into_iter().rev() {
                    match old {
                        Some(old) => drop(group.set_pending(old)),
                        None => drop(group.remove_pending(id)),
                    }
                }
                group.set_position(position);
                match times {
                    Some(times) => drop(group.see(&consumer, times)),
                    None => drop(group.remove_consumer(&consumer)),
                }
            }
            Before::Pending(gone, consumer) => {
                if let Some((name, times)) = consumer {
                    group.see(&name, times);
                }
                for entry in gone {
                    group.set_pending(entry);
                }
            }
        }

        self.digest = self.digest.wrapping_add(group.digest(name));
        self.memory_bytes += group.memory_bytes(name);
    }
}

fn deliver(
    group: &mut StreamGroup,
    consumer: &Bytes,
    entries: &[(StreamId, i64, u64)],
) -> Vec<(StreamId, Option<PendingEntry>)> {
    let pending = |(id, delivered_ms, deliveries): &(StreamId, i64, u64)| PendingEntry {
        id: *id,
        consumer: consumer.clone(),
        delivered_ms: *delivered_ms,
        deliveries: *deliveries,
    };
    entries.iter().map(|entry| (entry.0, group.set_pending(pending(entry)))).collect()
}

/// The name of a row.
fn name(letter: u8, number: u64) -> Vec<u8> {
    let mut name = vec![letter];
    name.extend(number.to_be_bytes());
    name
}

/// The letter and the number in a row's name, and the bytes after them.
fn parse(name: &[u8]) -> Option<(u8, u64, &[u8])> {
    let (head, rest) = name.split_at_checked(NAME_LEN_BYTES)?;
    Some((head[0], u64::from_be_bytes(head[1..].try_into().ok()?), rest))
}

/// The rows of the groups. These methods correspond to those of `Parts`.
impl Groups {
    pub fn renew(&mut self) {
        self.gone.clear();
        for group in self.all.values_mut() {
            group.row.renew();
            group.pending.blocks.renew();
        }
    }

    pub fn turn(&mut self) {
        for group in self.all.values_mut() {
            group.row.turn();
            group.pending.blocks.turn();
        }
    }

    pub fn left(&self) -> usize {
        self.all
            .values()
            .map(|group| usize::from(group.row.is_left()) + group.pending.blocks.left())
            .sum()
    }

    pub fn carry(&mut self, capacity: &mut usize) {
        for group in self.all.values_mut() {
            if group.row.is_left() && *capacity > 0 {
                *capacity = capacity.saturating_sub(1 + group.consumers().len());
                group.row.touch();
            }
            group.pending.blocks.carry(capacity);
        }
    }

    /// Writes the rows of everything that has changed.
    pub fn save(&mut self, row: &mut PutRow<'_>) {
        self.gone.drain(..).for_each(|number| row(&name(GROUP, number), None));
        let mut out = Vec::new();
        for (group_name, group) in &mut self.all {
            if group.row.is_changed() {
                out.clear();
                group.put(group_name, &mut out);
                row(&name(GROUP, group.number), Some(&out));
                group.row.save();
            }
            group.pending.blocks.save(&name(PENDING, group.number), row);
        }
    }

    /// The number of the next group.
    pub fn next(&self) -> u64 {
        self.next
    }

    pub fn set_next(&mut self, next: u64) {
        self.next = next;
    }

    pub fn has(&self, name: &[u8]) -> bool {
        let Some((letter, number, rest)) = parse(name) else { return false };
        let Some((group, pending)) = self.loading.get(&number) else { return false };
        if letter == GROUP {
            group.is_some()
        } else {
            StreamId::from_bytes(rest).is_some_and(|id| pending.has(id))
        }
    }

    pub fn load(&mut self, name: &[u8], row: &Bytes) -> Result<(), DecodeError> {
        let invalid = DecodeError::Invalid { field: "part of a stream" };
        let (letter, number, rest) = parse(name).ok_or(invalid)?;
        let (group, pending) = self.loading.entry(number).or_default();
        if letter == PENDING {
            return pending.load(StreamId::from_bytes(rest).ok_or(invalid)?, row);
        }
        if group.is_none() {
            let mut input = Reader::new(row.clone());
            *group = Some(StreamGroup::read(number, &mut input)?);
            input.finish()?;
        }
        Ok(())
    }

    /// All rows were read.
    pub fn end_load(&mut self, are_old: bool) -> Result<(), DecodeError> {
        for (group, blocks) in std::mem::take(&mut self.loading).into_values() {
            let Some((name, mut group)) = group else { continue };
            group.row.load(are_old);
            group.pending.blocks = blocks;
            group.pending.end_load(are_old);
            if !group.is_consistent() || group.number >= self.next || self.all.contains_key(&name) {
                return Err(DecodeError::Invalid { field: "group" });
            }
            group.recount();
            self.digest = self.digest.wrapping_add(group.digest(&name));
            self.memory_bytes += group.memory_bytes(&name);
            self.all.insert(name, group);
        }
        Ok(())
    }
}
