//! Runs replicas without a leader on threads of the [pool](crate::runtime::pool), if several
//! keyspaces share their executor.

use crate::clock::Clock;
use crate::runtime::actors;
use crate::runtime::inbox::{Event, Inbox};
use crate::runtime::pool::{Pool, Task};
use quorate_node::OffloadedShard;
use quorate_types::{GroupId, Lock, Time};
use std::collections::BTreeMap;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// An offloaded shard takes no further input after this time, because its effects wait until it
/// returns to its executor.
const RUN_TIME_MAX: Duration = Duration::from_millis(5);

/// The shards of an executor that run in the pool, and since when.
#[derive(Default)]
pub struct OffloadedShards(BTreeMap<GroupId, (Time, Receiver<OffloadedShard>)>);

struct Running {
    offloaded: Mutex<Option<OffloadedShard>>,
    ended: SyncSender<OffloadedShard>,
    inbox: Inbox,
    clock: Clock,
}

impl Task for Running {
    fn run(&self) {
        let mut offloaded = self.offloaded.hold().take().expect("it runs once");
        let group = offloaded.shard().id();
        let mut now = self.clock.now();
        let ends_at = now + RUN_TIME_MAX;
        while now < ends_at && offloaded.step(now) {
            now = self.clock.now();
        }
        // The executor may have stopped.
        let _ = self.ended.send(offloaded);
        self.inbox.complete(Event::OffloadEnded(group));
        actors::wake_notified();
    }

    fn on_timer(&self) {}
}

impl OffloadedShards {
    /// `inbox` gets [`Event::OffloadEnded`].
    pub fn start(
        &mut self,
        offloaded: OffloadedShard,
        pool: &Arc<Pool>,
        inbox: Inbox,
        clock: Clock,
    ) {
        let (ended, receiver) = sync_channel(1);
        self.0.insert(offloaded.shard().id(), (clock.now(), receiver));
        pool.push(Arc::new(Running {
            offloaded: Mutex::new(Some(offloaded)),
            ended,
            inbox,
            clock,
        }));
    }

    /// The shard if the pool is done with it, and when it was offloaded.
    pub fn take_ended(&mut self, group: GroupId) -> Option<(Time, OffloadedShard)> {
        let offloaded = self.0.get(&group)?.1.try_recv().ok()?;
        Some((self.0.remove(&group)?.0, offloaded))
    }

    /// Waits until the pool is done with the shard. `None` if it is not offloaded.
    pub fn recall(&mut self, group: GroupId) -> Option<OffloadedShard> {
        self.0.remove(&group)?.1.recv().ok()
    }
}
