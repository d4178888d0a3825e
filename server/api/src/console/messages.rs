//! The console's messages: whether anything is wrong, and what a keyspace guarantees at the moment.

use super::info::{Info, KeyspaceInfo};
use quorate_driver::{Availability, KeyspaceSample};
use quorate_node::declaration::Level;
use serde::Serialize;
use std::time::Duration;

/// A wall clock that is wrong by more is reported.
const CLOCK_WRONG_MS: u64 = 1000;

#[derive(Serialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    Good,
    /// Clients notice little or nothing.
    Warning,
    /// Clients get errors.
    Bad,
}

/// Whether anything is wrong in the cluster, and what to do.
#[derive(Serialize, PartialEq, Eq, Debug)]
pub(crate) struct HealthSummary {
    pub state: Severity,
    pub text: String,
    pub advice: String,
}

/// What clients of a keyspace can expect now.
#[derive(Serialize, PartialEq, Eq, Debug)]
pub(crate) struct Now {
    pub state: Severity,
    pub text: String,
}

/// `a`, `a and b`, `a, b and c`.
pub(crate) fn list(names: &[&str]) -> String {
    match names {
        [] => String::new(),
        [one] => (*one).to_owned(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}

/// A duration in one unit.
fn time(duration: Duration) -> String {
    match duration.as_secs() {
        0 => format!("{} ms", duration.as_millis().max(1)),
        seconds @ 1..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} minutes", seconds / 60),
        seconds => format!("{} hours", seconds / 3600),
    }
}

pub(crate) fn now(info: &Info, of: &KeyspaceInfo) -> Now {
    let samples: Vec<&KeyspaceSample> = info.newest_of(&of.name).collect();
    let (nodes, responding) = (info.members.len(), samples.len());
    let count = |availability| samples.iter().filter(|sample| sample.availability == availability).count();
    let good = |text: String| Now { state: Severity::Good, text };
    let silent: Vec<&str> =
        info.members.iter().filter(|member| member.silence.is_some()).map(|member| &*member.name).collect();
    let staleness = samples.iter().filter_map(|sample| sample.staleness).max();
    if count(Availability::ReadsAndWrites) > 0 {
        return match of.level {
            Level::Causal if !silent.is_empty() => Now {
                state: Severity::Warning,
                text: format!("reads and writes succeed; {} will get the writes later", list(&silent)),
            },
            Level::Sequential if staleness.is_some() => {
                good(format!("writes succeed; reads are at most {} old", time(staleness.unwrap_or_default())))
            }
            _ => good("reads and writes succeed".to_owned()),
        };
    }
    if count(Availability::Reads) > 0 {
        let old =
            staleness.map_or_else(String::new, |staleness| format!(" up to {} old, and", time(staleness)));
        return Now {
            state: Severity::Bad,
            text: format!("reads are{old} stale; writes are refused: no majority"),
        };
    }
    let reason = match of.level {
        Level::Linearizable | Level::Sequential => {
            format!("{responding} of {nodes} nodes respond, and none leads")
        }
        Level::Causal => "no node has the data yet".to_owned(),
        Level::Eventual => {
            format!("{responding} of {nodes} nodes respond, and a write needs {} copies", of.writes)
        }
    };
    Now { state: Severity::Bad, text: format!("refuses requests: {reason}") }
}

/// `keyspaces`: their names, and what their clients can expect.
pub(crate) fn heading(info: &Info, keyspaces: &[(&str, &Now)]) -> HealthSummary {
    let silent: Vec<_> = info.members.iter().filter(|member| member.silence.is_some()).collect();
    let names: Vec<&str> = silent.iter().map(|member| &*member.name).collect();
    let refusing: Vec<&str> =
        keyspaces.iter().filter(|(_, now)| now.state == Severity::Bad).map(|(name, _)| *name).collect();
    if let Some(failure) = &info.failure {
        let text = format!("{} has stopped serving requests.", info.name(info.me));
        return HealthSummary { state: Severity::Bad, text, advice: failure.clone() };
    }
    if !refusing.is_empty() {
        let verb = if refusing.len() == 1 { "refuses" } else { "refuse" };
        let what = if refusing.len() == keyspaces.len() && refusing.len() > 1 {
            "All keyspaces refuse requests.".to_owned()
        } else {
            format!("{} {verb} requests.", list(&refusing))
        };
        let advice = match names[..] {
            [] => "An election takes about a second. If this stays, look at the log of the nodes.".to_owned(),
            _ => format!(
                "{} of {} nodes do not respond: {}. Start them, or repair the network between them.",
                names.len(),
                info.members.len(),
                list(&names)
            ),
        };
        return HealthSummary { state: Severity::Bad, text: what, advice };
    }
    if let Some(longest) = silent.iter().filter_map(|member| member.silence).max() {
        let verb = if names.len() == 1 { "has" } else { "have" };
        let (nodes, left) = (info.members.len(), info.members.len() - names.len());
        let spare = left.saturating_sub(nodes / 2 + 1);
        let risk = match spare {
            0 => "One more failure would stop linearizable and sequential keyspaces.".to_owned(),
            1 => "The cluster survives one more failure.".to_owned(),
            spare => format!("The cluster survives {spare} more failures."),
        };
        let replace = format!(
            "If {} does not come back, replace it: quorate member replace {} PEER-URL",
            names[0], names[0]
        );
        return HealthSummary {
            state: Severity::Warning,
            text: format!("{} {verb} not responded for {}. All keyspaces work.", list(&names), time(longest)),
            advice: format!("{risk} {replace}"),
        };
    }
    let is_wrong = |ahead_ms: &i64| ahead_ms.unsigned_abs() > CLOCK_WRONG_MS;
    let wrong = info.members.iter().find(|member| member.clock_ahead_ms.as_ref().is_some_and(is_wrong));
    if let Some((member, ahead_ms)) = wrong.and_then(|member| Some((member, member.clock_ahead_ms?))) {
        let (off, direction) = (
            time(Duration::from_millis(ahead_ms.unsigned_abs())),
            if ahead_ms > 0 { "ahead" } else { "behind" },
        );
        return HealthSummary {
            state: Severity::Warning,
            text: format!("The clock of {} is {off} {direction}. All keyspaces work.", member.name),
            advice: "Synchronize the clocks, for example with chrony: in causal and eventual keyspaces, the last write wins."
                .to_owned(),
        };
    }
    let (nodes, keyspaces) = (info.members.len(), keyspaces.len());
    let plural = |count: usize, noun: &str| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    HealthSummary {
        state: Severity::Good,
        text: "Everything works.".to_owned(),
        advice: format!("{} and {} respond.", plural(nodes, "node"), plural(keyspaces, "keyspace")),
    }
}

#[cfg(test)]
mod tests {
    use super::{HealthSummary, Now, Severity, heading, list, now, time};
    use crate::console::info::tests::{info, keyspace, sample};
    use quorate_driver::{Availability, KeyspaceSample};
    use quorate_node::declaration::Level;
    use std::time::Duration;

    #[test]
    fn names_and_times_read_well() {
        assert_eq!(
            [&[][..], &["a"], &["a", "b"], &["a", "b", "c"]].map(list),
            ["", "a", "a and b", "a, b and c"]
        );
        let times = [0, 40, 1500, 119_000, 120_000, 7_200_000].map(|ms| time(Duration::from_millis(ms)));
        assert_eq!(times, ["1 ms", "40 ms", "1 s", "119 s", "2 minutes", "2 hours"]);
    }

    #[test]
    fn a_level_means_something_else_in_each_situation() {
        let check =
            |level, availability, staleness_ms: Option<u64>, is_n3_silent: bool, expect: (Severity, &str)| {
                let staleness = staleness_ms.map(Duration::from_millis);
                let of_node = KeyspaceSample { availability, staleness, ..keyspace("orders") };
                let samples = || vec![sample(9, [of_node.clone()])];
                let silent_or = |samples| if is_n3_silent { vec![] } else { samples };
                let mut info = info(&[(1, samples()), (2, silent_or(samples())), (3, silent_or(samples()))]);
                info.members[2].silence = is_n3_silent.then_some(Duration::from_secs(42));
                info.keyspaces[0].level = level;
                let found = now(&info, &info.keyspaces[0]);
                assert_eq!(found, Now { state: expect.0, text: expect.1.to_owned() });
            };
        use Availability::{Nothing, Reads, ReadsAndWrites};
        use Level::{Causal, Eventual, Linearizable, Sequential};
        check(Linearizable, ReadsAndWrites, None, true, (Severity::Good, "reads and writes succeed"));
        let alone = "refuses requests: 1 of 3 nodes respond, and none leads";
        check(Linearizable, Nothing, None, true, (Severity::Bad, alone));
        let fresh = "writes succeed; reads are at most 40 ms old";
        check(Sequential, ReadsAndWrites, Some(40), false, (Severity::Good, fresh));
        let old = "reads are up to 3 s old, and stale; writes are refused: no majority";
        check(Sequential, Reads, Some(3000), true, (Severity::Bad, old));
        let later = "reads and writes succeed; n3 will get the writes later";
        check(Causal, ReadsAndWrites, None, true, (Severity::Warning, later));
        let few = "refuses requests: 1 of 3 nodes respond, and a write needs 2 copies";
        check(Eventual, Nothing, None, true, (Severity::Bad, few));
    }

    #[test]
    fn the_heading_names_the_worst_problem() {
        let mut info = info(&[(1, vec![]), (2, vec![]), (3, vec![])]);
        let works = Now { state: Severity::Good, text: String::new() };
        let refuses = Now { state: Severity::Bad, text: String::new() };
        let texts = |heading: HealthSummary| (heading.state, heading.text, heading.advice);
        let (state, text, advice) = texts(heading(&info, &[("orders", &works)]));
        assert_eq!(
            (state, &*text, &*advice),
            (Severity::Good, "Everything works.", "3 nodes and 1 keyspace respond.")
        );
        info.members[1].clock_ahead_ms = Some(-2500);
        let (_, text, _) = texts(heading(&info, &[("orders", &works)]));
        assert_eq!(text, "The clock of n2 is 2 s behind. All keyspaces work.");
        info.members[2].silence = Some(Duration::from_secs(42));
        let (state, text, advice) = texts(heading(&info, &[("orders", &works)]));
        assert_eq!(
            (state, &*text),
            (Severity::Warning, "n3 has not responded for 42 s. All keyspaces work.")
        );
        assert!(advice.starts_with("One more failure would stop"), "{advice}");
        let (state, text, advice) = texts(heading(&info, &[("carts", &works), ("orders", &refuses)]));
        assert_eq!((state, &*text), (Severity::Bad, "orders refuses requests."));
        assert!(advice.starts_with("1 of 3 nodes do not respond: n3."), "{advice}");
    }
}
