//! What a kind of keyspace can hold.

use quorate_types::layout;

/// The kind of keyspace that gets values.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Target {
    pub has_leader: bool,
    pub is_sharded: bool,
}

/// Why a [`Target`] cannot hold a value.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, thiserror::Error)]
pub enum Obstacle {
    #[error("a list needs a leader")]
    List,
    #[error("a stream needs a leader")]
    Stream,
    #[error("fields with a time to live need a leader")]
    FieldExpiry,
    #[error("a leaderboard with TIES time or SHARDS needs a keyspace with a leader")]
    Leaderboard,
    #[error(
        "a leaderboard in a sharded keyspace can have braces in its name only as a {{tag}}: rename it"
    )]
    LeaderboardInOneShard,
    #[error("a library of functions needs a leader")]
    Functions,
}

layout! {
    struct Target { has_leader, is_sharded }
    enum Obstacle: "obstacle" {
        1 = List,
        2 = Stream,
        3 = FieldExpiry,
        4 = Leaderboard,
        5 = LeaderboardInOneShard,
        6 = Functions,
    }
}
