//! **Disk durability:** after a restart, a node still has everything that it reported as durable
//! (Raft figure 2, "persistent state"). **Durability**, when a client gets its response: the entry
//! of its write is on the disks of a quorum.
//!
//! This module keeps the minimum that each disk must contain after a restart. A restart may find
//! more, because pending writes may have reached the disk. They may also have truncated the log. So
//! entries that a node has truncated in memory are no longer required, even before the write that
//! truncates them is durable. Each truncation in memory corresponds to one such write, in the same
//! order. Everything that a start finds is durable.
//!
//! In groups that acknowledge entries from memory, an entry counts as soon as the node has passed
//! it to its log. Such a node can return without it, but must know that its log has a gap. A group
//! counts as such for the whole run. While its durability is on disk, the writes of clients are
//! checked against what is really synced.
//!
//! During membership changes, the quorum depends on the leader that commits. It uses the newest
//! configuration in its log before the step that commits, and both halves of a joint configuration.

use super::broken::{Check, broken};
use super::terms::Terms;
use crate::violation::Invariant;
use quorate_consensus::raft::{
    Body, Configuration, HardState, LogWrite, LossKind, Message, Raft, Role,
};
use quorate_types::{LogIndex, NodeId, Term, reach};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

struct Disk {
    hard_state: HardState,
    terms: Terms,
    /// The entries that are really on disk, in groups that acknowledge entries from memory.
    synced: Terms,
    /// The truncations of the log in memory that are not durable yet.
    truncations: VecDeque<LogIndex>,
    harmed: bool,
    /// If the node may lose entries: its log before the last stop, and earlier logs that are not
    /// repaired yet.
    before: Vec<Terms>,
    /// The last entry that the node has acknowledged to a leader since its start.
    acknowledged: Option<(LogIndex, Term)>,
}

#[derive(Default)]
pub(super) struct Disks {
    disks: BTreeMap<NodeId, Disk>,
    /// The state of each node after its last step.
    groups: BTreeMap<NodeId, GroupState>,
    /// The configurations that leaders used to commit, each with the last log index for which it
    /// was used, in order.
    committed_by: Vec<(LogIndex, Configuration)>,
    /// The configuration that applies to all other entries.
    configuration: Configuration,
    from_memory: bool,
    /// Damage can come before the first start.
    harmed: BTreeSet<NodeId>,
}

struct GroupState {
    led: Option<Term>,
    commit: LogIndex,
    configuration: Configuration,
}

impl GroupState {
    fn of(raft: &Raft) -> GroupState {
        GroupState {
            led: (raft.role() == Role::Leader).then(|| raft.term()),
            commit: raft.commit(),
            configuration: raft.configuration().clone(),
        }
    }
}

impl Disks {
    pub(super) fn expect_memory(&mut self) {
        self.from_memory = true;
    }

    pub(super) fn on_started(&mut self, node: NodeId, raft: &Raft, stored: LogIndex) -> Check {
        if let Some(disk) = self.disks.get(&node) {
            disk.check_start(raft, stored, !self.from_memory).or_else(|description| {
                let should = if disk.harmed {
                    "Its disk is damaged, so it must know what is missing."
                } else {
                    "Its disk is undamaged."
                };
                broken(
                    Invariant::DiskDurability,
                    format!("Node {node} starts {description}. {should}"),
                )
            })?;
        }
        let start = raft.first_index().previous();
        let mut terms = Terms::after(start, raft.term_at(start).unwrap_or_default());
        (start.0 + 1..=raft.last_index().0)
            .filter_map(|index| raft.term_at(LogIndex(index)))
            .for_each(|term| terms.push(term));
        let harmed = self.harmed.contains(&node);
        let earlier = self.disks.remove(&node).filter(|_| self.from_memory || harmed);
        let before =
            earlier.map(|disk| disk.into_earlier_logs(raft, !self.from_memory)).unwrap_or_default();
        let synced = terms.clone();
        let disk = Disk {
            hard_state: raft.hard_state(),
            terms,
            synced,
            truncations: VecDeque::new(),
            harmed,
            before,
            acknowledged: None,
        };
        self.disks.insert(node, disk);
        self.groups.insert(node, GroupState::of(raft));
        if !raft.configuration().voters().is_empty() {
            self.configuration = raft.configuration().clone();
        }
        Ok(())
    }

    pub(super) fn on_harmed(&mut self, node: NodeId) {
        self.harmed.insert(node);
        if let Some(disk) = self.disks.get_mut(&node) {
            disk.harmed = true;
        }
    }

