//! Makes faults shorter, smaller and milder.

use super::search::Search;
use crate::scenario::{Direction, FaultKind, Scenario, Shape, Target};

const MS_US: u64 = 1_000;
/// Durations to try first, the shortest first. Then fractions of the current one follow.
const SHORT_US: [u64; 3] = [0, MS_US, 100 * MS_US];

/// Simplifies each fault separately.
pub(super) fn simplify(search: &mut Search<'_>) {
    // Start with the last fault, which is the closest to the violation. Earlier events stay the
    // same.
    for position in (0..search.best().faults.len()).rev() {
        shorten(search, position);
        fix_target(search, position);
        fewer_links(search, position);
        while milder(&search.best().faults[position].kind)
            .into_iter()
            .any(|kind| search.attempt_with(|scenario| scenario.faults[position].kind = kind))
        {
        }
    }
}

fn shorten(search: &mut Search<'_>, position: usize) {
    let duration = |scenario: &Scenario| scenario.faults[position].for_us;
    loop {
        let now_us = duration(search.best());
        let parts = [now_us / 4, now_us / 2, now_us / 4 * 3].map(|us| us / MS_US * MS_US);
        let round = [100 * MS_US, 10 * MS_US, MS_US].map(|unit_us| now_us / unit_us * unit_us);
        let shorter = SHORT_US.into_iter().chain(parts).chain(round).filter(|us| *us < now_us);
        let mut attempt =
            |us| search.attempt_with(|scenario| scenario.faults[position].for_us = us);
        if !shorter.into_iter().any(&mut attempt) {
            return;
        }
    }
}

/// A fixed node is simpler than "the leader".
fn fix_target(search: &mut Search<'_>, position: usize) {
    let before: &[Target] = match search.best().faults[position].kind.target() {
        Some(Target::Leader) => &[],
        Some(Target::ChangingLeader) => &[Target::Leader],
        _ => return,
    };
    let nodes = (1..=search.best().hosts()).map(Target::Node);
    let aim = |scenario: &mut Scenario, at| {
        let target = scenario.faults[position].kind.target_mut();
        target.into_iter().for_each(|target| *target = at);
    };
    nodes
        .chain(before.iter().copied())
        .any(|target| search.attempt_with(|scenario| aim(scenario, target)));
}

fn fewer_links(search: &mut Search<'_>, position: usize) {
    let mut at = 0;
    loop {
        let mut kind = search.best().faults[position].kind.clone();
        let (FaultKind::Partition { links, .. } | FaultKind::Clog { links }) = &mut kind else {
            return;
        };
        if links.len() < 2 || at >= links.len() {
            return;
        }
        links.remove(at);
        if let FaultKind::Partition { shape, .. } = &mut kind {
            // The remaining links no longer have the original shape.
            *shape = Shape::Random;
        }
        if !search.attempt_with(|scenario| scenario.faults[position].kind = kind) {
            at += 1;
        }
    }
}

/// Milder versions of a fault. Each reduces one of its numbers, so repeated use terminates.
fn milder(kind: &FaultKind) -> Vec<FaultKind> {
    let with = |change: &dyn Fn(&mut FaultKind)| {
        let mut milder = kind.clone();
        change(&mut milder);
        (milder != *kind).then_some(milder)
    };
    let candidates: Vec<Option<FaultKind>> = match kind {
        FaultKind::Isolate { direction: Direction::Both, .. } => [Direction::In, Direction::Out]
            .map(|one_way| {
                with(&|kind| {
                    if let FaultKind::Isolate { direction, .. } = kind {
                        *direction = one_way;
                    }
                })
            })
            .into(),
        FaultKind::Degrade { .. } => {
            [0, 1, 2].map(|which| with(&|kind| milder_degrade(kind, which))).into()
        }
        FaultKind::Crash { .. } => vec![
            with(&|kind| {
                if let FaultKind::Crash { after_effects, .. } = kind {
                    *after_effects = 0;
                }
            }),
            with(&|kind| {
                if let FaultKind::Crash { power, .. } = kind {
                    *power = false;
                }
            }),
        ],
        _ => [0, 2].map(|part| with(&|kind| divide(kind, part))).into(),
    };
    candidates.into_iter().flatten().collect()
}

fn milder_degrade(kind: &mut FaultKind, which: u8) {
    if let FaultKind::Degrade { loss_per_mille, duplicate_per_mille, slow_us } = kind {
        match which {
            0 => *loss_per_mille = 0,
            1 => *duplicate_per_mille = 0,
            _ => *slow_us = 0,
        }
    }
}

/// Divides the severity of a fault. `by` = 0 sets it to 0.
fn divide(kind: &mut FaultKind, by: u8) {
    let sharded = |number: u64| number.checked_div(by.into()).unwrap_or_default();
    let sharded_signed = |number: i64| number.checked_div(by.into()).unwrap_or_default();
    match kind {
        FaultKind::SlowDisk { extra_us, .. } => *extra_us = sharded(*extra_us),
        FaultKind::MisdirectedWrite { place, .. }
        | FaultKind::FlipBit { place, .. }
        | FaultKind::LatentSectorError { place, .. } => *place = sharded(*place),
        FaultKind::ClockJump { by_ms, .. } | FaultKind::ClockStrobe { by_ms, .. } => {
            *by_ms = sharded_signed(*by_ms);
        }
        FaultKind::ClockDrift { ppm, .. } => *ppm = sharded_signed(*ppm),
        _ => {}
    }
}
