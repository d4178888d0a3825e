//! The settings of a group that its keyspace declares.

use crate::declaration::{Data, Durability, Keyspace, Level};
use crate::group::Group;
use crate::group::unsynced::Unsynced;
use crate::messages::worker::ROUND_MAX;
use quorate_consensus::raft::{Config, Role};
use quorate_membership::{HandoverTurns, PreferredLeader};
use quorate_types::Time;
use std::time::Duration;

impl Group {
    /// The settings of a group of this keyspace, from those of its node.
    #[must_use]
    pub fn raft_config(of_node: Config, keyspace: &Keyspace) -> Config {
        // Followers serve watches and sequential reads without asking the leader, so these need
        // each commit at once.
        let followers_ask = keyspace.data == Data::Redis && keyspace.level == Level::Linearizable;
        Config {
            batching_delay: if followers_ask { ROUND_MAX } else { Duration::ZERO },
            defers_appends: followers_ask && keyspace.shard_count() == 1,
            read_hedge_delay: Some(ROUND_MAX),
            ..of_node.one_of(keyspace.shard_count().into())
        }
    }

    /// Sets the first declaration. All groups of a node share the `turns`.
    ///
    /// With [`Durability::Memory`], the core must be informed after a crash that entries
    /// [may be lost](quorate_consensus::raft::Restored::complete_since).
    pub fn set_up(&mut self, keyspace: &Keyspace, turns: HandoverTurns) {
        self.turns = turns;
        self.unsynced = (keyspace.durability == Durability::Memory).then(Unsynced::default);
        self.preferred_leader = self.preference(keyspace);
    }

    /// The keyspace has another declaration. The group needs the list of members again.
    pub(crate) fn declare(&mut self, now: Time, keyspace: &Keyspace) {
        self.raft.set_batching(&Group::raft_config(self.raft.config().clone(), keyspace));
        self.unsynced = match keyspace.durability {
            Durability::Memory => {
                self.unsynced.take().or_else(|| Some(Unsynced::after_other_writes()))
            }
            Durability::Disk => None,
        };
        if self.preferred_leader.as_ref().and_then(PreferredLeader::region)
            != keyspace.leader_region.as_deref()
            || self.preferred_leader.is_none()
        {
            self.preferred_leader = self.preference(keyspace);
            let leads = self.raft.role() == Role::Leader;
            self.preferred_leader
                .iter_mut()
                .for_each(|preferred| preferred.on_new_leader(now, leads));
        }
    }

    fn preference(&self, keyspace: &Keyspace) -> Option<PreferredLeader> {
        let shard = keyspace
            .shards()
            .iter()
            .position(|id| *id == self.id)
            .filter(|_| keyspace.is_sharded());
        let region = keyspace.leader_region.clone();
        (shard.is_some() || region.is_some())
            .then(|| PreferredLeader::new(region, shard, self.turns.clone()))
    }
}
