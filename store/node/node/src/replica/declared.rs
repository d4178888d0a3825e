//! The settings of a replica that its keyspace declares.

use super::Replica;
use crate::declaration::{DEFAULT_WRITE_QUORUM, Durability, Keyspace, Level};
use crate::input::Effect;
use quorate_crdt::Terms;
use quorate_leaderless::{self as leaderless, Config};
use quorate_redis_data::Eviction;
use quorate_types::Time;

impl Keyspace {
    /// `config` with the durability and the quorums of this keyspace, which has no leader.
    #[must_use]
    pub fn protocol(&self, config: &Config) -> Config {
        Config {
            durability: match self.durability {
                Durability::Disk => leaderless::Durability::Disk,
                Durability::Memory => leaderless::Durability::Memory,
            },
            write_quorum: self.writes.unwrap_or(DEFAULT_WRITE_QUORUM).into(),
            read_quorum: self.reads.unwrap_or(1).into(),
            is_strict: self.level == Level::Eventual,
            ..config.clone()
        }
    }
}

impl Replica {
    /// Sets which requests the catalog allows. A new replica allows all.
    pub fn follow_restrictions(&mut self, keyspace: &Keyspace) {
        self.admission = keyspace.admission();
        let level = keyspace.level.name();
        self.data.set_terms(Terms {
            level,
            has_local_conditions: keyspace.local_conditions,
            is_sharded: keyspace.is_sharded(),
        });
        // A job compares the keys that it has loaded.
        let limit = keyspace
            .eviction()
            .filter(|limit| !(limit.policy.evicts() && keyspace.restrictions.stage.is_closed()));
        let shards = u64::from(keyspace.shard_count());
        self.spill_limit.set_shards(shards);
        self.data.set_limit(
            limit.map(|limit| Eviction {
                max_memory_bytes: limit.max_memory_bytes / shards,
                ..limit
            }),
        );
        self.data.declare_notifications(keyspace.notifications());
        self.data.keep_export_to(keyspace.restrictions.stage.destination());
    }

    /// The keyspace has another declaration.
    pub(crate) fn declare(&mut self, now: Time, keyspace: &Keyspace, out: &mut Vec<Effect>) {
        self.follow_restrictions(keyspace);
        self.protocol = keyspace.protocol(&self.protocol);
        self.core.reconfigure(self.protocol.clone());
        self.forwarding.set_quorum_reads(self.protocol.read_quorum > 1);
        self.responses.set_from_memory(keyspace.durability == Durability::Memory, out);
        // Writes may have enough copies now.
        let unix_ms = self.wall_clock.unix_ms(now);
        self.feed(now, leaderless::Input::Tick { unix_ms }, out);
    }
}
