//! Searches for the order of each key's runs of versions.
//!
//! **Idea.** The search starts with any order of the nodes and checks whether it is a valid
//! execution. If two neighbouring runs conflict in this order, it makes a choice: the earlier run
//! comes first, which adds edges. If an edge closes a cycle, the choices on the cycle contradict
//! each other. The search learns a clause from this and reverts choices accordingly
//! (conflict-driven clause learning, Marques-Silva & Sakallah 1999, with the graph as theory as in
//! MonoSAT, AAAI 2015). Only pairs that conflict in some tried order become choices. In typical
//! histories, these are few of the quadratic number.
//!
//! **Invariant:** each learned clause holds in every execution. Its proof lists the cycles and
//! clauses that it follows from.

use super::included::NONE;
use super::live::{Link, Live};
use super::polygraph::Polygraph;
use super::rows::Rows;
use crate::limits::{Budget, Exhausted, Held};
use rustc_hash::FxHashMap;

/// A decided choice: twice the number of the pair, plus one if the second run of the pair comes
/// first.
pub type Literal = u32;

fn not(literal: Literal) -> Literal {
    literal ^ 1
}

fn variable(literal: Literal) -> usize {
    (literal / 2) as usize
}

/// The proof of a clause.
pub struct Proof {
    /// The cycle that the negation of the clause would close.
    pub cycle: Vec<Link>,
    /// The other clauses that the proof uses.
    pub clauses: Vec<u32>,
}

pub enum Outcome {
    /// An order of the nodes that is a valid execution.
    Found(Vec<u32>),
    /// There is none. A cycle of certain edges and choices remained, and all alternatives of the
    /// choices were refuted.
    Refuted(Vec<Link>),
    /// The step limit was reached.
    GivenUp,
}

/// The state of a search.
pub struct Choices<'p, 'g, 'b, 'a> {
    polygraph: &'p Polygraph<'p>,
    live: Live<'g, 'b, 'a>,
    budget: &'b Budget<'a>,
    held: Held<'b, 'a>,
    numbers: FxHashMap<(u32, u32), u32>,
    pairs: Vec<(u32, u32)>,
    /// By literal: whether it was chosen.
    holds: Vec<bool>,
    /// By pair: the number of guesses when it was decided, and the clause that forced it.
    depths: Vec<u32>,
    forced_by: Vec<u32>,
    marked: Vec<bool>,
    trail: Vec<Literal>,
    /// Number of edges before each processed literal of the trail.
    edges: Vec<usize>,
    guesses: Vec<usize>,
    clauses: Vec<Vec<Literal>>,
    /// By literal: the clauses to check when it becomes false.
    watches: Vec<Vec<u32>>,
    proofs: Vec<Proof>,
    /// The clause that was refuted at the end.
    refuted_by: Option<u32>,
}

enum Conflict {
    Cycle(Vec<Link>),
    Clause(u32),
}

impl<'p, 'g, 'b, 'a> Choices<'p, 'g, 'b, 'a> {
    /// Starts without choices.
    ///
    /// # Errors
    /// If the budget is exhausted.
    pub fn new(
        polygraph: &'p Polygraph<'p>,
        graph: &'g Rows<u32>,
        order: &[u32],
        budget: &'b Budget<'a>,
    ) -> Result<Self, Exhausted> {
        Ok(Choices {
            polygraph,
            live: Live::new(graph, order, budget)?,
            budget,
            held: budget.hold(0)?,
            numbers: FxHashMap::default(),
            pairs: Vec::new(),
            holds: Vec::new(),
            depths: Vec::new(),
            forced_by: Vec::new(),
            marked: Vec::new(),
            trail: Vec::new(),
            edges: Vec::new(),
            guesses: Vec::new(),
            clauses: Vec::new(),
            watches: Vec::new(),
            proofs: Vec::new(),
            refuted_by: None,
        })
    }

    /// Continues the search until it is decided, or until the first conflict after `effort` steps.
    ///
    /// # Errors
    /// If the budget is exhausted. The search can be continued.
    pub fn run(&mut self, effort: u64) -> Result<Outcome, Exhausted> {
        let mut open: Vec<(u32, u32)> = Vec::new();
        loop {
            self.budget.step(1)?;
            match self.propagate()? {
                Some(conflict) if self.guesses.is_empty() => {
                    return Ok(Outcome::Refuted(self.last_cycle(conflict)));
                }
                Some(_) if self.live.effort() > effort => return Ok(Outcome::GivenUp),
                Some(conflict) => self.learn(conflict)?,
                None => {
                    if open.is_empty() {
                        open = self.polygraph.clashes(self.live.position(), self.budget)?;
                        if open.is_empty() {
                            return Ok(Outcome::Found(self.live.position().to_vec()));
                        }
                        open.reverse();
                    }
                    if let Some((earlier, later)) = open.pop() {
                        self.guess(earlier, later)?;
                    }
                }
            }
        }
    }

