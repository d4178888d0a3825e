//! A member with its clock and its disk.

use super::Event;
use crate::protocols::{Command, Core, Position};
use crate::world::devices::clock::HostClock;
use quorate_consensus::raft::Role;
use quorate_types::{NodeId, Rng, Time};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub struct Host<C: Core> {
    pub id: NodeId,
    pub clock: HostClock,
    /// The member, while it is up.
    pub core: Option<C>,
    /// Counts the starts.
    pub incarnation: u64,
    pub disk: Disk<C>,
    /// The last position that it has applied since it started.
    pub applied: Position,
    /// The commands that clients have requested from it since it started.
    pub requested: BTreeSet<Command>,
    /// The events that wait until the member resumes. `Some` while it is paused.
    pub held: Option<Vec<Event<C::Message>>>,
    pub tick_at: Option<Time>,
    /// The member stops after this many more effects. With true, because of a power failure.
    pub crash_after: Option<(u64, bool)>,
    /// Its role and the number of its leadership after its last step.
    pub role: Option<(Role, u64)>,
    /// The member does not start, because its disk is damaged.
    pub has_refused: bool,
}

impl<C: Core> Host<C> {
    #[must_use]
    pub fn new(id: NodeId, clock: HostClock) -> Self {
        Host {
            id,
            clock,
            core: None,
            incarnation: 0,
            disk: Disk::default(),
            applied: 0,
            requested: BTreeSet::new(),
            held: None,
            tick_at: None,
            crash_after: None,
            role: None,
            has_refused: false,
        }
    }

    /// The number with which it leads, if it does.
    #[must_use]
    pub fn led(&self) -> Option<u64> {
        self.role.filter(|(role, _)| *role == Role::Leader).map(|(_, number)| number)
    }

    /// Stops the member. In a power failure, some of its records that are not durable are lost.
    pub fn stop(&mut self, power: bool, rng: &mut Rng) {
        self.core = None;
        self.held = None;
        self.requested.clear();
        self.tick_at = None;
        self.crash_after = None;
        self.applied = 0;
        self.role = None;
        self.disk.stop(power, rng);
    }
}

/// The records of a member, in order.
pub struct Disk<C: Core> {
    records: Vec<C::Record>,
    /// This many records are durable.
    durable: usize,
    /// Writes that are not durable: the number of records with them, and what to send afterwards.
    writes: VecDeque<Write<C>>,
    /// The number of writes that the running sync covers; 0 if there is none.
    syncing: usize,
    /// The extra duration of a sync in microseconds, by fault.
    pub slow_us: BTreeMap<usize, u64>,
    /// Whether a record is lost or unreadable. Then the member must not start.
    pub is_damaged: bool,
}

type Write<C> = (usize, Vec<(NodeId, <C as Core>::Message)>);

impl<C: Core> Default for Disk<C> {
    fn default() -> Self {
        Disk {
            records: Vec::new(),
            durable: 0,
            writes: VecDeque::new(),
            syncing: 0,
            slow_us: BTreeMap::new(),
            is_damaged: false,
        }
    }
}

impl<C: Core> Disk<C> {
    #[must_use]
    pub fn records(&self) -> Vec<C::Record> {
        self.records.clone()
    }

    pub fn write(&mut self, records: Vec<C::Record>, then: Vec<(NodeId, C::Message)>) {
        self.records.extend(records);
        self.writes.push_back((self.records.len(), then));
    }

    /// Starts a sync for everything that was written, unless one is running or nothing was written.
    /// Returns whether it does.
    pub fn begin_sync(&mut self) -> bool {
        let begins = self.syncing == 0 && !self.writes.is_empty();
        if begins {
            self.syncing = self.writes.len();
        }
        begins
    }

    /// The sync has ended. Returns what can be sent now.
    pub fn end_sync(&mut self) -> Vec<(NodeId, C::Message)> {
        let done: Vec<Write<C>> = self.writes.drain(..self.syncing).collect();
        self.syncing = 0;
        self.durable = done.last().map_or(self.durable, |(durable, _)| *durable);
        done.into_iter().flat_map(|(_, then)| then).collect()
    }

    fn stop(&mut self, power: bool, rng: &mut Rng) {
        if power {
            let kept = rng.between(self.durable as u64, self.records.len() as u64);
            quorate_types::reach!("sim: a power failure destroyed a record", if kept < self.records.len() as u64);
            self.records.truncate(kept as usize);
        }
        self.durable = self.records.len();
        self.writes.clear();
        self.syncing = 0;
    }

    /// Makes a record unreadable, or all of them.
    pub fn damage(&mut self, everything: bool, rng: &mut Rng) {
        if everything {
            self.records.clear();
        } else if !self.records.is_empty() {
            let at = rng.below(self.records.len() as u64) as usize;
            self.records.remove(at);
        }
        self.durable = self.records.len();
        self.is_damaged = true;
    }
}
