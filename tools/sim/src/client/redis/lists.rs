//! Transactions that read lists and append to them.
//!
//! Most are a single `MULTI`. Every third transaction that both reads and appends first watches and
//! reads its lists, and then appends in a separate `MULTI`. Then only the locks on watched keys
//! prevent write skew.

use super::{Step, end, exec, parse, send, watch};
use crate::client::state::{End, Next, Why};
use crate::scenario::ApiCall;
use quorate_redis_data::{Command, Request, Response, Watched};
use quorate_resp::Reply;

/// The pending request of a transaction with `WATCH`.
#[derive(Debug)]
pub(in crate::client) enum Watching {
    /// Watches the lists one after the other, and then reads them.
    Read(Vec<Watched>),
    /// Appends, unless the lists with these replies have changed.
    Append(Vec<Reply>),
}

fn list(number: u64) -> String {
    format!("list/{number}")
}

/// The commands that read some lists, and append to some.
pub(super) fn commands(reads: &[u64], appends: &[(u64, u64)]) -> Vec<Command> {
    let reads = reads.iter().map(|key| parse(&["LRANGE", &list(*key), "0", "-1"]));
    let appends =
        appends.iter().map(|(key, element)| parse(&["RPUSH", &list(*key), &element.to_string()]));
    reads.chain(appends).collect()
}

fn multi(watched: Vec<Watched>, reads: &[u64], appends: &[(u64, u64)]) -> Next {
    exec(watched, commands(reads, appends))
}

/// The first request of a transaction.
pub(super) fn begin(reads: &[u64], appends: &[(u64, u64)]) -> (Step, Next) {
    match (reads.first(), appends.first()) {
        (Some(first), Some((_, element))) if element.is_multiple_of(3) => {
            (Step::Lists(Watching::Read(Vec::new())), watch(0, list(*first)).1)
        }
        (_, Some((_, element))) if element.is_multiple_of(5) => {
            let mut commands = commands(reads, appends);
            if element.is_multiple_of(2) {
                commands.push(parse(&["LSET", "list/missing", "0", "0"]));
            }
            (
                Step::Strict,
                send(Request::Transaction { watched: Vec::new(), commands, is_strict: true }),
            )
        }
        _ => (Step::Only, multi(Vec::new(), reads, appends)),
    }
}

/// The end of an `EXEC.STRICT`. After an error, the checker requires that nobody reads its
/// elements.
pub(super) fn end_strict(call: &ApiCall, replies: &[Reply]) -> End {
    let has_failed = |reply: &Reply| *reply == Reply::error("ERR no such key");
    match replies {
        [Reply::Array(all)] if !all.iter().any(has_failed) => end(call, replies),
        [Reply::Array(_)] => {
            End::failed(Why::Message("a command has failed, and others have replies"))
        }
        [reply] if has_failed(reply) => End::failed(Why::Message("a command has failed")),
        _ => panic!("{call:?} got the replies {replies:?}"),
    }
}

impl Watching {
    pub(super) fn on_response(&mut self, call: &ApiCall, body: Response) -> Next {
        let ApiCall::Transact { reads, appends } = call else {
            unreachable!("{call:?} uses no lists")
        };
        match (&mut *self, body) {
            (Watching::Read(watched), Response::Watching(more)) => {
                watched.extend(more);
                let next = reads.get(watched.len());
                next.map_or_else(|| multi(Vec::new(), reads, &[]), |next| watch(0, list(*next)).1)
            }
            (Watching::Read(watched), Response::Replies(replies)) => {
                let watched = std::mem::take(watched);
                *self = Watching::Append(replies);
                multi(watched, &[], appends)
            }
            (Watching::Append(read), Response::Replies(replies)) => Next::End(match replies[..] {
                [Reply::NullArray] => {
                    End::failed(Why::Message("a list has changed since it was read"))
                }
                _ => end(call, read),
            }),
            (step, body) => panic!("{call:?} got the response {body:?} in step {step:?}"),
        }
    }
}
