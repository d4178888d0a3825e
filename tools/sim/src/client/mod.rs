//! Simulated clients.
//!
//! **Problem:** a call often consists of several requests, for example a read and a conditional
//! write. It can succeed, fail, or have an unknown result. Afterwards, the results of all clients
//! must be checked together. **Idea:** [`Clients`] is a state machine: its inputs are the time and
//! the responses, its outputs are requests. It records the history that `quorate-check` checks.
//! **Invariant:** the behavior of a client depends only on the scenario and on the responses that
//! it received, never on other clients.

mod call;
mod causal;
mod command;
mod coverage_points;
mod descriptions;
mod expiries;
mod numbered;
mod process;
mod recording;
mod redis;
mod replies;
mod request;
mod sequential;
mod state;
mod watching;

pub(crate) use command::member;
pub(crate) use replies::delivered;

pub use coverage_points::COVERAGE_POINTS;

pub(crate) use descriptions::describe_call;
pub use process::Tally;
pub use recording::{Guarantee, Histories};
pub use request::{
    ClientRequest, RedisCall, RedisWork, RequestId, RequestKind, Response, StreamEvent,
};

use crate::scenario::{Keyspace, Operation, Scenario};
use crate::trace::Trace;
use process::{Process, Turn};
use quorate_types::Time;
use recording::Recorder;
use std::collections::{BTreeMap, BTreeSet};

/// The client that sent a request.
pub(crate) fn client_of(operations: &[Operation], request: RequestId) -> u64 {
    operations[process::operation_of(request)].client
}

/// The clients of a run and their pending calls. Each client makes one call at a time.
pub struct Clients {
    timing_seed: u64,
    nodes: u64,
    operations: Vec<Operation>,
    processes: BTreeMap<u64, Process>,
    recorders: BTreeMap<Keyspace, Recorder>,
    tally: Tally,
}

impl Clients {
    /// The clients of a scenario at the start of a run.
    #[must_use]
    pub fn new(scenario: &Scenario) -> Self {
        let mut processes: BTreeMap<u64, Process> = BTreeMap::new();
        for (at, operation) in scenario.operations.iter().enumerate() {
            let client = operation.client;
            processes.entry(client).or_insert_with(|| Process::new(client, scenario)).add(at);
        }
        let used: BTreeSet<Keyspace> =
            processes.keys().map(|client| scenario.keyspace_of(*client)).collect();
        let recorders =
            used.into_iter().map(|keyspace| (keyspace, Recorder::new(scenario, keyspace)));
        Clients {
            timing_seed: scenario.timing_seed,
            nodes: scenario.nodes,
            operations: scenario.operations.clone(),
            recorders: recorders.collect(),
            processes,
            tally: Tally::default(),
        }
    }

    /// The time of the next action that does not need a response. It can be in the past. `None` if
    /// all clients wait for responses or have finished.
    #[must_use]
    pub fn next_due(&self) -> Option<Time> {
        self.processes.values().filter_map(|process| process.next_due(&self.operations)).min()
    }

    /// Whether all calls have ended. Watches can still be open.
    #[must_use]
    pub fn are_done(&self) -> bool {
        self.processes.values().all(Process::is_done)
    }

    /// How many calls have ended, by result.
    #[must_use]
    pub fn tally(&self) -> Tally {
        self.tally
    }

    /// Handles the current time. Appends the requests that clients send now.
    pub fn on_due(&mut self, now: Time, trace: &mut Trace, out: &mut Vec<ClientRequest>) {
        let (mut turn, processes) = self.turn(now, trace, out);
        for process in processes.values_mut() {
            process.on_due(&mut turn);
        }
    }

    /// Disconnects the clients that would disconnect later without waiting for a response.
    pub fn leave(&mut self, now: Time, trace: &mut Trace, out: &mut Vec<ClientRequest>) {
        let (mut turn, processes) = self.turn(now, trace, out);
        processes
            .values_mut()
            .filter(|process| process.may_leave())
            .for_each(|process| process.leave(&mut turn));
    }

    /// Handles a response. Appends the next request of its client.
    ///
    /// # Panics
    /// If no client waits for it. There is exactly one response to each request.
    pub fn on_response(
        &mut self,
        now: Time,
        request: RequestId,
        response: Response,
        trace: &mut Trace,
        out: &mut Vec<ClientRequest>,
    ) {
        let client = client_of(&self.operations, request);
        let (mut turn, processes) = self.turn(now, trace, out);
        let process = processes.get_mut(&client).expect("every operation has a client");
        process.on_response(request, response, &mut turn);
    }

    /// Handles an event on a client's watch stream.
    pub fn on_stream(
        &mut self,
        now: Time,
        client: u64,
        response: StreamEvent,
        trace: &mut Trace,
        out: &mut Vec<ClientRequest>,
    ) {
        let (mut turn, processes) = self.turn(now, trace, out);
        if let Some(process) = processes.get_mut(&client) {
            process.on_stream(response, &mut turn);
        }
    }

    /// The histories of all clients. Calls that have not ended have an unknown result.
    #[must_use]
    pub fn finish(self) -> Histories {
        self.recorders.into_values().flat_map(Recorder::finish).collect()
    }

    fn turn<'a>(
        &'a mut self,
        now: Time,
        trace: &'a mut Trace,
        out: &'a mut Vec<ClientRequest>,
    ) -> (Turn<'a>, &'a mut BTreeMap<u64, Process>) {
        let Clients { timing_seed, nodes, operations, processes, recorders, tally } = self;
        (
            Turn {
                now,
                trace,
                out,
                timing_seed: *timing_seed,
                nodes: *nodes,
                operations,
                recorders,
                tally,
            },
            processes,
        )
    }
}
