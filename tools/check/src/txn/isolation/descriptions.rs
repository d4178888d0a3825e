//! Names cycles of transactions and describes them.
//!
//! Names follow Adya 1999 and Elle (VLDB 2020): `G0` for cycles of write-write edges, `G1c` if they
//! also contain write-read edges, `G-single` with one read-write edge, `G-nonadjacent` with several
//! that do not follow each other directly, and `G2-item` otherwise. The suffix is `-process` or
//! `-realtime` if the cycle needs session order or real time.

use super::cycle::Why;
use super::included::{INITIAL, Included};
use super::segments::Contradiction;
use crate::history::{History, OpId};
use crate::txn::descriptions::list;
use crate::txn::parse::list_seen;
use crate::txn::{Kind, Mop};
use crate::verdict::{Edge, Refutation, Relation, Violation};

/// One transaction precedes another.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Step {
    pub from: u32,
    pub to: u32,
    pub why: Why,
    /// An explanation, if the step does not follow from the two transactions alone.
    pub derived: Option<String>,
}

/// Describes transactions.
pub struct Describer<'a> {
    pub included: &'a Included<'a>,
    /// For processes and lines.
    pub history: &'a History,
}

impl Describer<'_> {
    /// A transaction's process and lines.
    pub fn name(&self, txn: u32) -> String {
        let op = self.history.op(self.op(txn));
        format!("process {}{}", self.history.processes[op.process.0 as usize], op.lines)
    }

    pub fn op(&self, txn: u32) -> OpId {
        self.included.txns.txns[txn as usize].op
    }

    /// The operations of transactions, in ascending order.
    pub fn ops(&self, txns: impl IntoIterator<Item = u32>) -> Vec<OpId> {
        let txns = txns.into_iter().filter(|txn| *txn != INITIAL);
        let mut ops: Vec<OpId> = txns.map(|txn| self.op(txn)).collect();
        ops.sort_unstable();
        ops.dedup();
        ops
    }

    pub fn key(&self, key: u32) -> String {
        self.included.txns.keys.value(key).to_string()
    }

    /// The last value that a transaction wrote to a key.
    fn value(&self, txn: u32, key: u32) -> String {
        let txns = self.included.txns;
        let mops = &txns.txns[txn as usize].mops;
        let mops = &txns.mops[mops.start as usize..mops.end as usize];
        let written = mops.iter().rev().find_map(|mop| match mop {
            Mop::Write { key: written, value } if *written == key => Some(*value),
            _ => None,
        });
        written.map_or_else(String::new, |value| format!(" {}", txns.values.value(value)))
    }

    fn wrote(&self) -> &'static str {
        match self.included.txns.kind {
            Kind::ListAppend => "appended",
            Kind::RwRegister => "wrote",
        }
    }

    /// Describes a read of a list that lacks another transaction's appends.
    fn misses(&self, reader: u32, writer: u32, key: u32) -> Option<String> {
        let txns = self.included.txns;
        let mops = |txn: u32| txns.txns[txn as usize].mops.clone();
        let missed = mops(writer).filter_map(|at| match txns.mops[at as usize] {
            Mop::Write { key: of, value } if of == key => Some(txns.values.value(value)),
            _ => None,
        });
        let missed: Vec<_> = missed.collect();
        let reads = mops(reader)
            .filter(|at| matches!(txns.mops[*at as usize], Mop::Read { key: of, .. } if of == key));
        let seen = reads
            .map(|at| list_seen(txns, self.history, at))
            .find(|seen| missed.iter().all(|value| !seen.contains(value)))?;
        let reader = self.name(reader);
        let writer = self.name(writer);
        Some(format!(
            "{reader} read {}={}, which misses {} by {writer}",
            self.key(key),
            list(&seen),
            missed.last()?
        ))
    }

    /// Explains why one transaction precedes another.
    pub fn why(&self, step: &Step) -> String {
        if let Some(derived) = &step.derived {
            return derived.clone();
        }

        let [from, to] = [step.from, step.to].map(|txn| self.name(txn));
        let wrote = self.wrote();
        match step.why {
            Why::Inside | Why::Forced { .. } => format!("{from} came before {to}"),
            Why::Session => format!("{from} came before {to} in its session"),
            Why::Time => format!("{from} had returned before {to} was called"),
            Why::WriteRead { key } => {
                format!(
                    "{to} read what {from} {wrote} at {}:{}",
                    self.key(key),
                    self.value(step.from, key)
                )
            }
            Why::WriteWrite { key } => {
                let [earlier, later] = [step.from, step.to].map(|txn| self.value(txn, key));
                format!(
                    "{to} {wrote}{later} at {} after{earlier}, which {from} {wrote}",
                    self.key(key)
                )
            }

            Why::ReadWrite { key, .. } if self.included.txns.kind == Kind::ListAppend => {
                let misses = self.misses(step.from, step.to, key);
                misses.unwrap_or_else(|| {
                    format!("{from} read {} without what {to} appended", self.key(key))
                })
            }
            Why::ReadWrite { key, source } => {
                let later = self.value(step.to, key);
                let seen = match source {
                    INITIAL => "the initial version".to_owned(),
                    source => {
                        format!(
                            "{}, which {} {wrote},",
                            self.value(source, key).trim(),
                            self.name(source)
                        )
                    }
                };
                format!(
                    "{from} read {seen} at {} and did not see{later}, which {to} {wrote}",
                    self.key(key)
                )
            }
        }
    }

    /// The violation for a cycle, with further transactions as evidence.
    pub fn cycle(&self, anomaly: &'static str, steps: &[Step], evidence: &[u32]) -> Violation {
        let sources = steps.iter().filter_map(|step| match step.why {
            Why::ReadWrite { source, .. } => Some(source),
            _ => None,
        });
        let members =
            steps.iter().map(|step| step.from).chain(sources).chain(evidence.iter().copied());
        let edges = steps.iter().map(|step| Edge {
            from: self.op(step.from),
            to: self.op(step.to),
            relation: relation(step),
            why: self.why(step),
        });
        let edges: Vec<Edge> = edges.collect();
        let whys: Vec<&str> = edges.iter().map(|edge| edge.why.as_str()).collect();
        let reason = format!("{}; so each of them would come before itself", whys.join("; "));
        Violation { anomaly, ops: self.ops(members), reason, refutation: Refutation::Cycle(edges) }
    }

    /// The violation for a contradiction in every version order.
    pub fn contradiction(&self, found: Contradiction) -> Violation {
        match found {
            Contradiction::TwoVersions { key, reader, first, second } => {
                let reads =
                    Step { from: second, to: reader, why: Why::WriteRead { key }, derived: None };
                let other = match first {
                    INITIAL if self.included.txns.kind == Kind::ListAppend => {
                        "an earlier version".to_owned()
                    }
                    INITIAL => "the initial version".to_owned(),
                    first => format!(
                        "{}, which {} {}",
                        self.value(first, key).trim(),
                        self.name(first),
                        self.wrote()
                    ),
                };

                let derived = format!(
                    "{} read {other} at {} too, so that one of the two versions was not there yet or had been replaced",
                    self.name(reader),
                    self.key(key)
                );
                let why = Why::ReadWrite { key, source: first };
                let misses = Step { from: reader, to: second, why, derived: Some(derived) };
                self.cycle("non-repeatable read", &[reads, misses], &[])
            }

            Contradiction::LostUpdate { key, source, first, second } => {
                let missed = |from, to| Step {
                    from,
                    to,
                    why: Why::ReadWrite { key, source },
                    derived: None,
                };
                let mut violation =
                    self.cycle("lost update", &[missed(first, second), missed(second, first)], &[]);
                violation.reason +=
                    "; whichever wrote first, the other overwrote it without having seen it";
                violation
            }
        }
    }
}

