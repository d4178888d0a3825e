//! Tests the consensus protocols in the simulator: each one is safe, every injected bug is found,
//! and too many Byzantine nodes break PBFT.
//!
//! With `--nocapture`, the search for bugs prints the table for `docs/internals/testing.md`.

use quorate_sim::campaign::{self, Plan};
use quorate_sim::draw::{DrawOptions, draw};
use quorate_sim::protocols::{Bug, Protocol};
use quorate_sim::trace::Explanation;
use quorate_sim::{Invariant, Scenario, Violation, compare, explain, run};
use quorate_testkit::seeds;
use std::path::PathBuf;
use std::time::Instant;

const SEEDS: u64 = 500;
/// Every bug is found within this many seeds.
const LIMIT: u64 = 5_000;

fn options(protocol: Protocol) -> DrawOptions {
    DrawOptions { protocol: Some(protocol), ..DrawOptions::default() }
}

/// Fewer than 1 in 10,000 seeds find these. `tests/found.rs` replays a scenario for each one.
const TOO_RARE: [Bug; 4] = [
    Bug::AcceptWithoutPromise,
    Bug::PromiseBeforeSync,
    Bug::EpochBeforeHistory,
    Bug::JoinBeforeSync,
];

fn broken_by(bug: Bug, protocol: Protocol, seed: u64) -> Option<(Scenario, Violation)> {
    let drawn = draw(seed, &options(protocol));
    let scenario = Scenario { bug: Some(bug.name().to_owned()), ..drawn };
    let violation = run(&scenario, false).violation?;
    Some((scenario, violation))
}

fn file(path: &str) -> PathBuf {
    [env!("CARGO_MANIFEST_DIR"), path].iter().collect()
}

#[test]
fn every_protocol_holds() {
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    for protocol in Protocol::ALL {
        let started = Instant::now();
        let plan = Plan { seeds: seeds(SEEDS), threads, max_failures: 1 };
        let job = |seed| run(&draw(seed, &options(protocol)), false);
        let summary = campaign::run(&plan, &job, &|| false, &|_| {});
        let title = protocol.title();
        let failure = summary
            .failures
            .first()
            .map(|failure| format!("seed {}: {}", failure.seed, failure.how));
        assert_eq!(failure, None, "{title}");
        println!("{title}: {} seeds in {} s", summary.seeds_run, started.elapsed().as_secs());
    }
}

#[test]
#[ignore = "slow"]
fn every_bug_of_a_protocol_is_found() {
    for protocol in Protocol::ALL {
        for bug in Bug::ALL.iter().copied().filter(|bug| bug.concerns(protocol)) {
            if TOO_RARE.contains(&bug) {
                continue;
            }
            let name = format!("{}-{}", protocol.name(), bug.name());
            let found =
                crate::search::find_seed(&name, 0..LIMIT, |seed| broken_by(bug, protocol, seed));
            let (seed, (scenario, violation)) =
                found.unwrap_or_else(|| panic!("{name} is not found"));

            let correct = Scenario { bug: None, ..scenario };
            assert_eq!(
                run(&correct, false).violation,
                None,
                "{name}: seed {seed} also fails without the bug"
            );
            println!(
                "| {} | `{}` | {seed} | {:?} |",
                protocol.title(),
                bug.name(),
                violation.invariant
            );
        }
    }
}

#[test]
#[ignore = "slow"]
fn more_lying_nodes_than_pbft_tolerates_break_it() {
    let broken = |nodes, liars| {
        let options =
            DrawOptions { nodes: Some(nodes), liars: Some(liars), ..options(Protocol::Pbft) };
        (0..20).filter(|seed| run(&draw(*seed, &options), false).violation.is_some()).count()
    };
    for (nodes, tolerated) in [(4, 1), (7, 2)] {
        assert_eq!(broken(nodes, tolerated), 0, "{tolerated} of {nodes} nodes lie");
        assert!(broken(nodes, tolerated + 1) > 0, "{} of {nodes} nodes lie", tolerated + 1);
    }
}

