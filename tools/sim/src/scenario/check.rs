//! Validates a scenario.
//!
//! **Problem:** people and the minimizer edit scenarios. An invalid one, for example with a value
//! that is written twice, would report violations in a correct cluster. **Idea:**
//! [`Scenario::validate`] reports the first mistake, its position, and how to fix it.
//! **Invariant:** every valid scenario can be run.

use super::{ApiCall, FORMAT, Fault, FaultKind, Keyspace, Link, Operation, Scenario, Target};
use crate::bugs;
use quorate_consensus::raft::InvalidConfig;
use quorate_node::declaration::Level;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

pub const MAX_NODES: u64 = 15;
pub(super) const MAX_RUN_MS: u64 = 24 * 3_600_000;
/// Beyond this drift a clock would nearly stop or run at double speed.
pub(super) const MAX_DRIFT_PPM: u64 = 500_000;
pub(super) const PER_MILLE: u64 = 1_000;
/// A pipeline is one message.
const MAX_PIPELINE: u64 = 1_000;
/// Maximum time for which clients wait, so that a run can end.
const MAX_WAIT_MS: u64 = 6_000;

/// A mistake in a scenario.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Flaw {
    pub location: FlawLocation,
    pub what: Mistake,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum FlawLocation {
    /// This field, as named in the file.
    Field(&'static str),
    /// This fault, counted from 0.
    Fault(usize),
    /// This operation, counted from 0.
    Operation(usize),
}

/// What is wrong and how to fix it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Mistake {
    #[error("this build reads format {FORMAT}, not {0}; use the version that wrote the file")]
    Format(u64),
    #[error("there is no bug named \"{0}\"; `quorate sim --list` shows all names")]
    NoSuchBug(String),
    #[error("{found} is not between {least} and {most}")]
    OutOfBounds { found: i128, least: i128, most: i128 },
    /// A number that TOML cannot represent.
    #[error("it holds a number of 2^63 or more; make it smaller")]
    TooLarge,
    #[error("there is no node {node}; nodes are 1 to {nodes}")]
    NoSuchNode { node: u64, nodes: u64 },
    #[error("node {0} is named twice; leave one out")]
    NodeTwice(u64),
    /// Fewer nodes are healed than make a quorum.
    #[error("the core has {found} of {nodes} nodes, less than a quorum; name at least {quorum}")]
    NoQuorum { found: u64, nodes: u64, quorum: u64 },
    /// If members change, the final members are not known in advance, so at most one host can stay
    /// broken.
    #[error("with new members, at most one host stays broken; name all others")]
    CoreLacksHosts,
    #[error("Redis data cannot have the level {0}; use linearizable or sequential")]
    NoSuchRedisData(Level),
    /// Redis has no numbered writes.
    #[error("a cluster with Redis data has no numbered clients; remove them, or `redis`")]
    NotWithRedis,
    /// Without a Redis keyspace all clients use the default one.
    #[error("without `redis`, all clients use the default keyspace; remove this")]
    OnlyWithRedis,
    #[error("a keyspace without a leader cannot have the level {0}; use causal or eventual")]
    HasLeader(Level),
    /// A run of a single protocol has registers, and nothing else of the product.
    #[error("a run with `protocol` does not support this; remove it, or `protocol`")]
    NotInProtocol,
    #[error("only PBFT tolerates members that lie; remove this, or set `protocol` to \"pbft\"")]
    OnlyPbft,
    #[error("node {0} lies, so nothing can be expected from it; remove it from the core")]
    Lies(u64),
    /// Keyspaces are named after their levels.
    #[error("two keyspaces have the level {0}; remove one")]
    LevelTwice(Level),
    /// The client's keyspace does not support the call.
    #[error("the keyspace `{0}` of this client does not support this; remove it")]
    NotUnderstood(&'static str),
    #[error("the scenario has no keyspace `{0}` with Redis data; add it, or remove its changes")]
    NotChangeable(&'static str),
    /// The scenario changes members, but does not configure new ones.
    #[error(
        "members can change only in a scenario with `new_members`; remove this, or set `new_members`"
    )]
    NoNewMembers,
    #[error("{found} entries for {nodes} nodes; give one for each node")]
    NotOneForEachNode { found: usize, nodes: u64 },
    /// The Raft core would reject this configuration.
    #[error("{0}")]
    Config(InvalidConfig),
    /// It starts after the phase with faults and clients.
    #[error(
        "it starts at {at_us} µs, after the {faulty_ms} ms of `faulty_ms`; move it or make that longer"
    )]
    TooLate { at_us: u64, faulty_ms: u64 },
    #[error("it starts before the previous one; sort them by time")]
    OutOfOrder,
    #[error("a link goes from node {0} to itself; leave it out")]
    LinkToItself(u64),
    #[error("it names no link; name one, or leave it out")]
    NoLinks,
    /// Permanent damage to the disk of a core node.
    #[error(
        "it damages a disk permanently, which is allowed only for nodes outside the core; choose a node that is not in `core`"
    )]
    HarmsCore,
    #[error("it sets the clock of node {0} below 0; use a larger `offset_ms` or a shorter jump")]
    BelowZero(u64),
    /// A clock deviates more than lease reads permit.
    #[error(
        "lease reads assume that clocks drift by at most {ppm} ppm and do not jump; remove `lease_reads_ppm`, or this"
    )]
    ClockTooWild { ppm: u32 },
    #[error("{what} {number} is used twice, so results would be ambiguous; use another number")]
    Twice { what: &'static str, number: u64 },
}

