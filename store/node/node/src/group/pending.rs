//! The writes of this node's clients that wait for their log entries.
//!
//! **Problem:** a leader can fail while proposals are on their way. Their clients must neither lose
//! a write nor have it executed twice.
//!
//! **Idea:** a proposal can enter the log only in the term for which it was sent (see
//! [`Body::Forward`](quorate_consensus::raft::Body::Forward)). So if this node has applied an entry
//! of a later term, but not the proposal, then no log contains it, and it can be sent again. Until
//! then, its outcome is unknown. After a snapshot, this is no longer certain: the snapshot may
//! contain the effect of a proposal, but not its outcome. So the proposals sent before it end with
//! an unknown outcome.
//!
//! **Invariant:** a proposal is sent again only if no log can contain it, or after a rejection.

use crate::coverage_points;
use quorate_consensus::raft::{Proposal, ProposalId};
use quorate_kv::envelope::stamp;
use quorate_types::{Bytes, NodeId, Term, Time, bug, reach};
use std::collections::BTreeMap;

/// Maximum number of waiting requests per node and group.
pub const MAX_PENDING_REQUESTS: usize = 20_000;
/// Maximum size of the waiting requests.
pub const MAX_PENDING_LEN_BYTES: usize = 256 << 20;

struct Request {
    command: Bytes,
    deadline: Time,
    /// The term in which it may have entered the log; `None` if no log contains it.
    sent: Option<Term>,
    /// Whether the command contains the log time of the leader that sent it last.
    is_stamped: bool,
    /// Whether it is not sent before [`Pending::release`].
    is_held: bool,
}

pub struct Pending {
    origin: NodeId,
    requests: BTreeMap<u64, Request>,
    len_bytes: usize,
    /// The requests that no log contains, without the held ones.
    unsent: usize,
    held: usize,
}

/// A request whose deadline has passed.
#[derive(Debug, PartialEq, Eq)]
pub struct Expired {
    pub sequence: u64,
    /// Whether it may still be executed.
    pub may_be_done: bool,
}

impl Pending {
    /// `origin` is this node.
    #[must_use]
    pub fn new(origin: NodeId) -> Self {
        Pending { origin, requests: BTreeMap::new(), len_bytes: 0, unsent: 0, held: 0 }
    }

