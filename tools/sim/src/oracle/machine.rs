//! **State machine safety:** all nodes apply the same entry at the same index, one entry after
//! another (Raft §5.4.3).
//! **Replica equality:** all replicas have the same state after the same entry (the definition of a
//! replicated state machine, Raft §2).
//!
//! When a node is the first to apply an entry, the oracle applies it to its own state machine. All
//! other nodes and all published views are compared with this one.

use super::broken::{Check, broken};
use crate::violation::Invariant;
use quorate_consensus::raft::{Entry, Payload};
use quorate_kv::{Command, Envelope, Event, History, Kv, Outcome, Refusal, View};
use quorate_membership::MemberCommand;
use quorate_node::RedisEntry;
use quorate_types::{LogIndex, NodeId, Revision, StateHash, Time};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// An applied log entry and its effects.
pub(super) struct AppliedEntry {
    entry: Entry,
    by: NodeId,
    /// When a node first applied it.
    pub(super) at: Time,
    pub(super) outcome: Result<Outcome, Refusal>,
    /// The revision in the response. For a repeated numbered write, this is the revision of its
    /// first execution.
    pub(super) revision: Revision,
    /// The revision of the store after the entry.
    stands: Revision,
    hash: StateHash,
    keys: u64,
    leases: usize,
}

impl AppliedEntry {
    pub(super) fn entry(&self) -> &Entry {
        &self.entry
    }
}

pub(super) struct Machines {
    kv: Kv,
    view: Arc<View>,
    base: LogIndex,
    placed: Vec<AppliedEntry>,
    /// All changes of keys, in order.
    events: Vec<Event>,
    /// All revisions up to which the history was compacted, in order.
    compactions: Vec<Revision>,
    /// For each running node: the last entry that its state machine has applied, and the last one
    /// in its published state.
    stands: BTreeMap<NodeId, (LogIndex, LogIndex)>,
}

impl Machines {
    pub(super) fn new(kv: Kv) -> Self {
        let view = kv.view();
        let mut events = Vec::new();
        // On an error, watchers that start before the run cannot be checked: their events count as
        // false.
        let _ = view.events(view.compacted(), usize::MAX, usize::MAX, &mut events);
        let compactions = Vec::from([view.compacted()]);
        let base = kv.applied().0;
        Machines {
            kv,
            view,
            base,
            placed: Vec::new(),
            events,
            compactions,
            stands: BTreeMap::new(),
        }
    }

    /// Nothing was applied so far, and the first entry follows the state of `kv`.
    pub(super) fn begin_with(&mut self, kv: Kv) {
        *self = Machines { stands: std::mem::take(&mut self.stands), ..Machines::new(kv) };
    }

    /// The last entry that any node has applied.
    pub(super) fn newest(&self) -> LogIndex {
        self.kv.applied().0
    }

    /// The last entry that any node had applied before `at`.
    pub(super) fn newest_at(&self, at: Time) -> LogIndex {
        LogIndex(self.base.0 + self.placed.partition_point(|placed| placed.at < at) as u64)
    }

    pub(super) fn revision(&self) -> Revision {
        self.view.revision()
    }

    pub(super) fn view(&self) -> &View {
        &self.view
    }

    pub(super) fn events(&self) -> &[Event] {
        &self.events
    }

    /// Whether the history was ever compacted up to `revision`.
    pub(super) fn was_compacted_at(&self, revision: Revision) -> bool {
        self.compactions.binary_search(&revision).is_ok()
    }

    /// The entry at `index`, if any node has applied it in this run.
    pub(super) fn placed(&self, index: LogIndex) -> Option<&AppliedEntry> {
        self.placed.get(index.0.checked_sub(self.base.0 + 1)? as usize)
    }

    /// A node has started with tables at `index`. With `is_member`, it belongs to the cluster and
    /// must have the data from before the run. Otherwise it starts without data.
    pub(super) fn on_started(&mut self, node: NodeId, index: LogIndex, is_member: bool) -> Check {
        if index < self.base && (is_member || index > LogIndex(0)) {
            let description = format!(
                "Node {node} starts at log index {index}, before the first one of the run, {}.",
                self.base
            );
            return broken(Invariant::DiskDurability, description);
        }
        self.stands.insert(node, (index, index));
        Ok(())
    }

    pub(super) fn on_crashed(&mut self, node: NodeId) {
        self.stands.remove(&node);
    }

    /// A node is about to apply `entry`. Returns the command if the node is the first to do so.
    pub(super) fn on_apply(
        &mut self,
        now: Time,
        node: NodeId,
        entry: &Entry,
    ) -> Check<Option<Envelope>> {
        let index = entry.index;
        let (stands, _) = self.stands.entry(node).or_insert((index.previous(), index.previous()));
        if stands.next() != index {
            let description = format!(
                "Node {node} applies entry {index}, but the last one that its state machine has applied is {stands}."
            );
            return broken(Invariant::StateMachineSafety, description);
        }
        *stands = index;
        if let Some(known) = self.placed(index) {
            if known.entry == *entry {
                return Ok(None);
            }
            let description = format!(
                "At log index {index}, node {} applied an entry of term {}, but node {node} applied a different one, of term {}.",
                known.by, known.entry.term, entry.term
            );
            return broken(Invariant::StateMachineSafety, description);
        }
        self.apply(now, node, entry)
    }