impl Scenario {
    /// Checks everything that the types do not guarantee.
    ///
    /// # Errors
    /// The first mistake.
    pub fn validate(&self) -> Result<(), Flaw> {
        self.validate_head()?;
        self.settings.validate(self.hosts())?;
        if let Some(redis) = &self.redis {
            redis.validate(self.hosts())?;
            if !self.numbered.is_empty() {
                return Err(field("redis", Mistake::NotWithRedis));
            }
        }
        if self.redis.is_none() && !self.etcd_clients.is_empty() {
            return Err(field("etcd_clients", Mistake::OnlyWithRedis));
        }
        self.validate_leaderless()?;
        self.validate_catalog()?;
        self.validate_protocol()?;
        self.validate_faults()?;
        self.validate_operations()?;
        // Numbers without other limits must still fit into TOML.
        toml::Table::try_from(self).map(drop).map_err(|_| field("scenario", Mistake::TooLarge))
    }

    #[must_use]
    pub fn quorum(&self) -> u64 {
        self.nodes / 2 + 1
    }

    fn validate_head(&self) -> Result<(), Flaw> {
        if self.format != FORMAT {
            return Err(field("format", Mistake::Format(self.format.into())));
        }
        let is_known = |name: &String| bugs::named(name).is_some() || self.protocol_bug().is_some();
        if let Some(name) = self.bug.as_ref().filter(|name| !is_known(name)) {
            return Err(field("bug", Mistake::NoSuchBug(name.clone())));
        }
        within("nodes", self.nodes, 1, MAX_NODES)?;
        within("new_members", self.new_members, 0, MAX_NODES - self.nodes)?;
        let clients: BTreeSet<u64> = self.numbered.iter().copied().collect();
        within("numbered", clients.first().copied().unwrap_or(1), 1, u64::MAX)?;
        within("timing_seed", self.timing_seed, 0, i64::MAX.cast_unsigned())?;
        within("faulty_ms", self.faulty_ms, 0, MAX_RUN_MS)?;
        within("healing_ms", self.healing_ms, 0, MAX_RUN_MS)?;
        let mut core = BTreeSet::new();
        for node in &self.core {
            self.known(*node).map_err(|what| field("core", what))?;
            if !core.insert(node) {
                return Err(field("core", Mistake::NodeTwice(*node)));
            }
        }
        let found = core.len() as u64;
        let nodes = self.nodes;
        let quorum = self.quorum();
        if found < quorum && self.liars.is_empty() {
            return Err(field("core", Mistake::NoQuorum { found, nodes, quorum }));
        }
        if self.new_members > 0 && found + 1 < self.hosts() {
            return Err(field("core", Mistake::CoreLacksHosts));
        }
        Ok(())
    }

    fn validate_leaderless(&self) -> Result<(), Flaw> {
        let mut levels = BTreeSet::new();
        for settings in &self.leaderless {
            settings.validate()?;
            if !levels.insert(settings.level) {
                return Err(field("leaderless", Mistake::LevelTwice(settings.level)));
            }
        }
        Ok(())
    }

    fn validate_faults(&self) -> Result<(), Flaw> {
        let mut before_us = 0;
        for (position, fault) in self.faults.iter().enumerate() {
            let wrong = |what| Flaw { location: FlawLocation::Fault(position), what };
            self.timely(fault.at_us, &mut before_us).map_err(wrong)?;
            bounded(fault.for_us, 0, MAX_RUN_MS * 1_000).map_err(wrong)?;
            self.validate_fault(fault).map_err(wrong)?;
            if fault.kind.harms_disk()
                && !self.settings.healing
                && !self.is_given_up(fault.kind.target())
            {
                return Err(wrong(Mistake::HarmsCore));
            }
        }
        self.validate_jumps()
    }

    /// Nodes outside the core may lose their disks.
    fn is_given_up(&self, target: Option<Target>) -> bool {
        matches!(target, Some(Target::Node(node)) if !self.core.contains(&node))
    }

