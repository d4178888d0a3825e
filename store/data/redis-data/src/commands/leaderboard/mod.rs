//! Leaderboards: sorted sets with rules that apply to all clients.
//!
//! **Problem.** With plain sorted sets, each client must know how to combine a new score with the
//! old one, when a season ends, and how ties are broken. A single wrong client damages the
//! leaderboard. **Idea.** `LB.CREATE` stores the rules under the leaderboard's name. The scores of
//! each season are in a separate sorted set, `name@{name}:start`. Sorted set commands for the
//! leaderboard's name use the current season. So a season begins with its first write, and nothing
//! has to happen when it ends.
//!
//! **Invariant:** leaderboards use existing types: a hash for the rules and sorted sets for the
//! scores. The log, the tables and the replicas do not know them.

mod plain;
mod read;
mod rules;
mod season;
mod sharded;
mod standing;
mod update;

pub(crate) use plain::{evaluate, read};
pub(crate) use read::{ahead, around, estimate, info, rank, steps, top};
pub use sharded::Spread;
pub use standing::{RULES_FIELD, declares_leaderboard, needs_one_shard, rules_merge};
pub(crate) use standing::{check_stays, is_leaderboard};
pub(crate) use update::{add, create, drop, rem, rename_scores, scores_of, without_declaring};
