//! Decides which members hold the replicas of a shard, and which one leads it.
//!
//! - Replicas: `group_placement` for a declared number of them, `default_voters` without one, and
//!   `learner_placement` for read replicas.
//! - Moves: `balance` evens out bytes and load, and `dead_members` handles members that are dead.
//! - Leaders: `preferred_leader` moves a leadership, and `handover_turns` lets one group at a time
//!   do that.

pub(crate) mod balance;
pub(crate) mod dead_members;
pub(crate) mod default_voters;
pub(crate) mod group_placement;
pub(crate) mod handover_turns;
pub(crate) mod learner_placement;
pub(crate) mod preferred_leader;
