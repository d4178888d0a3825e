//! The guarantees of each operation in the declared keyspaces.
//!
//! **Problem:** "we use a CP store" says little about a single operation of a service.
//!
//! **Idea:** a declaration determines the guarantee of each operation, its round trips, and its
//! behavior on both sides of a partition. So the whole plan is computed from the declarations.
//!
//! **Invariant:** there is one row per keyspace and operation, including refused operations.
//!
//! The PACELC class (Abadi 2012) has two parts. In a *p*artition, an operation preserves
//! *a*vailability or *c*onsistency. *E*lse, it preserves *l*atency or *c*onsistency.

use crate::declaration::{DEFAULT_WRITE_QUORUM, Data, Declarations, Durability, Keyspace, Level};
use quorate_redis_data::EvictionPolicy;
use serde::Serialize;
use std::fmt::Write;

quorate_types::named! {
    /// An operation of a client in a keyspace.
    #[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum Operation (name) {
        /// Write or delete without a condition.
        Put = "put, delete",
        /// Read one key.
        Get = "get",
        /// Read many keys at one revision.
        Range = "range",
        /// A read with etcd's `serializable` option. It returns the data of the contacted node.
        SerializableRead = "serializable read",
        /// A read for which the client requests a maximum staleness.
        BoundedRead = "read with staleness",
        /// Several atomic operations without a condition.
        Txn = "txn",
        /// A write that depends on existing data: compare-and-set, lock, uniqueness.
        ConditionalWrite = "conditional write, lock",
        /// All changes after a revision.
        Watch = "watch",
        /// Grant, renew or revoke a lease.
        Lease = "lease",
        /// Redis: any command that writes, with or without a condition.
        Write = "write (SET, ZADD, …)",
        /// Redis: any command that only reads.
        Read = "read (GET, ZRANK, …)",
        /// Redis: `MULTI` and `EXEC`, with or without `WATCH`.
        Transaction = "MULTI, WATCH",
        /// Redis: a command that waits for elements.
        Wait = "wait (BLPOP, …)",
        /// Redis: data types whose changes depend on their order.
        Ordered = "lists, streams, scripts",
    }
}

impl Operation {
    /// The operations of etcd clients.
    pub const OF_KEYS: [Operation; 9] = [
        Operation::Put,
        Operation::Get,
        Operation::Range,
        Operation::BoundedRead,
        Operation::SerializableRead,
        Operation::Txn,
        Operation::ConditionalWrite,
        Operation::Watch,
        Operation::Lease,
    ];
    pub const OF_REDIS: [Operation; 5] = [
        Operation::Write,
        Operation::Read,
        Operation::BoundedRead,
        Operation::Transaction,
        Operation::Wait,
    ];

    /// The operations of Redis clients in a keyspace without a leader, which refuses some of them.
    pub const OF_REDIS_WITHOUT_LEADER: [Operation; 6] = [
        Operation::Write,
        Operation::Read,
        Operation::Transaction,
        Operation::ConditionalWrite,
        Operation::Ordered,
        Operation::Wait,
    ];

    fn of(keyspace: &Keyspace) -> &'static [Operation] {
        match keyspace.data {
            Data::Keys => &Operation::OF_KEYS,
            Data::Redis if keyspace.level.has_leader() => &Operation::OF_REDIS,
            Data::Redis => &Operation::OF_REDIS_WITHOUT_LEADER,
        }
    }
}

quorate_types::named! {
    /// What an operation preserves in a partition, and without one.
    #[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
    pub enum Pacelc (name) {
        /// Consistency in both cases.
        #[serde(rename = "PC/EC")]
        ConsistentAlways = "PC/EC",
        /// Consistency in a partition, latency otherwise: reads have bounded staleness.
        #[serde(rename = "PC/EL")]
        ConsistentWhenPartitioned = "PC/EL",
        /// Availability in a partition, latency otherwise.
        #[serde(rename = "PA/EL")]
        AvailableAlways = "PA/EL",
    }
}

/// Network round trips between nodes in the normal case, in a cluster of three. The round trip of
/// the client is not included.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct RoundTrips {
    /// If the client is connected to the leader.
    pub at_leader: u8,
    /// If it is connected to another node.
    pub at_follower: u8,
}

