//! Makes the restrictions of a keyspace binding, and counts its keys.

use super::runner::Context;
use crate::interface::Cluster;
use quorate_membership::{ClusterMetadata, Load};
use quorate_node::Quorum;
use quorate_node::declaration::Keyspace;
use quorate_redis_data::transfer::{Counts, TransferRequest, TransferResponse};
use quorate_types::bug;

/// In a keyspace without a leader, only all replicas together know every write.
pub(super) const ALL: Quorum = Quorum { reads: Some(u8::MAX), writes: Some(u8::MAX) };
pub(super) const ONE: Quorum = Quorum { reads: Some(1), writes: None };

/// The replicas that get and count the keys of a load. A new keyspace does not wait for silent
/// members. They catch up as after any write that they have missed, and no client has seen newer
/// data there.
pub(super) fn load_quorum(cluster: &Cluster<'_>, load: &Load, wanted: &Keyspace) -> Quorum {
    if load.into.is_some() || cluster.absent().next().is_none() {
        return ALL;
    }
    majority(cluster, wanted)
}

/// A majority of the replicas of each shard.
pub(super) fn majority(cluster: &Cluster<'_>, wanted: &Keyspace) -> Quorum {
    let members = u8::try_from(cluster.metadata.present.len()).unwrap_or(u8::MAX);
    let majority = Some(wanted.replicas.unwrap_or(members).min(members) / 2 + 1);
    Quorum { reads: majority, writes: majority }
}

/// One request to each shard of a keyspace, and the sum of their keys.
#[derive(Default)]
pub(super) struct Round {
    is_sent: bool,
    counts: Counts,
}

impl Round {
    /// Returns the keys once all shards have responded.
    fn advance(
        &mut self,
        context: &mut Context<'_>,
        keyspace: &Keyspace,
        request: &TransferRequest,
        quorum: Quorum,
    ) -> Option<Counts> {
        if !std::mem::replace(&mut self.is_sent, true) {
            assert!(
                context.attempt.calls.is_idle(),
                "a round begins after the one before has ended"
            );
            for shard in keyspace.shards() {
                context.transfer(0, shard, request.clone(), quorum);
            }
        }
        while let Some((_, response)) = context.take_response() {
            let TransferResponse::Counts(counts) = response else {
                unreachable!("both requests count")
            };
            self.counts.add(&counts);
        }
        context.attempt.calls.is_idle().then(|| std::mem::take(self).counts)
    }

    /// Counts the keys. Without a leader, recent writes can be missing.
    pub fn count(&mut self, context: &mut Context<'_>, keyspace: &Keyspace) -> Option<Counts> {
        self.advance(context, keyspace, &TransferRequest::Count, ONE)
    }

    /// Counts the keys, with all writes that such a quorum has acknowledged.
    pub fn count_all(
        &mut self,
        context: &mut Context<'_>,
        keyspace: &Keyspace,
        quorum: Quorum,
    ) -> Option<Counts> {
        self.advance(context, keyspace, &TransferRequest::Count, quorum)
    }

    /// Returns the keys once no shard executes anything that the catalog forbids. With `needs_all`,
    /// it first waits until all members have that catalog in force.
    pub fn fence(
        &mut self,
        context: &mut Context<'_>,
        keyspace: &Keyspace,
        needs_all: bool,
    ) -> Option<Counts> {
        let metadata = &context.cluster.metadata;
        let version = metadata
            .catalog
            .keyspaces
            .get(&keyspace.id)
            .map_or(0, |entry| entry.restrictions.version);
        let mut is_early = needs_all && metadata.unconfirmed(version).next().is_some();
        bug!(SWITCH_WITHOUT_MEMBERS, is_early = false);
        if is_early && !self.is_sent {
            return None;
        }
        let mut quorum = ALL;
        bug!(LAST_READ_FROM_ONE, quorum = ONE);
        self.advance(context, keyspace, &TransferRequest::Fence { version }, quorum)
    }
}

/// Whether some member may serve reads of the keyspace without asking a leader.
pub(super) fn needs_all_members(metadata: &ClusterMetadata, keyspace: &Keyspace) -> bool {
    // A member that has missed the last change may still serve a weaker level.
    let awaited =
        metadata.catalog.keyspaces.get(&keyspace.id).map_or(0, |entry| entry.awaited_version);
    keyspace.fence_needs_all_members() || metadata.unconfirmed(awaited).next().is_some()
}

/// The names of the members that have not confirmed the restrictions of a keyspace.
pub(super) fn late_members(cluster: &Cluster<'_>, keyspace: &Keyspace) -> String {
    let entry = cluster.metadata.catalog.keyspaces.get(&keyspace.id);
    let version = entry.map_or(0, |entry| entry.restrictions.version);
    cluster.names_of(cluster.metadata.unconfirmed(version))
}

/// Why the fence of a keyspace is not complete, for the operator.
pub(super) fn describe_delay(context: &Context<'_>, keyspace: &Keyspace) -> String {
    let behind = late_members(context.cluster, keyspace);
    let name = &keyspace.name;
    if behind.is_empty() {
        format!("the shards of keyspace {name:?} were not ready in time")
    } else {
        format!(
            "the shards of keyspace {name:?} were not ready in time, and {behind} did not respond"
        )
    }
}
