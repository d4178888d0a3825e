//! Passes half of a shard to a new one, on the same node.
//!
//! The parent stores both halves in one batch, as an *offer*. The machine of the child accepts it
//! like a snapshot: it makes the tables durable before its log begins. A child that has received a
//! snapshot gets no offer.
//!
//! **Invariant:** the tables decide whether there is an offer. The data in memory only saves
//! loading it.
//!
//! Source: ADR 0046.

use super::RedisMachine;
use crate::coverage_points;
use crate::input::Input;
use crate::machine::failure::MachineFailure;
use crate::machine::input::MachineEffect;
use crate::messages::redis_messages::ToGroup;
use quorate_redis_data::Dataset;
use quorate_table::TableError;
use quorate_types::{BUCKETS, GroupId, Lock, LogIndex, Term, Time, bug, layout};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};

/// A split that has happened. Both halves store it, so that a restore knows which shards a moment
/// has.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Split {
    pub parent: usize,
    pub child: usize,
    /// The entry in the log of the parent. The log of the child begins after it.
    pub index: LogIndex,
    pub term: Term,
    /// The wall clock of the leader then.
    pub at_ms: i64,
}

layout! {
    struct Split { parent, child, index, term, at_ms }
}

/// The offered data of a keyspace on this node, by child. Copies share it.
#[derive(Clone, Default)]
pub struct Offers(Arc<Mutex<BTreeMap<GroupId, Offer>>>);

pub(super) struct Offer {
    dataset: Dataset,
    /// Whether this node led the parent.
    has_led: bool,
}

impl Offers {
    pub(super) fn take(&self, child: GroupId) -> Option<Offer> {
        self.0.hold().remove(&child)
    }
}

/// The end of the buckets that splits have left to a replica. The machine sets it before any other
/// thread can read the rows after a split. Copies share one cell.
#[derive(Clone)]
pub struct RangeEnd(Arc<AtomicU16>);

impl Default for RangeEnd {
    fn default() -> RangeEnd {
        RangeEnd(Arc::new(AtomicU16::new(BUCKETS)))
    }
}

impl RangeEnd {
    pub(crate) fn get(&self) -> u16 {
        self.0.load(Ordering::SeqCst)
    }

    pub(super) fn set(&self, end: u16) {
        self.0.store(end, Ordering::SeqCst);
    }
}

impl RedisMachine {
    /// The last applied entry gives the buckets from `at` on to a new shard.
    pub(super) fn split(
        &mut self,
        now: Time,
        at: u8,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(), TableError> {
        coverage_points::SHARD_SPLIT.reach();
        self.store_committed(now, out)?;
        let mut members = self.configuration.clone();
        bug!(CHILD_WITH_OLD_MEMBERS, members = self.stored.configuration.clone());
        let half = self.replica.split_off(now, at, members, out);
        let (stored, rows) = self.replica.stage_half(now, self.configuration.clone());
        let child = self.group.keyspace().shard(at.into());
        let mut offers = self.offers.0.hold();
        if self.engine.split(rows, at, half.shared_pages, half.rows)? {
            offers.insert(child, Offer { dataset: half.dataset, has_led: self.replica.leads() });
            out.push(MachineEffect::ToNode(Input::FromMachine {
                group: child,
                message: ToGroup::Offered,
            }));
        }
        self.stored = stored;
        out.push(MachineEffect::Stored(self.stored()));
        Ok(())
    }

    /// Begins with the state that the parent has offered, if there is one.
    pub(super) fn accept_offer(
        &mut self,
        now: Time,
        out: &mut Vec<MachineEffect>,
    ) -> Result<(), MachineFailure> {
        let Some(tables) = self.engine.accept_offer()? else { return Ok(()) };
        let offer = self.offers.take(self.group);
        let campaigns = offer.as_ref().is_some_and(|offer| offer.has_led);
        self.continue_with(now, tables, offer.map(|offer| offer.dataset), out)?;
        let message = ToGroup::Accepted { at: self.stored.clone(), campaigns };
        out.push(MachineEffect::ToNode(Input::FromMachine { group: self.group, message }));
        Ok(())
    }
}
