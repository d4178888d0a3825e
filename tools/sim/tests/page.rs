//! Tests the text and the HTML page that explain a run, also with hostile input.

use quorate_consensus::raft::Role;
use quorate_sim::scenario::{Fault, FaultKind, Operation, Scenario, Settings, Target};
use quorate_sim::trace::{Actor, CallOutcome, Event, EventKind, Explanation};
use quorate_sim::{Invariant, Violation, explain};
use quorate_types::{LogIndex, NodeId, Term, Time};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Would close any element, comment or string, and control a terminal.
const HOSTILE: &str =
    "</script><!--\"'><b onclick=\"x\">&amp;\\u003c\u{2028}\u{1b}[31m\u{202e}\nline\r\u{0}";

fn scenario() -> Scenario {
    let operation = |at_us| Operation {
        at_us,
        client: 1,
        node: 1,
        call: quorate_sim::scenario::ApiCall::WatchProgress,
    };
    Scenario {
        format: 1,
        note: HOSTILE.to_owned(),
        bug: Some(HOSTILE.to_owned()),
        reaches: None,
        protocol: None,
        liars: Vec::new(),
        nodes: 3,
        new_members: 0,
        numbered: Vec::new(),
        redis: None,
        etcd_clients: Vec::new(),
        catalog: Vec::new(),
        leaderless: Vec::new(),
        timing_seed: 1,
        faulty_ms: 50,
        healing_ms: 70,
        core: vec![1, 2],
        settings: Settings::default(),
        faults: vec![
            Fault { at_us: 10, for_us: 20, kind: FaultKind::Pause { target: Target::Leader } },
            Fault { at_us: 11, for_us: 0, kind: FaultKind::Transfer { to: 2 } },
        ],
        operations: vec![operation(1), operation(2)],
    }
}

/// One event of each kind, with this text.
fn every_kind(description: &str) -> Vec<Event> {
    let description = || description.to_owned();
    let node = Actor::Node(NodeId(1));
    let client = Actor::Client(u64::MAX);
    let sent = |message, kind| EventKind::Sent {
        message,
        to: NodeId(2),
        kind,
        term: Term(u64::MAX),
        description: description(),
    };
    let mut all = vec![
        (node, EventKind::Started { description: description() }),
        (node, EventKind::Became { role: Role::PreCandidate, term: Term(1), leader: None }),
        (node, EventKind::Became { role: Role::Leader, term: Term(2), leader: Some(NodeId(1)) }),
        (node, sent(1, "Append")),
        (Actor::Node(NodeId(2)), EventKind::Delivered { message: 1, from: NodeId(1) }),
        (Actor::Node(NodeId(2)), EventKind::Delivered { message: 1, from: NodeId(1) }),
        (node, sent(u64::MAX, "Vote")),
        (Actor::Node(NodeId(2)), EventKind::Lost { message: u64::MAX, why: "partition" }),
        (Actor::Node(NodeId(2)), EventKind::Delivered { message: 77, from: NodeId(9) }),
        (node, EventKind::Persisted { last: LogIndex(7) }),
        (node, EventKind::Applied { index: LogIndex(7), term: Term(2) }),
        (node, EventKind::Installed { index: LogIndex(9) }),
        (Actor::World, EventKind::FaultBegan { fault: 0, description: description() }),
        (Actor::World, EventKind::FaultEnded { fault: 0 }),
        (Actor::World, EventKind::FaultBegan { fault: 1, description: String::new() }),
        (Actor::World, EventKind::FaultBegan { fault: 99, description: description() }),
        (node, EventKind::Crashed { how: "power" }),
        (node, EventKind::Refused { description: description() }),
        (Actor::World, EventKind::Note { description: description() }),
    ];
    for (operation, outcome) in
        [CallOutcome::Done, CallOutcome::Failed, CallOutcome::Unknown].into_iter().enumerate()
    {
        all.push((client, EventKind::Invoked { operation, description: description() }));
        all.push((client, EventKind::Returned { operation, outcome, description: description() }));
    }
    all.insert(3, (node, EventKind::Lied { kind: "false responses", description: description() }));
    all.into_iter()
        .enumerate()
        .map(|(at, (actor, what))| Event { at: Time(at as u64 * 1_000_000), actor, what })
        .collect()
}

