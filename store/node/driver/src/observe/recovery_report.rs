//! What a node reports for a repair, a job or a [forced recovery](quorate_node::forced_recovery).

use crate::observe::audit::audit_name;
use quorate_node::RedisMachine;
use quorate_node::forced_recovery::GroupReport;
use quorate_types::{GroupId, layout};
use std::collections::{BTreeMap, BTreeSet};

/// How many transactions of a shard are listed, and how many keys of each.
const TRANSACTIONS_MAX: usize = 64;
const KEYS_MAX: usize = 4;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RecoveryReport {
    pub capacity: quorate_membership::Capacity,
    pub groups: BTreeMap<GroupId, GroupReport>,
    /// The number of keys in each shard.
    pub keys: BTreeMap<GroupId, u64>,
    /// The prepared transactions. They are listed only on request, and only for shards that this
    /// node leads or that have no leader.
    pub prepared: BTreeMap<GroupId, Vec<PreparedTransaction>>,
    /// As [`quorate_control::Report::archived`].
    pub archived: BTreeMap<GroupId, i64>,
    /// Whether a replica is damaged, and not repaired yet.
    pub is_damaged: bool,
    /// As [`quorate_control::Report::damaged`].
    pub damaged: BTreeSet<GroupId>,
    /// As [`quorate_control::Report::lone_writes`].
    pub lone_writes: BTreeSet<GroupId>,
    pub copies: quorate_control::Copies,
    pub scrub: crate::observe::integrity::ScrubReport,
    /// The revision of its users and roles, and whether they are enforced. It grows with each
    /// change: only enabling access control keeps the revision.
    pub users_version: (u64, bool),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PreparedTransaction {
    /// The number of the shard that decides.
    pub coordinator: usize,
    /// Its first keys, escaped and shortened.
    pub keys: Vec<String>,
}

layout! {
    struct RecoveryReport {
        capacity, groups, keys, prepared, archived, is_damaged, damaged, lone_writes, copies, scrub,
        users_version
    }
    struct PreparedTransaction { coordinator, keys }
}

impl PreparedTransaction {
    pub(crate) fn list(machine: &RedisMachine) -> Vec<PreparedTransaction> {
        let listed =
            machine.prepared_keys().take(TRANSACTIONS_MAX).map(|(id, keys)| PreparedTransaction {
                coordinator: id.coordinator,
                keys: keys.iter().take(KEYS_MAX).map(|key| audit_name(key)).collect(),
            });
        listed.collect()
    }
}
