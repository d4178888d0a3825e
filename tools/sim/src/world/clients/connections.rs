//! A running node's state for the clients of the default keyspace: collected requests and watch
//! streams.

use crate::world::MS;
use crate::world::environment::event::{Incarnation, Local};
use crate::world::environment::timeline::Timeline;
use crate::world::environment::timing_seed::Topic;
use quorate_kv::watch::{StreamId, WatchMessage};
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_node::{Input, ReadRequest, WriteRequest};
use quorate_types::Time;
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum time for which requests are collected before a step.
const ROUND_MAX_NS: u64 = 20 * MS;
/// Under overload, the client of 1 of this many writes leaves.
const LEAVE_CHANCE: u64 = 4;

pub struct Connections {
    owner: Incarnation,
    /// The requests for the next step of the node.
    round: (Vec<WriteRequest>, Vec<ReadRequest>),
    /// The watch stream of each client, and the earliest time for its next message.
    streams: BTreeMap<u64, (StreamId, Time)>,
    last_stream: u64,
}

impl Connections {
    #[must_use]
    pub fn new(owner: Incarnation) -> Connections {
        Connections { owner, round: Default::default(), streams: BTreeMap::new(), last_stream: 0 }
    }

    pub fn add_write(&mut self, write: WriteRequest, timeline: &mut Timeline) {
        self.round.0.push(write);
        self.schedule_round(timeline);
    }

    /// Lets some clients leave before the timeout of their write.
    pub fn plan_leave(&self, request: u64, timeout: Duration, timeline: &mut Timeline) {
        let mut rng = timeline.decide(Topic::Client, self.owner.node);
        if rng.chance(1, LEAVE_CHANCE) {
            let wait = rng.below(timeout.as_nanos() as u64 + 1);
            timeline.schedule_local(self.owner, wait, Local::Abandon { request });
        }
    }

    pub fn add_read(&mut self, read: ReadRequest, timeline: &mut Timeline) {
        self.round.1.push(read);
        self.schedule_round(timeline);
    }

    /// The first request of a round sets its time. Later ones join it, as in the executor.
    fn schedule_round(&self, timeline: &mut Timeline) {
        if self.round.0.len() + self.round.1.len() == 1 {
            let mut rng = timeline.decide(Topic::Round, self.owner.node);
            let wait = if rng.chance(1, 4) { rng.below(ROUND_MAX_NS) } else { 0 };
            timeline.schedule_local(self.owner, wait, Local::Round);
        }
    }

    /// Removes the collected requests, and returns them as an input for the node.
    pub fn take_round(&mut self) -> Input {
        let (writes, reads) = std::mem::take(&mut self.round);
        Input::Requests { group: DEFAULT_GROUP, writes, reads }
    }

    /// The clients that have a watch stream.
    #[must_use]
    pub fn watchers(&self) -> Vec<u64> {
        self.streams.keys().copied().collect()
    }

    #[must_use]
    pub fn stream_of(&self, client: u64) -> Option<StreamId> {
        Some(self.streams.get(&client)?.0)
    }

    pub fn open_stream(&mut self, client: u64, now: Time) -> StreamId {
        self.last_stream += 1;
        self.streams.insert(client, (StreamId(self.last_stream), now));
        StreamId(self.last_stream)
    }

    pub fn close_stream(&mut self, client: u64) {
        self.streams.remove(&client);
    }

    /// Sends a message to the client of a watch stream. Clients read in order, and sometimes
    /// slowly.
    pub fn send(&mut self, stream: StreamId, message: WatchMessage, timeline: &mut Timeline) {
        let mut rng = timeline.decide(Topic::Watcher, self.owner.node);
        let slow = if rng.chance(1, 16) { rng.below(300 * MS) } else { 0 };
        let at = Time(timeline.now().0 + rng.below(2 * MS) + slow);
        if let Some((&client, (_, reads_at))) =
            self.streams.iter_mut().find(|(_, (id, _))| *id == stream)
        {
            *reads_at = at.max(*reads_at);
            timeline.schedule_local_at(
                self.owner,
                *reads_at,
                Local::Watched { client, stream, message },
            );
        }
    }
}
