//! The responses of executed requests that must not leave yet.
//!
//! The response to a request from the queue is held here. A caller that has executed its request
//! inline keeps the response itself, with a ticket.
//!
//! **Invariant:** both kinds have the same fate. They wait for the entry that their requests have
//! joined, and an undo or the end of the leadership reaches both.

use super::held_responses::{Condition, HeldResponse, HeldResponses};
use super::tickets::{Issued, Tickets, Wait};
use crate::machine::ticket::TicketOutcome;
use crate::messages::redis_messages::{Origin, RedisRequest};
use quorate_redis_data::ShardResponse;
use quorate_redis_data::pubsub::Message;
use quorate_types::{LogIndex, Term, Time};

#[derive(Default)]
pub(super) struct Responses {
    held: HeldResponses,
    tickets: Tickets,
}

impl Responses {
    pub fn len(&self) -> usize {
        self.held.len() + self.tickets.len()
    }

    pub fn is_empty(&self) -> bool {
        self.held.is_empty() && self.tickets.len() == 0
    }

    /// Whether the responses of another batch can be held.
    pub fn can_hold(&self) -> bool {
        self.held.has_capacity()
    }

    pub fn can_issue_ticket(&self) -> bool {
        self.tickets.has_capacity()
    }

    /// The ticket for a request that has needed these steps.
    pub fn issue_ticket(&mut self, wait: Wait, deadline: Time, steps: u64) -> &mut Issued {
        self.tickets.issue(wait, deadline, steps)
    }

    /// Whether a ticket waits for the open entry.
    pub fn await_open_entry(&self) -> bool {
        self.tickets.await_open_entry()
    }

    /// A batch of `term` has ended after these `steps`. Its responses, its published messages and
    /// its tickets all wait `until` the same condition holds.
    pub fn hold(
        &mut self,
        responses: Vec<(RedisRequest, ShardResponse)>,
        messages: Vec<Message>,
        until: Condition,
        term: Term,
        steps: u64,
    ) {
        self.tickets.on_closed(Wait::For { entry: until.after, round: until.round });
        self.held.hold(responses, messages, until, Some(term));
        self.held.note_steps(steps);
    }

    /// The next messages that can leave. `committed` is the last committed entry of this leader,
    /// and `confirmed` the last confirmed round.
    pub fn take_messages(&mut self, committed: u64, confirmed: u64) -> Option<Vec<Message>> {
        self.held.take_messages(committed, confirmed)
    }

    /// The next response that can leave.
    pub fn take_response(&mut self, committed: u64, confirmed: u64) -> Option<HeldResponse> {
        self.held.take_response(committed, confirmed)
    }

    /// The next ticket that has ended. `applied` is the position in the log.
    pub fn take_ticket(
        &mut self,
        committed: u64,
        confirmed: u64,
        applied: LogIndex,
    ) -> Option<(Issued, TicketOutcome)> {
        self.tickets.take_ended(committed, confirmed, applied)
    }

    /// As [`HeldResponses::cancel`].
    pub fn cancel(&mut self, origin: Origin) -> bool {
        self.held.cancel(origin)
    }

    /// This entry and all later ones are undone. Returns the requests of the held responses that
    /// show their effects.
    pub fn on_undone(&mut self, first: u64) -> impl Iterator<Item = RedisRequest> + use<> {
        self.tickets.on_undone(first);
        self.held.take_from(first)
    }

    /// The effects of the next entry are undone before it was proposed. No response of its batch is
    /// held yet.
    pub fn on_unproposed(&mut self, next: u64) {
        self.tickets.on_undone(next);
    }

    /// No round will be confirmed any more. Returns the requests whose held responses wait for one.
    pub fn on_leadership_ended(&mut self) -> impl Iterator<Item = RedisRequest> + use<> {
        self.tickets.on_leadership_ended();
        self.held.take_unconfirmed()
    }

    /// Gives up the tickets with a deadline up to this time.
    pub fn give_up_tickets(&mut self, upto: Time) {
        self.tickets.give_up(upto);
    }

    /// Removes all held responses, and returns their requests.
    pub fn take_held(&mut self) -> impl Iterator<Item = RedisRequest> + use<> {
        self.held.take_all()
    }

    /// Drops the held responses to requests for which `keep` is false.
    pub fn retain_held(&mut self, keep: impl FnMut(&RedisRequest) -> bool) {
        self.held.retain(keep);
    }

    /// Checks the invariants in O(n), for tests and the simulator.
    pub fn check_invariants(&self) {
        self.held.check_invariants();
    }
}
