//! The faults.

use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Fault {
    pub at_us: u64,
    /// The duration. For a crash: the time until the restart. 0 for instantaneous faults.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub for_us: u64,
    #[serde(flatten)]
    pub kind: FaultKind,
}

/// From one node to another.
pub type Link = (u64, u64);

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "fault", rename_all = "kebab-case")]
pub enum FaultKind {
    /// Messages on these links are lost.
    Partition {
        /// How the links were chosen.
        shape: Shape,
        links: Vec<Link>,
    },
    /// All messages to or from one node are lost.
    Isolate { target: Target, direction: Direction },
    /// The large messages to or from one node are lost. Those for elections and heartbeats have
    /// their own connection, and always pass.
    LoseLarge { target: Target, direction: Direction, above_bytes: u64 },
    /// The packets of more than 1,000 bytes to or from one node are lost. As in TCP, each one
    /// blocks its connection. Only runs with detours have connections.
    SmallMtu { target: Target, direction: Direction },
    /// Messages on these links are delayed until the fault ends, and then arrive together.
    Clog { links: Vec<Link> },
    /// The whole network gets worse.
    Degrade {
        /// Lost messages per thousand.
        loss_per_mille: u64,
        /// Duplicated messages per thousand.
        duplicate_per_mille: u64,
        /// Maximum extra delay. It also reorders messages.
        slow_us: u64,
    },
    /// A node stops and starts again.
    Crash {
        target: Target,
        /// The node stops right after it has carried out this many more effects.
        #[serde(default, skip_serializing_if = "is_zero")]
        after_effects: u64,
        /// Whether the power fails: each write that was not synced is lost, kept or torn. If not,
        /// only the process ends.
        power: bool,
    },
    /// A process stops and continues later. It loses nothing, but everything is late.
    Pause { target: Target },
    /// Every sync of a node's log takes longer.
    SlowDisk { target: Target, extra_us: u64 },
    /// The next sync of a node's log fails. An operator restarts the node afterwards.
    FailSync { target: Target },
    /// A node's disk is full. Afterwards an operator frees space and restarts the node.
    FullDisk { target: Target },
    /// Another program leaves less than the reserve on a node's disk. Writes to it still succeed.
    LowDisk { target: Target },
    /// A write of a node's log goes to the wrong place. Then the power fails.
    MisdirectedWrite {
        target: Target,
        /// Determines where.
        place: u64,
    },
    /// A bit of a node's log flips while the node is down.
    FlipBit {
        target: Target,
        /// Determines where, before the last batch.
        place: u64,
    },
    /// A sector of a node's log becomes unreadable while the node is down.
    LatentSectorError {
        target: Target,
        /// Determines where.
        place: u64,
    },
    /// A node loses all or part of its disk while it is down.
    Wipe { target: Target, what: Wiped },
    /// The leaderless replicas on a node's disk are copied. Afterwards the node stops, and starts
    /// from this copy.
    OldCopy { target: Target },
    /// The whole disk of a node is copied. Afterwards the copy starts in its place, or with
    /// `beside` on another machine.
    CopyDisk { target: Target, beside: bool },
    /// A node starts without its volume, and rejoins with a new id. Afterwards it starts with the
    /// volume again, which is intact. Only in runs with healing.
    Unmount { target: Target },
    /// The next commit of a node's tables fails. An operator restarts the node afterwards.
    FailTables { target: Target },
    ClockJump {
        target: Target,
        /// Negative: back.
        by_ms: i64,
    },
    /// A clock runs faster or, if `ppm` is negative, slower.
    ClockDrift { target: Target, ppm: i64 },
    /// A clock jumps back and forth.
    ClockStrobe { target: Target, by_ms: i64, every_ms: u64 },
    /// An operator transfers the leadership.
    Transfer { to: u64 },
}

/// The node that a fault affects.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Target {
    Node(u64),
    /// The leader at that time. No node if there is none.
    Leader,
    /// The next leader that starts a membership change, immediately after it has appended the
    /// change to its log. No other node has received the change.
    ChangingLeader,
}