/// Explains a run that ends with a violation.
fn explained(events: &[Event], description: &str) -> (String, String) {
    let scenario = scenario();
    let at = events.last().map_or(Time(0), |event| event.at);
    let violation =
        Violation { invariant: Invariant::ElectionSafety, description: description.to_owned(), at };
    let coverage = BTreeMap::from([("a <mark>", 3)]);
    let command = "quorate sim --scenario 'a<b>.toml'";
    let story = Explanation {
        scenario: &scenario,
        violation: Some(&violation),
        events,
        command,
        coverage: &coverage,
    };
    (explain::text(&story), explain::html(&story))
}

/// The contents of the element with the data.
fn data(page: &str) -> &str {
    let start = page.find("id=\"data\">").expect("the page has data") + "id=\"data\">".len();
    let end = page[start..].find("</script>").expect("the element ends");
    &page[start..start + end]
}

#[test]
fn a_page_loads_nothing() {
    let (_, page) = explained(&every_kind("calm"), "calm");
    for asks in [
        "http:", "https:", "src=", "href=", "url(", "@import", "<link", "<img", "<iframe",
        "fetch(", "XMLHttp", "import(",
    ] {
        assert!(!page.contains(asks), "the page has {asks}");
    }
    assert!(page.contains("default-src 'none'"));
}

#[test]
fn texts_of_a_run_never_become_markup() {
    let (_, calm) = explained(&every_kind("calm"), "calm");
    let (_, page) = explained(&every_kind(HOSTILE), HOSTILE);
    let tags = |page: &str| {
        let opened = page.replace(data(page), "");
        ["<script", "</script", "<b", "<!--", "onclick"].map(|tag| opened.matches(tag).count())
    };
    // The hostile text is escaped. It may contain `onclick`, but opens or closes no element.
    assert_eq!(tags(&page)[..4], tags(&calm)[..4]);
    assert!(!data(&page).contains('<'));
    assert!(
        page.contains(
            "&lt;/script&gt;&lt;!--&quot;&#39;&gt;&lt;b onclick=&quot;x&quot;&gt;&amp;amp;"
        )
    );
    assert!(page.contains("&#39;a&lt;b&gt;.toml&#39;"), "the page contains the command");
}

#[test]
fn every_event_is_in_the_data() {
    let events = every_kind(HOSTILE);
    let (_, page) = explained(&events, HOSTILE);
    let json: Value = serde_json::from_str(data(&page)).expect("the data is JSON");
    let rows = json["events"].as_array().expect("a list of events");
    assert_eq!(rows.len(), events.len());
    let kinds: BTreeSet<u64> = rows.iter().map(|row| row[2].as_u64().expect("a kind")).collect();
    assert_eq!(kinds, (0..16).collect(), "each kind has its own number");
    for (row, event) in rows.iter().zip(&events) {
        assert_eq!(row[0].as_u64(), Some(event.at.0));
        let track = row[1].as_u64().expect("a track") as usize;
        assert_eq!(json["tracks"][track][0].as_str(), Some(event.actor.to_string().as_str()));
    }
    assert_eq!(rows[0][3].as_str(), Some(HOSTILE), "texts are unchanged");
    assert_eq!(
        rows[7][3].as_str(),
        Some(u64::MAX.to_string().as_str()),
        "large numbers keep all digits"
    );
    assert_eq!(json["violation"]["description"].as_str(), Some(HOSTILE));
    assert_eq!(json["left_out"], 0);
}

