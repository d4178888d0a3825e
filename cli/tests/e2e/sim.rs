//! `quorate sim` as scripts use it: exit codes, formats of output, files.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use crate::harness::process::take_turn;
use serde_json::Value;
use std::path::Path;
use std::process::{Command, Output};

/// A cluster whose messages take longer than every timeout. It cannot elect a leader, which
/// violates a guarantee.
const SLOW: &str = "\
format = 1
nodes = 3
timing_seed = 0
faulty_ms = 300
healing_ms = 3000
core = [1, 2, 3]
operations = [
  { at_us = 1000, client = 1, node = 1, call = \"put\", key = 1, value = 1 },
]

[settings.network]
base_us = 5000000
";
/// Little work, and nothing fails.
const CALM: [&str; 6] = ["--nodes", "1", "--faults", "none", "--workload", "register"];

fn sim(dir: &Path, arguments: &[&str]) -> Output {
    let _turn = take_turn();
    Command::new(env!("CARGO_BIN_EXE_quorate"))
        .current_dir(dir)
        .arg("sim")
        .args(arguments)
        .output()
        .unwrap()
}

fn code_and_text(output: &Output) -> (i32, String) {
    let text = [&output.stdout[..], &output.stderr].concat();
    (output.status.code().unwrap(), String::from_utf8(text).unwrap())
}

fn json(dir: &Path, arguments: &[&str]) -> Value {
    serde_json::from_slice(&sim(dir, &[arguments, &["--json"]].concat()).stdout).unwrap()
}

#[test]
fn exit_codes_tell_how_it_ended() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("slow.toml"), SLOW).unwrap();
    std::fs::write(dir.path().join("bad.toml"), SLOW.replace("node = 1", "node = 4")).unwrap();
    let ends = |arguments: &[&str], code: i32, expected: &str| {
        let (found, text) = code_and_text(&sim(dir.path(), arguments));
        assert_eq!(found, code, "{arguments:?}: {text}");
        assert!(text.contains(expected), "{arguments:?}: {text}");
    };
    ends(&[&CALM[..], &["--seed", "1"]].concat(), 0, "passed: all guarantees held");
    ends(&[&CALM[..], &["--seeds", "3..5"]].concat(), 0, "2 seeds, 3..5");
    ends(&[&CALM[..], &["--duration", "0s"]].concat(), 0, "0 seeds");
    ends(&["--list"], 0, "vote-twice");
    ends(&["--lesson", "commit-wait", "--seed", "7"], 0, "0 of 1 seeds violate");
    ends(&["--lesson", "commit-wait", "--nodes", "5"], 3, "cannot be used with");
    ends(&["--scenario", "slow.toml"], 1, "a healed cluster serves");
    ends(&[&CALM[..], &["--seeds", "0..1", "--require-coverage=all"]].concat(), 2, "inconclusive");
    ends(&["--scenario", "bad.toml"], 3, "bad.toml: line 8: operation 0: there is no node 4");
    ends(&["--scenario", "no-such-file.toml"], 3, "no-such-file.toml");
    ends(&["--seeds", "3..3"], 3, "must be larger");
    ends(&["--seed", "1", "--seeds", "1..2"], 3, "cannot be used with");
    ends(&["--faults", "fire"], 3, "there is no fault named \"fire\"");
    ends(&["--workload", "nap"], 3, "there is no workload named \"nap\"");
    ends(&["--nodes", "0"], 3, "--nodes");
    ends(&["--trace"], 3, "use it with --seed or --scenario");
    ends(&["--inject-bug", "nothing"], 3, "there is no bug named \"nothing\"");
}

#[cfg(not(feature = "injected-bugs"))]
#[test]
fn a_build_without_bugs_says_which_one_has_them() {
    let dir = tempfile::tempdir().unwrap();
    let with_bug = SLOW.replace("nodes", "bug = \"vote-twice\"\nnodes");
    std::fs::write(dir.path().join("bug.toml"), with_bug).unwrap();
    for arguments in [["--inject-bug", "vote-twice"], ["--scenario", "bug.toml"]] {
        let (code, text) = code_and_text(&sim(dir.path(), &arguments));
        assert_eq!(code, 3, "{text}");
        assert!(text.contains("cargo xtask sim --inject-bug vote-twice"), "{text}");
    }
}

#[test]
fn the_verdict_comes_first_and_counters_on_request() {
    let dir = tempfile::tempdir().unwrap();
    for (option, has_counters) in [(&[][..], false), (&["--stats"], true)] {
        let (_, text) =
            code_and_text(&sim(dir.path(), &[&CALM[..], &["--seed", "1"], option].concat()));
        assert!(text.starts_with("passed: all guarantees held\n"), "{text}");
        assert_eq!(text.contains("elections won"), has_counters, "{text}");
    }
}

