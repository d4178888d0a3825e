//! The known bugs of all crates that the simulator runs.

use quorate_types::Bug;

pub use quorate_archive::bugs::*;
pub use quorate_consensus::bugs::*;
pub use quorate_control::bugs::*;
pub use quorate_crdt::bugs::*;
pub use quorate_kv::bugs::*;
pub use quorate_leaderless::bugs::*;
pub use quorate_membership::bugs::*;
pub use quorate_node::bugs::*;
pub use quorate_recovery::bugs::*;
pub use quorate_redis_data::bugs::*;
pub use quorate_router::bugs::*;
pub use quorate_storage::bugs::*;
pub use quorate_table::bugs::*;

/// The list of each crate. It hides their lists, which have the same name.
pub const ALL: [&[Bug]; 13] = [
    quorate_consensus::bugs::ALL,
    quorate_leaderless::bugs::ALL,
    quorate_node::bugs::ALL,
    quorate_kv::bugs::ALL,
    quorate_router::bugs::ALL,
    quorate_redis_data::bugs::ALL,
    quorate_archive::bugs::ALL,
    quorate_table::bugs::ALL,
    quorate_crdt::bugs::ALL,
    quorate_recovery::bugs::ALL,
    quorate_membership::bugs::ALL,
    quorate_storage::bugs::ALL,
    quorate_control::bugs::ALL,
];

/// All bugs, crate by crate.
pub fn all() -> impl Iterator<Item = Bug> {
    ALL.into_iter().flatten().copied()
}

/// The bug with this name on the command line and in scenario files.
#[must_use]
pub fn named(name: &str) -> Option<Bug> {
    all().find(|bug| bug.name() == name)
}

#[cfg(test)]
mod tests {
    use super::{all, named};

    #[test]
    fn each_bug_has_its_own_name() {
        for bug in all() {
            assert_eq!(named(bug.name()), Some(bug));
        }
        assert_eq!(named("none"), None);
    }
}
