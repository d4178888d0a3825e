//! The connections that wait for the tickets of one state machine.
//!
//! **Idea:** for each ticket, an event loop has one task with one timer. So a commit wakes each
//! thread once, however many of its connections wait.

use crate::clock::Clock;
use quorate_node::{Ticket, TicketOutcome};
use quorate_types::Time;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Handle, Id};
use tokio::sync::{SetOnce, oneshot};

/// The machine ends a late ticket itself within this time, unless it is stuck.
const GRACE: Duration = Duration::from_millis(500);

/// Gets the outcome of a ticket. It is unknown if the machine stops, or is stuck.
pub type Outcome = Arc<SetOnce<TicketOutcome>>;

struct Awaited {
    ticket: Ticket,
    event_loop: Id,
    sender: oneshot::Sender<TicketOutcome>,
    outcome: Outcome,
}

/// The tickets that connections wait for. The machine limits their number.
#[derive(Default)]
pub struct AwaitedTickets(Vec<Awaited>);

impl AwaitedTickets {
    /// The future outcome of `ticket`. Call this in the task of the connection.
    pub fn outcome(&mut self, ticket: Ticket, clock: Clock, deadline: Time) -> Outcome {
        let handle = Handle::current();
        let event_loop = handle.id();
        let is_same =
            |awaited: &&Awaited| awaited.ticket == ticket && awaited.event_loop == event_loop;
        if let Some(awaited) = self.0.iter().rfind(is_same) {
            return awaited.outcome.clone();
        }

        let (sender, receiver) = oneshot::channel();
        let outcome = Outcome::default();
        self.0.push(Awaited { ticket, event_loop, sender, outcome: outcome.clone() });

        let shared = outcome.clone();
        handle.spawn(async move {
            let received =
                tokio::time::timeout_at(clock.instant(deadline + GRACE).into(), receiver).await;
            // Without a result, the machine is stuck or has stopped.
            let ended = received.ok().and_then(Result::ok).unwrap_or(TicketOutcome::Unknown);
            let _ = shared.set(ended);
        });
        outcome
    }

    pub fn end(&mut self, ticket: Ticket, outcome: TicketOutcome) {
        for awaited in self.0.extract_if(.., |awaited| awaited.ticket == ticket) {
            // The task may have given up.
            let _ = awaited.sender.send(outcome);
        }
    }
}