#[test]
fn a_seed_says_what_happened_and_how_to_get_its_timeline() {
    let dir = tempfile::tempdir().unwrap();
    let (_, text) = code_and_text(&sim(dir.path(), &["--seed", "17"]));
    for expect in [
        "becomes the leader",
        "crashes: ",
        "must recover",
        "What was checked:",
        "are linearizable (",
    ] {
        assert!(text.contains(expect), "{text}");
    }

    let advice =
        text.lines().find_map(|line| line.strip_prefix("The timeline, as a page:")).unwrap();
    let arguments: Vec<&str> = advice.rsplit_once(" sim ").unwrap().1.split(' ').collect();
    assert!(
        sim(dir.path(), &arguments).status.success() && dir.path().join("timeline.html").exists()
    );
}

#[test]
fn a_seed_does_the_same_every_time() {
    let dir = tempfile::tempdir().unwrap();
    let [first, second] = [0, 1].map(|_| json(dir.path(), &["--seed", "3"]));
    for field in ["verdict", "digest", "events", "coverage"] {
        assert_eq!(first[field], second[field], "{field}");
    }
    assert_eq!(first["digest"].as_str().unwrap().len(), 16);
}

#[test]
#[ignore = "slow"]
fn a_saved_scenario_replays_its_seed() {
    let dir = tempfile::tempdir().unwrap();
    let drawn = json(dir.path(), &["--seed", "3", "--save", "three.toml"]);
    let replayed = json(dir.path(), &["--scenario", "three.toml"]);
    assert_eq!(drawn["digest"], replayed["digest"]);
}

#[test]
#[ignore = "slow"]
fn a_campaign_does_not_depend_on_threads() {
    let dir = tempfile::tempdir().unwrap();
    let [one, three] =
        ["1", "3"].map(|threads| json(dir.path(), &["--seeds", "0..4", "--threads", threads]));
    for field in ["verdict", "coverage", "never_met", "failures"] {
        assert_eq!(one[field], three[field], "{field}");
    }
    for field in ["seeds", "simulated_s", "calls", "messages", "steps", "faults"] {
        assert_eq!(one["run"][field], three["run"][field], "{field}");
    }
}

#[test]
fn a_violation_is_minimized_saved_and_drawn() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("slow.toml"), SLOW).unwrap();
    let files = ["--save", "small.toml", "--html", "why.html"];
    let said = json(dir.path(), &[&["--scenario", "slow.toml"], &files[..]].concat());
    assert_eq!(said["verdict"], "violated");
    let failure = &said["failure"];
    assert_eq!(failure["invariant"], "liveness");
    assert_eq!(failure["again"], "quorate sim --scenario small.toml");
    assert_eq!(failure["shrunk"]["before"]["operations"], 1);
    assert_eq!(failure["size"]["operations"], 0);
    assert_eq!(failure["size"]["nodes"], 2);
    let again = json(dir.path(), &["--scenario", "small.toml"]);
    for field in ["invariant", "description", "at_ns", "size"] {
        assert_eq!(again["failure"][field], failure[field], "{field}");
    }
    let page = std::fs::read_to_string(dir.path().join("why.html")).unwrap();
    assert!(page.contains("a healed cluster serves"));
    assert!(!page.contains("src=\"http") && !page.contains("href=\"http"));
}

#[test]
fn a_replay_writes_nothing_that_was_not_requested() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("slow.toml"), SLOW).unwrap();
    let (_, text) = code_and_text(&sim(dir.path(), &["--scenario", "slow.toml"]));
    assert!(text.contains("quorate sim --scenario slow.toml"), "{text}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
}

#[test]
fn a_trace_shows_every_event() {
    let dir = tempfile::tempdir().unwrap();
    let run = [&CALM[..], &["--seed", "1"]].concat();
    let events = json(dir.path(), &run)["events"].as_u64().unwrap();
    let summary = code_and_text(&sim(dir.path(), &run)).1.lines().count();
    let (_, text) = code_and_text(&sim(dir.path(), &[&run[..], &["--trace"]].concat()));
    assert_eq!(text.lines().count() as u64, events + summary as u64);
    assert!(text.contains("client 1"), "{text}");
}

#[test]
fn the_reader_of_the_output_may_stop_early() {
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    let output = command.args(["sim", "--list"]).stdout(writer).output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
}

#[test]
fn a_missed_bug_names_its_built_in_scenario() {
    let dir = tempfile::tempdir().unwrap();
    let missed = [
        "--protocol",
        "zab",
        "--seeds",
        "0..1",
        "--faults",
        "none",
        "--inject-bug",
        "join-before-sync",
    ];
    let (_, text) = code_and_text(&sim(dir.path(), &missed));
    let (_, arguments) = text.split_once("This scenario shows it: quorate sim ").expect(&text);
    let found = sim(dir.path(), &arguments.split_whitespace().collect::<Vec<_>>());
    assert_eq!(found.status.code(), Some(1), "{found:?}");
}
