//! View changes of PBFT (section 4.4).
//!
//! **Idea:** the votes for a view contain all proofs of prepared values. If a value was committed,
//! a quorum has its proof, so any quorum of votes contains it. The proposals of the new view follow
//! from the votes, and each backup computes them itself.

use super::{
    Certificate, Checkpoint, Message, NewView, Pbft, Proposal, Record, Signed, ViewChange, Vote,
};
use crate::protocols::{Bug, Core, Effect, Effects, Position, Value};
use quorate_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};

impl Pbft {
    /// Stops taking part in the current view, and votes for this one.
    pub(super) fn change_view(&mut self, view: u64, out: &mut Effects<Self>) {
        self.view = view;
        self.has_started = false;
        self.timeout = None;
        let prepared = self.slots.values().filter_map(|slot| slot.prepared.clone()).collect();
        let change = self.signer.sign(ViewChange { view, stable: self.stable.clone(), prepared });
        self.write_and_send(Record::View(view, false), &Message::ViewChange(change), out);
    }

    pub(super) fn on_view_change(
        &mut self,
        from: NodeId,
        change: Signed<ViewChange>,
        out: &mut Effects<Self>,
    ) {
        let view = change.said.view;
        if view <= self.view && self.has_started {
            // The sender has missed the start of the view.
            let start = self.new_view.clone().filter(|start| start.view >= view);
            out.extend(
                start.map(|start| Effect::Send { to: from, message: Message::NewView(start) }),
            );
            return;
        }
        if !self.is_valid(&change) {
            return;
        }
        self.changes.insert(change.by, change);
        self.join_others(out);
        let views = || self.changes.values().map(|change| change.said.view);
        if self.has_started || views().filter(|view| *view >= self.view).count() < self.quorum() {
            return;
        }
        // Now enough members wait for a new primary, of this view or of a later one.
        let is_elected = views().filter(|view| *view == self.view).count() >= self.quorum();
        self.start_timer();
        if is_elected && self.primary(self.view) == self.config.id {
            self.start_view(out);
        }
    }

    /// If f + 1 members want a higher view, at least one of them does not lie.
    fn join_others(&mut self, out: &mut Effects<Self>) {
        let needed = if self.config.has(Bug::OneLiarMovesView) { 1 } else { self.faulty_max() + 1 };
        let higher =
            self.changes.values().map(|change| change.said.view).filter(|view| *view > self.view);
        let higher: Vec<u64> = higher.collect();
        if higher.len() >= needed
            && let Some(lowest) = higher.into_iter().min()
        {
            self.change_view(lowest, out);
        }
    }

    /// The new primary shows the votes, and the proposals that follow from them.
    fn start_view(&mut self, out: &mut Effects<Self>) {
        let view = self.view;
        let changes = self.changes.values().filter(|change| change.said.view == view);
        let changes: Vec<Signed<ViewChange>> = changes.cloned().collect();
        let (_, values) = self.values_of(&changes);
        let propose = |(number, value)| self.signer.sign(Proposal { view, number, value });
        let proposals = values.into_iter().map(propose).collect();
        let start = NewView { view, changes, proposals };
        self.enter_view(start, out);
    }

    pub(super) fn on_new_view(&mut self, start: NewView, out: &mut Effects<Self>) {
        let is_new = start.view > self.view || (start.view == self.view && !self.has_started);
        if is_new && self.follows_from_votes(&start) {
            self.enter_view(start, out);
        }
    }

    /// Checks the votes and computes the proposals again, because the primary can lie.
    fn follows_from_votes(&self, start: &NewView) -> bool {
        let voters: BTreeSet<NodeId> = start.changes.iter().map(|change| change.by).collect();
        let are_valid = start
            .changes
            .iter()
            .all(|change| change.said.view == start.view && self.is_valid(change));
        let is_signed = |proposal: &Signed<Proposal>| {
            proposal.by == self.primary(start.view) && proposal.said.view == start.view
        };
        let proposed: BTreeMap<Position, Value> = start
            .proposals
            .iter()
            .map(|proposal| (proposal.said.number, proposal.said.value))
            .collect();
        voters.len() >= self.quorum()
            && are_valid
            && start.proposals.iter().all(is_signed)
            && (proposed == self.values_of(&start.changes).1
                || self.config.has(Bug::NewViewUnchecked))
    }

