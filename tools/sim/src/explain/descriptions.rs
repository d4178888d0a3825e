//! Descriptions of faults.

use crate::protocols::Protocol;
use crate::scenario::{Direction, Fault, FaultKind, Link, Shape, Target, Wiped};
use quorate_types::Time;
use std::fmt::Write;

/// Maximum number of links that are listed. Only the number of the others is shown.
const MAX_LINKS: usize = 12;

/// Describes what a fault does.
#[must_use]
pub fn describe_fault(kind: &FaultKind) -> String {
    match kind {
        FaultKind::Partition { shape, links } => {
            format!("{} everything ({})", losing(links), describe_shape(*shape))
        }
        FaultKind::Isolate { target, direction } => {
            format!("everything {} {} is lost", describe_direction(*direction), whom(*target))
        }
        FaultKind::LoseLarge { target, direction, above_bytes } => format!(
            "messages of more than {above_bytes} bytes {} {} are lost",
            describe_direction(*direction),
            whom(*target)
        ),
        FaultKind::SmallMtu { target, direction } => {
            format!("large packets {} {} are lost", describe_direction(*direction), whom(*target))
        }
        FaultKind::Clog { links } => {
            format!("messages on {} are delayed, and arrive together afterwards", named(links))
        }
        FaultKind::Degrade { loss_per_mille, duplicate_per_mille, slow_us } => format!(
            "the network loses {loss_per_mille}‰ of all messages, duplicates {duplicate_per_mille}‰, and delays them by up to \
             {}",
            micros(*slow_us)
        ),

        FaultKind::Crash { target, after_effects, power } => {
            let what = if *power { "the power" } else { "the process" };
            let verb = if *power { "fails" } else { "is killed" };
            format!("{what} of {} {verb} {}", whom(*target), after(*after_effects))
        }
        FaultKind::Pause { target } => format!("the process of {} is paused", whom(*target)),
        FaultKind::SlowDisk { target, extra_us } => {
            format!("every sync of {} takes {} longer", whom(*target), micros(*extra_us))
        }

        FaultKind::ClockJump { target, by_ms } => {
            let way = if *by_ms < 0 { "back" } else { "forward" };
            format!("the clock of {} jumps {way} by {} ms", whom(*target), by_ms.unsigned_abs())
        }
        FaultKind::ClockDrift { target, ppm } => {
            let way = if *ppm < 0 { "slower" } else { "faster" };
            format!(
                "the clock of {} runs {way} by {} millionths",
                whom(*target),
                ppm.unsigned_abs()
            )
        }
        FaultKind::ClockStrobe { target, by_ms, every_ms } => {
            format!(
                "the clock of {} jumps by {by_ms} ms and back every {every_ms} ms",
                whom(*target)
            )
        }

        FaultKind::Transfer { to } => format!("an operator transfers the leadership to node {to}"),

        FaultKind::FailSync { target } => {
            format!("the next sync of the log of {} fails", whom(*target))
        }
        FaultKind::FullDisk { target } => format!("the disk of {} is full", whom(*target)),
        FaultKind::LowDisk { target } => format!("the disk of {} is almost full", whom(*target)),
        FaultKind::MisdirectedWrite { target, .. } => {
            format!(
                "a write of the log of {} goes to a wrong position, then its power fails",
                whom(*target)
            )
        }
        FaultKind::FlipBit { target, .. } => {
            format!("a bit in the log of {} flips while it is down", whom(*target))
        }
        FaultKind::LatentSectorError { target, .. } => {
            format!("a sector in the log of {} becomes unreadable while it is down", whom(*target))
        }
        FaultKind::Wipe { target, what } => {
            format!("{} loses {} while it is down", whom(*target), describe_wiped(*what))
        }
        FaultKind::CopyDisk { target, beside: true } => {
            format!("the disk of {} is cloned", whom(*target))
        }
        FaultKind::CopyDisk { target, .. } => {
            format!("the disk of {} is rolled back to now", whom(*target))
        }
        FaultKind::Unmount { target } => format!("{} starts without its volume", whom(*target)),
        FaultKind::OldCopy { target } => {
            format!(
                "the leaderless replicas of {} are copied, and start from this copy afterwards",
                whom(*target)
            )
        }
        FaultKind::FailTables { target } => {
            format!("the next commit of the tables of {} fails", whom(*target))
        }
    }
}