/// The guarantees of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct Guarantee {
    /// The guarantee, or the reason if the operation is refused.
    pub guarantee: &'static str,
    /// `None` if the operation is refused.
    pub round_trips: Option<RoundTrips>,
    /// What happens on the side of a partition that has a majority of the nodes.
    pub majority_side: &'static str,
    /// What happens on the other side.
    pub minority_side: &'static str,
    pub pacelc: Pacelc,
}

/// An operation of a keyspace.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Row {
    pub operation: Operation,
    #[serde(flatten)]
    pub guarantee: Guarantee,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct KeyspacePlan {
    #[serde(flatten)]
    pub keyspace: Keyspace,
    /// The replication method.
    pub engine: &'static str,
    pub rows: Vec<Row>,
}

/// All keyspaces of a cluster.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub struct Plan {
    /// Sorted by name.
    pub keyspaces: Vec<KeyspacePlan>,
}

impl Plan {
    #[must_use]
    pub fn of(declarations: &Declarations) -> Plan {
        Plan { keyspaces: declarations.iter().map(plan_keyspace).collect() }
    }

    /// The plan as a text for people. Lines fit into 80 columns, unless a keyspace has a very long
    /// name.
    #[must_use]
    pub fn to_table(&self) -> String {
        let mut out = String::new();
        for plan in &self.keyspaces {
            write_keyspace(&mut out, plan);
        }
        out + LEGEND
    }

    #[must_use]
    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("a plan only contains strings, numbers and lists")
    }
}

fn plan_keyspace(keyspace: &Keyspace) -> KeyspacePlan {
    let row = |operation: &Operation| Row {
        operation: *operation,
        guarantee: declared(keyspace, *operation),
    };
    let engine = match keyspace.level.has_leader() {
        true if keyspace.is_sharded() => "a Raft group for each shard",
        true => "a Raft group",
        false => "replicas without a leader",
    };
    let rows = Operation::of(keyspace).iter().map(row).collect();
    KeyspacePlan { keyspace: keyspace.clone(), engine, rows }
}

/// The guarantees of the level, adjusted to the other settings of the keyspace.
fn declared(keyspace: &Keyspace, operation: Operation) -> Guarantee {
    let of_level = guarantee(keyspace.level, operation);
    match operation {
        _ if keyspace.replicas.is_some() => on_few_nodes(keyspace, operation),
        Operation::Get | Operation::Range | Operation::Read
            if keyspace.max_staleness_ms.is_some() =>
        {
            let minority_side = "serves reads until too stale";
            Guarantee { minority_side, pacelc: Pacelc::ConsistentWhenPartitioned, ..of_level }
        }
        Operation::Write
            if keyspace.durability == Durability::Memory && keyspace.level.has_leader() =>
        {
            let guarantee = match keyspace.level {
                Level::Linearizable => "linearizable, lost if a majority crashes",
                _ => "one order, lost if a majority crashes",
            };
            Guarantee { guarantee, ..of_level }
        }
        Operation::Read if keyspace.reads.is_some_and(|nodes| nodes > 1) => {
            let guarantee = "newest of what the asked nodes have";
            Guarantee {
                guarantee,
                round_trips: COPY,
                majority_side: FEW,
                minority_side: FEW,
                ..of_level
            }
        }
        Operation::Write | Operation::Transaction if keyspace.writes == Some(1) => Guarantee {
            round_trips: NONE,
            majority_side: CONTINUES,
            minority_side: CONTINUES,
            ..of_level
        },
        _ => of_level,
    }
}

/// The same for a keyspace whose shards are not on all nodes. Other nodes forward requests to a
/// replica. Each side of a partition can have too few replicas of a shard.
fn on_few_nodes(keyspace: &Keyspace, operation: Operation) -> Guarantee {
    let whole = declared(&Keyspace { replicas: None, ..keyspace.clone() }, operation);
    let forwarded = |trips: RoundTrips| match keyspace.level.has_leader() {
        true if operation == Operation::BoundedRead => RoundTrips { at_follower: 1, ..trips },
        true => RoundTrips { at_follower: 2, ..trips },
        false => RoundTrips { at_follower: trips.at_follower + 1, ..trips },
    };
    let side = whole.round_trips.map_or(whole.majority_side, |_| FEW);
    let round_trips = whole.round_trips.map(forwarded);
    let basic = Guarantee { round_trips, majority_side: side, minority_side: side, ..whole };

    match operation {
        _ if keyspace.level.has_leader() || !keyspace.reads_meet_writes() => basic,
        Operation::Read => {
            let guarantee = "sees every acknowledged write";
            Guarantee { guarantee, pacelc: Pacelc::ConsistentAlways, ..basic }
        }
        _ => Guarantee { pacelc: Pacelc::ConsistentAlways, ..basic },
    }
}