    /// Describes the progress.
    pub fn progress(&self) -> String {
        let certain = self.guesses.first().copied().unwrap_or(self.trail.len());
        let pairs = self.pairs.len();
        let learned = self.clauses.len();
        format!(
            "the order of {certain} of {pairs} pairs of writers is certain, {learned} dead ends"
        )
    }

    /// The two runs that a literal orders, earlier one first.
    pub fn meaning(&self, literal: Literal) -> (u32, u32) {
        let (first, second) = self.pairs[variable(literal)];
        if literal.is_multiple_of(2) { (first, second) } else { (second, first) }
    }

    /// The proof of a literal without alternative.
    pub fn proof_of(&self, literal: Literal) -> Option<&Proof> {
        self.proofs.get(self.forced_by[variable(literal)] as usize)
    }

    /// All cycles that prove a refutation, starting with its own.
    pub fn cycles_of(&self, cycle: &[Link]) -> Vec<Link> {
        let mut links = cycle.to_vec();
        let mut used = vec![false; self.proofs.len()];
        let mut next = 0;
        let mut clauses: Vec<u32> = self.refuted_by.into_iter().collect();
        let forced_by =
            |literal: Literal| Some(self.forced_by[variable(literal)]).filter(|by| *by != NONE);
        loop {
            while let Some((.., choice)) = links.get(next) {
                clauses.extend(choice.and_then(forced_by));
                next += 1;
            }
            let Some(clause) = clauses.pop() else { return links };
            if !std::mem::replace(&mut used[clause as usize], true) {
                let proof = &self.proofs[clause as usize];
                links.extend(proof.cycle.iter().map(|(from, to, _)| (*from, *to, None)));
                clauses.extend(&proof.clauses);
                // A clause forces its last literal only because its others were refuted.
                clauses.extend(
                    self.clauses[clause as usize].iter().filter_map(|other| forced_by(*other)),
                );
            }
        }
    }

    /// The cycle of a conflict, or the one that its clause was learned from.
    fn last_cycle(&mut self, conflict: Conflict) -> Vec<Link> {
        let mut number = match conflict {
            Conflict::Cycle(cycle) => return cycle,
            Conflict::Clause(number) => number,
        };
        self.refuted_by = Some(number);
        // If a proof has no cycle, the first clause that it uses is older than its own clause.
        while self.proofs[number as usize].cycle.is_empty() {
            number = self.proofs[number as usize].clauses[0];
        }
        self.proofs[number as usize].cycle.clone()
    }

    fn guess(&mut self, earlier: u32, later: u32) -> Result<(), Exhausted> {
        let literal = self.literal(earlier, later)?;
        let decided = self.holds[literal as usize] || self.holds[not(literal) as usize];
        if !decided && self.polygraph.clash(earlier, later, self.live.position()) {
            self.guesses.push(self.trail.len());
            self.assign(literal, NONE);
        }
        Ok(())
    }

    fn literal(&mut self, earlier: u32, later: u32) -> Result<Literal, Exhausted> {
        let swapped = earlier > later;
        let pair = if swapped { (later, earlier) } else { (earlier, later) };
        let number = match self.numbers.get(&pair) {
            Some(number) => *number,
            None => {
                self.held.grow(128)?;
                let number = self.pairs.len() as u32;
                self.numbers.insert(pair, number);
                self.pairs.push(pair);
                self.holds.extend([false, false]);
                self.depths.push(0);
                self.forced_by.push(NONE);
                self.marked.push(false);
                self.watches.extend([Vec::new(), Vec::new()]);
                number
            }
        };
        Ok(2 * number + u32::from(swapped))
    }

    fn assign(&mut self, literal: Literal, forced_by: u32) {
        self.holds[literal as usize] = true;
        self.depths[variable(literal)] = self.guesses.len() as u32;
        self.forced_by[variable(literal)] = forced_by;
        self.trail.push(literal);
    }

    /// Processes all new literals: adds their edges, then applies clauses that have only one choice
    /// left.
    fn propagate(&mut self) -> Result<Option<Conflict>, Exhausted> {
        while let Some(literal) = self.trail.get(self.edges.len()).copied() {
            self.edges.push(self.live.depth());
            if let Some(cycle) = self.add_edges(literal)? {
                return Ok(Some(Conflict::Cycle(cycle)));
            }
            if let Some(clause) = self.visit_watches(not(literal))? {
                return Ok(Some(Conflict::Clause(clause)));
            }
        }
        Ok(None)
    }

