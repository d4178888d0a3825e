//! **Log matching:** if two logs have an entry with the same index and term, all earlier entries
//! are equal (Raft §5.3).
//! **Leader completeness:** a leader's log contains every entry that was committed in an earlier
//! term (Raft §5.4).
//! **State machine safety** of logs: no two nodes commit different entries at the same index (Raft
//! §5.4.3).
//!
//! Comparing all pairs of logs after every step would be too expensive. Instead, there is one
//! record for each pair of index and term. It contains the entry and the term of the previous
//! entry. If every log agrees with these records, then two logs that share a pair also share all
//! earlier entries, by induction. A step costs only as much as it appended. From time to time,
//! whole logs are compared with the records, in case an older entry has changed.
//!
//! A leader need not have entries that were committed in its own or a later term: a candidate can
//! win an old term late, with delayed votes. So each committed entry is stored with the lowest term
//! in which a node knew that it is committed.

use super::broken::{Check, broken};
use super::terms::Terms;
use crate::violation::Invariant;
use quorate_consensus::raft::{Entry, Payload, Raft, Role};
use quorate_types::{LogIndex, NodeId, Term};
use std::collections::BTreeMap;

/// Until a node has committed an entry, no leader must have it.
const NO_TERM_YET: Term = Term(u64::MAX);

/// A log entry as first seen.
struct Seen {
    by: NodeId,
    previous: Option<Term>,
    payload: Option<Payload>,
}

/// The last known state of a node's log in memory.
struct LogCopy {
    terms: Terms,
    commit: LogIndex,
    /// The term in which the node was leader after its last step.
    led: Option<Term>,
}

struct Committed {
    term: Term,
    /// The entry was committed in this term or earlier.
    known_in: Term,
    by: NodeId,
}

pub(super) struct Logs {
    base: LogIndex,
    seen: BTreeMap<(LogIndex, Term), Seen>,
    mirrors: BTreeMap<NodeId, LogCopy>,
    /// Starts with the entry after `base`.
    committed: Vec<Committed>,
}

impl Logs {
    /// `base` is the last log index before the run.
    pub(super) fn new(base: LogIndex) -> Self {
        Logs { base, seen: BTreeMap::new(), mirrors: BTreeMap::new(), committed: Vec::new() }
    }

    /// The log is empty so far, and its first entry follows `base`.
    pub(super) fn begin_after(&mut self, base: LogIndex) {
        self.base = base;
    }

    pub(super) fn on_started(&mut self, node: NodeId, raft: &Raft) -> Check {
        let start = raft.first_index().previous();
        let terms = Terms::after(start, raft.term_at(start).unwrap_or_default());
        self.mirrors.insert(node, LogCopy { terms, commit: start, led: None });
        self.follow(node, raft)?;
        self.follow_commit(node, raft)
    }

    pub(super) fn on_crashed(&mut self, node: NodeId) {
        self.mirrors.remove(&node);
    }

    /// A node has handled an input. Returns the first index that was truncated from its log, if
    /// any.
    pub(super) fn on_stepped(&mut self, node: NodeId, raft: &Raft) -> Check<Option<LogIndex>> {
        let truncated_from = self.follow(node, raft)?;
        self.follow_commit(node, raft)?;
        Ok(truncated_from)
    }

    /// Updates the mirror of a log with the changes at its end.
    fn follow(&mut self, node: NodeId, raft: &Raft) -> Check<Option<LogIndex>> {
        let Some(LogCopy { terms, .. }) = self.mirrors.get_mut(&node) else { return Ok(None) };
        let known = terms.last();
        let last = raft.last_index();
        if known == last && terms.at(last) == raft.term_at(last) {
            return Ok(None);
        }
        let start = raft.first_index().previous();
        let mut agreed = known.min(last);
        while agreed > start && terms.at(agreed) != raft.term_at(agreed) {
            agreed = agreed.previous();
        }
        let truncated_from = (agreed < known).then(|| agreed.next());
        if agreed < start || agreed <= terms.start() || terms.at(agreed) != raft.term_at(agreed) {
            // The log was replaced by a snapshot.
            agreed = agreed.max(start);
            *terms = Terms::after(agreed, raft.term_at(agreed).unwrap_or_default());
        } else {
            terms.truncate_from(agreed.next());
        }
        for index in (agreed.0 + 1..=last.0).map(LogIndex) {
            let Some(term) = raft.term_at(index) else { break };
            terms.push(term);
            let previous = raft.term_at(index.previous());
            note(&mut self.seen, node, index, term, previous, None)?;
        }
        Ok(truncated_from)
    }

    /// Entries are on a node's disk.
    pub(super) fn on_persisted(&mut self, node: NodeId, entries: &[Entry]) -> Check {
        let mut previous = None;
        for entry in entries {
            note(&mut self.seen, node, entry.index, entry.term, previous, Some(&entry.payload))?;
            previous = Some(entry.term);
        }
        Ok(())
    }

