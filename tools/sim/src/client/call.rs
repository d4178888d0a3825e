//! The state of one call: which request comes next, and how the call ends.
//!
//! **Problem:** a call can need several requests, and each can succeed, fail, or have an unknown
//! result. **Idea:** a small state machine per call handles one result after another.
//! **Invariant:** a call that may have had an effect never appears as failed in the history.

use super::command;
use super::command::{SeenList, Unreadable};
use super::redis;
use super::request::Response;
use super::state::{ClientMemory, End, Next, Request, Why, mops, value_of};
use crate::scenario::{ApiCall, Keyspace};
use crate::trace::CallOutcome;
use quorate_check::history::Value;
use quorate_kv::{Command, Outcome, View};
use quorate_types::Revision;
use std::collections::BTreeMap;
use std::time::Duration;

/// The pending request of a call.
#[derive(Debug)]
pub(super) enum Step {
    /// A read, the only or first request.
    Read,
    /// The only request, a write.
    Write,
    /// The write of a transaction, with the lists that it has read.
    Append(BTreeMap<u64, SeenList>),
    /// The write of an increment, with the value that it has read.
    Count(i64),
    /// Creates a lease, for a key or a lock.
    Grant,
    /// Attaches a key to the lease.
    PutOnLease,
    /// Acquires the lock.
    Take,
    /// Revokes the lease, because the lock was taken.
    GiveUp,
    Redis(redis::Step),
}

/// The first request of a call. Watch calls use streams instead of requests.
pub(super) fn begin(call: &ApiCall, knows: &ClientMemory) -> (Step, Next) {
    if knows.keyspace != Keyspace::Default && call.changed_member().is_none() {
        let (step, next) = redis::begin(call, knows);
        return (Step::Redis(step), next);
    }

    let command = match call {
        ApiCall::Get { .. } | ApiCall::Transact { .. } | ApiCall::Increment { .. } => {
            return (Step::Read, Next::Send(Request::Read(Duration::ZERO)));
        }
        ApiCall::GetLocal { .. } => return (Step::Read, Next::Send(Request::LocalRead)),
        ApiCall::GetRecent { max_staleness_ms, .. } => {
            let max_staleness = Duration::from_millis(*max_staleness_ms);
            return (Step::Read, Next::Send(Request::Read(max_staleness)));
        }
        ApiCall::Grant { lease, ttl_s } | ApiCall::Lock { lease, ttl_s, .. } => {
            return (
                Step::Grant,
                Next::Send(Request::Write(command::grant(*lease, *ttl_s).into())),
            );
        }

        ApiCall::Watch { .. } | ApiCall::WatchProgress => unreachable!("watch calls use a stream"),
        ApiCall::PutFor { .. }
        | ApiCall::Count { .. }
        | ApiCall::PipelineIncrements { .. }
        | ApiCall::Push { .. }
        | ApiCall::Pop { .. }
        | ApiCall::AwaitPop { .. }
        | ApiCall::Score { .. }
        | ApiCall::IncrementScore { .. }
        | ApiCall::RemovePlayer { .. }
        | ApiCall::Rank { .. }
        | ApiCall::Top { .. }
        | ApiCall::Transfer { .. }
        | ApiCall::Balances
        | ApiCall::ClearAccounts => unreachable!("only Redis keyspaces support these calls"),

        ApiCall::Put { key, value } => Ok(command::put_register(*key, *value, knows.value_bytes)),
        ApiCall::CompareAndSet { key, from, to } => {
            Ok(command::compare_and_set(*key, *from, *to, knows.value_bytes))
        }
        ApiCall::Delete { key, end } => Ok(command::delete_registers(*key, *end)),
        ApiCall::Renew { lease } => {
            Ok(Command::LeaseRenew { ids: vec![command::lease_id(*lease)] })
        }
        ApiCall::Revoke { lease } => Ok(Command::LeaseRevoke { id: command::lease_id(*lease) }),
        ApiCall::Unlock { lock } => match knows.tokens.get(lock) {
            Some(token) => Ok(command::give_lock_back(*lock, *token)),
            None => Err("the client does not hold this lock"),
        },
        ApiCall::AddMember { member } => Ok(command::add_member(*member)),
        ApiCall::AddLearner { member } => Ok(command::add_learner(*member)),
        ApiCall::Promote { member } => Ok(command::promote(*member)),
        ApiCall::RemoveMember { member } => Ok(command::remove_member(*member)),
        ApiCall::Compact { keep } => match knows.revision.saturating_sub_unsigned(*keep) {
            1.. => Ok(Command::Compact {
                revision: Revision(knows.revision.saturating_sub_unsigned(*keep)),
            }),
            _ => Err("there is nothing to compact"),
        },
    };

    match command {
        Ok(command) => (Step::Write, Next::Send(Request::Write(command.into()))),
        Err(description) => (Step::Write, Next::End(End::failed(Why::Message(description)))),
    }
}

