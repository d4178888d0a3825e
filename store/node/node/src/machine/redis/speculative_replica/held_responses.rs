//! Responses and published messages that wait until the data in them is committed.
//!
//! **Invariant:** they leave in the order in which their requests were executed.

use crate::messages::redis_messages::{Origin, RedisRequest};
use quorate_redis_data::pubsub::Message;
use quorate_redis_data::{ShardRequest, ShardResponse};
use quorate_types::{Term, bug};
use std::collections::VecDeque;

/// How many responses can wait at a time. While there are more, nothing is executed.
pub(super) const COUNT_MAX: usize = 65_536;
/// The same limit for the work of their requests, in steps. It corresponds to at most 64 MiB of
/// replies and new data.
pub(super) const STEPS_MAX: u64 = 2 << 20;

/// The condition for releasing a response or a message.
#[derive(Clone, Copy)]
pub(super) struct Condition {
    /// The last entry that was in flight when the request was executed. It must be committed.
    pub after: u64,
    /// The round that must confirm that this node led then. `None` if the commit of the entry
    /// proves it.
    pub round: Option<u64>,
}

impl Condition {
    /// `committed` is the last committed entry of this leader, and `confirmed` the last confirmed
    /// round.
    fn holds(self, committed: u64, confirmed: u64) -> bool {
        let Condition { after, round } = self;
        let mut is_committed = after <= committed;
        bug!(RESPONSE_BEFORE_COMMIT, is_committed = true);
        // A later entry of this leader that is committed proves as much as a round.
        let mut led = round.is_none_or(|round| round <= confirmed || after < committed);
        bug!(REDIS_READ_WITHOUT_ROUND, led = true);
        is_committed && led
    }
}

pub(super) struct HeldResponse {
    /// It is executed again if effects that it saw are undone.
    pub request: RedisRequest,
    pub response: ShardResponse,
    /// The term in which this node executed the request.
    pub term: Option<Term>,
    until: Condition,
    /// The work of all earlier batches.
    steps_before: u64,
}

#[derive(Default)]
pub(super) struct HeldResponses {
    responses: VecDeque<HeldResponse>,
    /// The messages that commands have published.
    messages: VecDeque<(Vec<Message>, Condition)>,
    /// The work of all batches so far.
    steps: u64,
}

impl HeldResponses {
    pub fn len(&self) -> usize {
        self.responses.len()
    }

    pub fn is_empty(&self) -> bool {
        self.responses.is_empty()
    }

    pub fn has_capacity(&self) -> bool {
        let steps = self.responses.front().map_or(0, |oldest| self.steps - oldest.steps_before);
        self.responses.len() < COUNT_MAX && steps < STEPS_MAX
    }

    /// Counts the work for the responses that were added last.
    pub fn note_steps(&mut self, steps: u64) {
        self.steps += steps;
    }

    /// Adds the responses to requests that were executed together in `term`, and the messages that
    /// they have published.
    pub fn hold(
        &mut self,
        responses: Vec<(RedisRequest, ShardResponse)>,
        messages: Vec<Message>,
        until: Condition,
        term: Option<Term>,
    ) {
        if !messages.is_empty() {
            self.messages.push_back((messages, until));
        }
        let steps_before = self.steps;
        let held =
            |(request, response)| HeldResponse { request, response, term, until, steps_before };
        self.responses.extend(responses.into_iter().map(held));
    }

    /// The next messages that can leave.
    pub fn take_messages(&mut self, committed: u64, confirmed: u64) -> Option<Vec<Message>> {
        self.messages.front().filter(|(_, until)| until.holds(committed, confirmed))?;
        self.messages.pop_front().map(|(messages, _)| messages)
    }

    /// The next response that can leave.
    pub fn take_response(&mut self, committed: u64, confirmed: u64) -> Option<HeldResponse> {
        let held = self.responses.front()?;
        let mut may_leave = held.until.holds(committed, confirmed);
        bug!(
            VOTE_SENT_EARLY,
            may_leave |= matches!(held.request.body, ShardRequest::Prepare { .. })
        );
        if !may_leave {
            return None;
        }
        self.responses.pop_front()
    }

    /// Cancels the request of a client that has disconnected. Returns false if it has no response
    /// here.
    pub fn cancel(&mut self, origin: Origin) -> bool {
        let held = self.responses.iter_mut().find(|held| held.request.origin == origin);
        held.map(|held| held.request.cancel()).is_some()
    }

