//! The index of sagas that have not ended, and which node takes which of them.
//!
//! **Problem.** A million sagas can wait for days. No node can keep them in memory, or read them to find those that are
//! due. **Idea.** A saga that waits has no driver. Beside its record, it has a short key that begins with its due time,
//! and a saga with a driver has a key that names the driver. Nodes read only these keys. They take turns at each saga
//! that needs a driver, so none depends on a node that is dead or full.
//!
//! **Invariant.** The commit that changes a record also changes its entry. A turn only avoids conflicts: any node can
//! take any saga, and the revision of the record decides.

use crate::keys::{DRIVEN, DUE, running_key};
use crate::record::{Driver, Saga};
use quorate_record_store::{Commit, Condition, Entry, Write};
use quorate_types::Bytes;

/// How long each driver has to take a saga before the next one does.
const TURN_MS: u64 = 1_000;
/// Stands for the driver of a parked saga.
const PARKED: &str = "parked";
/// The same, if a restore is the reason.
pub(crate) const RESTORED: &str = "restored";

/// The key and the value with which the index lists a saga.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct IndexEntry {
    pub(crate) key: String,
    pub(crate) value: Bytes,
}

impl Saga {
    /// None if it has ended, or if only a signal or an operator can continue it.
    pub(crate) fn index_entry(&self) -> Option<IndexEntry> {
        let (key, value) = match self.waiting {
            _ if self.has_ended() => return None,
            Some(waiting) => (format!("{DUE}{:015}/{}", waiting.until_ms?, self.id), String::new()),
            None if self.restored => (format!("{DRIVEN}{}", self.id), RESTORED.to_owned()),
            None if self.is_parked() => (format!("{DRIVEN}{}", self.id), PARKED.to_owned()),
            None => {
                (format!("{DRIVEN}{}", self.id), self.driver().map_or(0, |driver| driver.epoch).to_string())
            }
        };
        Some(IndexEntry { key, value: value.into() })
    }

    /// Parks a stored saga without its driver, and adds the changes of its record and of the index to a commit. The
    /// commit fails unless the record still has this revision.
    pub(crate) fn park_in(
        &mut self,
        commit: &mut Commit,
        revision: i64,
        node: &str,
        now_ms: u64,
        why: String,
    ) {
        let due = self.index_entry().filter(|_| self.waiting.is_some());
        // No driver has this epoch, so one that still works on the saga gives it up.
        self.take_over(Driver { node: node.to_owned(), epoch: 0, since_ms: now_ms, after_wait: false });
        self.add_note(now_ms, why.clone());
        self.park(why);
        let key = running_key(&self.id);
        let value = serde_json::to_vec(self).expect("a record is plain data").into();
        commit.conditions.push(Condition { key: key.clone(), revision });
        commit.writes.push(Write::Put { key, value, lease: None });
        commit.writes.extend(due.map(|due| Write::Delete { key: due.key }));
        let parked = self.index_entry();
        commit.writes.extend(parked.map(|entry| Write::Put {
            key: entry.key,
            value: entry.value,
            lease: None,
        }));
    }

    /// Whether this entry is true for the record. Otherwise, the saga has changed since the entry was read.
    pub(crate) fn is_listed_as(&self, entry: &Entry) -> bool {
        self.index_entry().is_some_and(|expected| expected.key == entry.key && expected.value == entry.value)
    }
}

/// The id of the saga that an entry lists.
pub(crate) fn id_of(entry: &Entry) -> &str {
    entry.key.rsplit('/').next().unwrap_or_default()
}

/// The Unix time of an entry below [`DUE`].
pub(crate) fn due_at_ms(entry: &Entry) -> Option<u64> {
    entry.key.strip_prefix(DUE)?.split('/').next()?.parse().ok()
}

/// What an entry means for a driver.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Verdict {
    /// The record names this driver. It may have forgotten the saga, if a commit took effect late.
    Own,
    /// It is the turn of this driver to take it.
    Take,
    /// It needs a driver, and it is the turn of another one.
    Leave,
    /// It is parked, and this driver reports that.
    Parked,
    /// Another driver has it, or reports it.
    Other,
    /// It is due at this time. So are all later entries, or later.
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
    /// The drivers must have been read after an entry below [`DRIVEN`]: its driver has registered before.
    pub(crate) fn verdict(&self, entry: &Entry) -> Verdict {
        let id = id_of(entry);
        let epoch = str::from_utf8(&entry.value).ok().and_then(|text| text.parse().ok());
        let since_ms = match (due_at_ms(entry), epoch) {
            (Some(due_ms), _) if due_ms > self.now_ms => return Verdict::NotDue(due_ms),
            (Some(due_ms), _) => due_ms,
            (None, Some(epoch)) if epoch == self.own => return Verdict::Own,
            (None, Some(epoch)) if self.drivers.contains(&epoch) => return Verdict::Other,
            _ if entry.value == PARKED || entry.value == RESTORED => {
                return if self.is_own(id, 0) { Verdict::Parked } else { Verdict::Other };
            }
            _ => 0,
        };
        if self.is_own(id, (self.now_ms - since_ms) / TURN_MS) { Verdict::Take } else { Verdict::Leave }
    }

    /// Whether this driver has this turn at a name. All versions of this program must agree.
    pub(crate) fn is_own(&self, name: &str, turn: u64) -> bool {
        let hash = name.bytes().fold(0_u32, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
        let rank = (u64::from(hash) + turn).checked_rem(self.drivers.len() as u64);
        rank.is_some_and(|rank| self.drivers[rank as usize] == self.own)
    }
}

#[cfg(test)]
mod tests {
    use super::{Entry, TURN_MS, Turns, Verdict};

    fn verdicts(key: &str, value: &'static str, now_ms: u64) -> [Verdict; 3] {
        let entry = Entry { key: key.to_owned(), value: value.into(), revision: 1 };
        [4, 5, 6].map(|driver| Turns { own: driver, drivers: vec![4, 5, 6], now_ms }.verdict(&entry))
    }

    #[test]
    fn each_driver_gets_a_turn_at_a_saga_that_nobody_takes() {
        for (key, value) in [("sagas/due/000000000009000/a", ""), ("sagas/driven/a", "3")] {
            let takers = [0, 1, 2]
                .map(|turn| verdicts(key, value, 9_000 + turn * TURN_MS).map(|it| it == Verdict::Take));
            assert_eq!(takers, [[false, true, false], [false, false, true], [true, false, false]], "{key}");
        }
    }

    #[test]
    fn other_sagas_are_left_alone() {
        assert_eq!(verdicts("sagas/due/000000000009000/a", "", 8_999), [Verdict::NotDue(9_000); 3]);
        assert_eq!(verdicts("sagas/driven/a", "4", 0), [Verdict::Own, Verdict::Other, Verdict::Other]);
        assert_eq!(
            verdicts("sagas/driven/a", "parked", 0),
            [Verdict::Other, Verdict::Parked, Verdict::Other]
        );
    }
}
