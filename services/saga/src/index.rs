//! The index of sagas that have not ended, and which node takes which of them.
//!
//! **Problem.** A million sagas can wait for days, for a time or for a service that is down. No
//! node can keep them in memory, or read them to find those that are due. **Idea.** A saga that
//! waits has no driver. Beside its record, it has a short key with its due time, in a *queue*. Each
//! definition has a queue for its timers, and each call has queues of its own, so a backlog in one
//! delays no other. A saga with a driver has a key that names the driver. Nodes read only these
//! keys. They take turns at each saga that needs a driver, so none depends on a node that is dead
//! or full.
//!
//! **Invariant.** The commit that changes a record also changes its entries. A turn only avoids
//! conflicts: any node can take any saga, and the revision of the record decides.

use crate::keys::{CALLS, DRIVEN, DUE, STUCK, running_key};
use crate::record::{Driver, Saga};
use crate::step::Operation;
use quorate_record_store::{Commit, Condition, Entry, Write};
use quorate_types::Bytes;

/// How long each driver has to take a saga before the next one does.
const TURN_MS: u64 = 1_000;
/// The value below [`STUCK`] if a restore has parked the saga.
pub(crate) const RESTORED: &str = "restored";

/// A key and a value with which the index lists a saga.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct IndexEntry {
    pub(crate) key: String,
    pub(crate) value: Bytes,
}

/// The queue for the timers and deadlines of a definition. A queue is named by what its keys start
/// with.
pub(crate) fn timer_queue(definition: &str) -> String {
    format!("{DUE}{definition}/")
}

/// What the queues of a call start with.
pub(crate) fn call_queues(definition: &str, step: &str, operation: Operation) -> String {
    format!("{CALLS}{definition}/{step}/{}/", operation.name())
}

/// The key in a queue. The time has a fixed width, so keys are sorted by it.
pub(crate) fn queued_key(queue: &str, due_ms: u64, id: &str) -> String {
    format!("{queue}{due_ms:015}/{id}")
}

/// The queue of a key, and its Unix time. `None` for the other keys of the index.
pub(crate) fn queue_of(key: &str) -> Option<(&str, u64)> {
    let (rest, _id) = key.rsplit_once('/')?;
    let (_, time) = rest.rsplit_once('/')?;
    let queue = &rest[..rest.len() - time.len()];
    let has_name = queue.matches('/').count() > 2;
    Some((queue, time.parse().ok().filter(|_| has_name)?))
}

/// The id of the saga that an entry lists.
pub(crate) fn id_of(entry: &Entry) -> &str {
    entry.key.rsplit('/').next().unwrap_or_default()
}

/// The writes that turn the `old` entries of a saga into the `new` ones.
pub(crate) fn changes(old: &[IndexEntry], new: &[IndexEntry]) -> Vec<Write> {
    let gone = old.iter().filter(|old| new.iter().all(|new| new.key != old.key));
    let deletes = gone.map(|old| Write::Delete { key: old.key.clone() });

    let changed = new.iter().filter(|new| !old.contains(new)).cloned();
    deletes
        .chain(changed.map(|IndexEntry { key, value }| Write::Put { key, value, lease: None }))
        .collect()
}

impl Saga {
    /// Empty if it has ended, or if it only waits for a signal.
    pub(crate) fn index_entries(&self) -> Vec<IndexEntry> {
        let mut entries = Vec::new();
        if self.has_ended() {
            return entries;
        }

        let id = &self.id;
        let mut add =
            |key: String, value: String| entries.push(IndexEntry { key, value: value.into() });
        if self.waiting.is_none() {
            add(
                format!("{DRIVEN}{id}"),
                self.driver().map_or(0, |driver| driver.epoch).to_string(),
            );
        }
        if let Some(until_ms) = self.waiting.and_then(|waiting| waiting.until_ms) {
            add(queued_key(&timer_queue(&self.definition), until_ms, id), String::new());
        }
        if let Some(queued) = &self.queued {
            // The value says since when it is late. One that needs an operator is counted only as
            // that.
            let since = if self.needs_operator.is_none() {
                queued.since_ms.to_string()
            } else {
                String::new()
            };
            add(
                queued_key(
                    &format!("{CALLS}{}/{}/", self.definition, queued.call),
                    queued.due_ms,
                    id,
                ),
                since,
            );
        }
        if self.needs_operator.is_some() {
            add(format!("{STUCK}{id}"), if self.restored { RESTORED } else { "" }.to_owned());
        }
        entries
    }

