//! Rankings: members ordered by score, for leaderboards with tens of millions of players.
//!
//! Reading the top of a leaderboard, a player's rank or the players around it must each cost only a
//! few cache misses, however many members there are, and a member must use little more memory than
//! its own bytes and its score. Three parts share the work. The `slab` stores the bytes and score
//! of every member once, under a 32-bit *slot*. The `index` finds a slot by the member's bytes. The
//! `tree`, a B+tree whose inner nodes count the members below them, keeps the slots in order.
//! [`Ranking`] combines them. [`Index`] is also used alone, to find names and iterate over them in
//! an order that no growth changes.
//!
//! **Invariant:** slab, index and tree contain the same members. The same operations in the same
//! order create the same nodes, slots and buckets on every replica: nothing here depends on a
//! clock, a random device or an address.

#![forbid(unsafe_code)]

mod index;
mod ranking;
mod score;
mod slab;
mod tree;

pub use index::Index;
pub use ranking::{NotSorted, Ranking};
pub use score::Score;
pub use slab::{MEMBER_LEN_BYTES_MAX, Slot};
