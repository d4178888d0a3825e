//! Repeats what a fence has refused.
//!
//! **Problem:** while a job switches a keyspace to other shards, the old ones refuse requests. A
//! pipeline can be done in some of them already.
//!
//! **Idea:** the node keeps a copy of the request, and sends the commands without an outcome again:
//! to the same keyspace until the switch, and then to the new one. So the client only waits.
//!
//! **Invariant:** a command is sent again only if nothing was done for it, and no earlier one has
//! an unknown outcome. If a part of it is done, its [`Remainder`] takes its place.

use crate::interface::RoutedResponse;
use crate::remainder::{Remainder, whole_reply};
use quorate_redis_data::{Request, Response};
use quorate_resp::Reply;
use quorate_types::{LogIndex, RequestFailure, Time, bug};
use std::time::Duration;

/// A blocking command whose attempt takes this long was accepted, and has waited for data.
const WAITED_MIN: Duration = Duration::from_secs(1);

/// One request of a client, and what is known of its outcome.
pub struct Retry {
    request: Request,
    /// For each command of a pipeline, once some of them are done.
    replies: Vec<Option<Reply>>,
    /// The replies to the parts of commands that are done, with their positions. The oldest is
    /// first.
    partials: Vec<(usize, Reply)>,
    seen: LogIndex,
    /// When its time limit began, and when it was last refused.
    refused_at: Option<(Time, Time)>,
}

type Outcome = Result<RoutedResponse, RequestFailure>;

impl Retry {
    /// The time between two attempts.
    pub const PAUSE: Duration = Duration::from_millis(5);

    #[must_use]
    pub fn new(request: Request) -> Retry {
        Retry {
            request,
            replies: Vec::new(),
            partials: Vec::new(),
            seen: LogIndex(0),
            refused_at: None,
        }
    }

    /// Notes that a fence has refused an attempt. Returns whether the request has time for another
    /// one: `timeout`, from its first refusal on.
    ///
    /// For a blocking command, that time does not run while a job is under way, and begins again
    /// after the command has waited for data.
    pub fn on_refused(&mut self, now: Time, timeout: Duration, is_in_job: bool) -> bool {
        let (first, last) = self.refused_at.unwrap_or((now, now));
        let has_waited = now.since(last) >= WAITED_MIN;
        let begins_again = self.request.waiting().is_some() && (is_in_job || has_waited);
        let first = if begins_again { now } else { first };

        self.refused_at = Some((first, now));
        now.since(first) < timeout
    }

    /// The request for the next attempt.
    #[must_use]
    pub fn request(&self) -> Request {
        match &self.request {
            Request::Commands(commands) if !self.replies.is_empty() => {
                Request::Commands(self.open().map(|position| commands[position].clone()).collect())
            }
            request => request.clone(),
        }
    }

