//! The [`Monitor`] of this node, for all threads. The first executor runs it.

use crate::clock::Clock;
use crate::observe::meters::Traffic;
use arc_swap::ArcSwap;
use quorate_control::monitor::{Monitor, Options, Protocols};
use quorate_membership::failure_detector::PhiThreshold;
use quorate_node::links::Connection;
use quorate_node::{ClockBounds, Rooms, WallTime};
use quorate_types::{Lock, NodeId, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The longest pause between two attempts to connect.
const CONNECT_TIME: Duration = Duration::from_secs(1);

pub struct PeerMonitor {
    monitor: Mutex<Monitor>,
    /// A copy of those in the monitor, so that writes can read them without the lock.
    rooms: ArcSwap<Rooms>,
    /// Whether they have a full member. Usually, a write reads only this.
    has_full_member: AtomicBool,
    /// Another copy, for the requests with Redis data.
    clock_bounds: ArcSwap<ClockBounds>,
    /// For each executor, the peers to which one of its connections is closed.
    closed: Mutex<BTreeMap<usize, BTreeSet<NodeId>>>,
}

impl PeerMonitor {
    /// `seed` must differ after each start.
    pub fn new(
        me: NodeId,
        now: Time,
        seed: u64,
        phi_threshold: Option<PhiThreshold>,
    ) -> PeerMonitor {
        let options =
            Options { seed, phi_threshold, protocols: Protocols::ALL, connect_time: CONNECT_TIME };
        let monitor = Monitor::new(me, now, options);
        PeerMonitor {
            rooms: ArcSwap::new(monitor.disks().rooms().clone()),
            has_full_member: AtomicBool::new(false),
            clock_bounds: ArcSwap::from_pointee(monitor.clocks().bounds()),
            monitor: Mutex::new(monitor),
            closed: Mutex::default(),
        }
    }

    /// Locks the monitor. `access` must take no other lock.
    pub fn with<T>(&self, access: impl FnOnce(&mut Monitor) -> T) -> T {
        let mut monitor = self.monitor.hold();
        let result = access(&mut monitor);

        let rooms = monitor.disks().rooms();
        if !Arc::ptr_eq(rooms, &self.rooms.load()) {
            self.rooms.store(rooms.clone());
            self.has_full_member.store(rooms.full_member().is_some(), Ordering::Release);
        }
        let bounds = monitor.clocks().bounds();
        if bounds != **self.clock_bounds.load() {
            self.clock_bounds.store(Arc::new(bounds));
        }
        result
    }

    /// Reads the wall clock, and takes no lock.
    #[inline]
    pub fn wall_time(&self, clock: &Clock) -> WallTime {
        self.clock_bounds.load().time(clock.now(), clock.unix())
    }

    /// The room of all members. `None` while none is full, so that every shard may grow.
    #[inline]
    pub fn rooms(&self) -> Option<Arc<Rooms>> {
        self.has_full_member.load(Ordering::Acquire).then(|| self.rooms.load_full())
    }

    /// The room of all members, also while none is full.
    pub fn all_rooms(&self) -> Arc<Rooms> {
        self.rooms.load_full()
    }

    /// Sets the peers to which a connection of this executor is closed.
    pub fn set_closed(&self, executor: usize, peers: BTreeSet<NodeId>) {
        self.closed.hold().insert(executor, peers);
    }

    /// The state of the connection to each of these peers. It is open only if that of every
    /// executor is.
    pub fn connections(
        &self,
        peers: impl Iterator<Item = NodeId>,
        traffic: &Traffic,
    ) -> BTreeMap<NodeId, Connection> {
        let closed: BTreeSet<NodeId> = self.closed.hold().values().flatten().copied().collect();
        let connection = |id| {
            let round_trip = match traffic.with(id).round_trip_us.load(Ordering::Relaxed) {
                0 => Duration::MAX,
                us => Duration::from_micros(us),
            };
            (id, Connection { is_open: !closed.contains(&id), round_trip })
        };
        peers.map(connection).collect()
    }
}
