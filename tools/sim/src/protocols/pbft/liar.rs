//! Byzantine members of PBFT, called liars here.
//!
//! **Idea:** a liar runs the protocol, and changes what it sends. It echoes every vote: a member that votes for a value
//! gets the liar's votes for the same value. As a primary, it proposes different values to different members. With f
//! liars, the others still agree. With f + 1 of them, two quorums can have only liars in common, and the others execute
//! different values.

use super::{Message, NewView, Pbft, Proposal, Signed, ViewChange};
use crate::protocols::{Core, Effect, Effects, Input};
use quorate_types::NodeId;

/// A liar is silent towards a member in 1 of this many messages.
const SILENT_ONE_OF: u64 = 16;
/// It hides what is prepared in 1 of this many votes for a new view.
const HIDING_ONE_OF: u64 = 2;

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
                    self.lie(to, message).map(|message| Effect::Send { to, message })
                }
                Effect::Write { records, then } => {
                    let then =
                        then.into_iter().filter_map(|(to, message)| Some((to, self.lie(to, message)?)));
                    Some(Effect::Write { records, then: then.collect() })
                }
                effect @ Effect::Apply { .. } => Some(effect),
            };
            out.extend(changed);
        }
    }

    /// The message that this member sends instead, if any.
    fn lie(&mut self, to: NodeId, message: Message) -> Option<Message> {
        if to == self.config.id {
            return Some(message);
        }
        if self.rng.chance(1, SILENT_ONE_OF) {
            return None;
        }
        Some(match message {
            Message::PrePrepare(proposal) => Message::PrePrepare(self.other_value(to, proposal)),
            Message::ViewChange(change) if self.rng.chance(1, HIDING_ONE_OF) => {
                let ViewChange { view, stable, .. } = change.said;
                let ahead = self.rng.below(3);
                Message::ViewChange(self.signer.sign(ViewChange {
                    view: view + ahead,
                    stable,
                    prepared: Vec::new(),
                }))
            }
            Message::NewView(start) if start.view == self.view && self.is_leader() => {
                let proposals = start.proposals.iter().map(|proposal| self.other_value(to, *proposal));
                Message::NewView(NewView { proposals: proposals.collect(), ..start.clone() })
            }
            // Everybody else should change the view.
            Message::Status { .. } if self.rng.chance(1, HIDING_ONE_OF) => {
                let (view, stable) = (self.view + 1, self.stable.clone());
                Message::ViewChange(self.signer.sign(ViewChange { view, stable, prepared: Vec::new() }))
            }
            message => message,
        })
    }

    /// Proposes another command to every second member.
    fn other_value(&self, to: NodeId, proposal: Signed<Proposal>) -> Signed<Proposal> {
        if proposal.by != self.config.id || !to.0.is_multiple_of(2) {
            return proposal;
        }
        let waiting = self.waiting.iter().map(|command| Some(*command));
        let value = waiting.chain(self.executed.iter().copied()).find(|value| *value != proposal.said.value);
        self.signer.sign(Proposal { value: value.flatten(), ..proposal.said })
    }
}
