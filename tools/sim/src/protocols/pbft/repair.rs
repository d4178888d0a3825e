//! Recovery in PBFT when messages are lost, members are behind, or the primary does not respond.

use super::{EXECUTED_MAX, Message, Pbft};
use crate::protocols::{Core, Effect, Effects, Position};
use quorate_types::NodeId;

impl Pbft {
    pub(super) fn on_tick(&mut self, out: &mut Effects<Self>) {
        if self.timeout.is_some_and(|(until, _)| until <= self.now) {
            self.failures += 1;
            self.change_view(self.view + 1, out);
        }
        if self.next_beat > self.now {
            return;
        }
        self.next_beat = self.now + self.config.heartbeat;
        self.config.broadcast(&Message::Status { view: self.view, executed: self.done() }, out);
        let own_checkpoints =
            self.checkpoints.values().filter_map(|known| known.get(&self.config.id));
        own_checkpoints
            .for_each(|checkpoint| self.config.broadcast(&Message::Checkpoint(*checkpoint), out));
        if self.has_started {
            self.repeat_votes(out);
        } else {
            match self.changes.get(&self.config.id) {
                Some(own) => self.config.broadcast(&Message::ViewChange(own.clone()), out),
                // After a restart.
                None => self.change_view(self.view, out),
            }
        }
    }

    /// Repeats this member's votes for the next position, because they may have been lost. The
    /// records are written already, but not necessarily durable.
    fn repeat_votes(&self, out: &mut Effects<Self>) {
        let Some(slot) = self.slots.get(&(self.done() + 1)) else { return };
        let Some(proposal) = slot.proposal.filter(|proposal| proposal.said.view == self.view)
        else {
            return;
        };
        let vote = proposal.said.vote();
        let own = match self.is_leader() {
            true => Message::PrePrepare(proposal),
            false => Message::Prepare(self.signer.sign(vote)),
        };
        self.write_and_send(None, &own, out);
        if slot.prepared.as_ref().is_some_and(|proof| proof.proposal == proposal) {
            self.write_and_send(None, &Message::Commit(vote), out);
        }
    }

    pub(super) fn on_status(
        &self,
        from: NodeId,
        view: u64,
        executed: Position,
        out: &mut Effects<Self>,
    ) {
        if executed < self.done() {
            let values =
                self.executed.iter().skip(executed as usize).take(EXECUTED_MAX).copied().collect();
            out.push(Effect::Send {
                to: from,
                message: Message::Executed { first: executed + 1, values },
            });
        }
        if let Some(start) = self.new_view.as_ref().filter(|start| start.view > view) {
            out.push(Effect::Send { to: from, message: Message::NewView(start.clone()) });
        }
    }

    /// Starts the timer for the primary, unless it is running.
    pub(super) fn start_timer(&mut self) {
        if self.timeout.is_none() {
            let doubled = 1 << self.failures.min(6);
            let until = self.now + 2 * doubled * self.config.timeout(&mut self.rng);
            self.timeout = Some((until, self.waiting.first().copied()));
        }
    }
}