    /// The number of waiting requests.
    #[must_use]
    pub fn len(&self) -> usize {
        self.requests.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Whether there are requests that no log contains, and that should be sent.
    #[must_use]
    pub fn has_unsent(&self) -> bool {
        self.unsent > 0
    }

    /// Whether any request may be in a log.
    #[must_use]
    pub fn has_sent(&self) -> bool {
        self.requests.len() > self.unsent + self.held
    }

    /// Whether this request waits for its [release](Pending::release).
    #[must_use]
    pub fn is_held(&self, sequence: u64) -> bool {
        self.requests.get(&sequence).is_some_and(|request| request.is_held)
    }

    /// Adds a held request. Returns false, without adding it, if there are too many.
    pub fn insert(&mut self, sequence: u64, command: Bytes, deadline: Time) -> bool {
        if self.requests.len() >= MAX_PENDING_REQUESTS
            || self.len_bytes + command.len() > MAX_PENDING_LEN_BYTES
        {
            return false;
        }

        self.len_bytes += command.len();
        self.held += 1;
        let request = Request { command, deadline, sent: None, is_stamped: false, is_held: true };
        let before = self.requests.insert(sequence, request);
        assert!(before.is_none(), "sequence {sequence} is used twice");
        true
    }

    /// A held request may be sent. Returns false if it has ended.
    pub fn release(&mut self, sequence: u64) -> bool {
        let Some(request) = self.requests.get_mut(&sequence) else { return false };
        assert!(request.is_held, "request {sequence} is released once");
        request.is_held = false;
        self.held -= 1;
        self.unsent += 1;
        true
    }

    /// Marks all unsent requests as sent in `term`, and returns them in order. They contain the log
    /// time if it is known.
    pub fn send_all(&mut self, term: Term, log_time_ns: Option<u64>) -> Vec<Proposal> {
        let mut proposals = Vec::with_capacity(self.unsent);
        if self.unsent == 0 {
            return proposals;
        }

        // Unsent requests are mostly the newest ones, so search from the end.
        for (sequence, request) in self.requests.iter_mut().rev() {
            if request.sent.is_none() && !request.is_held {
                request.sent = Some(term);

                // The time of an earlier leadership must not be used again, because another
                // leader's clock may have been ahead.
                let mut must_stamp = log_time_ns.is_some() || request.is_stamped;
                reach!(
                    "node: a request had the time of an earlier leadership",
                    if request.is_stamped && log_time_ns.is_none()
                );
                bug!(STALE_TIME, must_stamp = log_time_ns.is_some());
                if must_stamp {
                    let time_ns = log_time_ns.unwrap_or(0);
                    request.command = stamp(std::mem::take(&mut request.command), time_ns);
                    request.is_stamped = log_time_ns.is_some();
                }

                let id = ProposalId { origin: self.origin, sequence: *sequence };
                proposals.push(Proposal { id, command: request.command.clone() });
                if proposals.len() == self.unsent {
                    break;
                }
            }
        }

        debug_assert_eq!(
            proposals.len(),
            self.unsent,
            "`unsent` counts the requests without a term"
        );
        self.unsent = 0;
        proposals.reverse();
        proposals
    }

    /// This request was rejected, so no log contains it.
    pub fn requeue(&mut self, sequence: u64) {
        if let Some(request) = self.requests.get_mut(&sequence)
            && request.sent.take().is_some()
        {
            self.unsent += 1;
        }
    }

    /// This node has applied an entry of `term`. No log contains the remaining requests that were
    /// sent in earlier terms.
    pub fn requeue_before(&mut self, term: Term) {
        for request in self.requests.values_mut() {
            if request.sent.is_some_and(|sent| sent < term) {
                coverage_points::PROVED_LOST.reach();
                request.sent = None;
                self.unsent += 1;
            }
        }
    }

    /// A snapshot has replaced the state of this node and may have skipped entries. Removes all
    /// sent requests, because their outcomes can no longer be known.
    pub fn take_sent(&mut self) -> Vec<u64> {
        self.take(|request| request.sent.is_some())
    }

    /// Removes the requests that no log contains.
    pub fn take_unsent(&mut self) -> Vec<u64> {
        self.take(|request| request.sent.is_none())
    }

    fn take(&mut self, is_taken: impl Fn(&Request) -> bool) -> Vec<u64> {
        let taken = self.requests.iter().filter(|(_, request)| is_taken(request));
        let taken: Vec<u64> = taken.map(|(sequence, _)| *sequence).collect();
        for sequence in &taken {
            self.remove(*sequence);
        }
        taken
    }

    /// Removes an answered request.
    pub fn remove(&mut self, sequence: u64) -> bool {
        let Some(request) = self.requests.remove(&sequence) else { return false };
        self.len_bytes -= request.command.len();
        self.held -= usize::from(request.is_held);
        self.unsent -= usize::from(request.sent.is_none() && !request.is_held);
        true
    }

    /// Removes the requests whose deadline has passed.
    pub fn expire(&mut self, now: Time) -> Vec<Expired> {
        let due = |request: &Request| request.deadline <= now;
        let expired: Vec<Expired> = self
            .requests
            .iter()
            .filter(|(_, request)| due(request))
            .map(|(sequence, request)| Expired {
                sequence: *sequence,
                may_be_done: request.sent.is_some(),
            })
            .collect();
        for request in &expired {
            self.remove(request.sequence);
        }
        expired
    }
}

#[cfg(test)]
mod tests {
    use super::{Expired, MAX_PENDING_REQUESTS, Pending};
    use quorate_kv::{Command, Envelope, PutRequest};
    use quorate_types::{Bytes, NodeId, Term, Time};

