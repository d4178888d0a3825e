//! Draws membership changes.
//!
//! **Idea:** some seeds have additional hosts. Clients add and remove members at random times,
//! mostly like an operator who replaces one node by another. **Invariant:** this module has its own
//! random stream, so it does not change the rest of a scenario. A host is removed at most once and
//! never added again. At least one member is never removed.

use super::choice::{Range, banded, one, shuffled, weighted, within};
use crate::scenario::{ApiCall, Operation};
use quorate_types::Rng;

/// 1 of this many runs has membership changes.
const CHANGES_ONE_OF: u64 = 8;
const NEW_MEMBERS: [(u64, u64); 3] = [(3, 1), (3, 2), (2, 3)];
/// The client that changes members. It makes no other calls. Further operators have the following
/// numbers.
pub const OPERATOR: u64 = 101;
/// 1 of this many changes comes from a second operator, who is independent of the first.
const SECOND_ONE_OF: u64 = 4;
/// Time between two changes. Often the previous change has not finished.
const PAUSE_US: [(u64, Range); 3] =
    [(2, (1_000, 50_000)), (3, (50_000, 400_000)), (2, (400_000, 1_500_000))];
/// How often an operator sends each change, because a call can fail.
const TRIES: Range = (1, 3);
const RETRY_US: Range = (100_000, 600_000);
/// Of 10 calls of other clients after the first change, this many go to a new member.
const AT_NEW_MEMBERS_OF_TEN: u64 = 2;

/// 1 of this many runs with new members adds some hosts as learners: of 10 hosts,
/// `LEARNERS_OF_TEN`.
const LEARNERS_ONE_OF: u64 = 2;
const LEARNERS_OF_TEN: u64 = 6;
/// Of 10 learners, this many are promoted, `PROMOTED_AFTER_US` after they were first added.
const PROMOTED_OF_TEN: u64 = 7;
const PROMOTED_AFTER_US: [(u64, Range); 3] =
    [(1, (0, 20_000)), (3, (20_000, 600_000)), (1, (600_000, 2_000_000))];
/// Of 10 other learners, this many are removed, `REMOVED_AFTER_US` after they were first added.
const REMOVED_OF_TEN: u64 = 7;
const REMOVED_AFTER_US: [(u64, Range); 2] = [(1, (0, 50_000)), (2, (50_000, 1_200_000))];
/// The seed of the random stream for learners.
const OWN: u64 = 0x6c65_6172_6e65_7273;

pub fn new_members(seed: u64) -> u64 {
    let mut rng = numbers(seed);
    let drawn = weighted(&mut rng, &NEW_MEMBERS);
    if rng.chance(1, CHANGES_ONE_OF) { drawn } else { 0 }
}

/// A random stream that nothing else uses.
fn numbers(seed: u64) -> Rng {
    Rng::new(Rng::new(!seed).next_u64())
}

/// Inserts the calls of operators, and moves some of the other calls to new members.
pub fn draw(
    seed: u64,
    nodes: u64,
    new_members: u64,
    faulty_us: u64,
    mut operations: Vec<Operation>,
) -> Vec<Operation> {
    let rng = &mut numbers(seed).fork();
    let changes = changes(rng, nodes, new_members);
    let mut at_us = within(rng, (0, faulty_us / 3));
    let mut first_us = None;
    for call in changes {
        let operator = OPERATOR + u64::from(rng.chance(1, SECOND_ONE_OF));
        add_calls(rng, nodes, faulty_us, at_us, operator, &call, &mut operations);
        if at_us < faulty_us {
            first_us.get_or_insert(at_us);
        }
        at_us += banded(rng, &PAUSE_US);
    }
    spread(rng, nodes, new_members, first_us.unwrap_or(u64::MAX), operations)
}