    fn follow_commit(&mut self, node: NodeId, raft: &Raft) -> Check {
        let Some(mirror) = self.mirrors.get_mut(&node) else { return Ok(()) };
        let from = mirror.commit;
        let to = raft.commit();
        let leads = (raft.role() == Role::Leader).then(|| raft.term());
        let led = std::mem::replace(&mut mirror.led, leads);
        if from >= to {
            return Ok(());
        }
        mirror.commit = to;
        check_own_term(node, raft, led)?;
        for index in (from.0 + 1..=to.0).map(LogIndex) {
            if let Some(term) = raft.term_at(index) {
                self.commit(node, index, term, raft.term())?;
            }
        }
        Ok(())
    }

    /// A node is about to apply an entry, so the entry is committed.
    pub(super) fn on_apply(&mut self, node: NodeId, entry: &Entry) -> Check {
        self.commit(node, entry.index, entry.term, NO_TERM_YET)
    }

    fn commit(&mut self, node: NodeId, index: LogIndex, term: Term, known_in: Term) -> Check {
        let Some(offset) = index.0.checked_sub(self.base.0 + 1) else { return Ok(()) };
        let length = self.committed.len() as u64;
        if offset == length {
            self.committed.push(Committed { term, known_in, by: node });
            return Ok(());
        }
        // Entries that were compacted before any node showed them cannot be checked.
        let Some(known) = self.committed.get_mut(offset as usize) else { return Ok(()) };
        if known.term != term {
            let description = format!(
                "At log index {index}, node {node} committed an entry of term {term}, but node {} committed one of term {}.",
                known.by, known.term
            );
            return broken(Invariant::StateMachineSafety, description);
        }
        known.known_in = known.known_in.min(known_in);
        Ok(())
    }

    pub(super) fn on_leads(&self, node: NodeId, term: Term, raft: &Raft) -> Check {
        let start = raft.first_index().previous();
        for (index, committed) in (self.base.0 + 1..).map(LogIndex).zip(&self.committed) {
            if committed.known_in >= term || index < start {
                continue;
            }
            let found = raft.term_at(index);
            if found != Some(committed.term) {
                let has = found.map_or_else(
                    || format!("ends at {}", raft.last_index()),
                    |found| format!("has an entry of term {found} there"),
                );
                let description = format!(
                    "Node {node} leads in term {term}, but its log lacks entry {index} of term {}, which node {} committed \
                     by term {}: it {has}.",
                    committed.term, committed.by, committed.known_in
                );
                return broken(Invariant::LeaderCompleteness, description);
            }
        }
        Ok(())
    }

    /// Compares a whole log with its mirror.
    pub(super) fn check_whole(&self, node: NodeId, raft: &Raft) -> Check {
        let Some(LogCopy { terms, .. }) = self.mirrors.get(&node) else { return Ok(()) };
        let start = raft.first_index().previous();
        for (index, term) in terms.iter().filter(|(index, _)| *index >= start) {
            let found = raft.term_at(index);
            if found != Some(term) {
                let description = format!(
                    "Node {node} had an entry of term {term} at log index {index} and now has {found:?} there, but its log still ends with \
                     entry {} of term {:?}.",
                    terms.last(),
                    terms.at(terms.last())
                );
                return broken(Invariant::LogMatching, description);
            }
        }
        Ok(())
    }
}

/// Checks that a leader advances its commit index only to an entry of its own term (Raft §5.4.2).
fn check_own_term(node: NodeId, raft: &Raft, led: Option<Term>) -> Check {
    let leads_on = raft.role() == Role::Leader && led == Some(raft.term());
    match raft.term_at(raft.commit()) {
        Some(term) if leads_on && term != raft.term() => {
            let description = format!(
                "Node {node} leads in term {} and commits entry {}, whose term is {term}: another leader may \
                 still replace it.",
                raft.term(),
                raft.commit()
            );
            broken(Invariant::LeaderCompleteness, description)
        }
        _ => Ok(()),
    }
}

/// Compares an entry with the first one that was seen with the same index and term.
fn note(
    seen: &mut BTreeMap<(LogIndex, Term), Seen>,
    node: NodeId,
    index: LogIndex,
    term: Term,
    previous: Option<Term>,
    payload: Option<&Payload>,
) -> Check {
    let known = seen.entry((index, term)).or_insert(Seen { by: node, previous, payload: None });
    if let (Some(theirs), Some(ours)) = (known.previous, previous)
        && theirs != ours
    {
        let description = format!(
            "Nodes {} and {node} both have an entry of term {term} at log index {index}, but the terms of their previous entries are {theirs} and \
             {ours}.",
            known.by
        );
        return broken(Invariant::LogMatching, description);
    }
    known.previous = known.previous.or(previous);
    // A repair also writes the later entries again, whose commands may not be known yet.
    match (&known.payload, payload.filter(|payload| **payload != Payload::Damaged)) {
        (Some(theirs), Some(ours)) if theirs != ours => {
            let description = format!(
                "Nodes {} and {node} have different entries of term {term} at log index {index}.",
                known.by
            );
            broken(Invariant::LogMatching, description)
        }
        (None, Some(ours)) => {
            known.payload = Some(ours.clone());
            Ok(())
        }
        _ => Ok(()),
    }
}
