//! The tickets that have not ended. Requests that wait for the same thing share one, so a commit
//! costs the same for one request as for a thousand.

use super::held_responses::{COUNT_MAX, STEPS_MAX};
use crate::machine::ticket::{Ticket, TicketOutcome};
use crate::messages::redis_messages::RedisRequest;
use quorate_redis_data::ShardResponse;
use quorate_types::{LogIndex, Time, bug};
use std::time::Duration;

/// With more tickets, requests take the queue. Each step looks at all of them.
const TICKETS_MAX: usize = 256;
/// A ticket has the deadline of its first request. Those of the others are at most this much later.
const DEADLINES_APART_MAX: Duration = Duration::from_millis(50);

/// What a ticket waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Wait {
    /// That is known when the open entry closes, because it may have no effects.
    OpenEntry,
    /// The commit of the entry with this number, and perhaps a round that confirms that this node
    /// has led.
    For { entry: u64, round: Option<u64> },
}

#[derive(Debug)]
pub(super) struct Issued {
    pub ticket: Ticket,
    /// Reads that have arrived as messages, so that no caller keeps their responses.
    pub reads: Vec<(RedisRequest, ShardResponse)>,
    wait: Wait,
    deadline: Time,
    /// Set if it will never be committed.
    failure: Option<TicketOutcome>,
    requests: usize,
    steps: u64,
}

#[derive(Default, Debug)]
pub(super) struct Tickets {
    issued: Vec<Issued>,
    last: u64,
    /// The sums over `issued`. They bound the memory of the responses.
    requests: usize,
    steps: u64,
}

impl Tickets {
    /// How many requests have a ticket.
    pub fn len(&self) -> usize {
        self.requests
    }

    pub fn has_capacity(&self) -> bool {
        self.issued.len() < TICKETS_MAX && self.requests < COUNT_MAX && self.steps < STEPS_MAX
    }

    /// The ticket for a request that has needed these steps.
    pub fn issue(&mut self, wait: Wait, deadline: Time, steps: u64) -> &mut Issued {
        let fits = |issued: &Issued| {
            let is_near = issued.deadline <= deadline
                && deadline.since(issued.deadline) < DEADLINES_APART_MAX;
            issued.wait == wait && issued.failure.is_none() && is_near
        };
        let position = self.issued.iter().rposition(fits).unwrap_or(self.issued.len());
        if position == self.issued.len() {
            self.last += 1;
            let ticket = Ticket(self.last);
            self.issued.push(Issued {
                ticket,
                reads: Vec::new(),
                wait,
                deadline,
                failure: None,
                requests: 0,
                steps: 0,
            });
        }

        self.requests += 1;
        self.steps += steps;
        let issued = &mut self.issued[position];
        issued.requests += 1;
        issued.steps += steps;
        issued
    }

    pub fn await_open_entry(&self) -> bool {
        self.issued.iter().any(|issued| issued.wait == Wait::OpenEntry && issued.failure.is_none())
    }

    /// The open entry has closed, and its requests wait for this.
    pub fn on_closed(&mut self, wait: Wait) {
        for issued in self.issued.iter_mut().filter(|issued| issued.wait == Wait::OpenEntry) {
            issued.wait = wait;
        }
    }

    /// This entry and all later ones were undone.
    pub fn on_undone(&mut self, first: u64) {
        bug!(TICKET_SURVIVES_UNDO, return);
        self.fail(
            TicketOutcome::Lost,
            |issued| !matches!(issued.wait, Wait::For { entry, .. } if entry < first),
        );
    }

    /// No round will be confirmed any more. Entries can still commit under the next leader.
    pub fn on_leadership_ended(&mut self) {
        bug!(TICKET_REPEATED_EARLY, return self.fail(TicketOutcome::Lost, |_| true));
        self.fail(TicketOutcome::Lost, |issued| {
            matches!(issued.wait, Wait::For { round: Some(_), .. })
        });
    }

    /// Gives up the tickets with a deadline up to this time.
    pub fn give_up(&mut self, upto: Time) {
        self.fail(TicketOutcome::Unknown, |issued| issued.deadline <= upto);
    }

    fn fail(&mut self, outcome: TicketOutcome, has_failed: impl Fn(&Issued) -> bool) {
        for issued in self.issued.iter_mut().filter(|issued| has_failed(issued)) {
            issued.failure.get_or_insert(outcome);
        }
    }

    /// Removes a ticket that has ended. `committed` is the last committed entry of this leader,
    /// `confirmed` the last confirmed round, and `applied` the position in the log.
    pub fn take_ended(
        &mut self,
        committed: u64,
        confirmed: u64,
        applied: LogIndex,
    ) -> Option<(Issued, TicketOutcome)> {
        let is_over = |wait| {
            let Wait::For { entry, round } = wait else { return false };
            let mut is_committed = entry <= committed;
            bug!(TICKET_BEFORE_COMMIT, is_committed = true);
            is_committed && round.is_none_or(|round| round <= confirmed)
        };
        let position = self
            .issued
            .iter()
            .position(|issued| issued.failure.is_some() || is_over(issued.wait))?;

        let issued = self.issued.remove(position);
        self.requests -= issued.requests;
        self.steps -= issued.steps;
        let outcome = issued.failure.unwrap_or(TicketOutcome::Committed(applied));
        Some((issued, outcome))
    }
}
