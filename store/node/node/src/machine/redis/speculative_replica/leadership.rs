//! Whether this node can execute commands: it leads, and its data contains everything from before
//! this leadership.
//!
//! **Invariant:** a leader executes commands only after it has applied an entry of its own term.

use crate::machine::redis::sole_leader::SoleLeader;
use quorate_types::{LogIndex, Term};

/// The log position of the data, and the role of this node.
pub(super) struct Leadership {
    /// The term in which this node leads.
    term: Option<Term>,
    /// The last applied entry and its term. Entries in flight do not count.
    applied: (LogIndex, Term),
    /// The term in which it started to execute commands, if it still does.
    began: Option<Term>,
    sole: SoleLeader,
}

/// The change since the last call of [`Leadership::poll`].
#[derive(PartialEq, Debug)]
pub(super) enum Evaluation {
    /// This node executes commands from now on, in a new term.
    Begins,
    Continues,
    /// It does not execute commands.
    None,
}

impl Leadership {
    /// A follower that has applied the log up to this entry.
    pub fn new(applied_index: LogIndex, applied_term: Term, sole: SoleLeader) -> Leadership {
        Leadership { term: None, applied: (applied_index, applied_term), began: None, sole }
    }

    /// Whether this node leads in `term` as the only voter.
    pub fn is_sole_in(&self, term: Term) -> bool {
        self.sole.is_in(term)
    }

    /// The term in which this node leads.
    pub fn term(&self) -> Option<Term> {
        self.term
    }

    /// The term in which this node leads and has applied all earlier entries. It executes commands
    /// only then.
    pub fn evaluating(&self) -> Option<Term> {
        self.term.filter(|term| *term == self.applied.1)
    }

    /// The last applied entry and its term.
    pub fn applied(&self) -> (LogIndex, Term) {
        self.applied
    }

    /// This node leads in `term`, or does not lead. Returns whether that is new.
    pub fn set_term(&mut self, term: Option<Term>) -> bool {
        std::mem::replace(&mut self.term, term) != term
    }

    /// An entry is applied.
    pub fn apply(&mut self, index: LogIndex, term: Term) {
        self.applied = (index, term);
    }

    /// To be called after each change.
    pub fn poll(&mut self) -> Evaluation {
        let evaluating = self.evaluating();
        let before = std::mem::replace(&mut self.began, evaluating);
        match evaluating {
            None => Evaluation::None,
            Some(_) if evaluating == before => Evaluation::Continues,
            Some(_) => Evaluation::Begins,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Evaluation, Leadership, SoleLeader};
    use quorate_types::{LogIndex, Term};

    #[test]
    fn a_new_leader_first_applies_the_entries_of_others() {
        let mut leadership = Leadership::new(LogIndex(5), Term(1), SoleLeader::default());
        assert!(leadership.set_term(Some(Term(3))) && !leadership.set_term(Some(Term(3))));
        let mut check = |index, term, expect: Evaluation| {
            leadership.apply(LogIndex(index), Term(term));
            assert_eq!(leadership.poll(), expect, "{index}");
        };
        check(6, 2, Evaluation::None);
        check(7, 3, Evaluation::Begins);
        check(8, 3, Evaluation::Continues);
        leadership.set_term(None);
        assert_eq!(leadership.poll(), Evaluation::None);
        leadership.set_term(Some(Term(4)));
        assert_eq!(leadership.poll(), Evaluation::None, "others may have proposed entries");
    }
}
