//! Measures the response times of peers.
//!
//! Heartbeats that confirm reads have a number, which is repeated in the response. So a response
//! can be assigned to its heartbeat, and the round trip is added to the peer's histogram.
//!
//! Other heartbeats have no number. For these, the time from the first unanswered one to the next
//! response counts. If heartbeats were lost, this is not a round trip but the time without contact,
//! which can explain a slow request.

use crate::observe::meters::Meters;
use quorate_consensus::raft::Body;
use quorate_node::PeerMessage;
use quorate_types::{GroupId, Histogram, NodeId, Time};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// A peer that is silent for longer has failed, or this node is no longer the leader.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(5);
/// The round of a heartbeat that confirms no reads.
const UNNUMBERED: u64 = 0;

#[derive(Default)]
pub struct RoundTrips {
    /// For each peer and group: the number of the last numbered heartbeat, and when it was sent.
    under_way: BTreeMap<(NodeId, GroupId), (u64, Time)>,
    /// For each peer and group: when the first unanswered heartbeat without a number was sent.
    unanswered: BTreeMap<(NodeId, GroupId), Time>,
    histograms: BTreeMap<NodeId, Arc<Histogram>>,
}

impl RoundTrips {
    pub fn on_send(&mut self, now: Time, to: NodeId, group: GroupId, message: &PeerMessage) {
        if let PeerMessage::Raft(message) = message
            && let Body::Heartbeat { round, .. } = message.body
        {
            if round == UNNUMBERED {
                let sent_at = self.unanswered.entry((to, group)).or_insert(now);
                if now.since(*sent_at) > FORGOTTEN_AFTER {
                    *sent_at = now;
                }
            } else {
                self.under_way.insert((to, group), (round, now));
            }
        }
    }

    /// A message has arrived.
    pub fn on_receive(
        &mut self,
        now: Time,
        from: NodeId,
        group: GroupId,
        message: &PeerMessage,
        meters: &Meters,
    ) {
        let PeerMessage::Raft(message) = message else { return };
        let Body::HeartbeatReply { round } = message.body else { return };

        if round == UNNUMBERED {
            if let Some(sent_at) = self.unanswered.remove(&(from, group)) {
                meters.pressure.round_trip.note(now.since(sent_at));
            }
        } else if let Some((_, sent_at)) =
            self.under_way.get(&(from, group)).filter(|sent| sent.0 == round)
        {
            let histogram =
                self.histograms.entry(from).or_insert_with(|| meters.round_trips_to(from));
            let took = now.since(*sent_at);
            histogram.note(took);
            meters.pressure.round_trip.note(took);
            self.under_way.remove(&(from, group));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::RoundTrips;
    use crate::observe::meters::Meters;
    use quorate_consensus::raft::{Body, Message};
    use quorate_node::PeerMessage;
    use quorate_types::{GroupId, LogIndex, NodeId, Term, Time};

    fn raft(body: Body) -> PeerMessage {
        PeerMessage::Raft(Message { term: Term(1), body })
    }

    #[test]
    fn only_the_response_to_the_last_numbered_heartbeat_counts() {
        let mut trips = RoundTrips::default();
        let meters = Meters::new();
        let peer = NodeId(2);
        let group = GroupId(1);
        let mut exchange = |sent: &[u64], answered: &[u64]| {
            for round in sent {
                let beat = raft(Body::Heartbeat { commit: LogIndex(0), round: *round });
                trips.on_send(Time::from_millis(1), peer, group, &beat);
            }
            for round in answered {
                let reply = raft(Body::HeartbeatReply { round: *round });
                trips.on_receive(Time::from_millis(4), peer, group, &reply, &meters);
            }
            meters.round_trips().get(&peer).map_or(0, |histogram| histogram.counted().count)
        };
        assert_eq!(exchange(&[0], &[0]), 0);
        assert_eq!(exchange(&[1], &[1, 1]), 1);
        assert_eq!(exchange(&[2, 3], &[2]), 1);
        assert_eq!(exchange(&[], &[3]), 2);
        assert_eq!(meters.round_trips()[&peer].counted().sum.as_millis(), 6);
    }

    #[test]
    fn without_a_number_the_first_unanswered_heartbeat_counts() {
        let mut trips = RoundTrips::default();
        let meters = Meters::new();
        let peer = NodeId(2);
        let group = GroupId(1);
        for at_ms in [100, 6000, 6050, 6100] {
            let beat = raft(Body::Heartbeat { commit: LogIndex(0), round: 0 });
            trips.on_send(Time::from_millis(at_ms), peer, group, &beat);
        }
        let reply = raft(Body::HeartbeatReply { round: 0 });
        for at_ms in [6120, 6190] {
            trips.on_receive(Time::from_millis(at_ms), peer, group, &reply, &meters);
        }
        assert_eq!(meters.pressure.evidence().round_trip.as_millis(), 120);
        assert!(!meters.round_trips().contains_key(&peer), "no round trip was measured");
    }
}