fn relation(step: &Step) -> Relation {
    match step.why {
        _ if step.derived.is_some() => Relation::Derived,
        Why::Inside | Why::Forced { .. } => Relation::Derived,
        Why::Session => Relation::Session,
        Why::Time => Relation::RealTime,
        Why::WriteRead { .. } => Relation::WriteRead,
        Why::WriteWrite { .. } => Relation::WriteWrite,
        Why::ReadWrite { .. } => Relation::ReadWrite,
    }
}

/// The name of a cycle.
pub fn anomaly(steps: &[Step]) -> &'static str {
    // Derived steps hide other kinds of edges, so the name of the remaining shape would be too
    // severe.
    if steps.iter().any(|step| step.derived.is_some()) {
        return "no version order";
    }
    let is_missed = |step: &Step| matches!(step.why, Why::ReadWrite { .. });
    let missed = steps.iter().filter(|step| is_missed(step)).count();
    let next = steps.iter().cycle().skip(1);
    let adjacent = steps.iter().zip(next).any(|(step, next)| is_missed(step) && is_missed(next));
    let reads = steps.iter().any(|step| matches!(step.why, Why::WriteRead { .. }));
    let names = match (missed, adjacent, reads) {
        (0, _, false) => ["G0", "G0-process", "G0-realtime"],
        (0, _, true) => ["G1c", "G1c-process", "G1c-realtime"],
        (1, ..) => ["G-single", "G-single-process", "G-single-realtime"],
        (_, false, _) => ["G-nonadjacent", "G-nonadjacent-process", "G-nonadjacent-realtime"],
        (_, true, _) => ["G2-item", "G2-item-process", "G2-item-realtime"],
    };
    let has = |kind: Why| steps.iter().any(|step| step.why == kind);
    match (has(Why::Time), has(Why::Session)) {
        (true, _) => names[2],
        (false, true) => names[1],
        (false, false) => names[0],
    }
}
