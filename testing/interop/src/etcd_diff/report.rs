//! Reports differences, and whether they are expected.

use super::script::Step;
use std::collections::BTreeMap;

/// The texts that indicate a missing response: for a request, for `etcdctl`, and from a server that
/// timed out itself.
const LATE: [&str; 3] = ["no response in time", "context deadline exceeded", "request timed out"];
/// The reason for a difference when etcd was late.
const WAS_LATE: &str = "etcd did not respond in time on this machine";

/// Counts of all comparisons.
#[derive(Default)]
pub struct Report {
    /// Only show responses to requests that contain this text.
    only: Option<String>,
    calls: usize,
    unexpected: usize,
    /// Expected differences: how often each reason occurred.
    known: BTreeMap<String, usize>,
}

impl Report {
    /// Creates an empty report.
    pub fn new(only: Option<String>) -> Report {
        Report { only, ..Report::default() }
    }

    /// Compares the responses to the steps of a script, and prints those that differ unexpectedly.
    pub fn add(&mut self, title: &str, steps: &[Step], theirs: &[String], ours: &[String]) {
        let mut calls = 0;
        let mut known = 0;
        let mut unexpected = 0;
        for ((step, etcd), quorate) in steps.iter().zip(theirs).zip(ours) {
            calls += 1 + step.meanwhile.as_ref().map_or(0, Vec::len);
            let differs = etcd != quorate;
            let was_late =
                differs && LATE.iter().any(|late| etcd.contains(late) && !quorate.contains(late));
            let is_fine = differs == step.known.is_some() || step.is_chance || was_late;
            unexpected += usize::from(!is_fine);
            let reason = step.known.as_deref().or(was_late.then_some(WAS_LATE));
            if let Some(reason) = reason.filter(|_| differs) {
                known += 1;
                *self.known.entry(reason.to_owned()).or_default() += 1;
            }
            let is_shown =
                self.only.as_ref().map_or(!is_fine, |only| step.call.text.contains(only));
            if is_shown {
                print!("{}", shown(step, etcd, quorate));
            }
        }
        println!(
            "{title}: {calls} requests, {known} known differences, {unexpected} unexpected ones"
        );
        self.calls += calls;
        self.unexpected += unexpected;
    }

    /// Prints the totals.
    ///
    /// # Errors
    /// If there is an unexpected difference, or an expected one is missing.
    pub fn end(&self) -> Result<(), String> {
        println!(
            "{} requests compared; known differences, and how often they occurred:",
            self.calls
        );
        self.known.iter().for_each(|(reason, count)| println!("   {count:>3} × {reason}"));
        match self.unexpected {
            0 => Ok(()),
            unexpected => {
                Err(format!("{unexpected} responses differ unexpectedly, or no longer differ"))
            }
        }
    }
}

fn shown(step: &Step, etcd: &str, quorate: &str) -> String {
    let head = format!("── {}: {}\n", step.section, step.call.text);
    if etcd == quorate {
        let expected = step.known.as_ref().map(|known| format!("   should differ: {known}\n"));
        return head + &expected.unwrap_or_default() + &indented("both", etcd);
    }
    head + &indented("etcd", etcd) + &indented("quorate", quorate)
}

fn indented(who: &str, response: &str) -> String {
    response.lines().map(|line| format!("   {who:<8}{line}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::{Report, Step, shown};

    #[test]
    fn only_what_is_known_may_differ() {
        let check = |known: Option<&str>, etcd: &str, quorate: &str, expect: bool| {
            let step = Step { known: known.map(str::to_owned), ..Step::default() };
            let mut report = Report::new(None);
            report.add("calls", &[step], &[etcd.to_owned()], &[quorate.to_owned()]);
            assert_eq!(report.end().is_ok(), expect, "{known:?} {etcd} {quorate}");
        };
        check(None, "OK\n", "OK\n", true);
        check(None, "OK\n", "Error\n", false);
        check(Some("slower"), "OK\n", "Error\n", true);
        check(Some("slower"), "OK\n", "OK\n", false);
        check(None, "no response in time\n", "OK\n", true);
        check(None, "OK\n", "no response in time\n", false);
    }

    #[test]
    fn a_difference_shows_both_sides() {
        let text = shown(&Step::default(), "a\nb\n", "c\n");
        assert!(text.ends_with("   etcd    a\n   etcd    b\n   quorate c\n"), "{text}");
    }
}