    fn add_edges(&mut self, literal: Literal) -> Result<Option<Vec<Link>>, Exhausted> {
        let (earlier, later) = self.meaning(literal);
        let polygraph = self.polygraph;
        let live = &mut self.live;
        let mut found = Ok(None);
        polygraph.each_of_choice(earlier, later, &mut |from, to, _| {
            if matches!(found, Ok(None)) {
                found = live.insert(from, to, literal);
            }
        });
        found
    }

    /// Checks the clauses that contain a literal which became false. Returns one that cannot be
    /// satisfied any more.
    fn visit_watches(&mut self, fallen: Literal) -> Result<Option<u32>, Exhausted> {
        let watching = std::mem::take(&mut self.watches[fallen as usize]);
        let mut conflict = None;
        for (at, number) in watching.iter().copied().enumerate() {
            self.budget.step(1)?;
            if conflict.is_some() {
                self.watches[fallen as usize].extend(&watching[at..]);
                break;
            }
            let clause = &mut self.clauses[number as usize];
            if clause[0] == fallen {
                clause.swap(0, 1);
            }
            let holds = &self.holds;
            let other = clause[0];
            let substitute = (2..clause.len()).find(|at| !holds[not(clause[*at]) as usize]);
            match substitute {
                Some(at) if !holds[other as usize] => {
                    clause.swap(1, at);
                    let watch = clause[1];
                    self.watches[watch as usize].push(number);
                    continue;
                }
                _ => self.watches[fallen as usize].push(number),
            }
            if self.holds[not(other) as usize] {
                conflict = Some(number);
            } else if !self.holds[other as usize] {
                self.assign(other, number);
            }
        }
        Ok(conflict)
    }

    /// Learns the clause of the first unique implication point, reverts the choices that contradict
    /// it, and applies it.
    fn learn(&mut self, conflict: Conflict) -> Result<(), Exhausted> {
        let mut proof = Proof { cycle: Vec::new(), clauses: Vec::new() };
        let mut reason: Vec<Literal> = match conflict {
            Conflict::Clause(number) => {
                proof.clauses.push(number);
                self.clauses[number as usize].clone()
            }
            Conflict::Cycle(cycle) => {
                let chosen = cycle.iter().filter_map(|(.., choice)| choice.map(not)).collect();
                proof.cycle = cycle;
                chosen
            }
        };

        // Resolves backward along the trail until one literal of the current depth is left. That
        // one gets the first place in the clause.
        let depth = self.guesses.len() as u32;
        let mut clause: Vec<Literal> = vec![0];
        let mut open = 0;
        let mut at = self.trail.len();
        loop {
            self.budget.step(1 + reason.len() as u64)?;
            for literal in reason {
                let number = variable(literal);
                if std::mem::replace(&mut self.marked[number], true) {
                    continue;
                }
                match self.depths[number] {
                    0 => proof.clauses.push(self.forced_by[number]),
                    of if of == depth => open += 1,
                    _ => clause.push(literal),
                }
            }

            let pivot = loop {
                at -= 1;
                if self.marked[variable(self.trail[at])]
                    && self.depths[variable(self.trail[at])] == depth
                {
                    break self.trail[at];
                }
            };
            open -= 1;
            if open == 0 {
                clause[0] = not(pivot);
                break;
            }

            let forced_by = self.forced_by[variable(pivot)];
            proof.clauses.push(forced_by);
            reason = self.clauses[forced_by as usize].clone();
        }

        self.marked.fill(false);
        self.adopt(clause, proof)
    }

    fn adopt(&mut self, mut clause: Vec<Literal>, proof: Proof) -> Result<(), Exhausted> {
        let bytes = 12 * proof.cycle.len() + 4 * (proof.clauses.len() + clause.len()) + 96;
        self.held.grow(bytes as u64)?;
        // The second literal must be the one decided last, so that both watched literals become
        // undecided together.
        if let Some(at) = (1..clause.len()).max_by_key(|at| self.depths[variable(clause[*at])]) {
            clause.swap(1, at);
        }
        let depth = clause.get(1).map_or(0, |literal| self.depths[variable(*literal)]);
        self.take_back(depth as usize);
        let number = self.clauses.len() as u32;
        if let [first, second, ..] = clause[..] {
            self.watches[first as usize].push(number);
            self.watches[second as usize].push(number);
        }
        let asserted = clause[0];
        self.clauses.push(clause);
        self.proofs.push(proof);
        self.assign(asserted, number);
        Ok(())
    }

    /// Reverts all guesses beyond a depth, and everything that followed from them.
    fn take_back(&mut self, depth: usize) {
        let Some(keep) = self.guesses.get(depth).copied() else { return };
        for literal in self.trail.drain(keep..) {
            self.holds[literal as usize] = false;
        }
        if let Some(edges) = self.edges.get(keep).copied() {
            self.live.shrink(edges);
            self.edges.truncate(keep);
        }
        self.guesses.truncate(depth);
    }
}
