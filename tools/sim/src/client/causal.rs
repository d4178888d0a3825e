//! The history of the registers of a causal keyspace.
//!
//! Without session tokens, a session consists of the calls of one client to one node, because only
//! this node knows what the client has seen. Registers that are deleted or expire are omitted,
//! because a reader cannot distinguish two deletions. A client that gets `SESSIONLOST` begins a new
//! session. This may happen only if members change.

use super::command;
use super::state::{End, Why, number};
use crate::scenario::{ApiCall, Keyspace, Scenario};
use quorate_check::history::{Builder, History, Invoke, Order, Return, Stamp, Value};
use quorate_node::declaration::Level;
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct MergedRegisters {
    builder: Builder,
    has_tokens: bool,
    members_change: bool,
    /// How often each client was told of lost writes.
    losses: BTreeMap<u64, usize>,
    left_out: BTreeSet<u64>,
    /// The session of each client with a pending call.
    open: BTreeMap<u64, String>,
}

impl MergedRegisters {
    /// `None` if the guarantees of the keyspace are too weak for such a history, for example
    /// because a crash can lose what clients have seen.
    pub(super) fn new(scenario: &Scenario, keyspace: Keyspace) -> Option<Self> {
        let settings =
            scenario.leaderless.iter().find(|settings| settings.keyspace() == keyspace)?;
        let loses_disks = scenario.faults.iter().any(|fault| fault.kind.loses_data());
        if scenario.may_have_level(keyspace, Level::Eventual)
            || scenario.may_be_in_memory(keyspace)
            || loses_disks
        {
            return None;
        }
        let of_clients = scenario
            .operations
            .iter()
            .filter(|operation| settings.clients.contains(&operation.client));
        let calls: Vec<&ApiCall> = of_clients.map(|operation| &operation.call).collect();
        let ends = |key: u64| {
            calls.iter().any(|call| match call {
                ApiCall::PutFor { key: ended, .. } => *ended == key,
                ApiCall::Delete { key: first, end } => {
                    command::registers(*first, *end).contains(&command::register(key))
                }
                _ => false,
            })
        };
        let keys = calls.iter().filter_map(|call| register(call));
        let left_out = keys.filter(|key| ends(*key)).collect();
        let builder = Builder::new(Order::Sessions);
        let has_tokens = settings.session_tokens;
        let members_change = scenario.members_change();
        let losses = BTreeMap::new();
        Some(MergedRegisters {
            builder,
            has_tokens,
            members_change,
            losses,
            left_out,
            open: BTreeMap::new(),
        })
    }

    pub(super) fn invoke(&mut self, client: u64, node: u64, call: &ApiCall) {
        let Some(key) = register(call).filter(|key| !self.left_out.contains(key)) else { return };
        let (f, input) = match call {
            ApiCall::Put { value, .. } => ("write", number(*value)),
            _ => ("read", Value::Nil),
        };
        let process = match self.losses.get(&client) {
            Some(losses) => format!("{client} after loss {losses}"),
            None if self.has_tokens => client.to_string(),
            None => format!("{client} on node {node}"),
        };
        let called = Invoke {
            process: &process,
            session: None,
            node: Some(node.to_string().into()),
            f: f.into(),
            key: number(key),
            input,
            at: Stamp::Next,
            line: 0,
            time: None,
        };
        self.builder.call(called).expect("a client makes one call at a time");
        self.open.insert(client, process);
    }

    pub(super) fn ended(&mut self, client: u64, end: &End) {
        if end.why == Why::SessionLost {
            assert!(
                self.members_change,
                "client {client} has lost writes, although no member was removed"
            );
            *self.losses.entry(client).or_default() += 1;
        }
        let Some(process) = self.open.remove(&client) else { return };
        let (outcome, output) = end.recorded.clone();
        let ret = Return { outcome, output, at: Stamp::Next, line: 0, time: None };
        self.builder.ret(&process, ret).expect("a client makes one call at a time");
    }

    pub(super) fn finish(self) -> History {
        self.builder.finish().expect("operations of a session do not overlap")
    }
}

fn register(call: &ApiCall) -> Option<u64> {
    match call {
        ApiCall::Get { key } | ApiCall::Put { key, .. } => Some(*key),
        _ => None,
    }
}