const QUORUM: Option<RoundTrips> = Some(RoundTrips { at_leader: 1, at_follower: 2 });
/// A follower requests the commit index from the leader. In a group of three, this also confirms
/// the leader.
const READ_INDEX: Option<RoundTrips> = Some(RoundTrips { at_leader: 1, at_follower: 1 });
/// Without a leader, each node sends its writes to the others.
const COPY: Option<RoundTrips> = Some(RoundTrips { at_leader: 1, at_follower: 1 });
const NONE: Option<RoundTrips> = Some(RoundTrips { at_leader: 0, at_follower: 0 });
/// Possibly after an election.
const CONTINUES: &str = "continues";
/// On a side with too few nodes for `writes` or `reads`.
const FEW: &str = "refuses if too few respond";
const STALE: &str = "serves increasingly stale data";

/// Operations that a majority must confirm.
const fn by_quorum(guarantee: &'static str) -> Guarantee {
    Guarantee {
        guarantee,
        round_trips: QUORUM,
        majority_side: CONTINUES,
        minority_side: "refuses or times out",
        pacelc: Pacelc::ConsistentAlways,
    }
}

/// Operations on the contacted node, after it has applied everything that was committed before.
const fn by_read_index(guarantee: &'static str) -> Guarantee {
    Guarantee { round_trips: READ_INDEX, ..by_quorum(guarantee) }
}

/// Operations that only need the contacted node.
const fn by_one_node(guarantee: &'static str, minority_side: &'static str) -> Guarantee {
    let round_trips = NONE;
    let pacelc = Pacelc::AvailableAlways;
    Guarantee { guarantee, round_trips, majority_side: CONTINUES, minority_side, pacelc }
}

const fn refused(reason: &'static str) -> Guarantee {
    let guarantee = reason;
    let refused = "refused";
    let pacelc = Pacelc::ConsistentAlways;
    Guarantee {
        guarantee,
        round_trips: None,
        majority_side: refused,
        minority_side: refused,
        pacelc,
    }
}

fn guarantee(level: Level, operation: Operation) -> Guarantee {
    match level {
        Level::Linearizable => linearizable(operation),
        Level::Sequential => sequential(operation),
        Level::Causal => causal(operation),
        Level::Eventual => eventual(operation),
    }
}

/// Reads on the contacted node, as long as it knows that its data is recent enough.
const fn bounded_read() -> Guarantee {
    let by_one = by_one_node("no staler than the client permits", "serves reads until too stale");
    Guarantee { pacelc: Pacelc::ConsistentWhenPartitioned, ..by_one }
}

fn linearizable(operation: Operation) -> Guarantee {
    match operation {
        Operation::BoundedRead => bounded_read(),
        Operation::Put | Operation::Write | Operation::Ordered => by_quorum("linearizable"),
        Operation::Get | Operation::Range | Operation::Read => by_read_index("linearizable"),
        Operation::SerializableRead => by_one_node("committed, but may be stale", STALE),
        Operation::Txn | Operation::Transaction => by_quorum("linearizable, all or nothing"),
        Operation::ConditionalWrite => by_quorum("linearizable, check and write are atomic"),
        Operation::Watch => watch(),
        Operation::Lease => by_quorum("linearizable, survives a failover"),
        Operation::Wait => by_quorum("linearizable, first come, first served"),
    }
}

fn sequential(operation: Operation) -> Guarantee {
    match operation {
        Operation::BoundedRead => bounded_read(),
        Operation::Put | Operation::Write | Operation::Ordered => by_quorum("one order of writes"),
        Operation::Get | Operation::Range | Operation::Read => {
            by_one_node("never older than what the session saw", STALE)
        }
        Operation::SerializableRead => by_one_node("committed, but may be stale", STALE),
        Operation::Txn | Operation::Transaction => by_quorum("one order of writes, all or nothing"),
        Operation::ConditionalWrite => refused("needs a linearizable keyspace"),
        Operation::Watch => watch(),
        Operation::Lease => by_quorum("one order of writes, survives a failover"),
        Operation::Wait => by_quorum("one order of writes, first come, first served"),
    }
}

