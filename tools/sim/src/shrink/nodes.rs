//! Removes nodes.
//!
//! The remaining nodes are renumbered, so that ids stay 1 to n. New members are removed like other
//! nodes. With the last new member, all membership changes are removed. Two nodes are removed at a
//! time first: an odd number of nodes preserves the proportion of failures that a quorum tolerates.

use super::search::Search;
use crate::scenario::{Fault, FaultKind, Scenario, Target};

/// What happens to the faults and the calls of a removed node.
#[derive(Clone, Copy)]
enum Reassignment {
    /// Its faults are removed. Its clients use another node.
    Clients,
    /// Another node gets both.
    Both,
    /// The leader gets its faults. Its clients use another node.
    Leader,
    /// Both are removed.
    Nobody,
}

/// Random seeds to try for a smaller cluster. Its messages have different delays, so the violation
/// may need a different seed.
const TIMING_SEEDS: u64 = 4;

/// Removes nodes, two at a time and then one by one.
pub(super) fn fewer(search: &mut Search<'_>) {
    while search.best().nodes >= 3 && remove_two(search) {}
    while search.best().hosts() >= 2 && remove_one(search) {}
}

fn remove_two(search: &mut Search<'_>) -> bool {
    let nodes = search.best().nodes;
    let pairs = (1..=nodes).rev().flat_map(|high| (1..high).rev().map(move |low| [high, low]));
    pairs.into_iter().any(|pair| remove(search, &pair))
}

fn remove_one(search: &mut Search<'_>) -> bool {
    let initial_members = search.best().nodes;
    let hosts = search.best().hosts();
    let may_go = |node: &u64| initial_members >= 2 || *node > initial_members;
    (1..=hosts).rev().filter(may_go).any(|node| remove(search, &[node]))
}

/// Removes nodes. `gone` is in descending order, because each removal renumbers the higher ids.
fn remove(search: &mut Search<'_>, gone: &[u64]) -> bool {
    let inheritance =
        [Reassignment::Clients, Reassignment::Both, Reassignment::Leader, Reassignment::Nobody];
    let smaller = |scenario: &Scenario, inheritance| {
        gone.iter().fold(scenario.clone(), |scenario, node| without(&scenario, *node, inheritance))
    };
    let has_changed =
        |smaller: &Scenario| has_too_many_liars(smaller) && !has_too_many_liars(search.best());
    // With fewer nodes, the loss of the same ones would leave no majority.
    let loses_nodes = !search.best().settings.lost_nodes.is_empty();
    if loses_nodes || has_changed(&smaller(search.best(), Reassignment::Both)) {
        return false;
    }
    if inheritance
        .into_iter()
        .any(|inheritance| search.attempt(smaller(search.best(), inheritance)))
    {
        return true;
    }
    (0..TIMING_SEEDS).any(|timing_seed| {
        let candidate = smaller(search.best(), Reassignment::Both);
        search.attempt(Scenario { timing_seed, ..candidate })
    })
}

/// Whether too many members are Byzantine for any protocol to agree. Removing nodes must not cause
/// this.
fn has_too_many_liars(scenario: &Scenario) -> bool {
    3 * scenario.liars.len() as u64 >= scenario.nodes
}

fn without(scenario: &Scenario, gone: u64, inheritance: Reassignment) -> Scenario {
    let mut smaller = scenario.clone();
    if gone > scenario.nodes {
        smaller.new_members -= 1;
    } else {
        smaller.nodes -= 1;
    }
    let nodes = smaller.hosts();
    // The next node, which gets the number of the removed one. After the last node, the first one.
    let heir = if gone > nodes { 1 } else { gone };
    let renumbered = |node: u64| if node > gone { node - 1 } else { node };

    smaller.core.retain(|node| *node != gone);
    for node in &mut smaller.core {
        *node = renumbered(*node);
    }
    smaller.liars.retain(|node| *node != gone);
    for node in &mut smaller.liars {
        *node = renumbered(*node);
    }

    let is_free = |node: &u64| !smaller.core.contains(node) && !smaller.liars.contains(node);
    let missing: Vec<u64> = (1..=nodes).filter(is_free).collect();
    let lacking = smaller.quorum().saturating_sub(smaller.core.len() as u64);
    smaller.core.extend(missing.into_iter().take(lacking as usize));
    smaller.core.sort_unstable();

    let position = (gone - 1) as usize;
    smaller.settings.clocks.remove(position);
    if !smaller.settings.network.regions.is_empty() {
        smaller.settings.network.regions.remove(position);
    }
    if !smaller.settings.workers.is_empty() {
        smaller.settings.workers.remove(position);
    }
    if !smaller.settings.disk_kib.is_empty() {
        smaller.settings.disk_kib.remove(position);
    }
    if !smaller.settings.memory_kib.is_empty() {
        smaller.settings.memory_kib.remove(position);
    }
    if let Some(redis) = smaller.redis.as_mut().filter(|redis| !redis.skews_ms.is_empty()) {
        redis.skews_ms.remove(position);
    }

    let faults = smaller.faults.into_iter();
    smaller.faults = faults.filter_map(|fault| inherited(fault, gone, heir, inheritance)).collect();

    if matches!(inheritance, Reassignment::Nobody) {
        smaller.operations.retain(|operation| operation.node != gone);
    }
    let still_changes = smaller.new_members > 0;
    smaller.operations.retain(|operation| {
        operation.call.changed_member().is_none_or(|member| still_changes && member != gone)
    });
    for operation in &mut smaller.operations {
        if let Some(member) = operation.call.changed_member_mut() {
            *member = renumbered(*member);
        }
        operation.node = if operation.node == gone { heir } else { renumbered(operation.node) };
    }

    for change in &mut smaller.catalog {
        change.node = if change.node == gone { heir } else { renumbered(change.node) };
    }
    smaller
}

/// Adapts a fault to the removal of a node. `None` if the fault is removed as well.
fn inherited(mut fault: Fault, gone: u64, heir: u64, inheritance: Reassignment) -> Option<Fault> {
    let renumbered = |node: u64| if node > gone { node - 1 } else { node };
    if let Some(Target::Node(node)) = fault.kind.target() {
        let target = match inheritance {
            _ if node != gone => Target::Node(renumbered(node)),
            Reassignment::Clients | Reassignment::Nobody => return None,
            Reassignment::Both => Target::Node(heir),
            Reassignment::Leader => Target::Leader,
        };
        fault.kind.target_mut().into_iter().for_each(|old| *old = target);
    }
    match &mut fault.kind {
        FaultKind::Partition { links, .. } | FaultKind::Clog { links } => {
            links.retain(|(from, to)| *from != gone && *to != gone);
            links
                .iter_mut()
                .for_each(|(from, to)| (*from, *to) = (renumbered(*from), renumbered(*to)));
            if links.is_empty() {
                return None;
            }
        }
        FaultKind::Transfer { to } => match inheritance {
            _ if *to != gone => *to = renumbered(*to),
            Reassignment::Both => *to = heir,
            _ => return None,
        },
        _ => {}
    }
    Some(fault)
}
