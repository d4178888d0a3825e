//! An executor that passes the numbers in its events on.

use crate::runtime::inbox::{Event, InboxReceiver};
use quorate_types::{GroupId, Time};
use std::time::Duration;

pub struct Executor {
    pub inbox: InboxReceiver,
    pub pass_on: Box<dyn Fn(GroupId) + Send>,
}

/// The model checker does not know the channels of the inbox, so it needs this call around them.
fn allow_switch() {
    shuttle::thread::sleep(Duration::ZERO);
}

impl Executor {
    pub fn run_waiting(&mut self) -> bool {
        let mut events = Vec::new();
        allow_switch();
        self.inbox.take_waiting(&mut events);

        for event in events {
            let Event::OffloadEnded(number) = event else { return false };
            (self.pass_on)(number);
        }
        true
    }

    pub fn is_idle(&self) -> bool {
        allow_switch();
        let is_idle = self.inbox.is_empty();
        allow_switch();
        is_idle
    }

    pub fn next_deadline(&self) -> Time {
        Time(1)
    }

    pub fn update_status(&mut self) {}
}
