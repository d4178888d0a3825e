//! The interface that decides how long the scripts of a leader may run, and what other clients see
//! meanwhile.

use crate::messages::redis_messages::{Origin, RedisRequest};
use quorate_redis_data::{ShardRequest, ShardResponse, Supervisor};
use quorate_resp::Reply;
use quorate_types::Time;
use std::collections::VecDeque;
use std::time::Duration;

/// Watches the scripts of a leader, and handles other requests while one of them runs for long.
pub trait ScriptSupervisor: Supervisor {
    /// A request with scripts begins. With `others`, it runs alone and may take as long as it
    /// needs. These are the requests that wait for its end. The member of its client must then
    /// receive [`ToGroup::ScriptRuns`](crate::ToGroup::ScriptRuns) at least every
    /// [`CONFIRMATION_INTERVAL`].
    fn begin(&self, origin: Origin, others: Option<VecDeque<RedisRequest>>);

    /// A request with scripts begins on a thread with other work, so it has even less time.
    fn begin_inline(&self, origin: Origin) {
        self.begin(origin, None);
    }

    /// The current time, to measure requests for operators. No decision depends on it.
    fn now(&self) -> Time {
        Time(0)
    }

    /// The request has ended.
    fn end(&self) -> EndedScript;

    /// A step of a cross-shard transaction begins. It cannot be postponed, so its scripts stop
    /// after this time.
    fn begin_step(&self, time_max: Duration);

    /// The step has ended. Returns whether it has used up its time.
    fn end_step(&self) -> bool;
}

/// How often a leader confirms that it still runs a script.
pub const CONFIRMATION_INTERVAL: Duration = Duration::from_secs(1);

/// The result of supervising a request with scripts.
#[derive(Default)]
pub struct EndedScript {
    /// Its short time was not enough. It must run again, alone.
    pub is_postponed: bool,
    /// The other requests that still wait.
    pub others: VecDeque<RedisRequest>,
    pub took: Duration,
}

/// How a leader that is busy with a script handles another request.
#[derive(PartialEq, Debug)]
pub enum WhileBusy {
    Wait,
    Refuse(ShardResponse),
    /// The client stops the script.
    Kill(ShardResponse),
}

impl WhileBusy {
    /// Decides about a request that has waited for long.
    #[must_use]
    pub fn of(request: &ShardRequest) -> WhileBusy {
        let busy = || Reply::error(quorate_redis_data::errors::SCRIPT_RUNS);
        match request {
            // It waits in any case.
            request if request.waiting().is_some() => WhileBusy::Wait,
            ShardRequest::Commands(commands) => {
                let kills = |command: &quorate_redis_data::Command| {
                    let is_known = ["script", "function"].contains(&command.spec().name);
                    is_known
                        && command.arguments()[1..]
                            .iter()
                            .map(|arg| arg.to_ascii_lowercase())
                            .eq([b"kill"])
                };
                let reply = |command| if kills(command) { Reply::OK } else { busy() };
                let response = ShardResponse::Replies(commands.iter().map(reply).collect());
                if commands.iter().any(kills) {
                    WhileBusy::Kill(response)
                } else {
                    WhileBusy::Refuse(response)
                }
            }
            ShardRequest::Transaction { .. }
            | ShardRequest::Watch(_)
            | ShardRequest::Lock { .. }
            | ShardRequest::ReadValues { .. }
            | ShardRequest::Rehearse { .. }
            | ShardRequest::DryRun { .. } => WhileBusy::Refuse(request.refusal(busy())),
            _ => WhileBusy::Wait,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::WhileBusy;
    use quorate_redis_data::{Command, ShardRequest, ShardResponse};
    use quorate_resp::Reply;
    use quorate_types::Bytes;

    #[test]
    fn only_who_can_wait_or_kills_the_script_gets_no_error() {
        let check = |lines: &[&'static str], expect: &str| {
            let args = |line: &'static str| {
                line.split(' ').map(|arg| Bytes::from_static(arg.as_bytes())).collect()
            };
            let commands =
                lines.iter().map(|line| Command::parse(args(line), 0).unwrap()).collect();
            let replies = |response| {
                let ShardResponse::Replies(replies) = response else { panic!("{response:?}") };
                replies
                    .iter()
                    .map(|reply| if *reply == Reply::OK { '+' } else { '-' })
                    .collect::<String>()
            };
            let result = match WhileBusy::of(&ShardRequest::Commands(commands)) {
                WhileBusy::Wait => "waits".to_owned(),
                WhileBusy::Refuse(response) => replies(response),
                WhileBusy::Kill(response) => format!("kills {}", replies(response)),
            };
            assert_eq!(result, expect, "{lines:?}");
        };
        check(&["GET a", "SET a 1"], "--");
        check(&["BLPOP a 0"], "waits");
        check(&["SCRIPT KILL"], "kills +");
        check(&["GET a", "function kill"], "kills -+");
        check(&["SCRIPT EXISTS kill"], "-");
    }
}
