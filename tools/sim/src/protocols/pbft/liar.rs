//! Byzantine members of PBFT, called liars here.
//!
//! **Idea:** a liar runs the protocol, and changes what it sends. It echoes every vote: a member
//! that votes for a value gets the liar's votes for the same value. As a primary, it proposes
//! different values to different members. With f liars, the others still agree. With f + 1 of them,
//! two quorums can have only liars in common, and the others execute different values.

use super::{Message, NewView, Pbft, Proposal, Signed, ViewChange};
use crate::protocols::{Command, Core, Effect, Effects, Input, Position, Summary, Value, name};
use quorate_types::NodeId;
use std::fmt;

/// A liar is silent towards a member in 1 of this many messages.
const SILENT_ONE_OF: u64 = 16;
/// It hides what is prepared in 1 of this many votes for a new view.
const HIDING_ONE_OF: u64 = 2;

/// A deviation from the protocol, for reports.
#[derive(Clone, Copy, Debug)]
pub enum Lie {
    /// As a primary, it proposes `value` to one backup and `honest` to others.
    Equivocation {
        to: NodeId,
        number: Position,
        value: Value,
        honest: Value,
    },
    /// It returns a member's own vote, without the checks of the protocol.
    UncheckedVote {
        to: NodeId,
        view: u64,
        number: Position,
    },
    /// It leaves prepared requests out of its vote for a view.
    HiddenRequests {
        to: NodeId,
        view: u64,
    },
    /// It votes for a view that it is not changing to.
    FalseViewChange {
        to: NodeId,
        view: u64,
    },
    Silence {
        to: NodeId,
        kind: &'static str,
    },
    FalseResponse {
        command: Command,
    },
}

impl Lie {
    /// The kind of a [`Lie::Equivocation`].
    pub const EQUIVOCATIONS: &str = "conflicting pre-prepares";

    /// The name for lies of this kind, in the plural.
    #[must_use]
    pub fn kind(self) -> &'static str {
        match self {
            Lie::Equivocation { .. } => Lie::EQUIVOCATIONS,
            Lie::UncheckedVote { .. } => "unchecked votes",
            Lie::HiddenRequests { .. } => "view changes that hide prepared requests",
            Lie::FalseViewChange { .. } => "false view changes",
            Lie::Silence { .. } => "withheld messages",
            Lie::FalseResponse { .. } => "false responses",
        }
    }
}

impl fmt::Display for Lie {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Lie::Equivocation { to, number, value, honest } => {
                let value = name(value);
                let honest = name(honest);
                write!(
                    f,
                    "proposes {value} to node {to} instead of {honest}, at sequence number {number}"
                )
            }
            Lie::UncheckedVote { to, view, number } => {
                write!(
                    f,
                    "confirms the vote of node {to} without a check (view {view}, sequence number {number})"
                )
            }
            Lie::HiddenRequests { to, view } => {
                write!(f, "hides its prepared requests from node {to} in its vote for view {view}")
            }
            Lie::FalseViewChange { to, view } => {
                write!(f, "tells node {to} that it changes to view {view}, but does not")
            }
            Lie::Silence { to, kind } => write!(f, "withholds its {kind} from node {to}"),
            Lie::FalseResponse { command } => {
                write!(f, "sends a false result to the client of {}", name(Some(command)))
            }
        }
    }
}

impl Pbft {
    /// Echoes the vote in a message, regardless of this member's view.
    pub(super) fn respond_falsely(&mut self, input: &Input<Message>, out: &mut Effects<Self>) {
        let Input::Message { from, message } = input else { return };
        let vote = match message {
            Message::PrePrepare(proposal) => proposal.said.vote(),
            Message::Prepare(vote) => vote.said,
            _ => return,
        };
        // Only sometimes, because another liar would respond again.
        if *from != self.config.id && self.rng.chance(1, 2) {
            out.push(Effect::Lie(Lie::UncheckedVote {
                to: *from,
                view: vote.view,
                number: vote.number,
            }));
            let votes = [Message::Prepare(self.signer.sign(vote)), Message::Commit(vote)];
            out.extend(votes.map(|message| Effect::Send { to: *from, message }));
        }
    }

    /// Changes the messages in the effects from this position on.
    pub(super) fn distort(&mut self, from: usize, out: &mut Effects<Self>) {
        let honest = out.split_off(from);
        for effect in honest {
            let changed = match effect {
                Effect::Send { to, message } => {
                    self.lie(to, message, out).map(|message| Effect::Send { to, message })
                }
                Effect::Write { records, then } => {
                    let then = then
                        .into_iter()
                        .filter_map(|(to, message)| Some((to, self.lie(to, message, out)?)));
                    Some(Effect::Write { records, then: then.collect() })
                }
                effect @ (Effect::Apply { .. } | Effect::Lie(_)) => Some(effect),
            };
            out.extend(changed);
        }
    }

    /// The message that this member sends instead, if any. Adds what is false about it to `out`.
    fn lie(&mut self, to: NodeId, message: Message, out: &mut Effects<Self>) -> Option<Message> {
        if to == self.config.id {
            return Some(message);
        }

        if self.rng.chance(1, SILENT_ONE_OF) {
            out.push(Effect::Lie(Lie::Silence {
                to,
                kind: message.describe(Summary::new(false)).kind,
            }));
            return None;
        }

        Some(match message {
            Message::PrePrepare(proposal) => {
                Message::PrePrepare(self.other_value(to, proposal, out))
            }
            Message::ViewChange(change) if self.rng.chance(1, HIDING_ONE_OF) => {
                let ViewChange { view, stable, prepared } = change.said;
                let ahead = self.rng.below(3);
                if !prepared.is_empty() {
                    out.push(Effect::Lie(Lie::HiddenRequests { to, view: view + ahead }));
                } else if ahead > 0 {
                    out.push(Effect::Lie(Lie::FalseViewChange { to, view: view + ahead }));
                }
                Message::ViewChange(self.signer.sign(ViewChange {
                    view: view + ahead,
                    stable,
                    prepared: Vec::new(),
                }))
            }
            Message::NewView(start) if start.view == self.view && self.is_leader() => {
                let proposals =
                    start.proposals.iter().map(|proposal| self.other_value(to, *proposal, out));
                Message::NewView(NewView { proposals: proposals.collect(), ..start.clone() })
            }
            // Everybody else should change the view.
            Message::Status { .. } if self.rng.chance(1, HIDING_ONE_OF) => {
                let view = self.view + 1;
                let stable = self.stable.clone();
                out.push(Effect::Lie(Lie::FalseViewChange { to, view }));
                Message::ViewChange(self.signer.sign(ViewChange {
                    view,
                    stable,
                    prepared: Vec::new(),
                }))
            }
            message => message,
        })
    }

    /// Proposes another command to every second member.
    fn other_value(
        &self,
        to: NodeId,
        proposal: Signed<Proposal>,
        out: &mut Effects<Self>,
    ) -> Signed<Proposal> {
        if proposal.by != self.config.id || !to.0.is_multiple_of(2) {
            return proposal;
        }
        let waiting = self.waiting.iter().map(|command| Some(*command));
        let Proposal { number, value: honest, .. } = proposal.said;
        let value =
            waiting.chain(self.executed.iter().copied()).find(|value| *value != honest).flatten();
        if value != honest {
            out.push(Effect::Lie(Lie::Equivocation { to, number, value, honest }));
        }
        self.signer.sign(Proposal { value, ..proposal.said })
    }
}
