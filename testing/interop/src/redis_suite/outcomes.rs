//! Which tests passed, and which may fail for which reason.

use std::collections::BTreeMap;

/// Examples with these words need missing features.
pub const ABSENT: [&str; 6] =
    ["Cluster", "Sentinel", "pubsub", "redis.Redis(...)", ".ft(", "himport"];

/// Texts of failures, and why they are expected. The texts for unknown commands are without the
/// name of the command.
const EXPLAINED: [(&str, &str); 16] = [
    ("publish/subscribe is not supported", "not built"),
    ("see the node's log and traces", "watching all commands is not built"),
    ("scripts are not supported", "not built; the library's locks are scripts"),
    ("streams are not supported", "not built"),
    ("bit operations are not supported", "not built"),
    ("geospatial data is not supported", "not built"),
    ("HyperLogLog is not supported", "not built"),
    ("sorting is not supported; sort in the client", "not built"),
    ("acknowledged writes are in the cluster's log", "saving is no command"),
    ("use the `quorate` command to manage nodes", "the node is no command's"),
    ("replicas connect to the port of", "replicas follow the backup"),
    ("unknown subcommand", "users are the store's; a few subcommands have no meaning here"),
    ("CONFIG SET failed", "settings that cannot change while a node runs"),
    ("Unknown option or number of arguments for CONFIG SET", "passwords are the store's"),
    ("only OPTIN, OPTOUT and NOLOOP are supported", "not built"),
    ("clients cannot be paused", "those of other nodes would go on"),
];

/// Tests whose failure does not show the reason.
const NAMED: [(&str, &str); 4] = [
    ("test_command_list", "Redis has more commands"),
    ("test_command_getkeys", "it asks about a script's keys"),
    ("test_lolwut", "a work of art"),
    ("test_info_with_non_utf8_errorstat", "`INFO` shows codes of errors as text"),
];

/// The result of each test, with the reason if it failed.
pub struct Outcomes(BTreeMap<String, Result<(), String>>);

impl Outcomes {
    /// Parses the last lines of pytest: `PASSED name`, `FAILED name - reason`,
    /// `ERROR name - reason`.
    pub fn parse(text: &str) -> Outcomes {
        let mut all = BTreeMap::new();
        for line in text.lines() {
            let (word, rest) = line.split_once(' ').unwrap_or_default();
            let (name, reason) = rest.split_once(" - ").unwrap_or((rest, ""));
            match word {
                "PASSED" => drop(all.entry(name.to_owned()).or_insert(Ok(()))),
                "FAILED" | "ERROR" => drop(all.insert(name.to_owned(), Err(reason.to_owned()))),
                _ => {}
            }
        }
        Outcomes(all)
    }

    pub fn passed(&self) -> usize {
        self.0.values().filter(|outcome| outcome.is_ok()).count()
    }
}

/// Tests that pass with Redis and fail with Quorate unexpectedly.
pub fn judge(theirs: &Outcomes, ours: &Outcomes) -> Vec<String> {
    let passed = theirs.0.iter().filter(|(_, outcome)| outcome.is_ok()).map(|(name, _)| name);
    passed.filter_map(|name| unexplained(name, ours.0.get(name))).collect()
}

fn unexplained(name: &str, ours: Option<&Result<(), String>>) -> Option<String> {
    let reason = match ours {
        Some(Ok(())) => return None,
        Some(Err(reason)) => reason,
        None => "it did not run",
    };
    let is_explained = EXPLAINED.iter().any(|(text, _)| reason.contains(text))
        || NAMED.iter().any(|(test, _)| name.ends_with(test));
    (!is_explained).then(|| format!("  {name}: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::{Outcomes, judge};

    #[test]
    fn what_passes_there_passes_here_or_is_explained() {
        let theirs =
            Outcomes::parse("PASSED a::b\nPASSED a::c\nPASSED a::d\nFAILED a::e - x\nPASSED a::f");
        let ours = "PASSED a::b\nFAILED a::c - ResponseError: unknown command 'EVAL': scripts are not supported\nERROR a::d - other\n3 passed";
        let wrong = judge(&theirs, &Outcomes::parse(ours));
        assert_eq!(wrong, ["  a::d: other", "  a::f: it did not run"]);
    }
}
