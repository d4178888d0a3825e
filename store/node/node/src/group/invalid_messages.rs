//! Ignores messages that no correct member sends.
//!
//! **Problem:** a term never decreases, and a committed entry is permanent. A single message with
//! the highest possible term would make elections impossible forever, and an invalid forwarded
//! command would reach every member.
//!
//! **Idea:** such messages are reported and ignored before the Raft core gets them. The same
//! applies to forwarded commands that were delayed for longer than a client waits, because they
//! would overwrite newer data.

use crate::input::InvalidMessage;
use quorate_consensus::raft::{self, Proposal, Raft, Role};
use quorate_kv::Envelope;
use quorate_types::{NodeId, Time};
use std::time::Duration;

/// Each election increases the term by one. With ten elections per second, this many take thirteen
/// years.
pub(super) const TERM_STEP_MAX: u64 = 1 << 32;
/// About as long as a client waits. Older forwarded commands are dropped.
const FORWARD_AGE_MAX: Duration = Duration::from_secs(5);

/// What makes a message impossible for a correct member, if anything.
pub(super) fn find_impossible(
    raft: &Raft,
    is_redis: bool,
    from: NodeId,
    message: &raft::Message,
) -> Option<InvalidMessage> {
    if message.term.0.saturating_sub(raft.term().0) > TERM_STEP_MAX {
        return Some(InvalidMessage::Term(message.term));
    }
    let raft::Body::Forward { proposals, .. } = &message.body else { return None };
    let enters_log = raft.role() == Role::Leader;
    // The entries of Redis data are always proposed by the leader it
    let is_good = |proposal| !is_redis && is_of(from, proposal);
    (enters_log && !proposals.iter().all(is_good)).then_some(InvalidMessage::Command)
}

/// Whether a message has forwarded commands for which no client waits any more.
pub(super) fn is_late(now: Time, sent_at: Time, message: &raft::Message) -> bool {
    matches!(message.body, raft::Body::Forward { .. }) && now.since(sent_at) >= FORWARD_AGE_MAX
}

/// Whether `from` created this proposal for one of its own requests.
fn is_of(from: NodeId, proposal: &Proposal) -> bool {
    let read = Envelope::decode(proposal.command.clone());
    proposal.id.origin == from && read.is_ok_and(|envelope| envelope.id == proposal.id)
}

#[cfg(test)]
mod tests {
    use super::{FORWARD_AGE_MAX, TERM_STEP_MAX};
    use crate::{
        Effect, Group, Input, InvalidMessage, KeysMachine, MachineEffect, MachineInput,
        PeerMessage, TableSpace,
    };
    use quorate_consensus::raft::{
        Body, Config, Configuration, Entry, ForwardId, Message, Payload, Proposal, ProposalId,
        Raft, Restored, Role, SnapshotMeta,
    };
    use quorate_kv::watch::{HubOptions, WatchHub};
    use quorate_kv::{Command, Envelope, Kv};
    use quorate_table::MemoryEngine;
    use quorate_types::{Bytes, GroupId, LogIndex, NodeId, Rng, Term, Time};
    use std::sync::Arc;
    use std::time::Duration;

    const ME: NodeId = NodeId(1);
    const OTHER: NodeId = NodeId(2);
    const GROUP: GroupId = GroupId(1);

    fn group(voters: &[NodeId]) -> Group {
        let configuration = Configuration::of_voters(voters.to_vec());
        let snapshot = SnapshotMeta { configuration, ..SnapshotMeta::default() };
        let raft =
            Raft::new(Config::new(ME), Restored { snapshot, ..Restored::default() }, Time(0), 1);
        Group::new(GROUP, raft)
    }

    /// A group with this node as its only member and leader.
    fn led() -> Group {
        let mut group = group(&[ME]);
        let mut inputs = vec![Input::Tick { unix: None }];
        for ms in 0.. {
            let mut effects = Vec::new();
            group.step(
                Time::from_millis(100 * ms),
                inputs.pop().unwrap_or(Input::Tick { unix: None }),
                &mut effects,
            );
            if group.raft().role() == Role::Leader {
                break;
            }
            inputs.extend(effects.into_iter().filter_map(|effect| match effect {
                Effect::Append { write, .. } => Some(Input::Persisted { group: GROUP, write }),
                _ => None,
            }));
        }
        group
    }

    fn receive(group: &mut Group, term: Term, body: Body) -> (Option<InvalidMessage>, Vec<Effect>) {
        receive_after(Duration::ZERO, group, term, body)
    }

