//! A small deterministic world: virtual time, one store, three databases, and coordinators that are
//! lost at any moment.
//!
//! The tests lose and delay messages, too, and compare what all databases have done in the end.
//! [`blocking`] shows how long a lost coordinator blocks the databases, and how long a textbook one
//! would.

use crate::coordinator::{Coordinator, Effect, Input, Outcome, Prepared};
use crate::record::{Branch, Database, Decision, RECORDS, Record, forget, record_key, save};
use crate::sweep::{Action, Snapshot, Sweeper};
use quorate_record_store::{Commit, Committed, MemoryRecordStore};
use quorate_types::{Rng, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const DATABASES: usize = 3;
const SWEEPERS: usize = 2;
const TIMEOUT: Duration = Duration::from_secs(5);
/// From here on, nothing fails.
const HEALED: Time = Time::from_millis(60_000);
const END: Time = Time::from_millis(8_000_000);

enum Event {
    Start(usize),
    Input {
        number: usize,
        input: Input,
    },
    Save {
        number: usize,
        record: Record,
        revision: i64,
        is_reported: bool,
    },
    Load(usize),
    Prepare {
        branch: Branch,
        has_response: bool,
    },
    Finish {
        branch: Branch,
        decision: Decision,
        has_response: bool,
    },
    /// A sweeper reads the records.
    ReadRecords(usize),
    /// A sweeper reads the databases, after the records.
    ReadDatabases(usize, BTreeMap<String, (Record, i64)>),
    Write(Commit),
}

#[derive(Default)]
struct Postgres {
    prepared: BTreeMap<Branch, Time>,
    committed: BTreeSet<Branch>,
}

struct World {
    now: Time,
    events: BTreeMap<(Time, u64), Event>,
    sequence: u64,
    rng: Rng,
    record_store: MemoryRecordStore,
    coordinators: BTreeMap<usize, Coordinator>,
    sweepers: Vec<Sweeper>,
    databases: Vec<Postgres>,
    outcomes: BTreeMap<usize, Outcome>,
    has_faults: bool,
    /// A textbook coordinator keeps its decisions to itself: while it is down, until this time,
    /// nobody can read them.
    hidden_until: Option<Time>,
    /// The longest time for which a database held locks for a prepared transaction.
    in_doubt_max: Duration,
    /// Loses the coordinator after it has handled this many inputs.
    lost_after: Option<u32>,
}

/// How long the databases keep their locks if the coordinator is lost at some moment, and returns a
/// minute later.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Blocking {
    pub moment: &'static str,
    /// If only the coordinator knows its decision.
    pub textbook: Duration,
    /// If the decision is in a replicated store.
    pub replicated: Duration,
}

/// The moments after the first inputs of a coordinator.
const MOMENTS: [&str; 4] = [
    "the databases were asked to prepare",
    "one of three databases has prepared",
    "two of three databases have prepared",
    "all databases have prepared",
];

/// Simulates the loss of a coordinator at every moment at which databases can be in doubt.
#[must_use]
pub fn blocking() -> Vec<Blocking> {
    let run = |inputs, is_textbook: bool| {
        let mut world = World::new(1);
        world.has_faults = false;
        world.hidden_until = is_textbook.then_some(HEALED);
        world.lost_after = Some(inputs);
        world.after(0, Event::Start(0));
        world.run();
        world.in_doubt_max
    };
    let at = |(moment, inputs)| Blocking {
        moment,
        textbook: run(inputs, true),
        replicated: run(inputs, false),
    };
    MOMENTS.into_iter().zip(1..).map(at).collect()
}

fn id(number: usize) -> String {
    format!("{number:x}")
}

fn number(id: &str) -> usize {
    usize::from_str_radix(id, 16).expect("an id of this test")
}

