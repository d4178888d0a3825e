//! The open calls of one attempt.
//!
//! **Invariant:** a call that changes data is sent again only if nothing was done for it.

use super::stop::Stop;
use crate::interface::{CallId, Effect, Outcome, Work};
use quorate_redis_data::transfer::TransferResponse;
use quorate_types::{RequestFailure, Time};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// The pause before a call is sent again. It doubles with each failure, up to a limit.
const PAUSE: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// The attempt ends if a call has no result after this time, whatever the driver does.
const PATIENCE: Duration = Duration::from_secs(15);

struct OpenCall {
    /// Says which part of the runner waits for it.
    tag: usize,
    work: Work,
    begun_at: Time,
    pause: Duration,
    /// When it is sent again; `None` while it is on its way.
    due_at: Option<Time>,
    failure: RequestFailure,
}

#[derive(Default)]
pub(super) struct Calls {
    open: BTreeMap<CallId, OpenCall>,
    done: VecDeque<(usize, Outcome)>,
    is_in_doubt: bool,
}

impl Work {
    fn can_repeat(&self) -> bool {
        match self {
            Work::Survey | Work::View { .. } => true,
            Work::Transfer { request, .. } => request.can_repeat(),
            Work::Write { command, .. } => matches!(**command, quorate_kv::Command::Merge { .. }),
        }
    }

    fn receiver(&self) -> String {
        match self {
            Work::Survey => "the other members".to_owned(),
            Work::Transfer { shard, .. } => {
                format!(
                    "shard {} of the keyspace with the id {}",
                    shard.number(),
                    shard.keyspace().0
                )
            }
            Work::View { keyspace } | Work::Write { keyspace, .. } => {
                format!("the keyspace with the id {}", keyspace.0)
            }
        }
    }
}

impl Calls {
    pub fn send(&mut self, now: Time, call: CallId, tag: usize, work: Work, out: &mut Vec<Effect>) {
        out.push(Effect::Call { call, work: work.clone() });
        let failure = RequestFailure::NotApplied;
        self.open.insert(
            call,
            OpenCall { tag, work, begun_at: now, pause: PAUSE, due_at: None, failure },
        );
    }

    pub fn contains(&self, call: CallId) -> bool {
        self.open.contains_key(&call)
    }

    /// Whether all calls have ended, and their results were taken.
    pub fn is_idle(&self) -> bool {
        self.open.is_empty() && self.done.is_empty()
    }

    /// The oldest result, with its tag.
    pub fn take(&mut self) -> Option<(usize, Outcome)> {
        self.done.pop_front()
    }

    pub fn next_deadline(&self) -> Option<Time> {
        self.open.values().filter_map(|call| call.due_at).min()
    }

    pub fn on_done(&mut self, now: Time, id: CallId, outcome: Result<Outcome, RequestFailure>) {
        let Some(mut call) = self.open.remove(&id) else { return };
        let can_repeat = call.work.can_repeat();
        match outcome {
            Ok(Outcome::Transfer(TransferResponse::NotYet)) => {}
            Ok(outcome) => return self.done.push_back((call.tag, outcome)),
            Err(failure) if failure.may_be_done() && !can_repeat => return self.is_in_doubt = true,
            Err(failure) => call.failure = failure,
        }
        call.due_at = Some(now + call.pause);
        call.pause = (2 * call.pause).min(PAUSE_MAX);
        self.open.insert(id, call);
    }

    /// Sends the calls that are due again.
    ///
    /// # Errors
    /// [`Stop::Again`] if the outcome of a write is unknown, or a call has taken too long.
    pub fn poll(&mut self, now: Time, out: &mut Vec<Effect>) -> Result<(), Stop> {
        if self.is_in_doubt {
            return Err(Stop::Again("a write has timed out".to_owned()));
        }
        for (id, call) in &mut self.open {
            if now.since(call.begun_at) >= PATIENCE {
                return Err(Stop::Again(format!(
                    "no response from {}: {}",
                    call.work.receiver(),
                    call.failure
                )));
            } else if call.due_at.take_if(|due_at| *due_at <= now).is_some() {
                out.push(Effect::Call { call: *id, work: call.work.clone() });
            }
        }
        Ok(())
    }
}
