//! Checks the four session guarantees if the values identify the source of each read.
//!
//! **Problem.** For each session `s`, is there an order of all writes, and a set of visible writes
//! for each of its operations, such that the guarantee holds and each read returns the last visible
//! write of its object?
//!
//! **Idea.** More visible writes only add conditions, so each operation sees only what the
//! guarantee requires: its sources and what follows from them. Each visible write of an object that
//! it reads must then precede the source. If these edges and the order that the guarantee itself
//! requires form a cycle, the guarantee is violated. Otherwise, any topological order is a valid
//! order of writes.
//!
//! *Sufficient:* let `ar` be an order that satisfies all edges, and let each operation see only the
//! required writes. These sets satisfy the rules of the guarantee, and `ar` satisfies the order
//! that it requires. A read of `x` from `w` sees `w`. Every other visible write of `x` has an edge
//! to `w`, so `w` is the last one, and the read returns its value. A read of the initial value sees
//! no write of `x`. *Necessary:* all possible sets contain the required writes, so every edge is a
//! condition on `ar`.
//!
//! **Invariant:** the edges of a session's graph are exactly the conditions on its order of writes.
//! For writes-follow-reads, each operation has a second node, which represents its knowledge. It
//! has edges from the sources of the operation, and to the knowledge of the session's next
//! operation and the operation's own write.
//!
//! Source: Terry et al., *Session guarantees for weakly consistent replicated data*, PDIS 1994, in
//! an existential form and without real time.

use super::case::Case;
use super::clocks::last_among;
use super::graph::{Graph, Sorted, Visibility, Why};
use super::report::{self, Anomaly};
use super::rw_sets::{INITIAL, ReadWriteSets};
use crate::level::Level;
use crate::limits::Exhausted;
use crate::verdict::{Verdict, View, Witness};

const FUTURE: Anomaly =
    Anomaly { name: "future read", meaning: "A session read a value before it wrote it" };

fn anomaly(level: Level) -> Anomaly {
    match level {
        Level::ReadYourWrites => {
            Anomaly { name: "own write not read", meaning: "A session missed its own write" }
        }
        Level::MonotonicReads => Anomaly {
            name: "reads went backward",
            meaning: "A session saw less than it had seen before",
        },
        Level::MonotonicWrites => Anomaly {
            name: "writes out of order",
            meaning: "A session's write was seen without an earlier one of the same session",
        },
        _ => Anomaly {
            name: "effect before cause",
            meaning: "A write was seen without one that its session had read before",
        },
    }
}

/// Checks one of the guarantees. `None` if there is no violation but the facts are incomplete.
///
/// # Errors
/// If the budget is exhausted.
pub(super) fn decide(
    case: &Case<'_>,
    rw_sets: &ReadWriteSets,
    level: Level,
) -> Result<Option<Verdict>, Exhausted> {
    let base = demanded(case, rw_sets, level);
    let _held = case.budget.hold((base.edges.len() * 64) as u64)?;
    let mut views = Vec::new();
    let is_write = |op: &u32| !rw_sets.writes[*op as usize].is_empty();
    for session in 0..case.sessions.ops.len() {
        let mut graph = Graph { nodes: base.nodes, edges: base.edges.clone(), knows: base.knows };
        let mut conditions = Conditions {
            case,
            rw_sets,
            level,
            graph: &mut graph,
            pending: Vec::new(),
            own: Vec::new(),
        };
        for op in &case.sessions.ops[session] {
            if let Some(verdict) = conditions.see(*op)? {
                return Ok(Some(verdict));
            }
        }
        match graph.sort(case.budget)? {
            Sorted::Cycle(cycle) => {
                return report::cycle(case, &graph, &cycle, anomaly(level)).map(Some);
            }
            Sorted::Order(order) => {
                let order = order.into_iter().filter(|op| *op < case.len() as u32 && is_write(op));
                let session = case.items[case.sessions.ops[session][0] as usize].session;
                views.push(View { session, op: None, order: case.ids(order) });
            }
        }
    }
    Ok(rw_sets.complete.then_some(Verdict::Holds(Witness::Views(views))))
}