/// The declared number of nodes must respond.
fn eventual(operation: Operation) -> Guarantee {
    let by_copies = |guarantee| Guarantee {
        round_trips: COPY,
        majority_side: FEW,
        ..by_one_node(guarantee, FEW)
    };
    match operation {
        Operation::Write => by_copies("concurrent writes merge"),
        Operation::Read => by_one_node("may be stale", CONTINUES),
        Operation::Transaction => by_copies("seen whole or not at all; WATCH is refused"),
        _ => causal(operation),
    }
}

/// Every node accepts writes, on both sides of a partition.
fn causal(operation: Operation) -> Guarantee {
    let by_copies =
        |guarantee| Guarantee { round_trips: COPY, ..by_one_node(guarantee, CONTINUES) };
    match operation {
        Operation::Write => by_copies("causal order, concurrent writes merge"),
        Operation::Read => by_one_node("causal order, with the session's writes", CONTINUES),
        Operation::Transaction => by_copies("seen whole or not at all; WATCH is refused"),
        Operation::ConditionalWrite => refused("two clients could both be first"),
        Operation::Ordered => refused("concurrent changes cannot be merged"),
        Operation::Wait => refused("two clients could get the same element"),
        _ => refused("needs one order of writes"),
    }
}

const fn watch() -> Guarantee {
    by_one_node("every change once, in order, without gaps", "gets no events until it heals")
}

const LEGEND: &str = "\
RTT: round trips between nodes. 1-2: 1 at the leader or a replica, 2 elsewhere.
With more than three nodes, linearizable reads take 1-2, too.
PA, PC: available or consistent in a partition.
Without a partition: EL favors latency, EC favors consistency.
If the leader is in the minority, the majority first elects another one.
";
const REFUSED: &str = "Refused";

fn write_keyspace(out: &mut String, plan: &KeyspacePlan) {
    let Keyspace {
        name,
        level,
        data,
        select,
        max_staleness_ms,
        reads,
        replicas,
        leader_region,
        ..
    } = &plan.keyspace;

    let clients = match (data, select) {
        (Data::Keys, _) => "etcd clients".to_owned(),
        (Data::Redis, None) => "Redis clients".to_owned(),
        (Data::Redis, Some(number)) => format!("Redis clients after SELECT {number}"),
    };
    let _ = writeln!(out, "{name}: {level}, for {clients}");
    let _ = writeln!(out, "Acknowledged writes are {}.", copies(&plan.keyspace));
    if let Some(ms) = max_staleness_ms {
        let _ = writeln!(out, "Reads are at most {ms} ms old.");
    }
    if let Some(nodes) = reads {
        let _ = writeln!(out, "Reads ask {nodes} node{}.", if *nodes == 1 { "" } else { "s" });
    }

    match plan.keyspace.eviction().map(|eviction| (eviction.policy, eviction.max_memory_bytes)) {
        None => {}
        Some((EvictionPolicy::NoEviction, max)) => {
            let _ = writeln!(out, "Writes are refused when the data needs more than {max} bytes.");
        }
        Some((policy, max)) => {
            let _ = writeln!(
                out,
                "Keys are evicted when the data needs more than {max} bytes ({}).",
                policy.name()
            );
        }
    }

    if let Some(region) = leader_region {
        let _ = writeln!(out, "The leader is in region {region}, if a node there can lead.");
    }
    let shards = plan.keyspace.shards().len();
    if let Some(nodes) = replicas.filter(|_| plan.keyspace.may_split()) {
        let noun = if shards == 1 { "shard" } else { "shards" };
        let mib = plan.keyspace.split_len_bytes() >> 20;
        let _ = writeln!(
            out,
            "The data starts with {shards} {noun}. Each shard is on {nodes} nodes, and splits above {mib} MiB."
        );
    } else if let Some(nodes) = replicas {
        let _ = writeln!(out, "The data has {shards} shards, each on {nodes} nodes.");
    } else if plan.keyspace.is_sharded() {
        let _ =
            writeln!(out, "The data has {shards} shards on all nodes, each with its own leader.");
    }

    if plan.keyspace.local_conditions && !level.has_leader() {
        let _ = writeln!(
            out,
            "With local_conditions, WATCH and conditional writes are not refused: each node decides by itself."
        );
    }

    out.push('\n');
    write_rows(out, &plan.rows);
    out.push('\n');
}