/// The report of a run, all its events as text, and its HTML page.
fn explained(scenario: &Scenario) -> [String; 3] {
    let outcome = run(scenario, true);
    let violation = outcome.violation.as_ref();
    let events = outcome.trace.events();
    let story =
        Explanation { scenario, violation, events, command: "", coverage: &outcome.coverage };
    [explain::text(&story), explain::trace(scenario, events), explain::html(&story)]
}

#[test]
fn each_published_fault_has_the_report_that_the_documentation_shows() {
    let page = compare::markdown(&[]);
    let commands: Vec<&str> = page.split("\nquorate sim --scenario ").skip(1).collect();
    assert_eq!(commands.len(), 5);
    for rest in commands {
        let (command, rest) = rest.split_once("\n```\n\n```text\n").expect("a report follows");
        let (name, bug) = command.split_once(" --inject-bug ").expect("a scenario and a bug");
        let (shown, _) = rest.split_once("```").expect("the report ends");
        let text =
            std::fs::read_to_string(file(&format!("scenarios/{name}.toml"))).expect("a scenario");
        let scenario = Scenario::from_toml(&text).expect("a valid scenario");
        let [report, ..] = explained(&Scenario { bug: Some(bug.to_owned()), ..scenario });
        assert!(report.starts_with(shown), "{command}:\n{report}");
    }
}

#[test]
fn the_report_of_pbft_names_the_liars_and_their_lies() {
    assert!(compare::markdown(&[]).contains("--protocol pbft --nodes 4 --liars 2 --seed 44 "));
    let scenario =
        draw(44, &DrawOptions { nodes: Some(4), liars: Some(2), ..options(Protocol::Pbft) });
    let violated = run(&scenario, false).violation.map(|violation| violation.invariant);
    assert_eq!(violated, Some(Invariant::StateMachineSafety));
    let [report, trace, page] = explained(&scenario);
    for text in [&report, &page] {
        assert!(
            text.contains("2 of 4 nodes; PBFT tolerates 1")
                && text.contains("conflicting pre-prepares (")
        );
    }
    assert!(report.contains("lies: proposes "), "{report}");
    for node in 1..=4 {
        let lies = trace.contains(&format!("node {node}    lies: "));
        assert_eq!(lies, scenario.liars.contains(&node), "node {node}");
    }
}

#[test]
fn reports_use_the_words_of_their_protocol() {
    let cases = [
        (Protocol::Paxos, "is leader (ballot 1.", &["term", "index", "follower"][..]),
        (Protocol::Vr, "is primary (view 1)", &["term", "index", "follower", "leader"]),
        (Protocol::Zab, "is leader (epoch 1)", &["term", "index"]),
        (Protocol::Pbft, "is primary (view 0)", &["term", "index", "follower", "leader"]),
    ];
    for (protocol, own, foreign) in cases {
        let all: String = (0..5)
            .flat_map(|seed| explained(&draw(seed, &options(protocol))).into_iter().take(2))
            .collect();
        assert!(all.contains(own), "{protocol:?} never says {own}");
        let all = all.to_lowercase();
        let line = all.lines().find(|line| {
            line.split(|c: char| !c.is_alphabetic()).any(|word| foreign.contains(&word))
        });
        assert_eq!(line, None, "{protocol:?}");
    }
}

#[test]
#[ignore = "slow"]
fn the_comparison_in_the_documentation_is_up_to_date() {
    let path = file("../../docs/internals/protocols.md");
    let rows = compare::compare();
    // For each follower: a command of 64 bytes, and the numbers in all its messages.
    for (protocol, numbers) in
        [(Protocol::Raft, 11), (Protocol::Paxos, 5), (Protocol::Vr, 5), (Protocol::Zab, 3)]
    {
        let row =
            rows.iter().find(|row| row.protocol == protocol).expect("a row for each protocol");
        assert_eq!(row.usual.bytes as u64, (row.nodes - 1) * (64 + 8 * numbers), "{protocol:?}");
    }
    let page = compare::markdown(&rows);
    if std::env::var_os("UPDATE").is_some() {
        return std::fs::write(path, page).expect("the page is written");
    }
    let written = std::fs::read_to_string(path).unwrap_or_default();
    assert!(written == page, "run this test again with UPDATE=1 and `-- --ignored`");
}