    fn sequences(pending: &mut Pending, term: u64) -> Vec<u64> {
        pending.send_all(Term(term), None).iter().map(|proposal| proposal.id.sequence).collect()
    }

    fn with(count: u64) -> Pending {
        let mut pending = Pending::new(NodeId(1));
        for sequence in 1..=count {
            assert!(pending.insert(sequence, Bytes::from_static(b"x"), Time(sequence)));
            assert!(pending.release(sequence));
        }
        pending
    }

    #[test]
    fn sent_requests_are_sent_again_only_after_an_entry_of_a_later_term_was_applied() {
        let mut pending = with(3);
        assert_eq!(sequences(&mut pending, 5), [1, 2, 3]);
        pending.requeue_before(Term(5));
        assert_eq!(sequences(&mut pending, 5), [0u64; 0]);
        assert!(pending.remove(2));
        pending.requeue_before(Term(6));
        assert_eq!(sequences(&mut pending, 6), [1, 3]);
    }

    #[test]
    fn a_time_of_an_earlier_leadership_is_not_sent_again() {
        let put = PutRequest { key: "k".into(), value: "v".into(), ..PutRequest::default() };
        let envelope = |log_time_ns| Envelope { log_time_ns, ..Command::Put(put.clone()).into() };
        let mut pending = Pending::new(NodeId(1));
        assert!(pending.insert(7, envelope(0).encode(), Time(9)) && pending.release(7));
        let mut sent = |term, time_ns| {
            pending.requeue_before(Term(term));
            let proposals = pending.send_all(Term(term), time_ns);
            let envelopes =
                proposals.into_iter().map(|proposal| Envelope::decode(proposal.command).unwrap());
            envelopes.map(|envelope| envelope.log_time_ns).collect::<Vec<_>>()
        };
        assert_eq!(sent(1, None), [0]);
        assert_eq!(sent(2, Some(5)), [5], "this node leads and knows the time");
        assert_eq!(sent(3, None), [0], "another node leads, or the time is not known yet");
        assert_eq!(sent(4, Some(6)), [6]);
    }

    #[test]
    fn rejected_requests_are_sent_again() {
        let mut pending = with(3);
        let _ = sequences(&mut pending, 5);
        pending.requeue(2);
        pending.requeue(2);
        assert!(pending.has_unsent());
        assert_eq!(sequences(&mut pending, 5), [2]);
        assert!(!pending.has_unsent());
    }

    #[test]
    fn requests_sent_before_a_snapshot_are_never_sent_again() {
        let mut pending = with(2);
        let _ = sequences(&mut pending, 5);
        assert!(pending.insert(3, Bytes::new(), Time(3)) && pending.release(3));
        assert_eq!(pending.take_sent(), [1, 2]);
        pending.requeue_before(Term(9));
        assert_eq!(sequences(&mut pending, 9), [3]);
    }

    #[test]
    fn expired_requests_say_whether_they_may_still_be_executed() {
        let mut pending = with(1);
        let _ = sequences(&mut pending, 5);
        assert!(pending.insert(2, Bytes::new(), Time(2)));
        assert_eq!(
            pending.expire(Time(2)),
            [
                Expired { sequence: 1, may_be_done: true },
                Expired { sequence: 2, may_be_done: false }
            ]
        );
        assert!(pending.is_empty() && !pending.has_unsent());
    }

    #[test]
    fn the_number_of_waiting_requests_is_limited() {
        let mut pending = with(MAX_PENDING_REQUESTS as u64);
        assert!(!pending.insert(u64::MAX, Bytes::new(), Time(0)));
        assert_eq!(pending.len(), MAX_PENDING_REQUESTS);
    }
}