/// Adds the call of an operator and its retries. Each goes to a random initial member.
pub fn add_calls(
    rng: &mut Rng,
    nodes: u64,
    faulty_us: u64,
    mut at_us: u64,
    client: u64,
    call: &ApiCall,
    operations: &mut Vec<Operation>,
) {
    for _ in 0..within(rng, TRIES) {
        if at_us < faulty_us {
            operations.push(Operation {
                at_us,
                client,
                node: rng.between(1, nodes),
                call: call.clone(),
            });
        }
        at_us += within(rng, RETRY_US);
    }
}

/// Moves some of the calls after `first_us` to new members. Sorts all calls by time.
pub fn spread(
    rng: &mut Rng,
    nodes: u64,
    new_members: u64,
    first_us: u64,
    mut operations: Vec<Operation>,
) -> Vec<Operation> {
    let arriving: Vec<u64> = (nodes + 1..=nodes + new_members).collect();
    for operation in operations.iter_mut().filter(|operation| operation.at_us >= first_us) {
        if rng.chance(AT_NEW_MEMBERS_OF_TEN, 10) {
            operation.node = one(rng, &arriving);
        }
    }
    operations.sort_by_key(|operation| operation.at_us);
    operations
}

/// Adds every new member, and removes some members, including new ones.
fn changes(rng: &mut Rng, nodes: u64, new_members: u64) -> Vec<ApiCall> {
    let mut arriving = shuffled(rng, &(nodes + 1..=nodes + new_members).collect::<Vec<_>>());
    let mut present = shuffled(rng, &(1..=nodes).collect::<Vec<_>>());
    let mut calls = Vec::new();
    while !arriving.is_empty() || present.len() > 1 {
        if rng.chance(1, 2) {
            if let Some(member) = arriving.pop() {
                calls.push(ApiCall::AddMember { member });
                present.push(member);
            }
        } else if present.len() > 1 {
            let member = present.remove(rng.below(present.len() as u64) as usize);
            calls.push(ApiCall::RemoveMember { member });
        }
        if arriving.is_empty() && rng.chance(1, 2) {
            break;
        }
    }
    calls
}

/// Adds some hosts as learners instead of voters. Inserts calls that promote or remove them.
pub fn without_votes(
    seed: u64,
    request: Option<bool>,
    nodes: u64,
    new_members: u64,
    faulty_us: u64,
    mut operations: Vec<Operation>,
) -> Vec<Operation> {
    let rng = &mut Rng::new(Rng::new(seed ^ OWN).next_u64());
    // This is drawn even if `request` decides, so that the later draws stay the same.
    let drawn = rng.chance(1, LEARNERS_ONE_OF);
    if !request.unwrap_or(drawn) {
        return operations;
    }

    for host in nodes + 1..=nodes + new_members {
        let own = &mut rng.fork();
        if !own.chance(LEARNERS_OF_TEN, 10) {
            continue;
        }

        let mut added_us = None;
        for operation in &mut operations {
            if operation.call == (ApiCall::AddMember { member: host }) {
                operation.call = ApiCall::AddLearner { member: host };
                added_us.get_or_insert(operation.at_us);
            }
        }
        let Some(added_us) = added_us else { continue };

        let (call, at_us) = if own.chance(PROMOTED_OF_TEN, 10) {
            (ApiCall::Promote { member: host }, added_us + banded(own, &PROMOTED_AFTER_US))
        } else {
            let remove = ApiCall::RemoveMember { member: host };
            let is_removed = |host: u64| {
                let removes = ApiCall::RemoveMember { member: host };
                operations.iter().any(|operation| operation.call == removes)
            };
            let is_last = (1..=nodes + new_members).all(|other| other == host || is_removed(other));
            if is_last || is_removed(host) || !own.chance(REMOVED_OF_TEN, 10) {
                continue;
            }
            (remove, added_us + banded(own, &REMOVED_AFTER_US))
        };
        add_calls(own, nodes, faulty_us, at_us, OPERATOR, &call, &mut operations);
    }

    operations.sort_by_key(|operation| operation.at_us);
    operations
}
