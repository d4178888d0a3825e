//! Brings one page of a command to the shards of a hidden keyspace.

use super::calls::Calls;
use super::keys::check_pairs;
use super::loader::{differs, refused};
use super::stop::Stop;
use crate::interface::{CallId, Effect, Outcome, Work};
use quorate_kv::KeyValue;
use quorate_redis_data::transfer::TransferResponse;
use quorate_types::{RequestFailure, Time};

/// Its effects are all [`Effect::Call`]. Their ids count from 0.
pub struct Delivery {
    unsent: Vec<Work>,
    /// What a view must have.
    expected: Vec<KeyValue>,
    calls: Calls,
}

impl Delivery {
    pub(super) fn new(unsent: Vec<Work>, expected: Vec<KeyValue>) -> Delivery {
        Delivery { unsent, expected, calls: Calls::default() }
    }

    /// When [`Delivery::advance`] is due, if no call ends before.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        self.calls.next_deadline()
    }

    pub fn on_done(&mut self, now: Time, call: CallId, outcome: Result<Outcome, RequestFailure>) {
        self.calls.on_done(now, call, outcome);
    }

    /// Returns whether the page is stored and checked.
    ///
    /// # Errors
    /// Why the attempt must end. A part of the page may be stored.
    pub fn advance(&mut self, now: Time, out: &mut Vec<Effect>) -> Result<bool, Stop> {
        for (number, work) in (0..).zip(self.unsent.drain(..)) {
            self.calls.send(now, CallId(number), 0, work, out);
        }
        self.calls.poll(now, out)?;
        while let Some((_, outcome)) = self.calls.take() {
            match outcome {
                Outcome::Transfer(TransferResponse::Loaded) | Outcome::Written(Ok(())) => {}
                Outcome::Transfer(TransferResponse::Different(key)) => return Err(differs(&key)),
                Outcome::Transfer(TransferResponse::Refused(reason))
                | Outcome::Written(Err(reason)) => {
                    return Err(refused(&reason));
                }
                Outcome::View(view) => check_pairs(&view, &self.expected)?,
                other => unreachable!("{other:?} is the response to another request"),
            }
        }
        Ok(self.calls.is_idle())
    }
}
