//! Classes of faults and workloads, with the names that people use to select them.

use crate::scenario::{Direction, FaultKind, Keyspace, Shape};

quorate_types::named! {
    /// A class of faults. Each seed draws a subset, because faults can hide one another.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
    pub enum FaultClass (name, named) {
        /// Links are blocked in both directions, or at random.
        Partition = "partition",
        /// Links are blocked in one direction.
        OneWay = "one-way",
        /// Messages are delayed and then arrive together, from random links or from one node after
        /// another (swizzle).
        Clog = "clog",
        /// The network loses, duplicates and delays messages.
        Degrade = "degrade",
        /// Nodes stop and start again.
        Crash = "crash",
        /// Processes stop and continue later.
        Pause = "pause",
        /// Syncs are slow.
        SlowDisk = "slow-disk",
        FailSync = "fail-sync",
        /// A disk has no space left, or only its reserve.
        FullDisk = "full-disk",
        /// A log is damaged: flipped bits, unreadable sectors, misdirected writes.
        Damage = "damage",
        /// A disk is lost, completely or in part.
        Wipe = "wipe",
        /// A commit of the tables fails.
        Tables = "tables",
        /// Clocks run too fast or too slow. They also jump, unless reads rely on them.
        Clock = "clock",
        /// An operator transfers the leadership.
        Transfer = "transfer",
    }
}

impl FaultClass {
    #[must_use]
    pub fn of(kind: &FaultKind) -> FaultClass {
        match kind {
            FaultKind::Partition { shape: Shape::OneWay, .. }
            | FaultKind::Isolate { direction: Direction::In | Direction::Out, .. } => {
                FaultClass::OneWay
            }
            FaultKind::Partition { .. } | FaultKind::Isolate { direction: Direction::Both, .. } => {
                FaultClass::Partition
            }
            FaultKind::Clog { .. } => FaultClass::Clog,
            FaultKind::Degrade { .. }
            | FaultKind::LoseLarge { .. }
            | FaultKind::SmallMtu { .. } => FaultClass::Degrade,
            FaultKind::Crash { .. } | FaultKind::OldCopy { .. } => FaultClass::Crash,
            FaultKind::Pause { .. } => FaultClass::Pause,
            FaultKind::SlowDisk { .. } => FaultClass::SlowDisk,
            FaultKind::FailSync { .. } => FaultClass::FailSync,
            FaultKind::FullDisk { .. } | FaultKind::LowDisk { .. } => FaultClass::FullDisk,
            FaultKind::MisdirectedWrite { .. }
            | FaultKind::FlipBit { .. }
            | FaultKind::LatentSectorError { .. } => FaultClass::Damage,
            FaultKind::Wipe { .. } | FaultKind::CopyDisk { .. } | FaultKind::Unmount { .. } => {
                FaultClass::Wipe
            }
            FaultKind::FailTables { .. } => FaultClass::Tables,
            FaultKind::ClockJump { .. }
            | FaultKind::ClockDrift { .. }
            | FaultKind::ClockStrobe { .. } => FaultClass::Clock,
            FaultKind::Transfer { .. } => FaultClass::Transfer,
        }
    }

    /// Whether these faults can destroy a node permanently. Then only a fixed minority of nodes may
    /// have them.
    #[must_use]
    pub fn harms_disks(self) -> bool {
        matches!(self, FaultClass::Damage | FaultClass::Wipe)
    }

    /// Whether a node may lose unsynced data that no other node has. Other faults can be suppressed
    /// at that moment.
    #[must_use]
    pub fn loses_unsynced(self) -> bool {
        self.harms_disks() || matches!(self, FaultClass::FailSync | FaultClass::FullDisk)
    }

    /// Whether these faults need the disks or operators of the product. A run of a single protocol
    /// has neither.
    #[must_use]
    pub fn needs_product(self) -> bool {
        matches!(
            self,
            FaultClass::FailSync | FaultClass::FullDisk | FaultClass::Tables | FaultClass::Transfer
        )
    }

    /// The minimum number of nodes for which this class makes sense. Faults that damage disks need
    /// a cluster with a minority.
    #[must_use]
    pub fn least_nodes(self) -> u64 {
        match self {
            FaultClass::Damage | FaultClass::Wipe => 3,
            FaultClass::Partition
            | FaultClass::OneWay
            | FaultClass::Clog
            | FaultClass::Degrade
            | FaultClass::Transfer => 2,
            _ => 1,
        }
    }
}

quorate_types::named! {
    /// A workload. It includes all calls that it needs to be useful. For example, watches include
    /// writes.
    #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
    pub enum Workload (name, named) {
        /// Reads and writes of registers.
        Register = "register",
        /// Conditional writes of registers.
        CompareAndSet = "compare-and-set",
        /// Transactions on several lists.
        Transactions = "transactions",
        /// Reads and increments of counters.
        Counters = "counters",
        /// Leases that are granted, renewed and revoked, or expire.
        Leases = "leases",
        /// Locks that are acquired and released, or expire.
        Locks = "locks",
        /// Watches of registers during writes.
        Watches = "watches",
        /// Compactions during writes.
        Compaction = "compaction",
        /// Writes and deletions of registers, of one or several at once.
        Deletes = "deletes",
        /// Redis strings with a time to live.
        Expiry = "expiry",
        /// Redis counters, with single increments and pipelines.
        Pipelines = "pipelines",
        /// Redis lists as queues, with clients that wait for elements.
        Queues = "queues",
        /// Redis sorted sets, with queries by rank.
        Rankings = "rankings",
        /// Transactions that move money between accounts, whose sum never changes.
        Transfers = "transfers",
    }
}

impl Workload {
    /// Whether a keyspace supports this workload.
    #[must_use]
    pub fn is_understood(self, by: Keyspace) -> bool {
        match self {
            Workload::Register | Workload::Counters | Workload::Deletes => true,
            Workload::CompareAndSet | Workload::Transactions => by.has_leader(),
            Workload::Leases | Workload::Locks | Workload::Watches | Workload::Compaction => {
                by == Keyspace::Default
            }
            Workload::Expiry | Workload::Pipelines | Workload::Rankings => by != Keyspace::Default,
            Workload::Queues | Workload::Transfers => by == Keyspace::Redis,
        }
    }
}
