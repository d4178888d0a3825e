//! Derives more of a register's version order from assumptions by the user.
//!
//! **Idea.** The values of a register say little about the order of its versions. But the user may
//! know that each key by itself is linearizable or sequentially consistent. Then, if one
//! transaction accesses a key after another, in real time or in the same session, it neither reads
//! nor writes an older version.
//!
//! **Invariant:** if the versions of a key would then form a cycle, the key is reported and the
//! assumptions are not applied to it.
//!
//! Source: Elle's `linearizable-keys?` and `sequential-keys?`.

use super::by_key::ByKey;
use super::infer::{Inference, KeyOrder};
use super::{Kind, TxnId, Txns, Versions};
use crate::history::Outcome;
use rustc_hash::FxHashMap;

/// Properties of the system that the user guarantees. None by default.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Assumptions {
    /// Each register by itself is linearizable. Requires a history with real-time order.
    pub linearizable_keys: bool,
    /// Each register by itself is sequentially consistent.
    pub sequential_keys: bool,
}

/// The access of a transaction to a key: the first version that it used and the last. `None` is the
/// initial version.
#[derive(Clone, Copy)]
struct KeyAccess {
    txn: u32,
    first: Option<u32>,
    last: Option<u32>,
}

impl Assumptions {
    /// Whether there are assumptions that matter for this kind.
    pub fn apply_to(self, kind: Kind) -> bool {
        kind == Kind::RwRegister && (self.linearizable_keys || self.sequential_keys)
    }

    /// Pairs of writers whose versions are ordered if the assumptions are true.
    pub fn pairs(self, txns: &Txns, inference: &Inference, key: u32) -> Vec<(TxnId, TxnId)> {
        let touches = touches(txns, &inference.by_key, &inference.orders[key as usize], key);
        let mut pairs = Vec::new();
        let mut follow = |before: &KeyAccess, after: &KeyAccess| {
            if let (Some(first), Some(second)) = (before.last, after.first)
                && first != second
                && [first, second].iter().all(|txn| inference.is_live[*txn as usize])
            {
                pairs.push((TxnId(first), TxnId(second)));
            }
        };
        if self.sequential_keys {
            let mut sessions: FxHashMap<u32, KeyAccess> = FxHashMap::default();
            for touch in &touches {
                if let Some(before) =
                    sessions.insert(txns.txns[touch.txn as usize].session.0, *touch)
                {
                    follow(&before, touch);
                }
            }
        }
        if self.linearizable_keys {
            in_real_time(txns, &touches, follow);
        }
        pairs.sort_unstable();
        pairs.dedup();
        pairs
    }
}

/// Passes each access with its direct predecessors: those that returned before its call, with no
/// other access in between.
fn in_real_time(
    txns: &Txns,
    touches: &[KeyAccess],
    mut follow: impl FnMut(&KeyAccess, &KeyAccess),
) {
    let from = |touch: &KeyAccess| txns.txns[touch.txn as usize].from;
    let until = |touch: &KeyAccess| txns.txns[touch.txn as usize].until;
    let mut returns: Vec<KeyAccess> = touches.to_vec();
    returns.sort_unstable_by_key(until);
    let mut next = 0;
    let mut frontier: Vec<KeyAccess> = Vec::new();
    for touch in touches {
        while next < returns.len() && until(&returns[next]) < from(touch) {
            let new = returns[next];
            frontier.retain(|old| until(old) >= from(&new));
            frontier.push(new);
            next += 1;
        }
        frontier.iter().for_each(|before| follow(before, touch));
    }
}

/// The committed transactions that access a key, in call order.
fn touches(txns: &Txns, by_key: &ByKey, order: &KeyOrder, key: u32) -> Vec<KeyAccess> {
    let mut touches: FxHashMap<u32, KeyAccess> = FxHashMap::default();
    for (read, source) in by_key.reads(key).iter().zip(&order.sources) {
        let version = source.and_then(|source| source.txn());
        if by_key.is_external(read.mop) && (version.is_some() || source.is_none()) {
            let touch = touches.entry(read.txn).or_insert(KeyAccess {
                txn: read.txn,
                first: version,
                last: version,
            });
            touch.last = version;
        }
    }
    for write in by_key
        .writes(key)
        .iter()
        .filter(|write| txns.txns[write.txn as usize].outcome == Outcome::Ok)
    {
        let own = Some(write.txn);
        touches
            .entry(write.txn)
            .or_insert(KeyAccess { txn: write.txn, first: own, last: own })
            .last = own;
    }
    let mut touches: Vec<KeyAccess> = touches.into_values().collect();
    touches.sort_unstable_by_key(|touch| touch.txn);
    touches
}

/// Writers whose versions form a cycle, if there are any.
pub fn find_cycle(versions: &Versions) -> Option<Vec<TxnId>> {
    let mut after: FxHashMap<TxnId, (u32, Vec<TxnId>)> = FxHashMap::default();
    for (first, second) in &versions.known {
        after.entry(*first).or_default().1.push(*second);
        after.entry(*second).or_default().0 += 1;
    }
    let mut ready: Vec<TxnId> =
        after.iter().filter(|(_, (count, _))| *count == 0).map(|(txn, _)| *txn).collect();
    while let Some(txn) = ready.pop() {
        let (_, next) = after.remove(&txn).expect("each is ready once");
        for second in next {
            let entry = after.get_mut(&second).expect("it waits for this one");
            entry.0 -= 1;
            if entry.0 == 0 {
                ready.push(second);
            }
        }
    }
    // All remaining writers follow a cycle, so going backwards from any of them leads to one.
    let mut before: FxHashMap<TxnId, TxnId> = FxHashMap::default();
    let left = |txn: &TxnId| after.contains_key(txn);
    for (first, second) in
        versions.known.iter().filter(|(first, second)| left(first) && left(second))
    {
        before.insert(*second, *first);
    }
    let mut at = *before.keys().min()?;
    let mut path = Vec::new();
    while !path.contains(&at) {
        path.push(at);
        at = before[&at];
    }
    let start = path.iter().position(|txn| *txn == at).expect("it was met before");
    let mut cycle = path.split_off(start);
    cycle.reverse();
    Some(cycle)
}
