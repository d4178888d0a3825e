//! Draws the clients that number their writes, and the number of sessions.
//!
//! **Idea:** in some seeds, some of the clients number their writes. In some of these, the cluster
//! keeps so few sessions that clients evict one another's. **Invariant:** this module has its own
//! random stream, so it does not change the rest of a scenario.

use super::choice::{Range, banded, weighted};
use crate::scenario::Operation;
use quorate_types::Rng;
use std::collections::BTreeSet;

/// 1 of this many runs has clients that number their writes.
const NUMBERED_ONE_OF: u64 = 3;
/// Of 10 clients, this many do.
const OF_TEN: [(u64, u64); 3] = [(1, 3), (2, 6), (2, 10)];
/// 1 of this many of these runs keeps few sessions.
const FEW_ONE_OF: u64 = 3;
const FEW_SESSIONS: [(u64, Range); 2] = [(1, (2, 3)), (2, (4, 6))];
/// The seed of this module's random stream.
const OWN: u64 = 0x6e75_6d62_6572_6564;

/// The clients in `operations` that number their writes, sorted, and the maximum number of sessions
/// unless it is the default.
pub fn draw(seed: u64, request: Option<bool>, operations: &[Operation]) -> (Vec<u64>, Option<u64>) {
    let mut rng = Rng::new(Rng::new(seed ^ OWN).next_u64());
    let drawn = rng.chance(1, NUMBERED_ONE_OF);
    if !request.unwrap_or(drawn) {
        return (Vec::new(), None);
    }
    let of_ten = weighted(&mut rng, &OF_TEN);
    let few = banded(&mut rng, &FEW_SESSIONS);
    let sessions_max = rng.chance(1, FEW_ONE_OF).then_some(few);
    let clients: BTreeSet<u64> = operations.iter().map(|operation| operation.client).collect();
    (clients.into_iter().filter(|_| rng.chance(of_ten, 10)).collect(), sessions_max)
}
