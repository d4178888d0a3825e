//! Takes the samples of this node for its history.

use crate::observe::history::{Availability, KeyspaceSample, Outcomes, Resolution, Sample};
use crate::requests::keyspace::Keyspace;
use crate::runtime::handle::Handle;
use quorate_node::declaration::{Data, Level};
use quorate_types::{Bytes, NodeId};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

impl Handle {
    /// The samples of each member after the Unix time `after_s`. The other members send their
    /// samples only while they are being read, so the first result lacks them.
    #[must_use]
    pub fn history(&self, resolution: Resolution, after_s: u64) -> BTreeMap<NodeId, Vec<Sample>> {
        let series = self.inner.shared.history.series(resolution);
        series.read(self.inner.clock.now(), self.inner.me, after_s)
    }

    /// The state of this node since the last call.
    pub(crate) fn sample(&self, unix_s: u64) -> Sample {
        Sample {
            unix_s,
            silent: self
                .inner
                .shared
                .monitor
                .with(|monitor| monitor.suspected())
                .into_iter()
                .collect(),
            memory_bytes: self.meters().memory_bytes.load(Ordering::Relaxed),
            keyspaces: self.keyspaces().map(|keyspace| keyspace.sample()).collect(),
        }
    }
}

impl Keyspace {
    pub(crate) fn outcomes(&self) -> &Outcomes {
        &self.hosted.shards[0].group.outcomes
    }

    fn sample(&self) -> KeyspaceSample {
        // At the other levels, either no read is stale, or nobody knows how stale it is.
        let staleness = if self.level() == Level::Sequential { self.staleness() } else { None };
        KeyspaceSample {
            name: Bytes::copy_from_slice(self.name().as_bytes()),
            availability: self.availability(staleness),
            leads: self
                .hosted
                .shards
                .iter()
                .filter(|shard| shard.group.status.borrow().is_leader())
                .count() as u64,
            staleness,
            outcomes: self.outcomes().take(),
        }
    }

    /// How stale a read of this node's own data can be, if that is known.
    fn staleness(&self) -> Option<Duration> {
        if self.data() == Data::Redis || self.first_shard().group.status.borrow().is_leader() {
            return self.redis_staleness();
        }
        let complete_until = self.first_shard().group.staleness().complete_until()?;
        Some(self.node.clock.now().since(complete_until))
    }

    fn availability(&self, staleness: Option<Duration>) -> Availability {
        if self.check_serving(self.first_shard()).is_err() {
            return Availability::Nothing;
        }
        if let Some(replica) = self.replica_status() {
            let has_enough =
                self.level() == Level::Causal || replica.reachable >= self.write_replicas();
            return if replica.has_data && has_enough {
                Availability::ReadsAndWrites
            } else {
                Availability::Nothing
            };
        }
        let is_within = |max| staleness.is_some_and(|staleness| staleness < max);
        match self.level() {
            _ if self
                .hosted
                .shards
                .iter()
                .all(|shard| shard.group.status.borrow().leader.is_some()) =>
            {
                Availability::ReadsAndWrites
            }
            Level::Sequential if self.max_staleness().is_none_or(is_within) => Availability::Reads,
            _ => Availability::Nothing,
        }
    }
}
