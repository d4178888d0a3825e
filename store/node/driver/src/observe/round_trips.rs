//! Measures the response times of peers.
//!
//! A heartbeat has the number of its round, which the response repeats. One heartbeat of each peer
//! and group is measured at a time. Later ones do not replace it, because a slow round trip is
//! longer than their interval.

use crate::observe::meters::Meters;
use quorate_consensus::raft::Body;
use quorate_node::PeerMessage;
use quorate_types::{GroupId, Histogram, NodeId, Time};
use std::collections::BTreeMap;
use std::sync::Arc;

#[derive(Default)]
pub struct RoundTrips {
    under_way: BTreeMap<(NodeId, GroupId), Sent>,
    histograms: BTreeMap<NodeId, Arc<Histogram>>,
}

/// The heartbeat that is being measured.
#[derive(Clone, Copy)]
struct Sent {
    round: u64,
    at: Time,
}

impl RoundTrips {
    /// A message leaves.
    pub fn on_send(&mut self, now: Time, to: NodeId, group: GroupId, message: &PeerMessage) {
        let PeerMessage::Raft(message) = message else { return };
        // Round 0 gets no response. A stalled peer sends such responses unasked.
        let Body::Heartbeat { round: round @ 1.., .. } = message.body else { return };

        let sent = Sent { round, at: now };
        let measured = self.under_way.entry((to, group)).or_insert(sent);
        // Each leadership counts its rounds from the start.
        if round <= measured.round {
            *measured = sent;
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
        let Some(&measured) = self.under_way.get(&(from, group)) else { return };

        if round == measured.round {
            let took = now.since(measured.at);
            self.histograms.entry(from).or_insert_with(|| meters.round_trips_to(from)).note(took);
            meters.pressure.round_trip.note(took);
        }
        // The response to a later round means that the measured one was lost.
        if round >= measured.round {
            self.under_way.remove(&(from, group));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::RoundTrips;
    use crate::observe::meters::Meters;
    use Step::{Receive, Send};
    use quorate_consensus::raft::{Body, Message};
    use quorate_node::PeerMessage;
    use quorate_types::{GroupId, LogIndex, NodeId, Term, Time};

    /// With the round.
    enum Step {
        Send(u64),
        Receive(u64),
    }

    /// The sum of the measured round trips, in ms. Each step has its time in ms.
    fn measured_ms(steps: &[(u64, Step)]) -> u128 {
        let peer = NodeId(2);
        let group = GroupId(1);
        let raft = |body| PeerMessage::Raft(Message { term: Term(1), body });
        let mut trips = RoundTrips::default();
        let meters = Meters::new();

        for (at_ms, step) in steps {
            let now = Time::from_millis(*at_ms);
            match *step {
                Send(round) => {
                    let heartbeat = raft(Body::Heartbeat { commit: LogIndex(0), round });
                    trips.on_send(now, peer, group, &heartbeat);
                }
                Receive(round) => {
                    let response = raft(Body::HeartbeatReply { round });
                    trips.on_receive(now, peer, group, &response, &meters);
                }
            }
        }

        let histograms = meters.round_trips();
        let sum = histograms.get(&peer).map(|each| each.counted().sum).unwrap_or_default();
        assert!(meters.pressure.evidence().round_trip <= sum, "only round trips are evidence");
        sum.as_millis()
    }

    #[test]
    fn a_round_trip_counts_once() {
        assert_eq!(measured_ms(&[(1, Send(1)), (4, Receive(1)), (9, Receive(1))]), 3);
    }

    #[test]
    fn a_round_trip_can_be_longer_than_the_interval_of_heartbeats() {
        let steps = [(0, Send(1)), (50, Send(2)), (100, Send(3)), (120, Receive(1))];
        assert_eq!(measured_ms(&steps), 120);
    }

    #[test]
    fn the_keepalive_of_a_stalled_peer_is_no_response() {
        assert_eq!(measured_ms(&[(0, Send(0)), (3000, Receive(0))]), 0);
        assert_eq!(measured_ms(&[(0, Send(1)), (2, Receive(0)), (7, Receive(1))]), 7);
    }

    #[test]
    fn a_lost_heartbeat_is_not_measured() {
        let steps =
            [(0, Send(1)), (50, Send(2)), (53, Receive(2)), (100, Send(3)), (104, Receive(3))];
        assert_eq!(measured_ms(&steps), 4);
    }

    #[test]
    fn a_heartbeat_of_an_earlier_leadership_is_forgotten() {
        for round in [1, 9] {
            assert_eq!(measured_ms(&[(0, Send(round)), (8000, Send(1)), (8002, Receive(1))]), 2);
        }
    }
}