/// The order of writes that a guarantee requires, whatever the reads returned.
fn demanded(case: &Case<'_>, rw_sets: &ReadWriteSets, level: Level) -> Graph {
    let count = case.len();
    let mut graph = Graph::new(count);
    if matches!(level, Level::MonotonicWrites | Level::ReadYourWrites) {
        // Read-your-writes requires only the order of the session's own writes in its view. The
        // order of its writes to the same object suffices; `Conditions::remember` adds it.
        if level == Level::MonotonicWrites {
            for ops in &case.sessions.ops {
                for pair in ops.windows(2) {
                    graph.add(pair[0], pair[1], Why::Session, 0);
                }
            }
        }
    } else if level == Level::WritesFollowReads {
        graph.nodes = 2 * count;
        graph.knows = count as u32;
        for ops in &case.sessions.ops {
            for op in ops {
                graph.add(op + graph.knows, *op, Why::Session, 0);
            }
            for pair in ops.windows(2) {
                graph.add(pair[0] + graph.knows, pair[1] + graph.knows, Why::Session, 0);
            }
        }
        for (op, reads) in rw_sets.reads.iter().enumerate() {
            for read in reads.iter().filter(|read| read.source != INITIAL) {
                graph.add(read.source, op as u32 + graph.knows, Why::Read, 0);
            }
        }
    }
    graph
}

/// Processes the operations of one session in order.
struct Conditions<'a> {
    case: &'a Case<'a>,
    rw_sets: &'a ReadWriteSets,
    level: Level,
    graph: &'a mut Graph,
    /// For monotonic reads. By object: writes that became visible since the session last read it,
    /// each with the operation that made it visible.
    pending: Vec<Vec<(u32, u32)>>,
    /// For read-your-writes. By object: the session's last write.
    own: Vec<u32>,
}

