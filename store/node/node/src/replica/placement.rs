//! Which nodes store the data, and what this node does when this changes.
//!
//! A shard of a sharded keyspace can leave this node permanently, and data whose last copy was lost
//! starts empty again. In both cases, the replica deletes its rows, step by step, and continues as
//! a new one without data. It only remembers its last incarnation, so that it never uses update
//! numbers again, and when it left, so that it ignores older lists.

use super::Replica;
use super::responses::Responses;
use crate::coverage_points;
use crate::input::Effect;
use quorate_leaderless::{
    self as leaderless, Durability, Epoch, Leaderless, Placement, Recovered, Replicas,
};
use quorate_membership::ClusterMetadata;
use quorate_types::{NodeId, Time, bug};

impl Replica {
    /// The member list says which nodes store the data.
    pub(super) fn on_members(&mut self, now: Time, list: &ClusterMetadata, out: &mut Vec<Effect>) {
        let Some(placement) = list.replicas.get(&self.id) else { return };
        let me = self.core.replica().node;
        if placement.replication_factor.is_some() {
            self.forwarding.proximity.set_regions(list, me, list.present.keys().copied());
            self.forwarding.takes_all_requests = true;
        }
        self.forwarding.set_replicas(others(placement, list, me));

        self.placement = Some(placement.clone());
        let awaited_version = list
            .catalog
            .keyspaces
            .get(&self.id.keyspace())
            .map_or(0, |entry| entry.awaited_version);
        self.outdated = list.unconfirmed(awaited_version).collect();
        self.is_member = list.present.contains_key(&me);
        self.follow_placement(now, out);
    }

    pub(super) fn follow_placement(&mut self, now: Time, out: &mut Vec<Effect>) {
        let Some(Placement { replicas, .. }) = self.placement.clone() else { return };
        if self.rows.is_emptying() {
            return;
        }

        let known = self.core.replicas();
        let me = self.core.replica().node;
        let has_left = known.is_known()
            && replicas.epoch > known.epoch
            && replicas.since(me) != known.since(me);
        let is_restored =
            !known.is_known() && self.core.version().get(super::RESTORED_DOT.replica).is_some();
        if has_left && self.is_member || is_restored && !replicas.current.contains_key(&me) {
            return self.leave(now, replicas.epoch, out);
        }

        self.core.set_outdated(&self.outdated);
        self.feed(now, leaderless::Input::Replicas(replicas), out);
        if has_left {
            // The other replicas send no more confirmations to this node.
            self.responses.fail_all(out);
        }
        self.resume(now, out);
    }

    /// Whether other nodes execute the requests of this node's clients, because it does not have
    /// the data yet, will not keep it, or is paused.
    pub(super) fn is_elsewhere(&self) -> bool {
        let stays =
            |placement: &Placement| placement.replicas.next.contains_key(&self.core.replica().node);
        let keeps = self.core.has_data() && self.placement.as_ref().is_none_or(stays);
        self.forwarding.takes_all_requests
            && self.forwarding.is_possible()
            && (!keeps || self.is_paused())
    }

    /// Whether it is paused, or merges the chunks of another replica. Both can take long.
    pub(super) fn takes_no_updates(&self) -> bool {
        self.is_paused() || self.rows.is_merging_in_steps()
    }

    /// Other nodes have all data of this replica, and this node no longer needs it.
    fn leave(&mut self, now: Time, epoch: Epoch, out: &mut Vec<Effect>) {
        coverage_points::SHARD_LEFT.reach();
        self.responses.fail_all(out);
        let requests = self.requests.take_all();

        let last = self.core.replica();
        let position = self.core.position();
        let replicas = Replicas { epoch, ..Replicas::default() };
        let recovered = Recovered { position, replicas, ..Recovered::without_data(Some(last)) };
        let clock = self.data.clock().last();
        let mut data = self.data.emptied();
        bug!(LEFT_DATA_KEPT, std::mem::swap(&mut data, &mut self.data));
        self.data = data;
        self.rows.begin_emptying(now, clock, &recovered);
        self.core = Leaderless::new(self.protocol.clone(), recovered, now, self.seeds.next_u64());
        self.responses =
            Responses::new(self.id, self.protocol.durability == Durability::Memory, position);
        self.deferred.clear();

        let unix_ms = self.wall_clock.unix_ms(now);
        self.feed(now, leaderless::Input::Tick { unix_ms }, out);
        self.on_requests(now, requests, out);
    }

    /// Deletes some of the rows that this node no longer needs.
    pub(super) fn delete_rows(&mut self, now: Time, out: &mut Vec<Effect>) {
        match self.rows.delete_some(now) {
            Ok(None) => {}
            Ok(Some(index)) => {
                out.push(Effect::Persist { group: self.id, index });
                self.follow_placement(now, out);
            }
            Err(error) => self.on_tables_failed(now, &error, out),
        }
    }
}

/// The other nodes that have the data, those of the same region first. Each node starts with
/// another one. Nodes that will keep the data are preferred.
fn others(placement: &Placement, list: &ClusterMetadata, me: NodeId) -> Vec<NodeId> {
    let replicas = &placement.replicas;
    let has_data = replicas.current.keys().copied();
    let has_data = has_data.filter(|node| *node != me && !replicas.removed.contains(node));
    let (staying, leaving): (Vec<NodeId>, Vec<NodeId>) =
        has_data.partition(|node| replicas.next.contains_key(node));
    let region = |node: &NodeId| list.present.get(node).map(|member| &member.region);
    let keeps_alone = staying.is_empty() && replicas.current.contains_key(&me);
    let mut others = if staying.is_empty() && !keeps_alone { leaving } else { staying };
    others.sort_by_key(|node| (region(node) != region(&me), node.0.wrapping_sub(me.0)));
    others
}