    fn apply(&mut self, now: Time, node: NodeId, entry: &Entry) -> Check<Option<Envelope>> {
        let (newest, newest_term) = self.kv.applied();
        let Entry { index, term, payload } = entry;
        if *index != newest.next() || *term < newest_term {
            let description = format!(
                "Node {node} applies entry {index} of term {term}, but the last one that any node has applied is {newest} of term {newest_term}."
            );
            return broken(Invariant::StateMachineSafety, description);
        }

        let envelope = match payload {
            // Redis data has its own check: see `redis_data`.
            Payload::Command(bytes) if RedisEntry::is_one(bytes) => None,
            Payload::Command(bytes) => match Envelope::decode(bytes.clone()) {
                Ok(envelope) => Some(envelope),
                Err(error) => {
                    let description = format!(
                        "Node {node} applies entry {index}, which cannot be decoded: {error}."
                    );
                    return broken(Invariant::StateMachineSafety, description);
                }
            },
            Payload::NoOp | Payload::Configuration(_) | Payload::Damaged => None,
        };

        let failed = |error: quorate_table::TableError| {
            let description =
                format!("The oracle's own state machine cannot apply entry {index}: {error}.");
            broken(Invariant::Assertion, description)
        };
        let applied = match self.kv.apply(*index, *term, envelope.as_ref()) {
            Ok(applied) => applied,
            Err(error) => return failed(error),
        };
        let committed = match self.kv.commit() {
            Ok(committed) => committed,
            Err(error) => return failed(error),
        };

        if let Some(Envelope { command: Command::Merge { job, .. }, .. }) = &envelope {
            super::undos::check_entry(*job, &self.view, &committed.events, &committed.view)?;
        }

        self.view = committed.view;
        self.events.extend(committed.events);
        if self.compactions.last() != Some(&self.view.compacted()) {
            self.compactions.push(self.view.compacted());
        }

        self.placed.push(AppliedEntry {
            entry: entry.clone(),
            by: node,
            at: now,
            outcome: applied.outcome,
            revision: applied.revision,
            stands: self.view.revision(),
            hash: self.view.state_hash(),
            keys: self.view.key_count(),
            leases: self.view.leases().len(),
        });
        Ok(envelope)
    }

    /// The newest entry ends a forced recovery. It skips as many revisions as positions, and
    /// records the lost nodes.
    pub(super) fn on_recovered(&mut self, skipped: u64, loss: Option<&MemberCommand>) -> Check {
        let (index, term) = self.kv.applied();
        self.kv.skip_to(index, term, skipped);
        match loss.map(|loss| self.view.members().apply(loss)) {
            Some(Ok(list)) => self.kv.import_members(list),
            Some(Err(refusal)) => {
                let description = format!("A recovery cannot record the lost nodes: {refusal:?}.");
                return broken(Invariant::Catalog, description);
            }
            None => {}
        }

        self.view = self.kv.commit().expect("tables without faults").view;
        self.compactions.push(self.view.compacted());
        let placed = self.placed.last_mut().expect("the skipped positions are entries");
        placed.stands = self.view.revision();
        placed.hash = self.view.state_hash();
        Ok(())
    }

    /// The tables of `node` contain the log up to `index`. Returns whether this is the result of a
    /// snapshot.
    pub(super) fn on_stored(&mut self, node: NodeId, index: LogIndex) -> Check<bool> {
        let (stands, published) = self.stands.entry(node).or_insert((index, index));
        if index < *published {
            let description = format!(
                "Node {node} publishes its state at log index {index} after the one at {published}."
            );
            return broken(Invariant::StateMachineSafety, description);
        }
        let jumped = index > *stands;
        *stands = index.max(*stands);
        *published = index;
        Ok(jumped)
    }

    pub(super) fn on_published(&mut self, node: NodeId, view: &View) -> Check {
        let index = view.applied().0;
        let jumped = self.on_stored(node, index)?;
        self.check_view(format_args!("Node {node} publishes a view"), view)?;
        match self.placed(index) {
            // Only a snapshot changes a view without applying entries. It includes the state hash,
            // so compare more than the hash.
            Some(placed) if jumped && placed.leases != view.leases().len() => {
                let description = format!(
                    "Node {node} installed a snapshot at log index {index} with {} leases, but there must be {}.",
                    view.leases().len(),
                    placed.leases
                );
                broken(Invariant::ReplicaEquality, description)
            }
            _ => Ok(()),
        }
    }

    /// Compares a view with the state after its last entry. `who` is the start of the message.
    pub(super) fn check_view(&self, who: fmt::Arguments<'_>, view: &View) -> Check {
        let index = view.applied().0;
        let Some(placed) = self.placed(index) else {
            if index <= self.base {
                return Ok(());
            }
            let description = format!(
                "{who} at log index {index}, but the last entry that any node has applied is {}.",
                self.newest()
            );
            return broken(Invariant::ReplicaEquality, description);
        };
        let expected = (placed.hash, placed.stands, placed.keys);
        let found = (view.state_hash(), view.revision(), view.key_count());
        if found == expected {
            return Ok(());
        }
        let description = format!(
            "{who} at log index {index} with state hash {:032x}, revision {} and {} keys, but expected are {:032x}, {} and {}, as when node {} first \
             applied this entry.",
            found.0.0, found.1, found.2, expected.0.0, expected.1, expected.2, placed.by
        );
        broken(Invariant::ReplicaEquality, description)
    }
}