#[test]
fn a_fault_is_shown_at_the_nodes_that_it_affects() {
    let (_, page) = explained(&every_kind("calm"), "calm");
    let json: Value = serde_json::from_str(data(&page)).expect("the data is JSON");
    let faults = json["faults"].as_array().expect("a list of faults");
    let track = |at: usize| {
        faults[at]["tracks"]
            .as_array()
            .expect("tracks")
            .iter()
            .map(|track| json["tracks"][track.as_u64().expect("a track") as usize][0].clone())
            .collect::<Vec<_>>()
    };
    assert_eq!(faults.len(), 3);
    assert_eq!(track(0), ["node 1"], "the leader at that time");
    assert_eq!(faults[0]["until"], 14_000_000, "the actual end, not the planned one");
    assert_eq!(track(1), ["node 2"]);
    assert!(faults[1]["until"].is_null(), "instantaneous");
    assert_eq!(faults[1]["description"], "an operator transfers the leadership to node 2");
    assert!(track(2).is_empty(), "a fault that the scenario does not know");
}

#[test]
fn the_text_contains_invariant_command_and_size() {
    let (text, _) = explained(&every_kind("calm words"), "two leaders");
    for told in [
        "a term has at most one leader",
        "two leaders",
        "at 25.000ms, during the phase with faults",
        "quorate sim --scenario 'a<b>.toml'",
        "3 nodes, 2 faults, 2 operations; 50 ms under faults, then 70 ms healed",
        "0.010ms to 0.030ms  the process of the leader is paused",
        "at 0.011ms          an operator transfers the leadership to node 2",
        "refuses to start: calm words",
        "gets #1 from node 1: Append in term",
        "is lost (partition): Vote in term",
    ] {
        assert!(text.contains(told), "{told} is missing in:\n{text}");
    }
}

#[test]
fn the_text_of_a_long_run_is_short_and_counts_omitted_events() {
    let mut events = every_kind(HOSTILE);
    let heartbeats = (0..5000).map(|at| Event {
        at: Time(100_000_000 + at),
        actor: Actor::Node(NodeId(1)),
        what: EventKind::Sent {
            message: 1000 + at,
            to: NodeId(2),
            kind: "Heartbeat",
            term: Term(2),
            description: String::new(),
        },
    });
    events.extend(heartbeats);
    let (text, _) = explained(&events, &HOSTILE.repeat(100));
    assert!(text.lines().count() <= 70, "{} lines", text.lines().count());
    assert!(
        text.chars().all(|c| c == '\n' || !c.is_control()),
        "the text must not control the terminal"
    );
    assert!(text.contains("crashes: power"), "old changes of the cluster are shown");
    let events_at = text.find("\nevents").expect("a list of events");
    let rows: Vec<&str> = text[events_at..].lines().skip(2).collect();
    let skipped = |row: &&str| {
        row.split_whitespace()
            .next()
            .and_then(|word| word.strip_prefix('+'))
            .map_or(0, |count| count.parse::<usize>().expect("a number"))
    };
    let left_out: usize = rows.iter().map(skipped).sum();
    assert_eq!(rows.len() - 1 + left_out, events.len(), "shown and omitted events add up");
}

#[test]
fn a_run_without_violation_or_events_can_be_explained() {
    let scenario = scenario();
    let coverage = BTreeMap::new();
    let story = Explanation {
        scenario: &scenario,
        violation: None,
        events: &[],
        command: "again",
        coverage: &coverage,
    };
    let text = explain::text(&story);
    let page = explain::html(&story);
    assert!(text.contains("no violation found") && text.contains("none were kept"));
    let json: Value = serde_json::from_str(data(&page)).expect("the data is JSON");
    assert!(json["violation"].is_null());
    assert_eq!(
        json["tracks"].as_array().map(Vec::len),
        Some(4),
        "the world and the scenario's nodes"
    );
}

#[test]
fn explanations_are_deterministic() {
    let events = every_kind(HOSTILE);
    assert_eq!(explained(&events, HOSTILE), explained(&events, HOSTILE));
}