/// Where acknowledged writes are stored.
fn copies(keyspace: &Keyspace) -> String {
    let nodes = match keyspace.writes.unwrap_or(DEFAULT_WRITE_QUORUM) {
        _ if keyspace.level.has_leader() => "a majority of nodes".to_owned(),
        1 => "one node".to_owned(),
        copies if keyspace.level == Level::Eventual => format!("{copies} nodes"),
        copies => format!("{copies} nodes, or fewer if cut off"),
    };
    match keyspace.durability {
        Durability::Disk => format!("on the disks of {nodes}"),
        Durability::Memory => format!("in the memory of {nodes}"),
    }
}

/// Groups operations by their behavior in a partition. Neighbors with the same guarantees share a
/// line.
fn write_rows(out: &mut String, rows: &[Row]) {
    let line = |same: &[Row]| {
        let names: Vec<_> = same.iter().map(|row| row.operation.name()).collect();
        (names.join(", "), same[0].guarantee)
    };
    let lines: Vec<_> =
        rows.chunk_by(|previous, next| previous.guarantee == next.guarantee).map(line).collect();
    let width = lines.iter().map(|(names, _)| names.chars().count()).max().unwrap_or(0);
    let mut headings: Vec<String> = Vec::new();
    for (_, guarantee) in &lines {
        let heading = in_partition(guarantee);
        if !headings.contains(&heading) {
            headings.push(heading);
        }
    }
    headings.sort_by_key(|heading| heading == REFUSED);
    for heading in headings {
        let _ = writeln!(out, "  {heading}");
        for (names, guarantee) in
            lines.iter().filter(|(_, guarantee)| in_partition(guarantee) == heading)
        {
            let _ = writeln!(
                out,
                "    {names:<width$}  {:>7}  {}",
                round_trips(guarantee),
                guarantee.guarantee
            );
        }
    }
}

/// The behavior on both sides of a partition, and the PACELC class.
fn in_partition(guarantee: &Guarantee) -> String {
    let Guarantee { majority_side, minority_side, pacelc, .. } = guarantee;
    match guarantee.round_trips {
        None => REFUSED.to_owned(),
        Some(_) if majority_side == minority_side => {
            format!("Partition: every node {majority_side} ({})", pacelc.name())
        }
        Some(_) => {
            format!(
                "Partition: majority {majority_side}, minority {minority_side} ({})",
                pacelc.name()
            )
        }
    }
}

fn round_trips(guarantee: &Guarantee) -> String {
    match guarantee.round_trips {
        None => String::new(),
        Some(RoundTrips { at_leader, at_follower }) if at_leader == at_follower => {
            format!("{at_leader} RTT")
        }
        Some(RoundTrips { at_leader, at_follower }) => format!("{at_leader}-{at_follower} RTT"),
    }
}

#[cfg(test)]
mod tests {
    use super::{Operation, Plan};
    use crate::declaration::{Declarations, Keyspace, Level};

    #[test]
    fn conditional_writes_agree_with_the_declaration() {
        for level in Level::ALL {
            let offered =
                super::guarantee(level, Operation::ConditionalWrite).round_trips.is_some();
            assert_eq!(offered, level.allows_conditional_writes(), "{level}");
        }
    }

    #[test]
    fn every_keyspace_has_every_operation() {
        let declared = Declarations::default();
        let plan = Plan::of(&declared);
        let names: Vec<_> = plan.keyspaces.iter().map(|plan| plan.keyspace.name.as_str()).collect();
        assert!(declared.iter().map(|k: &Keyspace| k.name.as_str()).eq(names));
        assert!(
            plan.keyspaces.iter().all(|plan| plan
                .rows
                .iter()
                .map(|row| row.operation)
                .eq(Operation::OF_KEYS))
        );
    }
}
