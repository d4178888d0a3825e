//! Reads faults as Jepsen's nemesis logs them.
//!
//! **Idea.** A nemesis logs each of its operations twice, when it starts and when it is done, both
//! as `:info`. An operation such as `:start-partition` begins a fault that lasts until
//! `:stop-partition` is done. An operation without a counterpart, such as `:truncate-file`, is a
//! fault only while it runs.

use super::bad_input::Reason;
use super::event::{Event, EventKind};
use crate::history::{Builder, Stamp};
use std::sync::Arc;

/// Operations that begin a fault, and those that end it.
const PAIRS: [(&str, &[&str]); 10] = [
    ("start", &["stop"]),
    ("kill", &["start", "restart", "revive"]),
    ("crash", &["start", "restart", "revive"]),
    ("pause", &["resume"]),
    ("partition", &["heal", "unpartition", "stop-partition"]),
    ("start-partition", &["stop-partition", "heal"]),
    ("isolate", &["heal", "rejoin"]),
    ("bump-clock", &["reset-clock"]),
    ("strobe-clock", &["reset-clock"]),
    ("slow", &["fast"]),
];
/// Prefixes that begin and end a fault: `stop-x` ends `start-x`.
const PREFIXES: [(&str, &str); 3] =
    [("start-", "stop-"), ("begin-", "end-"), ("enable-", "disable-")];

/// The open faults.
#[derive(Debug, Default)]
pub struct Faults {
    /// Faults that last until another operation ends them: operation and number in the builder.
    lasting: Vec<(Arc<str>, usize)>,
    /// Running nemesis operations: process, operation, and the faults that end when it is done.
    doing: Vec<(Arc<str>, Arc<str>, Vec<usize>)>,
    /// Faults that the file itself numbers, with their numbers in the builder.
    numbered: Vec<(i64, usize)>,
}

impl Faults {
    /// Processes a fault event.
    ///
    /// # Errors
    /// If it ends a fault that is not open.
    pub fn push(&mut self, event: Event, builder: &mut Builder) -> Result<(), Reason> {
        let at = event.stamp.map_or(Stamp::Next, Stamp::At);
        match event.what {
            EventKind::FaultBegin(id) => {
                let fault = builder.fault(event.f, event.value, at, event.line);
                self.numbered.push((id, fault));
            }
            EventKind::FaultEnd(id) => {
                let found = self.numbered.iter().rposition(|(open, _)| *open == id);
                let (_, fault) = self.numbered.remove(found.ok_or(Reason::NoSuchFault { id })?);
                builder.end_fault(fault, at, event.line);
            }
            _ => self.nemesis(event, at, builder),
        }
        Ok(())
    }

    fn nemesis(&mut self, event: Event, at: Stamp, builder: &mut Builder) {
        let process = event.process.unwrap_or_default();
        let done = self.doing.iter().position(|(owner, f, _)| *owner == process && *f == event.f);
        if let Some(done) = done {
            let (.., ends) = self.doing.remove(done);
            ends.into_iter().for_each(|fault| builder.end_fault(fault, at, event.line));
            return;
        }
        let mut ends = Vec::new();
        self.lasting.retain(|(begin, fault)| {
            let is_over = is_ended_by(begin, &event.f);
            ends.extend(is_over.then_some(*fault));
            !is_over
        });
        if ends.is_empty() {
            let fault = builder.fault(Arc::clone(&event.f), event.value, at, event.line);
            if lasts(&event.f) {
                self.lasting.push((Arc::clone(&event.f), fault));
            } else {
                ends.push(fault);
            }
        }
        self.doing.push((process, event.f, ends));
    }

    /// Ends the faults whose ending operation was still running at the end of the file.
    pub fn finish(&mut self, builder: &mut Builder) {
        for (.., ends) in self.doing.drain(..) {
            ends.into_iter().for_each(|fault| builder.end_fault(fault, Stamp::Next, 0));
        }
    }
}

fn lasts(f: &str) -> bool {
    PAIRS.iter().any(|(begin, _)| *begin == f)
        || PREFIXES.iter().any(|(begin, _)| f.starts_with(begin))
}

fn is_ended_by(begin: &str, end: &str) -> bool {
    let by_word = PAIRS.iter().any(|(word, ends)| *word == begin && ends.contains(&end));
    let by_prefix = PREFIXES.iter().any(|(begins, ends)| {
        begin.strip_prefix(begins).is_some_and(|what| end.strip_prefix(ends) == Some(what))
    });
    by_word || by_prefix
}

#[cfg(test)]
mod tests {
    use super::{is_ended_by, lasts};

    #[test]
    fn operations_that_begin_and_end_faults_match() {
        for (begin, end) in [
            ("start", "stop"),
            ("kill", "start"),
            ("start-skew", "stop-skew"),
            ("partition", "heal"),
        ] {
            assert!(lasts(begin) && is_ended_by(begin, end), "{begin} {end}");
        }
        assert!(!is_ended_by("start-a", "stop-b") && !is_ended_by("kill", "stop"));
        assert!(!lasts("truncate-file"));
    }
}