impl Step {
    /// Handles the response to a request of `call`.
    pub(super) fn on_response(
        &mut self,
        call: &ApiCall,
        response: Response,
        knows: &mut ClientMemory,
    ) -> Next {
        match response {
            Response::Written(reply) => {
                knows.learn(reply.revision);
                match reply.outcome {
                    Ok(outcome) => self.on_done(call, &outcome, reply.revision, knows),
                    Err(refusal) => {
                        Next::End(self.on_not_done(call, false, Why::Refused(refusal), knows))
                    }
                }
            }
            Response::Readable(view) => {
                knows.learn(view.revision());
                let failed =
                    |_: Unreadable| Next::End(End::failed(Why::Message("the view cannot be read")));
                self.on_view(call, &view).unwrap_or_else(failed)
            }
            Response::Redis(response) => {
                let Step::Redis(step) = self else {
                    unreachable!("only Redis requests have this response")
                };
                step.on_response(call, response, knows)
            }
            Response::Failed(failure) => Next::End(self.on_not_done(
                call,
                failure.may_be_done(),
                Why::Failed(failure),
                knows,
            )),
            Response::Gone { sent } => {
                let description =
                    if sent { "the node stopped during the request" } else { "the node is down" };
                Next::End(self.on_not_done(call, sent, Why::Message(description), knows))
            }
        }
    }

    /// The result of a call whose request failed or has no known result.
    pub(super) fn on_not_done(
        &self,
        call: &ApiCall,
        may_be_done: bool,
        why: Why,
        knows: &mut ClientMemory,
    ) -> End {
        match (self, call) {
            (Step::Read, _) => End::failed(why),
            (_, ApiCall::Get { .. } | ApiCall::Count { .. }) => End::failed(why),
            (Step::Redis(redis::Step::Watch | redis::Step::Compare(_)), _) => End::failed(why),
            // Whatever happened to the lease, the lock was taken or never requested.
            (Step::GiveUp, _) => End::mismatch("the lock is taken"),
            (Step::Grant, ApiCall::Lock { .. }) if may_be_done => {
                End { outcome: CallOutcome::Unknown, ..End::failed(why) }
            }
            (Step::Take, ApiCall::Lock { lock, .. }) if may_be_done => {
                // If the client has the lock now, it does not know the token. The previous token is
                // no longer valid.
                knows.tokens.remove(lock);
                End::unknown(why)
            }
            _ if may_be_done => End::unknown(why),
            _ => End::failed(why),
        }
    }

    fn on_view(&mut self, call: &ApiCall, view: &View) -> Result<Next, Unreadable> {
        let end = match call {
            ApiCall::Get { key } | ApiCall::GetLocal { key } | ApiCall::GetRecent { key, .. } => {
                let found = command::register_in(view, *key)?;
                let value =
                    found.map_or(Value::Nil, |value| value_of(&String::from_utf8_lossy(&value)));
                End { seen_at: view.revision(), ..End::done(value) }
            }
            ApiCall::Transact { reads, appends } => {
                let lists = reads.iter().copied().chain(appends.iter().map(|(list, _)| *list));
                let seen = command::lists_in(view, lists)?;
                if !appends.is_empty() {
                    let command = command::append(&seen, appends);
                    *self = Step::Append(seen);
                    return Ok(Next::Send(Request::Write(command.into())));
                }
                End::done(mops(reads, appends, Some(&seen)))
            }
            ApiCall::Increment { counter } => {
                let (count, seen) = command::counter_in(view, *counter)?;
                *self = Step::Count(count);
                return Ok(Next::Send(Request::Write(command::increment(*counter, seen).into())));
            }
            _ => unreachable!("only reads receive a view"),
        };
        Ok(Next::End(end))
    }

    fn on_done(
        &mut self,
        call: &ApiCall,
        outcome: &Outcome,
        revision: Revision,
        knows: &mut ClientMemory,
    ) -> Next {
        let held = matches!(outcome, Outcome::Txn(response) if response.succeeded);

        let end = match (&*self, call) {
            (Step::Grant, ApiCall::Lock { lock, lease, .. }) => {
                *self = Step::Take;
                return Next::Send(Request::Write(command::take_lock(*lock, *lease).into()));
            }
            (Step::Grant, ApiCall::Grant { lease, .. }) => {
                *self = Step::PutOnLease;
                return Next::Send(Request::Write(command::put_on_lease(*lease).into()));
            }
            (Step::Take, ApiCall::Lock { lock, .. }) if held => {
                knows.tokens.insert(*lock, revision);
                End::done(Value::Int(revision.0))
            }
            (Step::Take, ApiCall::Lock { lease, .. }) => {
                *self = Step::GiveUp;
                let id = command::lease_id(*lease);
                return Next::Send(Request::Write(Command::LeaseRevoke { id }.into()));
            }
            (Step::GiveUp, _) => End::mismatch("the lock is taken"),

            (Step::Append(seen), ApiCall::Transact { reads, appends }) if held => {
                End::done(mops(reads, appends, Some(seen)))
            }
            (Step::Count(count), _) if held => End::done(Value::Int(count + 1)),
            (Step::Append(_) | Step::Count(_), _) => {
                End::failed(Why::Message("the data has changed since it was read"))
            }

            (_, ApiCall::Unlock { lock }) => {
                knows.tokens.remove(lock);
                if held { End::done(Value::Nil) } else { End::mismatch("the lock was lost") }
            }
            (_, ApiCall::CompareAndSet { .. }) if !held => {
                End::mismatch("the register has another value")
            }
            (_, ApiCall::Renew { .. })
                if *outcome == (Outcome::LeaseRenewed { ttls_s: vec![None] }) =>
            {
                End::failed(Why::Message("there is no such lease"))
            }
            _ => End::done(Value::Nil),
        };
        Next::End(end)
    }
}