    pub(super) fn on_stepped(&mut self, node: NodeId, raft: &Raft) {
        let Some(before) = self.groups.get_mut(&node) else { return };
        // A leader that commits its own removal is no longer leader after the step.
        let led_on = before.led == Some(raft.term());
        if led_on && raft.commit() > before.commit {
            let newest = self.committed_by.last().map(|(index, _)| *index).unwrap_or_default();
            match self.committed_by.last_mut() {
                _ if raft.commit() <= newest => {}
                Some((index, by)) if *by == before.configuration => *index = raft.commit(),
                _ => self.committed_by.push((raft.commit(), before.configuration.clone())),
            }
        }
        let led = (raft.role() == Role::Leader).then(|| raft.term());
        before.led = led;
        before.commit = raft.commit();
        if before.configuration != *raft.configuration() {
            before.configuration = raft.configuration().clone();
        }
    }

    /// The configuration that was used to commit this log index.
    fn quorum_for(&self, index: LogIndex) -> &Configuration {
        let chunk = self.committed_by.partition_point(|(last, _)| *last < index);
        self.committed_by.get(chunk).map_or(&self.configuration, |(_, configuration)| configuration)
    }

    /// A node has truncated its log in memory from this index on.
    pub(super) fn on_truncated(&mut self, node: NodeId, from: LogIndex) {
        if let Some(disk) = self.disks.get_mut(&node) {
            disk.truncations.push_back(from);
        }
    }

    pub(super) fn on_appended(&mut self, node: NodeId, write: &LogWrite) {
        if self.from_memory
            && let Some(disk) = self.disks.get_mut(&node)
        {
            disk.take(write);
        }
    }

    pub(super) fn on_persisted(&mut self, node: NodeId, write: &LogWrite) {
        let Some(disk) = self.disks.get_mut(&node) else { return };
        if let Some(hard_state) = write.hard_state {
            disk.hard_state = hard_state;
        }
        if self.from_memory {
            disk.synced.take(write);
        } else {
            disk.take(write);
        }
    }

    /// Checks that a node has synced its votes and the entries that it acknowledges before it sends
    /// them.
    pub(super) fn on_sent(
        &mut self,
        node: NodeId,
        raft: &Raft,
        to: NodeId,
        message: &Message,
    ) -> Check {
        let Some(disk) = self.disks.get_mut(&node) else { return Ok(()) };
        if let Body::AppendAccepted { matched } = message.body
            && raft.term() == message.term
        {
            disk.acknowledged = raft.term_at(matched).map(|term| (matched, term));
        }

        let HardState { term, vote } = disk.hard_state;
        if term > message.term {
            // Votes and acknowledgments from earlier terms were durable before this term began.
            return Ok(());
        }
        if self.from_memory
            && raft.term() > message.term
            && matches!(message.body, Body::AppendAccepted { .. })
        {
            // Entries count from memory here. Entries of a later term may already have replaced
            // them when the old message leaves.
            return Ok(());
        }

        let description = match message.body {
            Body::VoteReply { granted: true, .. } if term < message.term || vote != Some(to) => {
                format!(
                    "votes for {to} in term {}, but its disk says term {term}, vote {vote:?}",
                    message.term
                )
            }
            Body::AppendAccepted { matched } if disk.terms.last() < matched => {
                format!(
                    "acknowledges entries up to {matched}, but its disk has them only up to {}",
                    disk.terms.last()
                )
            }
            // Within a term, the log of a follower only grows. So it acknowledges what it has in
            // memory now.
            Body::AppendAccepted { matched }
                if raft.term() == message.term
                    && differ(disk.terms.at(matched), raft.term_at(matched)) =>
            {
                let on_disk = disk.terms.at(matched);
                let in_memory = raft.term_at(matched);
                format!(
                    "acknowledges entry {matched} of term {in_memory:?}, but the one on its disk has term {on_disk:?}"
                )
            }
            _ => return Ok(()),
        };
        broken(Invariant::SyncBeforeSend, format!("Node {node} {description}."))
    }

    /// Whether an entry is really on the disks of a quorum. Without durability in memory, other
    /// checks ensure that.
    fn is_synced(&self, index: LogIndex, term: Term) -> bool {
        let has = |terms: &Terms| index <= terms.start() || terms.at(index) == Some(term);
        let holds = |node: NodeId| self.disks.get(&node).is_some_and(|disk| has(&disk.synced));
        !self.from_memory || self.quorum_for(index).has_quorum(holds)
    }

    /// Checks the entry of a write that is acknowledged while the durability of the keyspace is on
    /// disk.
    pub(super) fn on_durable_write(&self, index: LogIndex, term: Term) -> Check {
        if self.is_synced(index, term) {
            return Ok(());
        }
        let description = format!(
            "A client gets the response to entry {index} of term {term}, which is only in memory, although the change to durability on disk is complete."
        );
        broken(Invariant::Durability, description)
    }

    /// Checks that an entry which other groups rely on is on the disks of a quorum, even with
    /// durability in memory.
    pub(super) fn on_relied_on(&self, index: LogIndex, term: Term) -> Check {
        if self.is_synced(index, term) {
            return Ok(());
        }
        let description =
            format!("Other shards rely on entry {index} of term {term}, but it is only in memory.");
        broken(Invariant::Durability, description)
    }

