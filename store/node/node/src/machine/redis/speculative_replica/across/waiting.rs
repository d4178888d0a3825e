//! Lets requests wait until a transaction across parts is finished, because it has locked their keys.

use super::steps::Step;
use crate::machine::input::MachineEffect;
use crate::machine::redis::speculative_replica::SpeculativeReplica;
use crate::machine::redis::speculative_replica::execution::Batch;
use crate::marks;
use crate::redis_messages::RedisRequest;
use quorate_redis_data::{Command, OptimisticRequest, PartRequest, Request, Response, UnixMs, Watched};
use quorate_resp::Reply;
use quorate_types::{Bytes, RequestFailure, bug};

/// What a request does with keys.
struct Uses<'a> {
    /// Databases and keys whose versions it needs.
    watched: Vec<(u16, &'a Bytes)>,
    commands: &'a [Command],
}

fn uses<'a>(body: &'a Request, own_step: Option<&'a Step>) -> Uses<'a> {
    let of = |watched: &'a [Watched], commands: &'a [Command]| {
        let watched = watched.iter().map(|watched| (watched.database, &watched.key)).collect();
        Uses { watched, commands }
    };
    match body {
        Request::Commands(commands) | Request::Optimistic(OptimisticRequest::DryRun { commands, .. }) => {
            of(&[], commands)
        }
        Request::Optimistic(OptimisticRequest::Read { watched, .. }) => of(watched, &[]),
        Request::Transaction { watched, commands }
        | Request::Part(PartRequest::Prepare { watched, commands, .. }) => of(watched, commands),
        Request::PutBack { command, .. } => of(&[], std::slice::from_ref(command)),
        Request::Watch(keys) => {
            Uses { watched: keys.iter().map(|(database, key)| (*database, key)).collect(), commands: &[] }
        }
        // It first needs the promises of others.
        Request::Across(_) => own_step.map_or(of(&[], &[]), |step| of(&step.watched, &step.commands)),
        Request::Part(_)
        | Request::Cut(_)
        | Request::Shrink(_)
        | Request::Optimistic(_)
        | Request::Session { .. }
        | Request::ReadRows { .. } => of(&[], &[]),
    }
}

impl SpeculativeReplica {
    /// Returns the request if it can be executed now. Otherwise it waits, or is refused because it does not wait.
    pub(in super::super) fn pass_locks(
        &mut self,
        request: RedisRequest,
        batch: &mut Batch,
        out: &mut Vec<MachineEffect>,
    ) -> Option<RedisRequest> {
        let Some(keys) = self.blocked_keys(&request, batch.at) else { return Some(request) };
        if let Request::Part(PartRequest::Prepare { waits: false, .. }) = request.body {
            batch.responses.push((request, Response::Replies(vec![Reply::Null])));
        } else {
            self.wait_for_locks(request, keys, out);
        }
        None
    }

    /// The keys of a request, if one of them is locked, or if an earlier request waits for one.
    fn blocked_keys(&self, request: &RedisRequest, at: UnixMs) -> Option<Vec<Bytes>> {
        if !self.dataset.has_promises() && self.across.lock_queue.is_empty() {
            return None;
        }
        bug!(LocksIgnored, return None);
        bug!(SecondReadIgnoresLocks, {
            if matches!(&request.body, Request::Transaction { watched, .. } if !watched.is_empty())
                && request.body.is_read()
            {
                return None;
            }
        });
        let Uses { watched, commands } = uses(&request.body, self.across.own_step(request));
        let named = commands.iter().flat_map(Command::keys);
        let keys: Vec<Bytes> = watched.iter().map(|(_, key)| *key).chain(named).cloned().collect();
        let is_blocked =
            watched.iter().any(|(database, key)| self.dataset.is_locked(*database, key, false, at))
                || commands.iter().any(|command| self.dataset.is_blocked(command, at))
                || keys.iter().any(|key| self.across.lock_queue.needs(key))
                || matches!(request.body, Request::Part(PartRequest::Prepare { .. }))
                    && self.across.lock_queue.holds_back_promises();
        is_blocked.then_some(keys)
    }

    /// Lets a request wait until a transaction is finished. Without keys, it needs all.
    pub(in super::super) fn wait_for_locks(
        &mut self,
        request: RedisRequest,
        keys: Vec<Bytes>,
        out: &mut Vec<MachineEffect>,
    ) {
        if let Err(origin) = self.across.lock_queue.push(request, keys) {
            marks::REFUSED_OVERLOADED.reach();
            self.respond(origin, Err(RequestFailure::Overloaded), out);
        }
    }

    /// Whether a read must wait until a transaction is finished.
    pub(in super::super) fn reads_locked_key(&self, request: &RedisRequest, at: UnixMs) -> bool {
        bug!(FollowerIgnoresLocks, return false);
        self.dataset.has_promises()
            && request.commands().iter().any(|command| self.dataset.is_blocked(command, at))
    }
}
