//! The rare situations that a campaign must reach.

use crate::draw::Feature;
use quorate_types::CoveragePoint;

/// The coverage points of the simulator and of all crates that it runs.
pub const COVERAGE_POINTS: [&[CoveragePoint]; 11] = [
    quorate_consensus::raft::COVERAGE_POINTS,
    quorate_leaderless::COVERAGE_POINTS,
    quorate_node::COVERAGE_POINTS,
    quorate_router::COVERAGE_POINTS,
    quorate_control::COVERAGE_POINTS,
    quorate_redis_data::COVERAGE_POINTS,
    quorate_kv::COVERAGE_POINTS,
    quorate_membership::COVERAGE_POINTS,
    quorate_storage::COVERAGE_POINTS,
    crate::world::coverage_points::COVERAGE_POINTS,
    crate::client::COVERAGE_POINTS,
];

/// Coverage points that simulated nodes cannot reach, or only in much longer runs. No campaign
/// requires them.
pub const BEYOND: [&str; 12] = [
    // Both need more data than a short run writes. Here all rows fit into one chunk.
    "leaderless: a chunk of rows was requested again",
    "leaderless: rows were requested again because they came from two states",
    // A member without its log does not start.
    "raft: a follower had lost what it had acknowledged",
    // A node always finishes writing before it calls the core again. Only the tests of the core do
    // it earlier.
    "raft: a candidate won before its own vote was on disk",
    // `quorate_node::restore` replaces such a log before the core sees it.
    "raft: a log was reset at start because a snapshot is ahead of it",
    "raft: a machine was ahead of its log after a crash",
    "raft: a snapshot repaired the log of a machine that was ahead",
    "kv: a compaction took several slices",
    // Needs an entry of 48 MiB.
    "node: the effects of Redis commands did not fit into one entry",
    // Simulated clients disconnect only at the end of a run.
    "node: an element was put back because its client had disconnected",
    // Simulated scripts rarely use a key that they do not declare.
    "node: a script was undone because it used a locked key",
    // Simulated clients read only the newest revision.
    "kv: a read was refused because its revision is compacted",
];

/// Coverage points that fewer than 1 in 100 seeds reach. Only long campaigns require them.
pub const RARE: [&str; 21] = [
    "sim: the shards of a node learned that a member is suspected",
    "sim: a member that had lost its disk during a membership change was removed",
    "leaderless: a replica lacked updates that were on every disk",
    "sim: leaderless replicas started from an old copy of their disk",
    "node: a forwarded request arrived so late that it was not executed",
    "node: a replica deleted its data because other nodes keep it now",
    "sim: the tables of a leaderless replica failed",
    "sim: a node that had lost its disk was recognized by another one",
    "raft: a leader that had resigned stepped down without a successor",
    "raft: a snapshot was begun anew because the machine lost it",
    "raft: a snapshot was installed and the log after it was kept",
    "node: a snapshot that began again was read from the view that was kept",
    "node: only the tables knew the newest term",
    "node: the group's clock was written to an idle log",
    "node: the cancellation of a Redis request arrived before the request",
    "node: a follower renewed a blocking Redis command",
    "node: clients stopped waiting at the leader because their node did not respond",
    "node: a shard had continued before the others reached the moment of a backup",
    "wal: recovery cut off a torn tail",
    "members: a learner was removed",
    "job: loaded keys replaced a keyspace",
];

/// The feature that a run needs to reach this coverage point.
#[must_use]
pub fn needed_feature(name: &str) -> Option<Feature> {
    match name.split_once(": ")?.0 {
        "backup" => Some(Feature::Backup),
        "recover" => Some(Feature::Recover),
        "repair" => Some(Feature::Repair),
        "split" => Some(Feature::Splits),
        "healing" => Some(Feature::Healing),
        "job" | "fence" => Some(Feature::Jobs),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{BEYOND, COVERAGE_POINTS, RARE};
    use std::collections::BTreeSet;

    #[test]
    fn no_two_coverage_points_have_the_same_name() {
        let names: Vec<&str> =
            COVERAGE_POINTS.iter().flat_map(|list| list.iter().map(|point| point.0)).collect();
        assert_eq!(names.iter().collect::<BTreeSet<_>>().len(), names.len());
        assert!(names.len() > 100);
    }

    #[test]
    fn all_exceptions_exist() {
        let names: BTreeSet<&str> =
            COVERAGE_POINTS.iter().flat_map(|list| list.iter().map(|point| point.0)).collect();
        let excused = BEYOND.iter().chain(&RARE);
        assert!(excused.clone().all(|name| names.contains(name)));
        assert_eq!(excused.collect::<BTreeSet<_>>().len(), BEYOND.len() + RARE.len());
    }
}
