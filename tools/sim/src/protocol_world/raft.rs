//! The product's Raft core behind the interface that all protocols share.

use crate::protocols::{Command, Config, Core, Effect, Effects, Input, Position, Summary, Value};
use crate::world::environment::descriptions;
use quorate_consensus::raft::{
    self, Body, Configuration, Entry, LogWrite, Payload, Proposal, Raft, Restored, Role,
    SnapshotMeta, WriteId,
};
use quorate_types::{Bytes, NodeId, ProposalId, Time};

#[derive(Clone, Debug)]
pub enum Message {
    Peer(raft::Message),
    /// A write of this member is durable. Only sent to itself.
    Persisted(WriteId),
}

pub struct RaftCore {
    raft: Raft,
    id: NodeId,
    /// The values in its log.
    log: Vec<Value>,
    /// The effects of the current step that are not translated yet.
    effects: Vec<raft::Effect>,
}

impl Core for RaftCore {
    type Message = Message;
    type Record = LogWrite;

    fn start(config: Config, records: Vec<LogWrite>, now: Time, seed: u64) -> Self {
        let configuration = Configuration::of_voters(config.members().collect());
        let snapshot = SnapshotMeta { configuration, ..SnapshotMeta::default() };
        let mut restored = Restored { snapshot, ..Restored::default() };
        for record in records {
            restored.hard_state = record.hard_state.unwrap_or(restored.hard_state);
            if let Some(first) = record.entries.first() {
                restored.entries.retain(|entry| entry.index < first.index);
            }
            restored.entries.extend(record.entries);
        }
        let log = restored.entries.iter().map(value_of).collect();
        let settings = raft::Config {
            election_timeout_min: config.timeout_min,
            election_timeout_max: config.timeout_max,
            heartbeat_interval: config.heartbeat,
            ..raft::Config::new(config.id)
        };
        let raft = Raft::new(settings, restored, now, seed);
        RaftCore { raft, id: config.id, log, effects: Vec::new() }
    }

    fn step(&mut self, now: Time, input: Input<Message>, out: &mut Effects<Self>) {
        let input = match input {
            Input::Message { from, message: Message::Peer(message) } => {
                raft::Input::Message { from, message }
            }
            Input::Message { message: Message::Persisted(write), .. } => {
                raft::Input::Persisted { write }
            }
            Input::Request { command } => {
                let id = ProposalId { origin: self.id, sequence: command.0 + 1 };
                let command = Bytes::copy_from_slice(&command.0.to_le_bytes());
                raft::Input::Propose { proposals: vec![Proposal { id, command }] }
            }
            Input::Disconnected { .. } => return,
            Input::Tick => raft::Input::Tick,
        };
        let mut next = Some(input);
        while let Some(input) = next.take() {
            let mut effects = std::mem::take(&mut self.effects);
            self.raft.step(now, input, &mut effects);
            for effect in effects.drain(..) {
                // The state machine applies entries at once.
                next = self.translate(effect, out).or(next);
            }
            self.effects = effects;
        }
    }

    fn next_deadline(&self) -> Time {
        self.raft.next_deadline().unwrap_or(Time(u64::MAX))
    }

    fn leadership(&self) -> u64 {
        self.raft.term().0
    }

    fn role(&self) -> Role {
        self.raft.role()
    }

    fn keeps(&self, position: Position, chosen: Value) -> bool {
        self.log.get(position as usize - 1) == Some(&chosen)
    }

    fn check_invariants(&self) {
        self.raft.check_invariants();
    }

    fn describe(message: &Message, summary: Summary) -> Summary {
        let Message::Peer(raft::Message { term, body }) = message else {
            return summary.named("Persisted");
        };

        let summary = summary.named(descriptions::raft_kind(body)).number("term", term);
        match body {
            Body::PreVote { last_index, last_term } | Body::Vote { last_index, last_term, .. } => {
                summary.number("last index", last_index).number("last term", last_term)
            }
            Body::PreVoteReply { granted, .. } | Body::VoteReply { granted, .. } => {
                summary.flag("granted", *granted)
            }
            Body::Append { previous_index, previous_term, entries, commit } => {
                // The index of an entry follows from the previous one.
                let entry = |list: Summary, entry: &Entry| {
                    list.number("term", entry.term).value(value_of(entry))
                };
                let append = summary
                    .number("previous index", previous_index)
                    .number("previous term", previous_term);
                append.list("entries", entries, entry).number("commit index", commit)
            }
            Body::AppendAccepted { matched } => summary.number("match index", matched),
            Body::AppendRejected { rejected, hint_index, hint_term } => summary
                .number("index", rejected)
                .number("hint index", hint_index)
                .number("hint term", hint_term),
            Body::Heartbeat { commit, round } => {
                summary.number("commit index", commit).number("round", round)
            }
            Body::HeartbeatReply { round } => summary.number("round", round),
            Body::Forward { proposals, .. } => {
                summary.list("proposals", proposals, |list, proposal| {
                    list.value(command_of(&proposal.command))
                })
            }
            // The other messages belong to features that only the product has. No measurement
            // includes them.
            _ => summary,
        }
    }
}

impl RaftCore {
    /// Passes an effect on. Returns the next input of the core, if the effect needs an immediate
    /// response.
    fn translate(&mut self, effect: raft::Effect, out: &mut Effects<Self>) -> Option<raft::Input> {
        match effect {
            raft::Effect::Append { write, log, then } => {
                if let Some(first) = log.entries.first() {
                    self.log.truncate(first.index.0 as usize - 1);
                }
                self.log.extend(log.entries.iter().map(value_of));
                let then = then.into_iter().map(|(to, message)| (to, Message::Peer(message)));
                let then = then.chain([(self.id, Message::Persisted(write))]).collect();
                out.push(Effect::Write { records: vec![log], then });
            }
            raft::Effect::Send { to, message } => {
                out.push(Effect::Send { to, message: Message::Peer(message) });
            }
            raft::Effect::Apply { entries } => {
                out.extend(entries.iter().map(|entry| Effect::Apply { value: value_of(entry) }));
                return entries.last().map(|last| raft::Input::Applied { index: last.index });
            }
            // Clients repeat rejected requests. All reads go through the log, and nothing is
            // compacted.
            _ => {}
        }
        None
    }
}

fn value_of(entry: &Entry) -> Value {
    let Payload::Command(command) = &entry.payload else { return None };
    Some(command_of(command))
}

fn command_of(bytes: &[u8]) -> Command {
    Command(u64::from_le_bytes(bytes.try_into().expect("commands have 8 bytes")))
}
