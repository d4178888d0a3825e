//! The log that all members must agree on, and the registers that follow from it.
//!
//! **Idea:** the first member that applies a position decides what is chosen there. Every other one
//! must apply the same value. So the state of a member follows from the length of its log, and
//! there is one state machine for all.

use crate::protocols::{Command, Position, Protocol, Value, Words, name};
use crate::scenario::{ApiCall, Operation};
use crate::violation::Invariant;
use quorate_types::NodeId;
use std::collections::BTreeMap;

/// The reply to a client: the value of a register, or whether a conditional write succeeded.
pub type Reply = u64;

/// A violated invariant, with a description.
pub type Violated = (Invariant, String);

pub struct Agreed {
    protocol: Protocol,
    /// The value of each position, and the member that applied it first.
    values: Vec<(Value, NodeId)>,
    /// The registers after the whole log.
    registers: BTreeMap<u64, u64>,
    /// The position and result of each command. A command that was chosen twice takes effect once.
    results: BTreeMap<Command, (Position, Reply)>,
    /// The leader for each leadership number, with its incarnation.
    leaders: BTreeMap<u64, (NodeId, u64)>,
}

impl Agreed {
    #[must_use]
    pub fn new(protocol: Protocol) -> Self {
        Agreed {
            protocol,
            values: Vec::new(),
            registers: BTreeMap::new(),
            results: BTreeMap::new(),
            leaders: BTreeMap::new(),
        }
    }

    #[must_use]
    pub fn len(&self) -> Position {
        self.values.len() as Position
    }

    /// The result of a command for a member that has applied the log up to `applied`.
    #[must_use]
    pub fn result(&self, command: Command, applied: Position) -> Option<Reply> {
        self.results
            .get(&command)
            .filter(|(position, _)| *position <= applied)
            .map(|(_, reply)| *reply)
    }

    /// The position of a command.
    #[must_use]
    pub fn position(&self, command: Command) -> Option<Position> {
        self.results.get(&command).map(|(position, _)| *position)
    }

    /// A member applies `value` at `position`.
    pub fn on_applied(
        &mut self,
        id: NodeId,
        position: Position,
        value: Value,
        operations: &[Operation],
    ) -> Result<(), Violated> {
        if let Some((chosen, first)) = self.values.get(position as usize - 1) {
            if *chosen == value {
                return Ok(());
            }
            let Words { applies, position: place, .. } = self.protocol.words();
            let value = name(value);
            let chosen = name(*chosen);
            let description = format!(
                "node {id} {applies} {value} at {place} {position}, where node {first} had {chosen}"
            );
            return Err((Invariant::StateMachineSafety, description));
        }
        self.values.push((value, id));
        if let Some(command) = value.filter(|command| !self.results.contains_key(command)) {
            let reply = operations
                .get(command.0 as usize)
                .map_or(0, |operation| self.execute(&operation.call));
            self.results.insert(command, (position, reply));
        }
        Ok(())
    }

    fn execute(&mut self, call: &ApiCall) -> Reply {
        let read = |key: &u64| self.registers.get(key).copied().unwrap_or_default();
        match call {
            ApiCall::Put { key, value } => {
                self.registers.insert(*key, *value);
                1
            }
            ApiCall::CompareAndSet { key, from, to } => {
                let is_equal = read(key) == *from;
                if is_equal {
                    self.registers.insert(*key, *to);
                }
                is_equal.into()
            }
            ApiCall::Get { key } => read(key),
            _ => 0,
        }
    }

    /// A member leads with this number. `keeps` returns whether it has the value that is chosen at
    /// a position.
    pub fn on_leader(
        &mut self,
        id: NodeId,
        incarnation: u64,
        number: u64,
        keeps: impl Fn(Position, Value) -> bool,
    ) -> Result<(), Violated> {
        let words = self.protocol.words();
        let Words { leadership, position: place, committed, .. } = words;
        let leads = || {
            format!(
                "node {id} is the {} of {leadership} {}",
                words.leader(),
                self.protocol.leadership(number)
            )
        };
        let (other, other_incarnation) = *self.leaders.entry(number).or_insert((id, incarnation));
        if (other, other_incarnation) != (id, incarnation) {
            let description = format!("{}, as node {other} was before", leads());
            return Err((Invariant::ElectionSafety, description));
        }
        // A leader that was elected late can lack what a newer one has committed.
        let is_newest = self.leaders.last_key_value().is_some_and(|(newest, _)| *newest == number);
        let mut chosen =
            (1..).zip(self.values.iter().map(|(value, _)| value)).filter(|_| is_newest);
        match chosen.find(|(position, chosen)| !keeps(*position, **chosen)) {
            None => Ok(()),
            Some((position, chosen)) => {
                let chosen = name(*chosen);
                let description = format!(
                    "{} without {chosen}, which is {committed} at {place} {position}",
                    leads()
                );
                Err((Invariant::LeaderCompleteness, description))
            }
        }
    }
}