/// Which messages are lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Direction {
    Both,
    /// Messages to the node.
    In,
    /// Messages from the node.
    Out,
}

/// Common shapes of partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Shape {
    /// Two halves, split by node id.
    Halves,
    RandomHalves,
    /// One node against all others.
    OneNode,
    /// Every node sees a majority, but no two nodes see the same one.
    MajoritiesRing,
    /// Two halves, connected only by one node that sees both.
    Bridge,
    /// Messages arrive in one direction only.
    OneWay,
    /// Only the link between two nodes, in one direction or in both.
    OneLink,
    Random,
}

/// What is lost of a disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Wiped {
    /// Everything. The node starts with its old flags and must not vote, because it does not know
    /// its earlier votes.
    All,
    /// The log, and with it the votes.
    Log,
    /// All tables.
    Tables,
    /// One row of the tables.
    Row,
    /// A part of one segment of the log, up to its end.
    Segment,
    /// A bit of the last batch of the log, and the evidence that it was synced.
    LastBatch,
}

impl FaultKind {
    /// The name in scenario files.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            FaultKind::Partition { .. } => "partition",
            FaultKind::Isolate { .. } => "isolate",
            FaultKind::LoseLarge { .. } => "lose-large",
            FaultKind::SmallMtu { .. } => "small-mtu",
            FaultKind::Clog { .. } => "clog",
            FaultKind::Degrade { .. } => "degrade",
            FaultKind::Crash { .. } => "crash",
            FaultKind::Pause { .. } => "pause",
            FaultKind::SlowDisk { .. } => "slow-disk",
            FaultKind::FailSync { .. } => "fail-sync",
            FaultKind::FullDisk { .. } => "full-disk",
            FaultKind::LowDisk { .. } => "low-disk",
            FaultKind::MisdirectedWrite { .. } => "misdirected-write",
            FaultKind::FlipBit { .. } => "flip-bit",
            FaultKind::LatentSectorError { .. } => "latent-sector-error",
            FaultKind::Wipe { .. } => "wipe",
            FaultKind::OldCopy { .. } => "old-copy",
            FaultKind::CopyDisk { .. } => "copy-disk",
            FaultKind::Unmount { .. } => "unmount",
            FaultKind::FailTables { .. } => "fail-tables",
            FaultKind::ClockJump { .. } => "clock-jump",
            FaultKind::ClockDrift { .. } => "clock-drift",
            FaultKind::ClockStrobe { .. } => "clock-strobe",
            FaultKind::Transfer { .. } => "transfer",
        }
    }

    /// Whether a node can run without data that it has synced.
    #[must_use]
    pub fn loses_data(&self) -> bool {
        matches!(
            self,
            FaultKind::MisdirectedWrite { .. }
                | FaultKind::FlipBit { .. }
                | FaultKind::LatentSectorError { .. }
                | FaultKind::Wipe { .. }
                | FaultKind::OldCopy { .. }
                | FaultKind::CopyDisk { .. }
                | FaultKind::Unmount { .. }
        )
    }

    /// The links that the fault cuts, if it affects `node`, among these nodes.
    #[must_use]
    pub fn blocked_links(&self, node: Option<u64>, all: &[u64]) -> Vec<Link> {
        match (self, node) {
            (FaultKind::Partition { links, .. }, _) => links.clone(),
            (FaultKind::Isolate { direction, .. }, Some(id)) => {
                let others = all.iter().filter(|other| **other != id);
                let (out, back) = match direction {
                    Direction::Both => (true, true),
                    Direction::In => (false, true),
                    Direction::Out => (true, false),
                };
                let both = others.flat_map(|other| [((id, *other), out), ((*other, id), back)]);
                both.filter(|(_, is_blocked)| *is_blocked).map(|(link, _)| link).collect()
            }
            _ => Vec::new(),
        }
    }
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}