    /// Parks a stored saga without its driver, and adds the changes of its record and of the index
    /// to a commit. The commit fails unless the record still has this revision.
    pub(crate) fn park_in(
        &mut self,
        commit: &mut Commit,
        revision: i64,
        node: &str,
        now_ms: u64,
        why: String,
    ) {
        let listed = self.index_entries();

        // No driver has this epoch, so one that still works on the saga gives it up.
        self.take_over(Driver {
            node: node.to_owned(),
            epoch: 0,
            since_ms: now_ms,
            after_wait: false,
        });
        self.add_note(now_ms, why.clone());
        self.park(why);

        let key = running_key(&self.id);
        let value = serde_json::to_vec(self).expect("a record is plain data").into();
        commit.conditions.push(Condition { key: key.clone(), revision });
        commit.writes.push(Write::Put { key, value, lease: None });

        // The caller may have changed the record since it was listed, so all new entries are
        // written.
        let entries = self.index_entries();
        let gone: Vec<IndexEntry> =
            listed.into_iter().filter(|old| entries.iter().all(|new| new.key != old.key)).collect();
        commit.writes.extend(changes(&gone, &entries));
    }

    /// Whether this entry is true for the record. Otherwise, the saga has changed since the entry
    /// was read.
    pub(crate) fn is_listed_as(&self, entry: &Entry) -> bool {
        self.index_entries()
            .iter()
            .any(|expected| expected.key == entry.key && expected.value == entry.value)
    }
}

/// What an entry below [`DRIVEN`] or in a queue means for a driver.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// The record names this driver. It may have forgotten the saga, if a commit took effect late.
    Own,
    /// It is the turn of this driver to take it.
    Take,
    /// It needs a driver, and it is the turn of another one.
    Leave,
    /// Another driver has it.
    Other,
    /// It is due at this time. So are all later entries of its queue, or later.
    NotDue(u64),
}

/// What a driver knows when it reads the index.
#[derive(Clone, Debug)]
pub(crate) struct Turns {
    /// The epoch of this driver, and those of all.
    pub(crate) own: i64,
    pub(crate) drivers: Vec<i64>,
    pub(crate) now_ms: u64,
}

impl Turns {
    /// The drivers must have been read after an entry below [`DRIVEN`]: its driver has registered
    /// before.
    pub(crate) fn verdict(&self, entry: &Entry) -> Verdict {
        let epoch = str::from_utf8(&entry.value).ok().and_then(|text| text.parse().ok());
        let since_ms = match (queue_of(&entry.key), epoch) {
            (Some((_, due_ms)), _) if due_ms > self.now_ms => return Verdict::NotDue(due_ms),
            (Some((_, due_ms)), _) => due_ms,
            (None, Some(epoch)) if epoch == self.own => return Verdict::Own,
            (None, Some(epoch)) if self.drivers.contains(&epoch) => return Verdict::Other,
            (None, _) => 0,
        };

        let turn = (self.now_ms - since_ms) / TURN_MS;
        if self.is_own(id_of(entry), turn) { Verdict::Take } else { Verdict::Leave }
    }

    /// Whether this driver has this turn at a name. All versions of this program must agree.
    pub(crate) fn is_own(&self, name: &str, turn: u64) -> bool {
        let hash =
            name.bytes().fold(0_u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
        let rank = (u64::from(hash) + turn).checked_rem(self.drivers.len() as u64);
        rank.is_some_and(|rank| self.drivers[rank as usize] == self.own)
    }
}

#[cfg(test)]
mod tests {
    use super::{Entry, TURN_MS, Turns, Verdict, queue_of};

    const TIMER: &str = "sagas/due/order/000000000009000/a";
    const RETRY: &str = "sagas/calls/order/charge/action/retry/000000000009000/a";

    fn verdicts(key: &str, value: &'static str, now_ms: u64) -> [Verdict; 3] {
        let entry = Entry { key: key.to_owned(), value: value.into(), revision: 1 };
        [4, 5, 6]
            .map(|driver| Turns { own: driver, drivers: vec![4, 5, 6], now_ms }.verdict(&entry))
    }

    #[test]
    fn each_driver_gets_a_turn_at_a_saga_that_nobody_takes() {
        for (key, value) in [(TIMER, ""), (RETRY, "4"), ("sagas/driven/a", "3")] {
            let takers = [0, 1, 2].map(|turn| {
                verdicts(key, value, 9_000 + turn * TURN_MS).map(|it| it == Verdict::Take)
            });
            assert_eq!(
                takers,
                [[false, true, false], [false, false, true], [true, false, false]],
                "{key}"
            );
        }
    }

    #[test]
    fn other_sagas_are_left_alone() {
        assert_eq!(verdicts(TIMER, "", 8_999), [Verdict::NotDue(9_000); 3]);
        assert_eq!(
            verdicts("sagas/driven/a", "4", 0),
            [Verdict::Own, Verdict::Other, Verdict::Other]
        );
    }

    #[test]
    fn only_a_key_with_a_name_and_a_time_is_in_a_queue() {
        assert_eq!(queue_of(TIMER), Some(("sagas/due/order/", 9_000)));
        assert_eq!(queue_of(RETRY), Some(("sagas/calls/order/charge/action/retry/", 9_000)));
        for key in ["sagas/driven/7", "sagas/due/9000/a", "sagas/due/order/soon/a"] {
            assert_eq!(queue_of(key), None, "{key}");
        }
    }
}