impl World {
    fn new(seed: u64) -> World {
        let mut world = World {
            now: Time::default(),
            events: BTreeMap::new(),
            sequence: 0,
            rng: Rng::new(seed),
            record_store: MemoryRecordStore::default(),
            coordinators: BTreeMap::new(),
            sweepers: (0..SWEEPERS).map(|_| Sweeper::new(TIMEOUT)).collect(),
            databases: (0..DATABASES).map(|_| Postgres::default()).collect(),
            outcomes: BTreeMap::new(),
            has_faults: true,
            hidden_until: None,
            in_doubt_max: Duration::ZERO,
            lost_after: None,
        };
        (0..SWEEPERS).for_each(|sweeper| world.after(1_000, Event::ReadRecords(sweeper)));
        world
    }

    fn after(&mut self, ms: u64, event: Event) {
        self.sequence += 1;
        self.events.insert((self.now + Duration::from_millis(ms), self.sequence), event);
    }

    /// True in one of `one_in` cases, as long as there are faults.
    fn fails(&mut self, one_in: u64) -> bool {
        self.has_faults && self.now < HEALED && self.rng.chance(1, one_in)
    }

    /// Most messages take a few milliseconds, and some take longer than sweepers wait.
    fn delay(&mut self) -> u64 {
        if self.fails(10) { self.rng.between(100, 8_000) } else { self.rng.between(1, 20) }
    }

    fn run(&mut self) {
        while let Some(((time, _), event)) = self.events.pop_first() {
            self.now = time;
            if self.now > END || self.has_ended() {
                return;
            }
            self.on_event(event);
        }
    }

