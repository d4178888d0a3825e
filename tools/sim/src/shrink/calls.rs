//! Simplifies calls: lower client and key numbers, shorter transactions.

use super::search::Search;
use crate::scenario::{ApiCall, Scenario};
use std::collections::BTreeMap;

/// Replacing calls by reads is tried only for scenarios with at most this many calls, because each
/// attempt takes a run.
const MAX_READ_TRIES: usize = 40;

/// Replaces calls by reads, shortens transactions, and uses the lowest client and key numbers.
pub(super) fn simplify(search: &mut Search<'_>) {
    number_fewer(search);
    add_with_votes(search);
    read_instead(search);
    shorten_transactions(search);
    let candidate = first_clients(search.best());
    if candidate != *search.best() {
        search.attempt(candidate);
    }
    let candidate = first_keys(search.best());
    if candidate != *search.best() {
        search.attempt(candidate);
    }
    let nodes = 1..search.best().hosts();
    nodes.into_iter().any(|node| {
        search.best().operations.iter().any(|operation| operation.node != node)
            && search.attempt_with(|scenario| {
                scenario.operations.iter_mut().for_each(|operation| operation.node = node);
            })
    });
}

/// Lets as few clients as possible number their writes.
fn number_fewer(search: &mut Search<'_>) {
    if search.best().numbered.is_empty()
        || search.attempt_with(|scenario| scenario.numbered.clear())
    {
        return;
    }
    for client in search.best().numbered.clone() {
        search.attempt_with(|scenario| scenario.numbered.retain(|numbered| *numbered != client));
    }
}

/// Adds members as voters instead of learners.
fn add_with_votes(search: &mut Search<'_>) {
    for position in 0..search.best().operations.len() {
        if let ApiCall::AddLearner { member } = search.best().operations[position].call {
            search.attempt_with(|scenario| {
                scenario.operations[position].call = ApiCall::AddMember { member }
            });
        }
    }
}

/// Replaces calls by reads, the simplest calls.
fn read_instead(search: &mut Search<'_>) {
    let count = search.best().operations.len();
    for position in 0..if count > MAX_READ_TRIES { 0 } else { count } {
        let key = match &search.best().operations[position].call {
            ApiCall::Get { .. } => continue,
            ApiCall::Put { key, .. }
            | ApiCall::PutFor { key, .. }
            | ApiCall::CompareAndSet { key, .. }
            | ApiCall::GetLocal { key }
            | ApiCall::GetRecent { key, .. } => *key,
            _ => 1,
        };
        search.attempt_with(|scenario| scenario.operations[position].call = ApiCall::Get { key });
    }
}

/// Removes single reads and appends from transactions.
fn shorten_transactions(search: &mut Search<'_>) {
    for position in 0..search.best().operations.len() {
        let mut at = 0;
        loop {
            let mut call = search.best().operations[position].call.clone();
            let ApiCall::Transact { reads, appends } = &mut call else { break };
            if at < reads.len() {
                reads.remove(at);
            } else if at < reads.len() + appends.len() {
                appends.remove(at - reads.len());
            } else {
                break;
            }
            if !search.attempt_with(|scenario| scenario.operations[position].call = call) {
                at += 1;
            }
        }
    }
}

/// Numbers the clients 1, 2, 3, … in the order of their first calls.
fn first_clients(scenario: &Scenario) -> Scenario {
    let mut renumbered = scenario.clone();
    let mut numbers = Numbers::default();
    for operation in &mut renumbered.operations {
        operation.client = numbers.number(operation.client);
    }
    let known = |client: &u64| numbers.0.get(client).copied();
    let of_leaderless = renumbered.leaderless.iter_mut().map(|settings| &mut settings.clients);
    for clients in
        [&mut renumbered.numbered, &mut renumbered.etcd_clients].into_iter().chain(of_leaderless)
    {
        *clients = clients.iter().filter_map(known).collect();
        clients.sort_unstable();
    }
    renumbered
}

/// Numbers the keys 1, 2, 3, … in the order of their first use, separately for registers, lists,
/// counters and locks. Does nothing if ranges are deleted, because these depend on the order of
/// keys.
fn first_keys(scenario: &Scenario) -> Scenario {
    let mut renumbered = scenario.clone();
    if renumbered
        .operations
        .iter()
        .any(|operation| matches!(operation.call, ApiCall::Delete { .. }))
    {
        return renumbered;
    }

    let [mut registers, mut lists, mut counters, mut locks, mut queues, mut players] =
        [const { Numbers::none() }; 6];
    for operation in &mut renumbered.operations {
        match &mut operation.call {
            ApiCall::Get { key }
            | ApiCall::GetLocal { key }
            | ApiCall::GetRecent { key, .. }
            | ApiCall::Put { key, .. }
            | ApiCall::PutFor { key, .. }
            | ApiCall::CompareAndSet { key, .. } => *key = registers.number(*key),
            ApiCall::Transact { reads, appends } => {
                for list in reads {
                    *list = lists.number(*list);
                }
                for (list, _) in appends {
                    *list = lists.number(*list);
                }
            }
            ApiCall::Increment { counter }
            | ApiCall::PipelineIncrements { counter, .. }
            | ApiCall::Count { counter } => {
                *counter = counters.number(*counter);
            }
            ApiCall::Push { queue, .. }
            | ApiCall::Pop { queue }
            | ApiCall::AwaitPop { queue, .. } => {
                *queue = queues.number(*queue);
            }
            // The number of a ranking determines its type, so it does not change.
            ApiCall::Score { player, .. }
            | ApiCall::IncrementScore { player, .. }
            | ApiCall::RemovePlayer { player, .. }
            | ApiCall::Rank { player, .. } => *player = players.number(*player),
            ApiCall::Lock { lock, .. } | ApiCall::Unlock { lock } => *lock = locks.number(*lock),
            _ => {}
        }
    }
    renumbered
}

/// Assigns the numbers 1, 2, 3, … in the order of first use.
#[derive(Default)]
struct Numbers(BTreeMap<u64, u64>);

impl Numbers {
    const fn none() -> Self {
        Numbers(BTreeMap::new())
    }

    fn number(&mut self, old: u64) -> u64 {
        let next = self.0.len() as u64 + 1;
        *self.0.entry(old).or_insert(next)
    }
}