    /// A clock cannot show less than 0, even after several jumps back.
    fn validate_jumps(&self) -> Result<(), Flaw> {
        for (node, clock) in (1..).zip(&self.settings.clocks) {
            let mut back_ms: u64 = 0;
            for (position, fault) in self.faults.iter().enumerate() {
                let (FaultKind::ClockJump { target, by_ms }
                | FaultKind::ClockStrobe { target, by_ms, .. }) = &fault.kind
                else {
                    continue;
                };
                if matches!(target, Target::Node(struck) if *struck != node) {
                    continue;
                }
                back_ms = back_ms.saturating_add(by_ms.min(&0).unsigned_abs());
                if back_ms > clock.offset_ms {
                    return Err(Flaw {
                        location: FlawLocation::Fault(position),
                        what: Mistake::BelowZero(node),
                    });
                }
            }
        }
        Ok(())
    }

    fn validate_fault(&self, fault: &Fault) -> Result<(), Mistake> {
        if let Some(Target::Node(node)) = fault.kind.target() {
            self.known(node)?;
        }
        match &fault.kind {
            FaultKind::Partition { links, .. } | FaultKind::Clog { links } => {
                self.validate_links(links)
            }
            FaultKind::Degrade { loss_per_mille, duplicate_per_mille, .. } => {
                bounded(*loss_per_mille, 0, PER_MILLE)?;
                bounded(*duplicate_per_mille, 0, PER_MILLE)
            }
            FaultKind::Transfer { to } => self.known(*to),
            FaultKind::ClockDrift { ppm, .. } => {
                bounded(ppm.unsigned_abs(), 0, MAX_DRIFT_PPM)?;
                let trusted = self.settings.lease_reads_ppm;
                trusted.map_or(Ok(()), |trusted| keeps_to(ppm.unsigned_abs(), trusted))
            }
            FaultKind::ClockJump { .. } => self.trusts_no_clock(),
            FaultKind::ClockStrobe { every_ms, .. } => {
                bounded(*every_ms, 1, MAX_RUN_MS)?;
                self.trusts_no_clock()
            }
            _ => Ok(()),
        }
    }

    fn validate_links(&self, links: &[Link]) -> Result<(), Mistake> {
        for (from, to) in links {
            self.known(*from)?;
            self.known(*to)?;
            if from == to {
                return Err(Mistake::LinkToItself(*from));
            }
        }
        if links.is_empty() { Err(Mistake::NoLinks) } else { Ok(()) }
    }

    fn trusts_no_clock(&self) -> Result<(), Mistake> {
        self.settings.lease_reads_ppm.map_or(Ok(()), |ppm| Err(Mistake::ClockTooWild { ppm }))
    }

    fn validate_operations(&self) -> Result<(), Flaw> {
        let mut before_us = 0;
        let mut used: BTreeMap<Keyspace, _> = BTreeMap::new();
        for (position, operation) in self.operations.iter().enumerate() {
            let wrong = |what| Flaw { location: FlawLocation::Operation(position), what };
            self.timely(operation.at_us, &mut before_us).map_err(wrong)?;
            self.known(operation.node).map_err(wrong)?;
            bounded(operation.client, 1, u64::MAX).map_err(wrong)?;
            if let Some(member) = operation.call.changed_member() {
                self.known(member).map_err(wrong)?;
                if self.new_members == 0 {
                    return Err(wrong(Mistake::NoNewMembers));
                }
            }
            let keyspace = self.keyspace_of(operation.client);
            if !operation.call.is_understood(keyspace) {
                return Err(wrong(Mistake::NotUnderstood(keyspace.name())));
            }
            validate_call(operation, used.entry(keyspace).or_default()).map_err(wrong)?;
        }
        Ok(())
    }

    pub(super) fn timely(&self, at_us: u64, before_us: &mut u64) -> Result<(), Mistake> {
        if at_us > self.faulty_ms * 1_000 {
            return Err(Mistake::TooLate { at_us, faulty_ms: self.faulty_ms });
        }
        if at_us < *before_us {
            return Err(Mistake::OutOfOrder);
        }
        *before_us = at_us;
        Ok(())
    }

    pub(super) fn known(&self, node: u64) -> Result<(), Mistake> {
        let nodes = self.hosts();
        let is_known = (1..=nodes).contains(&node);
        if is_known { Ok(()) } else { Err(Mistake::NoSuchNode { node, nodes }) }
    }
}