    /// Checks the durability of an entry when a client gets its response.
    pub(super) fn on_write_response(&self, index: LogIndex, term: Term) -> Check {
        let has = |terms: &Terms| index <= terms.start() || terms.at(index) == Some(term);
        let holds = |node: NodeId| {
            let disk = self.disks.get(&node);
            disk.is_some_and(|disk| has(&disk.terms) || disk.before.iter().any(has))
        };
        let configuration = self.quorum_for(index);
        let outgoing = configuration.outgoing();
        // Checks the outgoing voters separately, whatever the core does.
        let outgoing_hold = || Configuration::of_voters(outgoing.to_vec()).has_quorum(holds);
        if configuration.has_quorum(holds) && (outgoing.is_empty() || outgoing_hold()) {
            return Ok(());
        }
        let holders: Vec<NodeId> = configuration.all_voters().filter(|node| holds(*node)).collect();
        let description = format!(
            "A client gets the response to entry {index} of term {term}, but of {} voters only {holders:?} have this entry on disk.",
            configuration.all_voters().count()
        );
        broken(Invariant::Durability, description)
    }
}

fn differ(one: Option<Term>, other: Option<Term>) -> bool {
    matches!((one, other), (Some(one), Some(other)) if one != other)
}

impl Disk {
    /// Adds the entries of a durable write, without term and vote.
    fn take(&mut self, write: &LogWrite) {
        if self.terms.take(write) {
            self.truncations.pop_front();
        }
    }

    /// The logs whose entries still count after the node has started as `raft`.
    ///
    /// An acknowledgment can arrive after damage has destroyed the entry. That is safe while the
    /// node votes as if it had the entry. [`Self::check_start`] has ensured this for the last log.
    fn into_earlier_logs(self, raft: &Raft, keeps_entries: bool) -> Vec<Terms> {
        let mut logs = vec![self.terms];
        let Some(loss) = raft.loss() else { return logs };
        for mut log in self.before.into_iter().filter(|log| raft.last_index() < log.last()) {
            reach!("sim: a node started twice without the entries that damage has destroyed");
            let forgotten = log.iter().find(|(index, term)| (*term, *index) > loss.upto);
            if keeps_entries && let Some((index, _)) = forgotten {
                log.truncate_from(index);
            }
            logs.push(log);
        }
        logs
    }

    /// Compares the state of a starting node with what its disk must contain. Entries are compared
    /// only if `keeps_entries` is set.
    fn check_start(
        &self,
        raft: &Raft,
        stored: LogIndex,
        keeps_entries: bool,
    ) -> Result<(), String> {
        let synced = self.hard_state;
        let found = raft.hard_state();
        if found.term < synced.term {
            return Err(format!("in term {}, but had synced term {}", found.term, synced.term));
        }
        if found.term == synced.term && synced.vote.is_some() && found.vote != synced.vote {
            let term = synced.term;
            let was = synced.vote;
            let is = found.vote;
            return Err(format!(
                "with the vote {is:?} in term {term}, but had synced the vote {was:?}"
            ));
        }

        let start = raft.first_index().previous();
        if stored < start && !(self.harmed && raft.has_lost_state()) {
            return Err(format!("with tables at {stored}, but its log begins after {start}"));
        }

        if !keeps_entries {
            let is_lost = |(index, term): &(LogIndex, Term)| {
                self.terms.at(*index) == Some(*term)
                    && raft.last_index() < *index
                    && !raft.has_gap()
            };
            if let Some((index, _)) = self.acknowledged.filter(is_lost) {
                return Err(format!(
                    "without entry {index}, which it has acknowledged, and does not know of the gap"
                ));
            }
            return Ok(());
        }

        // Elections pass over a torn batch, so no fault may make a synced one look torn.
        let gap = raft.loss().filter(|loss| self.harmed && loss.kind != LossKind::Torn);
        let certain_below = self.truncations.iter().min().copied().unwrap_or(LogIndex(u64::MAX));
        let synced = self.terms.iter().take_while(|(index, _)| *index < certain_below);
        for (index, term) in synced.filter(|(index, _)| *index > start) {
            match raft.term_at(index) {
                Some(found) if found == term => {}
                // The votes of the node say that it may have had this entry.
                _ if gap.is_some_and(|loss| (term, index) <= loss.upto) => {}
                Some(found) => {
                    return Err(format!(
                        "with an entry of term {found} at {index}, but had synced one of term {term}"
                    ));
                }
                None => {
                    let last = raft.last_index();
                    return Err(format!(
                        "with a log up to {last}, but had synced the entry of term {term} at {index}"
                    ));
                }
            }
        }
        Ok(())
    }
}
