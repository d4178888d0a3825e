//! Decides which members hold the replicas of a shard, and which one leads it.

pub(crate) mod balance;
pub(crate) mod dead_members;
pub(crate) mod default_voters;
pub(crate) mod group_placement;
pub(crate) mod handover_turns;
pub(crate) mod learner_placement;
pub(crate) mod preferred_leader;
