//! Passes requests and responses between clients and members. They take as long as messages between
//! members, but only crashes lose them.

use super::{Event, World};
use crate::client::describe_call;
use crate::protocol_world::agreed::Reply;
use crate::protocol_world::clients::Request;
use crate::protocols::pbft::Lie;
use crate::protocols::{Command, Core, Input, Position, name};
use crate::scenario::Operation;
use crate::trace::{Actor, CallOutcome, EventKind};
use crate::violation::Invariant;
use quorate_types::{NodeId, Time};

impl<C: Core> World<'_, C> {
    pub(super) fn schedule_client(&mut self, client: u64) {
        if let Some(at) = self.clients.next_start(client, self.scenario) {
            self.queue.put(at.max(self.now), Event::Begin { client });
        }
    }

    fn client_of(&self, command: Command) -> u64 {
        self.scenario.operations[command.0 as usize].client
    }

    pub(super) fn one_way(&self) -> Time {
        Time(self.now.0 + 1000 * self.scenario.settings.network.base_us)
    }

    pub(super) fn send_request(&mut self, client: u64, request: Option<Request>) {
        let Some(Request { command, to, again_at }) = request else { return };
        let arrives_at = self.one_way();
        for node in to {
            self.queue.put(arrives_at, Event::Request { node, command });
        }
        self.queue.put(again_at, Event::Repeat { client, command });
    }

    pub(super) fn note_call(&mut self, client: u64, operation: usize) {
        let Operation { node, call, .. } = &self.scenario.operations[operation];
        let description = if self.trace.keeps() {
            format!("node {node}: {}", describe_call(call))
        } else {
            String::new()
        };
        self.happened(Actor::Client(client), EventKind::Invoked { operation, description });
    }

    pub(super) fn on_request(&mut self, id: NodeId, command: Command) {
        if self.host(id).core.is_none() {
            return;
        }
        if self.lies(id) {
            // All liars give the same wrong response.
            self.note_lie(id, Lie::FalseResponse { command });
            let response = Event::Response { command, from: id, reply: Reply::MAX };
            self.queue.put(self.one_way(), response);
        }
        self.host(id).requested.insert(command);
        let applied = self.host(id).applied;
        match self.agreed.result(command, applied) {
            Some(_) => self.respond(id, command),
            None => self.step(id, Input::Request { command }),
        }
    }

    pub(super) fn respond(&mut self, from: NodeId, command: Command) {
        let applied = self.host(from).applied;
        if let Some(reply) = self.agreed.result(command, applied) {
            self.queue.put(self.one_way(), Event::Response { command, from, reply });
        }
    }

    pub(super) fn on_response(&mut self, command: Command, from: NodeId, reply: Reply) {
        let client = self.client_of(command);
        let position = self.agreed.position(command).unwrap_or_default();
        let Some(ended) = self.clients.on_reply(client, command, from, reply, position) else {
            return;
        };
        self.counts.done += 1;
        let place = self.words.position;
        let is_true = self.agreed.result(command, Position::MAX) == Some(ended.reply);
        let description = if is_true {
            format!("{} at {place} {position}", ended.reply)
        } else {
            "a false result".to_owned()
        };
        let operation = command.0 as usize;
        self.happened(
            Actor::Client(client),
            EventKind::Returned { operation, outcome: CallOutcome::Done, description },
        );
        if !is_true {
            let senders: Vec<String> =
                ended.senders.iter().map(|id| format!("node {id}")).collect();
            let command = name(Some(command));
            let senders = senders.join(" and ");
            let description =
                format!("the client of {command} accepts a false result, which {senders} sent");
            return self.fail((Invariant::TrueResponses, description));
        }
        if position <= ended.after {
            let description = format!(
                "{} has {place} {position}, but it began when a client already had the response for {place} {}",
                name(Some(command)),
                ended.after
            );
            self.fail((Invariant::FreshReads, description));
        }
        self.schedule_client(client);
    }
}
