//! Stale reads on a node that has no replica of their shard (ADR 0048).
//!
//! **Problem:** the leader can be far away, although a neighbor has the data. **Idea:** the read
//! goes to the nearest replica, together with its bound. If that one refuses or does not respond,
//! the leader gets the read.
//!
//! **Invariant:** only the machine of a replica decides whether its data is fresh enough.

use crate::forwarded::{respond, send};
use crate::forwarder::forwarded;
use crate::input::Effect;
use crate::messages::redis_messages::{
    ForwardedRequest, Origin, RedisMessage, RedisRequest, RedisResponse,
};
use crate::proximity::Proximity;
use quorate_membership::ClusterMetadata;
use quorate_redis_data::ShardRequest;
use quorate_types::{GroupId, NodeId, RequestFailure, Time, bug};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a replica may take, but at most half of the time that the read has left.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
/// For how long a replica gets no reads after it has not responded.
const AVOIDED_FOR: Duration = Duration::from_secs(2);

struct SentRead {
    request: RedisRequest,
    to: NodeId,
    until: Time,
}

#[derive(Default)]
pub(crate) struct NearbyReads {
    pub proximity: Proximity,
    /// The other nodes that should have a replica, and until when each is avoided. Each node starts
    /// with another one.
    replicas: Vec<(NodeId, Time)>,
    sent: BTreeMap<u64, SentRead>,
}

impl NearbyReads {
    pub fn set_members(&mut self, list: &ClusterMetadata, group: GroupId, me: NodeId) {
        let Some(placement) = list.placement(group) else { return };
        let others = placement
            .nodes
            .iter()
            .chain(&placement.learners)
            .filter(|id| **id != me && list.present.contains_key(id));
        self.proximity.set_regions(list, me, others.clone().copied());
        self.replicas = others.map(|id| (*id, Time(0))).collect();
        self.replicas.sort_by_key(|(id, _)| id.0.wrapping_sub(me.0));
    }

    /// How many reads wait for a replica.
    pub fn len(&self) -> usize {
        self.sent.len()
    }

    /// The nearest replica that probably responds. A follower is better than an equally near
    /// leader, whose reads wait for the writes before them.
    pub fn nearest(
        &self,
        now: Time,
        leader: Option<NodeId>,
        is_reached: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let usable = self
            .replicas
            .iter()
            .filter(|(id, avoided_until)| *avoided_until <= now && is_reached(*id));
        usable
            .map(|(id, _)| *id)
            .min_by_key(|id| (self.proximity.distance(*id), Some(*id) == leader))
    }

    pub fn send(
        &mut self,
        now: Time,
        group: GroupId,
        to: NodeId,
        number: u64,
        request: RedisRequest,
        out: &mut Vec<Effect>,
    ) {
        let timeout = RESPONSE_TIMEOUT.min(request.deadline.since(now) / 2);
        let max_staleness = request.max_staleness.unwrap_or_default();
        let read = Box::new(forwarded(&request, timeout));
        send(group, to, RedisMessage::StaleRead { number, max_staleness, read }, out);
        self.sent.insert(number, SentRead { request, to, until: now + timeout });
    }

    /// Responds to the client. Returns its read instead, if the leader must get it.
    pub fn on_response(
        &mut self,
        group: GroupId,
        number: u64,
        response: Result<RedisResponse, RequestFailure>,
        out: &mut Vec<Effect>,
    ) -> Option<RedisRequest> {
        let request = self.sent.remove(&number)?.request;
        if response.is_err() {
            return Some(request);
        }
        respond(group, request.origin, response, out);
        None
    }

    /// Takes the reads whose replicas have not responded in time.
    pub fn take_late(&mut self, now: Time) -> Vec<RedisRequest> {
        let mut late = Vec::new();
        let numbers: Vec<u64> = self
            .sent
            .iter()
            .filter(|(_, sent)| sent.until <= now)
            .map(|(number, _)| *number)
            .collect();
        for SentRead { request, to, .. } in
            numbers.iter().filter_map(|number| self.sent.remove(number))
        {
            for (_, until) in self.replicas.iter_mut().filter(|(id, _)| *id == to) {
                *until = now + AVOIDED_FOR;
            }
            late.push(request);
        }
        late
    }
}

/// Whether any replica with fresh enough data can execute this request.
pub(super) fn may_be_stale(request: &RedisRequest) -> bool {
    request.max_staleness.is_some_and(|max| !max.is_zero())
        && matches!(request.body, ShardRequest::Commands(_))
        && request.body.is_read()
}

/// The request for a read that another node has sent.
pub(super) fn received(
    origin: Origin,
    sent_at: Time,
    mut max_staleness: Duration,
    read: ForwardedRequest,
) -> RedisRequest {
    bug!(FORWARDED_BOUND_IGNORED, max_staleness = Duration::MAX);
    let deadline = sent_at + Duration::from_millis(read.timeout_ms);
    RedisRequest {
        range_end: read.range_end,
        seen: read.seen,
        max_staleness: Some(max_staleness),
        ..RedisRequest::new(origin, read.body, deadline)
    }
}