    /// The newest stable checkpoint in these votes, and the value of each later position: the one
    /// that was prepared in the highest view, or nothing.
    fn values_of(
        &self,
        changes: &[Signed<ViewChange>],
    ) -> (Vec<Signed<Checkpoint>>, BTreeMap<Position, Value>) {
        let number_of =
            |proof: &Vec<Signed<Checkpoint>>| proof.first().map_or(0, |first| first.said.number);
        let stable =
            changes.iter().map(|change| &change.said.stable).max_by_key(|proof| number_of(proof));
        let stable = stable.cloned().unwrap_or_default();
        let first = number_of(&stable) + 1;
        let mut newest: BTreeMap<Position, Proposal> = BTreeMap::new();
        for proof in changes.iter().flat_map(|change| &change.said.prepared) {
            let proposal = proof.proposal.said;
            let known = newest.entry(proposal.number).or_insert(proposal);
            if proposal.view > known.view {
                *known = proposal;
            }
        }
        let last = newest.last_key_value().map_or(0, |(number, _)| *number);
        let value = |number| newest.get(&number).and_then(|proposal| proposal.value);
        (stable, (first..=last).map(|number| (number, value(number))).collect())
    }

    fn enter_view(&mut self, start: NewView, out: &mut Effects<Self>) {
        self.view = start.view;
        self.has_started = true;
        self.timeout = None;
        if self.config.has(Bug::PreparedForgotten) {
            self.slots.values_mut().for_each(|slot| slot.prepared = None);
        }
        let (stable, _) = self.values_of(&start.changes);
        if stable.first().map_or(0, |first| first.said.number) > self.stable_number() {
            self.stabilize(stable, out);
        }
        for proposal in &start.proposals {
            if self.config.has(Bug::ExecutedTwice) && proposal.said.number <= self.done() {
                out.push(Effect::Apply { value: proposal.said.value });
            }
            self.accept(*proposal, out);
        }
        // The last record: if the proposals before it are lost, the view has not started here.
        let is_primary = self.is_leader();
        let others = self.config.members().filter(|id| is_primary && *id != self.config.id);
        let then = others.map(|to| (to, Message::NewView(start.clone()))).collect();
        out.push(Effect::Write { records: vec![Record::View(start.view, true)], then });
        self.new_view = Some(start);
        if is_primary {
            self.propose_waiting(out);
        }
    }

    /// Whether a correct member can have sent this vote.
    fn is_valid(&self, change: &Signed<ViewChange>) -> bool {
        let ViewChange { view, stable, prepared } = &change.said;
        let first = stable.first().map(|checkpoint| checkpoint.said);
        let signers: BTreeSet<NodeId> = stable.iter().map(|checkpoint| checkpoint.by).collect();
        let is_stable = stable.is_empty()
            || (signers.len() >= self.quorum()
                && stable.iter().all(|other| Some(other.said) == first));
        is_stable
            && prepared.iter().all(|proof| proof.proposal.said.view < *view && self.is_proof(proof))
    }

    /// Whether a quorum has prepared the proposal.
    fn is_proof(&self, Certificate { proposal, prepares }: &Certificate) -> bool {
        let primary = self.primary(proposal.said.view);
        let expected = proposal.said.vote();
        let ignores_digest = self.config.has(Bug::DigestUncompared);
        let counts = |vote: &&Signed<Vote>| {
            (vote.by != primary || self.config.has(Bug::PrimaryCountsTwice))
                && (vote.said == expected || (ignores_digest && vote.said.view == expected.view))
        };
        let voters: BTreeSet<NodeId> = prepares.iter().filter(counts).map(|vote| vote.by).collect();
        proposal.by == primary && voters.len() + 1 >= self.quorum()
    }
}