/// Checks the arguments of a call. `used` contains the kind and value of the numbers that must not
/// be used again.
fn validate_call(
    operation: &Operation,
    used: &mut BTreeSet<(&'static str, u64)>,
) -> Result<(), Mistake> {
    let mut use_up = |what: &'static str, number: u64| {
        if used.insert((what, number)) { Ok(()) } else { Err(Mistake::Twice { what, number }) }
    };
    match &operation.call {
        ApiCall::Put { value, .. } => {
            bounded(*value, 1, u64::MAX)?;
            use_up("value", *value)
        }
        ApiCall::CompareAndSet { to, .. } => {
            bounded(*to, 1, u64::MAX)?;
            use_up("value", *to)
        }
        ApiCall::Transact { appends, .. } => {
            appends.iter().try_for_each(|(_, element)| use_up("element", *element))
        }
        ApiCall::Grant { lease, ttl_s } | ApiCall::Lock { lease, ttl_s, .. } => {
            bounded(*lease, 1, i64::MAX.cast_unsigned())?;
            bounded(*ttl_s, 1, MAX_RUN_MS / 1_000)?;
            use_up("lease", *lease)
        }
        ApiCall::PutFor { value, ttl_ms, .. } => {
            bounded(*value, 1, u64::MAX)?;
            bounded(*ttl_ms, 1, MAX_RUN_MS)?;
            use_up("value", *value)
        }
        ApiCall::Push { element, .. } => use_up("element of a queue", *element),
        ApiCall::Top { count, .. } => bounded(*count, 1, MAX_PIPELINE),
        ApiCall::PipelineIncrements { times, .. } => bounded(*times, 1, MAX_PIPELINE),
        ApiCall::AwaitPop { wait_ms, leave_ms, .. } => {
            bounded(*wait_ms, 0, MAX_RUN_MS)?;
            bounded(*leave_ms, 1, MAX_WAIT_MS)
        }
        _ => Ok(()),
    }
}

pub(super) fn keeps_to(drift_ppm: u64, ppm: u32) -> Result<(), Mistake> {
    if drift_ppm <= u64::from(ppm) { Ok(()) } else { Err(Mistake::ClockTooWild { ppm }) }
}

pub(super) fn within(name: &'static str, found: u64, least: u64, most: u64) -> Result<(), Flaw> {
    bounded(found, least, most).map_err(|what| field(name, what))
}

fn bounded(found: u64, least: u64, most: u64) -> Result<(), Mistake> {
    if (least..=most).contains(&found) {
        return Ok(());
    }
    Err(Mistake::OutOfBounds { found: found.into(), least: least.into(), most: most.into() })
}

pub(super) fn field(name: &'static str, what: Mistake) -> Flaw {
    Flaw { location: FlawLocation::Field(name), what }
}

impl FaultKind {
    /// The node that the fault affects, if it affects a node.
    #[must_use]
    pub fn target(&self) -> Option<Target> {
        self.clone().target_mut().copied()
    }

    /// Whether the fault damages a disk permanently.
    #[must_use]
    pub fn harms_disk(&self) -> bool {
        matches!(
            self,
            FaultKind::MisdirectedWrite { .. }
                | FaultKind::FlipBit { .. }
                | FaultKind::LatentSectorError { .. }
                | FaultKind::Wipe { .. }
        )
    }

    /// Whether the fault changes how a clock runs.
    #[must_use]
    pub fn moves_clock(&self) -> bool {
        matches!(
            self,
            FaultKind::ClockJump { .. }
                | FaultKind::ClockDrift { .. }
                | FaultKind::ClockStrobe { .. }
        )
    }

    /// [`FaultKind::target`], mutable.
    pub fn target_mut(&mut self) -> Option<&mut Target> {
        match self {
            FaultKind::Partition { .. }
            | FaultKind::Clog { .. }
            | FaultKind::Degrade { .. }
            | FaultKind::Transfer { .. } => None,
            FaultKind::Isolate { target, .. }
            | FaultKind::LoseLarge { target, .. }
            | FaultKind::SmallMtu { target, .. }
            | FaultKind::Crash { target, .. }
            | FaultKind::Pause { target }
            | FaultKind::SlowDisk { target, .. }
            | FaultKind::FailSync { target }
            | FaultKind::FullDisk { target }
            | FaultKind::LowDisk { target }
            | FaultKind::MisdirectedWrite { target, .. }
            | FaultKind::FlipBit { target, .. }
            | FaultKind::LatentSectorError { target, .. }
            | FaultKind::Wipe { target, .. }
            | FaultKind::OldCopy { target }
            | FaultKind::CopyDisk { target, .. }
            | FaultKind::Unmount { target }
            | FaultKind::FailTables { target }
            | FaultKind::ClockJump { target, .. }
            | FaultKind::ClockDrift { target, .. }
            | FaultKind::ClockStrobe { target, .. } => Some(target),
        }
    }
}

impl fmt::Display for FlawLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FlawLocation::Field(name) => write!(f, "`{name}`"),
            FlawLocation::Fault(position) => write!(f, "fault {position}"),
            FlawLocation::Operation(position) => write!(f, "operation {position}"),
        }
    }
}

impl fmt::Display for Flaw {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.location, self.what)
    }
}