    /// The positions of the commands without a reply.
    fn open(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.replies.len()).filter(|position| self.replies[*position].is_none())
    }

    /// The next attempts go to another keyspace. Returns the response if that decides the request:
    /// the versions of watched keys mean nothing there.
    pub fn on_replaced(&mut self) -> Option<RoutedResponse> {
        self.seen = LogIndex(0);
        let is_watching =
            matches!(&self.request, Request::Transaction { watched, .. } if !watched.is_empty());
        let body = Response::Replies(vec![Reply::NullArray]);
        is_watching.then(|| RoutedResponse::new(body))
    }

    /// Takes the outcome of an attempt. Returns the one for the client, or `None` if another
    /// attempt must follow.
    pub fn on_outcome(&mut self, outcome: Outcome) -> Option<Outcome> {
        let response = match outcome {
            Err(RequestFailure::Fenced) => return None,
            Err(failure) => return Some(self.end_with(failure)),
            Ok(response) => response,
        };

        // A command with a remainder has failed with an unknown outcome, but only because of the
        // fence.
        let has_remainder =
            |position: usize| response.remainders.iter().any(|(at, _)| *at == position);
        let cause = |(at, failure): &(usize, RequestFailure)| {
            if has_remainder(*at) { RequestFailure::Fenced } else { *failure }
        };
        let failures = || response.failures.iter().map(cause);
        let is_repeated = failures().any(|failure| failure == RequestFailure::Fenced)
            && failures().all(|failure| {
                matches!(failure, RequestFailure::Fenced | RequestFailure::NotApplied)
            });
        if self.replies.is_empty() && !is_repeated {
            return Some(Ok(response));
        }
        bug!(PIPELINE_REPEATED_WHOLE, return None);

        // The positions in the response count only the commands of this attempt.
        let RoutedResponse { body: Response::Replies(replies), seen, failures, remainders } =
            response
        else {
            unreachable!("only commands are done in part")
        };
        self.seen = self.seen.max(seen);
        self.replies.resize(self.request.commands().len(), None);
        let sent: Vec<usize> = self.open().collect();
        for (position, reply) in sent.iter().zip(replies) {
            self.replies[*position] = Some(reply);
        }

        if !is_repeated && !failures.is_empty() {
            let failures = failures.into_iter().map(|(at, failure)| (sent[at], failure)).collect();
            return Some(Ok(self.response(failures, RequestFailure::NotApplied)));
        }

        // The refused commands are open again. A remainder takes the place of its command.
        for (at, _) in &failures {
            self.replies[sent[*at]] = None;
        }
        for (at, Remainder { command, partial }) in remainders {
            let Request::Commands(commands) = &mut self.request else {
                unreachable!("it was a pipeline")
            };
            commands[sent[at]] = command;
            self.partials.extend((partial != Reply::Null).then_some((sent[at], partial)));
        }

        // A shard can also leave commands after a long reply.
        let is_complete = self.open().next().is_none();
        is_complete.then(|| Ok(self.response(Vec::new(), RequestFailure::NotApplied)))
    }

    /// The outcome if all commands that are left end with this failure.
    ///
    /// # Errors
    /// The failure, if no command is done.
    pub fn end_with(&mut self, failure: RequestFailure) -> Outcome {
        if self.replies.is_empty() { Err(failure) } else { Ok(self.response(Vec::new(), failure)) }
    }

    /// The final response. The commands that are still open fail with `of_others`.
    fn response(
        &mut self,
        mut failures: Vec<(usize, RequestFailure)>,
        of_others: RequestFailure,
    ) -> RoutedResponse {
        failures.extend(self.open().map(|position| (position, of_others)));
        for (position, partial) in self.partials.drain(..).rev() {
            match failures.iter_mut().find(|(at, _)| *at == position) {
                // A part of the command is done, so the client must not assume that nothing was.
                Some((_, failure)) => *failure = RequestFailure::TimedOut,
                None => {
                    self.replies[position] =
                        self.replies[position].take().map(|rest| whole_reply(partial, rest));
                }
            }
        }

        let reply = |reply: Option<Reply>| {
            reply.unwrap_or_else(|| Reply::error(format!("ERR {of_others}")))
        };
        let replies = self.replies.drain(..).map(reply).collect();
        RoutedResponse {
            body: Response::Replies(replies),
            seen: self.seen,
            failures,
            remainders: Vec::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_redis_data::Command;
    use quorate_types::Bytes;

    fn increments(keys: &[&'static str]) -> Request {
        let command =
            |key: &&'static str| Command::parse(vec!["INCR".into(), Bytes::from(*key)], 0).unwrap();
        Request::Commands(keys.iter().map(command).collect())
    }

    fn partly(outcomes: &[Result<i64, RequestFailure>]) -> RoutedResponse {
        let reply = |outcome: &Result<i64, _>| match outcome {
            Ok(number) => Reply::Integer(*number),
            Err(failure) => Reply::error(format!("ERR {failure}")),
        };
        let failures =
            outcomes.iter().enumerate().filter_map(|(at, outcome)| Some((at, outcome.err()?)));
        let body = Response::Replies(outcomes.iter().map(reply).collect());
        RoutedResponse { failures: failures.collect(), ..RoutedResponse::new(body) }
    }

    #[test]
    fn only_refused_commands_are_sent_again() {
        let mut retry = Retry::new(increments(&["a", "b", "c", "d"]));
        assert_eq!(retry.on_outcome(Err(RequestFailure::Fenced)), None);
        let first =
            partly(&[Err(RequestFailure::Fenced), Ok(2), Err(RequestFailure::NotApplied), Ok(4)]);
        assert_eq!(retry.on_outcome(Ok(first)), None);
        assert_eq!(retry.request(), increments(&["a", "c"]));
        assert_eq!(retry.on_outcome(Ok(partly(&[Ok(1)]))), None);
        assert_eq!(retry.request(), increments(&["c"]));
        assert_eq!(
            retry.on_outcome(Ok(partly(&[Ok(3)]))),
            Some(Ok(partly(&[Ok(1), Ok(2), Ok(3), Ok(4)])))
        );
    }

    #[test]
    fn a_blocking_command_outlasts_any_number_of_fences() {
        let retry = |line: &'static str| {
            let command = Command::parse(line.split(' ').map(Bytes::from).collect(), 0).unwrap();
            Retry::new(Request::Commands(vec![command]))
        };
        let has_time = |retry: &mut Retry, now_ms: u64, is_in_job| {
            retry.on_refused(Time::from_millis(now_ms), Duration::from_secs(5), is_in_job)
        };
        let outlasts = |retry: &mut Retry, from_ms: u64, is_in_job| {
            (from_ms..from_ms + 10_000).step_by(100).all(|at_ms| has_time(retry, at_ms, is_in_job))
        };

        for line in ["BLPOP a 0", "XREAD BLOCK 60000 STREAMS a $"] {
            let mut retry = retry(line);
            assert!(outlasts(&mut retry, 0, true), "{line}");
            assert!(
                has_time(&mut retry, 50_000, false),
                "{line}: this node learns of the job late"
            );
            assert!(!outlasts(&mut retry, 50_000, false), "{line}: no job will lift this fence");
        }
        assert!(!outlasts(&mut retry("INCR a"), 0, true));
    }

    #[test]
    fn nothing_is_sent_again_beside_an_unknown_outcome() {
        let mut retry = Retry::new(increments(&["a", "b"]));
        let response = partly(&[Err(RequestFailure::TimedOut), Err(RequestFailure::Fenced)]);
        assert_eq!(retry.on_outcome(Ok(response.clone())), Some(Ok(response)));
    }

    #[test]
    fn a_timeout_keeps_the_replies_so_far() {
        let mut retry = Retry::new(increments(&["a", "b"]));
        assert_eq!(retry.on_outcome(Ok(partly(&[Ok(1), Err(RequestFailure::Fenced)]))), None);
        assert_eq!(
            retry.end_with(RequestFailure::Fenced),
            Ok(partly(&[Ok(1), Err(RequestFailure::Fenced)]))
        );
    }
}