/// Describes a fault in the words of a protocol, or of the product for `None`.
#[must_use]
pub fn describe_fault_in(protocol: Option<Protocol>, kind: &FaultKind) -> String {
    match protocol {
        Some(protocol) => describe_fault(kind).replace("leader", protocol.words().leader()),
        None => describe_fault(kind),
    }
}

/// The time and duration of a fault, and its description.
pub(super) fn describe_timed_fault(protocol: Option<Protocol>, fault: &Fault) -> (String, String) {
    let from = Time(fault.at_us.saturating_mul(1000));
    let when = if fault.for_us == 0 {
        format!("at {from}")
    } else {
        let until = Time(fault.at_us.saturating_add(fault.for_us).saturating_mul(1000));
        format!("{from} to {until}")
    };
    (when, describe_fault_in(protocol, &fault.kind))
}

/// For example `node 3` or `the leader`.
fn whom(target: Target) -> String {
    match target {
        Target::Node(id) => format!("node {id}"),
        Target::Leader => "the leader".to_owned(),
        Target::ChangingLeader => "the leader that next changes the members".to_owned(),
    }
}

fn describe_wiped(what: Wiped) -> &'static str {
    match what {
        Wiped::All => "everything on its disk",
        Wiped::Log => "its log",
        Wiped::Row => "a row of its tables",
        Wiped::Segment => "the end of a segment of its log",
        Wiped::LastBatch => "a bit of the last batch of its log",
        Wiped::Tables => "its tables",
    }
}

fn describe_direction(direction: Direction) -> &'static str {
    match direction {
        Direction::Both => "to and from",
        Direction::In => "to",
        Direction::Out => "from",
    }
}

fn after(effects: u64) -> String {
    match effects {
        0 => "immediately".to_owned(),
        1 => "after 1 more effect".to_owned(),
        more => format!("after {more} more effects"),
    }
}

fn losing(links: &[Link]) -> String {
    match links.len() {
        1 => format!("{} loses", named(links)),
        _ => format!("{} lose", named(links)),
    }
}

fn named(links: &[Link]) -> String {
    if links.is_empty() {
        return "no links".to_owned();
    }
    let mut description = if links.len() == 1 { "link ".to_owned() } else { "links ".to_owned() };
    for (at, (from, to)) in links.iter().take(MAX_LINKS).enumerate() {
        let comma = if at == 0 { "" } else { ", " };
        write!(description, "{comma}{from}→{to}").expect("a string takes everything");
    }
    if links.len() > MAX_LINKS {
        write!(description, " and {} more", links.len() - MAX_LINKS)
            .expect("a string takes everything");
    }
    description
}

fn describe_shape(shape: Shape) -> &'static str {
    match shape {
        Shape::Halves => "halves",
        Shape::RandomHalves => "random halves",
        Shape::OneNode => "one node against the rest",
        Shape::MajoritiesRing => "majorities ring",
        Shape::Bridge => "bridge",
        Shape::OneWay => "one way",
        Shape::OneLink => "one link",
        Shape::Random => "random links",
    }
}

