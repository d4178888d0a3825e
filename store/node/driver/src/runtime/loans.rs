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

/// A loan takes no further input after this time, because its effects wait until it ends.
const TURN: Duration = Duration::from_millis(5);

/// The loans of an executor, and when each one began.
#[derive(Default)]
pub struct Loans(BTreeMap<GroupId, (Time, Receiver<OffloadedShard>)>);

struct Running {
    loan: Mutex<Option<OffloadedShard>>,
    ended: SyncSender<OffloadedShard>,
    inbox: Inbox,
    clock: Clock,
}

impl Task for Running {
    fn run(&self) {
        let mut loan = self.loan.hold().take().expect("it runs once");
        let group = loan.shard().id();
        let mut now = self.clock.now();
        let ends_at = now + TURN;
        while now < ends_at && loan.step(now) {
            now = self.clock.now();
        }
        // The executor may have stopped.
        let _ = self.ended.send(loan);
        self.inbox.complete(Event::LoanEnded(group));
        actors::wake_notified();
    }

    fn on_timer(&self) {}
}

impl Loans {
    /// `inbox` gets [`Event::LoanEnded`].
    pub fn start(&mut self, loan: OffloadedShard, pool: &Arc<Pool>, inbox: Inbox, clock: Clock) {
        let (ended, receiver) = sync_channel(1);
        self.0.insert(loan.shard().id(), (clock.now(), receiver));
        pool.push(Arc::new(Running { loan: Mutex::new(Some(loan)), ended, inbox, clock }));
    }

    /// The loan of a shard if it has ended, and when it began.
    pub fn take_ended(&mut self, group: GroupId) -> Option<(Time, OffloadedShard)> {
        let loan = self.0.get(&group)?.1.try_recv().ok()?;
        Some((self.0.remove(&group)?.0, loan))
    }

    /// Waits for the loan of a shard, if it is lent.
    pub fn recall(&mut self, group: GroupId) -> Option<OffloadedShard> {
        self.0.remove(&group)?.1.recv().ok()
    }
}