    /// Receives a message after this delay.
    fn receive_after(
        held_up: Duration,
        group: &mut Group,
        term: Term,
        body: Body,
    ) -> (Option<InvalidMessage>, Vec<Effect>) {
        let message = PeerMessage::Raft(Message { term, body });
        let mut effects = Vec::new();
        let sent_at = Time::from_millis(1);
        let input = Input::Peer { from: OTHER, group: GROUP, message, sent_at };
        group.step(sent_at + held_up, input, &mut effects);
        let ignored = effects.iter().find_map(|effect| match effect {
            Effect::Ignored { from: OTHER, what, .. } => Some(*what),
            _ => None,
        });
        (ignored, effects)
    }

    #[test]
    fn a_message_cannot_use_up_all_terms() {
        let mut group = group(&[ME, OTHER]);
        let heartbeat = || Body::Heartbeat { commit: LogIndex(0), round: 1 };
        let term = Term(TERM_STEP_MAX + 1);
        assert_eq!(receive(&mut group, term, heartbeat()).0, Some(InvalidMessage::Term(term)));
        assert_eq!(
            receive(&mut group, Term(u64::MAX), heartbeat()).0,
            Some(InvalidMessage::Term(Term(u64::MAX)))
        );
        assert_eq!(group.raft().term(), Term(0));
        assert_eq!(receive(&mut group, Term(TERM_STEP_MAX), heartbeat()).0, None);
        assert_eq!(group.raft().term(), Term(TERM_STEP_MAX), "a member can be far behind");
    }

    fn command(origin: NodeId, sequence: u64) -> Bytes {
        let id = ProposalId { origin, sequence };
        Envelope { id, ..Command::Tick.into() }.encode()
    }

    #[test]
    fn a_delayed_command_does_not_enter_the_log() {
        for (held_up, is_taken) in [(FORWARD_AGE_MAX / 2, true), (FORWARD_AGE_MAX, false)] {
            let mut group = led();
            let id = ProposalId { origin: OTHER, sequence: 1 };
            let proposals = vec![Proposal { id, command: command(OTHER, 1) }];
            let body =
                Body::Forward { forward: ForwardId { incarnation: 1, number: 1 }, proposals };
            let last = group.raft().last_index();
            let term = group.raft().term();
            receive_after(held_up, &mut group, term, body);
            assert_eq!(group.raft().last_index() > last, is_taken, "{held_up:?}");
        }
    }

    #[test]
    fn only_valid_commands_enter_the_log() {
        let mut number = 0;
        let mut check = |command: Bytes, is_taken: bool| {
            let mut group = led();
            number += 1;
            let proposals =
                vec![Proposal { id: ProposalId { origin: OTHER, sequence: 1 }, command }];
            let body = Body::Forward { forward: ForwardId { incarnation: 1, number }, proposals };
            let last = group.raft().last_index();
            let term = group.raft().term();
            let (ignored, _) = receive(&mut group, term, body);
            assert_eq!(ignored, (!is_taken).then_some(InvalidMessage::Command));
            assert_eq!(group.raft().last_index() > last, is_taken);
        };
        check(command(OTHER, 1), true);
        check(command(OTHER, 2), false);
        check(command(ME, 1), false);
        check(Bytes::from_static(b"\xff"), false);
        check(Bytes::new(), false);
    }

    #[test]
    fn an_invalid_entry_changes_nothing() {
        let space = TableSpace::new(Arc::new(MemoryEngine::new()), "1".to_owned());
        let kv = Kv::open(space.open().expect("memory")).expect("empty tables");
        let hub = WatchHub::new(HubOptions::default(), Rng::new(1));
        let mut machine = KeysMachine::new(ME, GROUP, space, kv, hub, Time(0));
        let before = machine.view().state_hash();
        let payload = Payload::Command(Bytes::from_static(b"\xff\xff"));
        let entries = vec![Entry { term: Term(1), index: LogIndex(1), payload }];
        let mut effects = Vec::new();
        machine.step(Time(1), MachineInput::Apply { entries }, &mut effects).expect("it continues");
        let is_report = |effect: &MachineEffect| {
            matches!(effect, MachineEffect::Skipped { index: LogIndex(1), .. })
        };
        assert!(effects.iter().any(is_report));
        assert_eq!(
            (machine.view().applied().0, machine.view().state_hash()),
            (LogIndex(1), before)
        );
    }
}