impl Conditions<'_> {
    /// Adds the conditions of one operation. Returns a violation if no order can satisfy them.
    fn see(&mut self, op: u32) -> Result<Option<Verdict>, Exhausted> {
        let case = self.case;
        let rw_sets = self.rw_sets;
        let reads = &rw_sets.reads[op as usize];
        case.budget.step(1 + reads.len() as u64)?;

        let is_future = |source: u32| {
            let of = &case.sessions.of;
            let position = &case.sessions.position;
            of[source as usize] == of[op as usize]
                && position[source as usize] >= position[op as usize]
        };
        let sources = reads.iter().map(|read| read.source).filter(|source| *source != INITIAL);
        if let Some(source) = sources.clone().find(|source| is_future(*source)) {
            let mut graph = Graph::new(case.len());
            graph.add(source, op, Why::Read, 0);
            let mut cycle = vec![0];
            if source != op {
                graph.add(op, source, Why::Session, 0);
                cycle.push(1);
            }
            return report::cycle(case, &graph, &cycle, FUTURE).map(Some);
        }

        let visible = self.visible(op)?;
        for (object, write, shown) in visible {
            let read = reads
                .iter()
                .find(|read| read.object == object)
                .expect("the operation reads this object");
            if read.source == write {
                continue;
            }
            // No order puts a visible write before the initial value.
            if read.source == INITIAL {
                self.graph.add(write, op + self.graph.knows, Why::Visible(shown), 1);
                self.graph.add(op + self.graph.knows, write, Why::Initial, 1);
                let last = self.graph.edges.len() as u32 - 1;
                return report::cycle(case, self.graph, &[last - 1, last], anomaly(self.level))
                    .map(Some);
            }
            self.graph.add(write, read.source, Why::Before { reader: op, shown }, 1);
        }

        self.remember(op);
        Ok(None)
    }

    /// The visible writes of the objects that an operation reads, except those that are known to
    /// precede the source.
    fn visible(&mut self, op: u32) -> Result<Vec<(u32, u32, Visibility)>, Exhausted> {
        let case = self.case;
        let rw_sets = self.rw_sets;
        let reads = &rw_sets.reads[op as usize];
        let mut visible = Vec::new();
        let sources = || reads.iter().map(|read| read.source).filter(|source| *source != INITIAL);
        let is_read = |object: &u32| reads.iter().any(|read| read.object == *object);

        if reads.len() > 1 {
            // The source of one object may also write another object that the operation reads.
            for source in sources() {
                let writes =
                    rw_sets.writes[source as usize].iter().filter(|object| is_read(object));
                visible.extend(writes.map(|object| (*object, source, Visibility::By(op))));
            }
        }

        match self.level {
            Level::ReadYourWrites => {
                self.own.resize(rw_sets.writers.len(), INITIAL);
                let own = reads.iter().map(|read| (read.object, self.own[read.object as usize]));
                visible.extend(
                    own.filter(|(_, write)| *write != INITIAL)
                        .map(|(object, write)| (object, write, Visibility::By(write))),
                );
            }
            Level::MonotonicReads => {
                self.pending.resize(rw_sets.writers.len(), Vec::new());
                for read in reads {
                    let pending = self.pending[read.object as usize].drain(..);
                    visible.extend(
                        pending.map(|(write, via)| (read.object, write, Visibility::By(via))),
                    );
                }
            }
            Level::MonotonicWrites => {
                for source in sources() {
                    let session = case.sessions.of[source as usize];
                    let count = case.sessions.position[source as usize] + 1;
                    for read in reads {
                        let writers = &rw_sets.writers[read.object as usize];
                        case.budget.step(1)?;
                        let Ok(at) = writers.binary_search_by_key(&session, |(writer, _)| *writer)
                        else {
                            continue;
                        };
                        let last = last_among(&writers[at].1, count, &case.sessions);
                        if let Some(write) = last {
                            visible.push((read.object, write, Visibility::By(source)));
                        }
                    }
                }
            }
            _ if reads.len() > 1 => {
                for write in known(case, rw_sets, op)? {
                    let writes =
                        rw_sets.writes[write as usize].iter().filter(|object| is_read(object));
                    visible.extend(writes.map(|object| (*object, write, Visibility::Path)));
                }
            }
            // The session of the source had read all other visible writes before, so they already
            // precede the source.
            _ => {}
        }
        Ok(visible)
    }

    fn remember(&mut self, op: u32) {
        let rw_sets = self.rw_sets;
        if self.level == Level::ReadYourWrites {
            self.own.resize(rw_sets.writers.len(), INITIAL);
            for object in &rw_sets.writes[op as usize] {
                let last = std::mem::replace(&mut self.own[*object as usize], op);
                if last != INITIAL {
                    self.graph.add(last, op, Why::Session, 0);
                }
            }
        }
        if self.level == Level::MonotonicReads {
            for read in rw_sets.reads[op as usize].iter().filter(|read| read.source != INITIAL) {
                for object in &rw_sets.writes[read.source as usize] {
                    self.pending[*object as usize].push((read.source, op));
                }
            }
        }
    }
}

/// For writes-follow-reads: the writes that are visible to an operation, because it or the sessions
/// of visible writes had read them.
fn known(case: &Case<'_>, rw_sets: &ReadWriteSets, op: u32) -> Result<Vec<u32>, Exhausted> {
    let mut writes = Vec::new();
    let mut seen = vec![false; case.len()];
    // By session: the number of operations whose reads were followed.
    let mut followed = vec![0_u32; case.sessions.ops.len()];
    let mut open: Vec<u32> = rw_sets.reads[op as usize].iter().map(|read| read.source).collect();
    while let Some(write) = open.pop() {
        if write == INITIAL || std::mem::replace(&mut seen[write as usize], true) {
            continue;
        }
        writes.push(write);
        let session = case.sessions.of[write as usize] as usize;
        let count = case.sessions.position[write as usize] + 1;
        for at in followed[session]..count {
            let reads = &rw_sets.reads[case.sessions.ops[session][at as usize] as usize];
            case.budget.step(1 + reads.len() as u64)?;
            open.extend(reads.iter().map(|read| read.source));
        }
        followed[session] = followed[session].max(count);
    }
    Ok(writes)
}