/// For example `250 µs`, `1.5 ms`, `30 ms`.
fn micros(us: u64) -> String {
    let whole = us / 1000;
    let rest = us % 1000;
    if whole == 0 {
        return format!("{us} µs");
    }
    let rest = format!("{rest:03}");
    match rest.trim_end_matches('0') {
        "" => format!("{whole} ms"),
        rest => format!("{whole}.{rest} ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_of_fault_has_a_description() {
        let node = Target::Node(2);
        let leader = Target::Leader;
        let cases = [
            (
                FaultKind::Partition { shape: Shape::Halves, links: vec![(1, 2), (2, 1)] },
                "links 1→2, 2→1 lose everything (halves)",
            ),
            (
                FaultKind::Partition { shape: Shape::OneWay, links: vec![(1, 2)] },
                "link 1→2 loses everything (one way)",
            ),
            (
                FaultKind::Partition {
                    shape: Shape::Random,
                    links: (1..=14).map(|to| (9, to)).collect(),
                },
                "links 9→1, 9→2, 9→3, 9→4, 9→5, 9→6, 9→7, 9→8, 9→9, 9→10, 9→11, 9→12 and 2 more lose everything (random links)",
            ),
            (
                FaultKind::Isolate { target: leader, direction: Direction::Both },
                "everything to and from the leader is lost",
            ),
            (
                FaultKind::Isolate { target: node, direction: Direction::In },
                "everything to node 2 is lost",
            ),
            (
                FaultKind::Isolate { target: node, direction: Direction::Out },
                "everything from node 2 is lost",
            ),
            (
                FaultKind::Clog { links: vec![(3, 1)] },
                "messages on link 3→1 are delayed, and arrive together afterwards",
            ),
            (
                FaultKind::Degrade { loss_per_mille: 50, duplicate_per_mille: 7, slow_us: 1500 },
                "the network loses 50‰ of all messages, duplicates 7‰, and delays them by up to 1.5 ms",
            ),
            (
                FaultKind::Crash { target: leader, after_effects: 3, power: true },
                "the power of the leader fails after 3 more effects",
            ),
            (
                FaultKind::Crash { target: node, after_effects: 0, power: false },
                "the process of node 2 is killed immediately",
            ),
            (
                FaultKind::Crash { target: node, after_effects: 1, power: true },
                "the power of node 2 fails after 1 more effect",
            ),
            (FaultKind::Pause { target: node }, "the process of node 2 is paused"),
            (
                FaultKind::Pause { target: Target::ChangingLeader },
                "the process of the leader that next changes the members is paused",
            ),
            (
                FaultKind::SlowDisk { target: node, extra_us: 250 },
                "every sync of node 2 takes 250 µs longer",
            ),
            (FaultKind::FailSync { target: node }, "the next sync of the log of node 2 fails"),
            (FaultKind::FullDisk { target: leader }, "the disk of the leader is full"),
            (
                FaultKind::MisdirectedWrite { target: node, place: 1 },
                "a write of the log of node 2 goes to a wrong position, then its power fails",
            ),
            (
                FaultKind::FlipBit { target: node, place: 1 },
                "a bit in the log of node 2 flips while it is down",
            ),
            (
                FaultKind::LatentSectorError { target: node, place: 1 },
                "a sector in the log of node 2 becomes unreadable while it is down",
            ),
            (
                FaultKind::Wipe { target: node, what: Wiped::All },
                "node 2 loses everything on its disk while it is down",
            ),
            (
                FaultKind::Wipe { target: node, what: Wiped::Log },
                "node 2 loses its log while it is down",
            ),
            (
                FaultKind::Wipe { target: node, what: Wiped::Tables },
                "node 2 loses its tables while it is down",
            ),
            (
                FaultKind::FailTables { target: node },
                "the next commit of the tables of node 2 fails",
            ),
            (
                FaultKind::ClockJump { target: node, by_ms: -40 },
                "the clock of node 2 jumps back by 40 ms",
            ),
            (
                FaultKind::ClockJump { target: node, by_ms: 40 },
                "the clock of node 2 jumps forward by 40 ms",
            ),
            (
                FaultKind::ClockDrift { target: node, ppm: -9 },
                "the clock of node 2 runs slower by 9 millionths",
            ),
            (
                FaultKind::ClockDrift { target: node, ppm: 9 },
                "the clock of node 2 runs faster by 9 millionths",
            ),
            (
                FaultKind::ClockStrobe { target: node, by_ms: 30, every_ms: 100 },
                "the clock of node 2 jumps by 30 ms and back every 100 ms",
            ),
            (FaultKind::Transfer { to: 4 }, "an operator transfers the leadership to node 4"),
        ];
        for (kind, description) in cases {
            assert_eq!(describe_fault(&kind), description);
        }
    }

    #[test]
    fn the_time_of_a_fault_is_shown() {
        let mut fault = Fault { at_us: 1500, for_us: 0, kind: FaultKind::Transfer { to: 1 } };
        assert_eq!(describe_timed_fault(None, &fault).0, "at 1.500ms");
        fault.for_us = 500;
        assert_eq!(describe_timed_fault(None, &fault).0, "1.500ms to 2.000ms");
    }
}