    /// Removes everything that waits for a round, because this leadership is over. Returns its
    /// requests. They have changed nothing.
    pub fn take_unconfirmed(&mut self) -> impl Iterator<Item = RedisRequest> + use<> {
        self.messages.retain(|(_, until)| until.round.is_none());
        self.take(|until| until.round.is_some())
    }

    /// Removes everything that shows the effects of this entry or a later one. Returns its
    /// requests.
    pub fn take_from(&mut self, number: u64) -> impl Iterator<Item = RedisRequest> + use<> {
        self.messages.retain(|(_, until)| until.after < number);
        self.take(move |until| until.after >= number)
    }

    /// Removes everything.
    pub fn take_all(&mut self) -> impl Iterator<Item = RedisRequest> + use<> {
        self.messages.clear();
        self.take(|_| true)
    }

    fn take<F: Fn(Condition) -> bool>(
        &mut self,
        is_taken: F,
    ) -> impl Iterator<Item = RedisRequest> + use<F> {
        let (taken, left): (VecDeque<_>, _) =
            self.responses.drain(..).partition(|held| is_taken(held.until));
        self.responses = left;
        taken.into_iter().map(|held| held.request)
    }

    /// Drops the responses to requests for which `keep` is false.
    pub fn retain(&mut self, mut keep: impl FnMut(&RedisRequest) -> bool) {
        self.responses.retain(|held| keep(&held.request));
    }

    /// Checks the invariant in O(n), for tests and the simulator.
    pub fn check_invariants(&self) {
        assert!(
            self.responses.iter().is_sorted_by_key(|held| held.until.after),
            "responses are held in the order in which they can be sent"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::{Condition, HeldResponses};
    use crate::messages::redis_messages::{Origin, RedisRequest};
    use quorate_redis_data::{ShardRequest, ShardResponse};
    use quorate_types::{LogIndex, Time};

    /// Responses to clients with these numbers, and after which entry and round each one can leave.
    fn held(all: &[(u64, u64, Option<u64>)]) -> HeldResponses {
        let mut held = HeldResponses::default();
        for (client, after, round) in all {
            let request = RedisRequest {
                range_end: None,
                origin: Origin::Here(*client),
                body: ShardRequest::Commands(Vec::new()),
                deadline: Time(9),
                seen: LogIndex(0),
                max_staleness: None,
                is_repeated: false,
            };
            let until = Condition { after: *after, round: *round };
            held.hold(vec![(request, ShardResponse::Replies(Vec::new()))], Vec::new(), until, None);
        }
        held.check_invariants();
        held
    }

    fn clients(requests: impl Iterator<Item = RedisRequest>) -> Vec<u64> {
        let client = |request: RedisRequest| match request.origin {
            Origin::Here(client) => client,
            _ => panic!("{request:?}"),
        };
        requests.map(client).collect()
    }

    #[test]
    fn responses_wait_for_the_commit_or_a_round() {
        let check = |committed, confirmed, expect: &[u64]| {
            let mut held =
                held(&[(1, 0, None), (2, 1, Some(1)), (3, 1, Some(2)), (4, 2, None), (5, 3, None)]);
            let left = std::iter::from_fn(|| held.take_response(committed, confirmed));
            assert_eq!(clients(left.map(|held| held.request)), expect, "{committed}, {confirmed}");
        };
        check(0, 0, &[1]);
        check(0, 2, &[1]);
        check(1, 0, &[1]);
        check(1, 1, &[1, 2]);
        check(1, 2, &[1, 2, 3]);
        // The commit of entry 2 proves that this node led when it executed requests 2 and 3.
        check(2, 0, &[1, 2, 3, 4]);
    }

    #[test]
    fn requests_return_if_what_they_saw_is_lost() {
        let all = [(1, 0, Some(1)), (2, 1, None), (3, 2, None), (4, 2, Some(2))];
        assert_eq!(clients(held(&all).take_from(2)), [3, 4]);
        assert_eq!(clients(held(&all).take_unconfirmed()), [1, 4]);
        let mut left = held(&all);
        let _ = left.take_from(2);
        assert_eq!(clients(left.take_all()), [1, 2]);
        assert!(left.is_empty());
    }
}