    fn has_ended(&self) -> bool {
        self.now > HEALED
            && self.coordinators.is_empty()
            && self.record_store.entries(RECORDS, "", 1).is_empty()
            && self.databases.iter().all(|database| database.prepared.is_empty())
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Start(number) => {
                let database =
                    |number: usize| Database { id: number.to_string(), name: number.to_string() };
                let mut out = Vec::new();
                let coordinator =
                    Coordinator::start((0..DATABASES).map(database).collect(), &mut out);
                self.coordinators.insert(number, coordinator);
                self.carry_out(number, out);
            }
            Event::Input { number, input } => {
                let Some(coordinator) = self.coordinators.get_mut(&number) else { return };
                let mut out = Vec::new();
                coordinator.step(input, &mut out);
                self.carry_out(number, out);

                self.lost_after = self.lost_after.map(|inputs| inputs.saturating_sub(1));
                if self.lost_after == Some(0) {
                    self.coordinators.remove(&number);
                }
            }
            Event::Save { number, record, revision, is_reported } => {
                let input = match self.record_store.apply(save(&id(number), &record, revision)) {
                    Committed::At(revision) => Input::Saved(revision),
                    Committed::Conflict(_) => Input::Conflict,
                };
                if is_reported {
                    self.after(1, Event::Input { number, input });
                }
            }
            Event::Load(number) => {
                let entry = self.record_store.entry(&record_key(&id(number)));
                let found = entry
                    .map(|entry| (Record::parse(&entry.value).expect("valid"), entry.revision));
                self.after(1, Event::Input { number, input: Input::Loaded(Ok(found)) });
            }
            Event::Prepare { branch, has_response } => self.on_prepare(branch, has_response),
            Event::Finish { branch, decision, has_response } => {
                self.on_finish(&branch, decision, has_response);
            }
            Event::ReadRecords(sweeper) => {
                let is_hidden = self.hidden_until.is_some_and(|until| self.now < until);
                let entries = if is_hidden {
                    Vec::new()
                } else {
                    self.record_store.entries(RECORDS, "", usize::MAX)
                };

                let read = entries.iter().map(|entry| {
                    let record = Record::parse(&entry.value).expect("valid");
                    (entry.key[RECORDS.len()..].to_owned(), (record, entry.revision))
                });
                let records = read.collect();
                let delay = self.delay();
                self.after(delay, Event::ReadDatabases(sweeper, records));
            }
            Event::ReadDatabases(sweeper, records) => self.on_sweep(sweeper, records),
            Event::Write(commit) => drop(self.record_store.apply(commit)),
        }
    }

    fn carry_out(&mut self, number: usize, effects: Vec<Effect>) {
        for effect in effects {
            // It is lost between any two of its effects.
            if self.fails(30) {
                self.coordinators.remove(&number);
                return;
            }

            let delay = self.delay();
            match effect {
                Effect::Save { record, revision } => {
                    if self.fails(12) {
                        let input =
                            if self.rng.chance(1, 4) { Input::Refused } else { Input::NotSaved };
                        self.after(delay, Event::Input { number, input });
                        continue;
                    }

                    let is_reported = !self.fails(6);
                    if !is_reported {
                        self.after(30, Event::Input { number, input: Input::SaveUnknown });
                    }
                    self.after(delay, Event::Save { number, record, revision, is_reported });
                }
                Effect::Load => self.after(delay, Event::Load(number)),
                Effect::Prepare { number: database } => {
                    let has_response = !self.fails(10);
                    let branch = Branch { id: id(number), number: database };
                    if !has_response {
                        let input =
                            Input::Prepared { number: database, response: Prepared::Unknown };
                        self.after(100, Event::Input { number, input });
                    }
                    // A request without a response may have arrived nevertheless.
                    if has_response || self.rng.chance(1, 2) {
                        self.after(delay, Event::Prepare { branch, has_response });
                    }
                }
                Effect::Finish { number: database, decision } => {
                    let has_response = !self.fails(6);
                    let branch = Branch { id: id(number), number: database };
                    if !has_response {
                        let input = Input::Finished { number: database, is_certain: false };
                        self.after(100, Event::Input { number, input });
                    }
                    if has_response || self.rng.chance(1, 2) {
                        self.after(delay, Event::Finish { branch, decision, has_response });
                    }
                }
                Effect::Forget { revision } => {
                    self.after(delay, Event::Write(forget(&id(number), revision)));
                }
                Effect::End(outcome) => {
                    self.outcomes.insert(number, outcome);
                    self.coordinators.remove(&number);
                }
            }
        }
    }

    fn on_prepare(&mut self, branch: Branch, has_response: bool) {
        // For example, because a constraint does not hold.
        let response = if self.fails(12) { Prepared::No } else { Prepared::Yes };
        let transaction = number(&branch.id);
        let database = branch.number;
        if response == Prepared::Yes {
            self.databases[database].prepared.insert(branch, self.now);
        }
        if has_response {
            let input = Input::Prepared { number: database, response };
            self.after(1, Event::Input { number: transaction, input });
        }
    }

    fn on_finish(&mut self, branch: &Branch, decision: Decision, has_response: bool) {
        let database = &mut self.databases[branch.number];
        let prepared = database.prepared.remove(branch);
        if let Some(since) = prepared {
            self.in_doubt_max = self.in_doubt_max.max(self.now.since(since));
            if decision == Decision::Commit {
                database.committed.insert(branch.clone());
            }
        }
        if has_response {
            let is_certain = prepared.is_some() || decision == Decision::Commit;
            let input = Input::Finished { number: branch.number, is_certain };
            self.after(1, Event::Input { number: number(&branch.id), input });
        }
    }

    fn on_sweep(&mut self, sweeper: usize, records: BTreeMap<String, (Record, i64)>) {
        let mut databases = BTreeMap::new();
        for number in 0..DATABASES {
            if !self.fails(10) {
                let prepared = self.databases[number].prepared.iter();
                let list = prepared
                    .map(|(branch, since)| (branch.clone(), self.now.since(*since)))
                    .collect();
                databases.insert(number.to_string(), list);
            }
        }
        for action in self.sweepers[sweeper].step(self.now, &Snapshot { records, databases }) {
            let delay = self.delay();
            let event = match action {
                Action::Abort { id, record, revision } => {
                    Event::Write(save(&id, &record, revision))
                }
                Action::Finish { branch, decision, .. } => {
                    Event::Finish { branch, decision, has_response: false }
                }
                Action::Forget { id, revision } => Event::Write(forget(&id, revision)),
                Action::Report { .. } => continue,
            };
            self.after(delay, event);
        }
        // Then only records of aborted transactions are left, which live for an hour.
        let is_quiet = self.now > HEALED + Duration::from_secs(60);
        self.after(if is_quiet { 120_000 } else { 1_000 }, Event::ReadRecords(sweeper));
    }
}

#[cfg(test)]
mod tests;
