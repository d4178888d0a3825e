//! Scenarios with small groups. Text files contain the commands and everything that is written,
//! sent and returned.
//!
//! A line without indentation is a command. The indented lines after it are its output. `UPDATE=1`
//! rewrites the output; read the difference before you commit it.
//!
//! ```text
//! members 1 2 3 [outgoing 3 4 5] [learners 6]   tail N (entries kept after compaction, for the next `members`)
//! tick N        fires the timer of N             wait MS        advances the clock
//! deliver       all messages, until none is left deliver A->B   only those of one link
//! drop A->B     loses the messages on a link     cut A->B, isolate N, heal
//! hold N        the disk of N stops writing      persist N      continues;  fail N: the disk fails
//! crash N       restart N                        compact N      propose N TEXT     read N ID     transfer A B
//! show          one line for each member         # comment
//! ```

use crate::support::{Cluster, text};
use quorate_consensus::raft::{Configuration, Input};
use quorate_types::NodeId;
use std::path::Path;
use std::time::Duration;

struct Scenario {
    cluster: Option<Cluster>,
    tail: usize,
}

fn number(word: &str) -> u64 {
    word.parse().unwrap_or_else(|_| panic!("`{word}` is not a number"))
}

fn node(word: &str) -> NodeId {
    NodeId(number(word))
}

fn link(word: &str) -> (NodeId, NodeId) {
    let (from, to) = word.split_once("->").unwrap_or_else(|| panic!("`{word}` is not a link"));
    (node(from), node(to))
}

fn configuration(words: &[&str]) -> Configuration {
    let mut lists = [Vec::new(), Vec::new(), Vec::new()];
    let mut list = 0;
    for word in words {
        match *word {
            "outgoing" => list = 1,
            "learners" => list = 2,
            word => lists[list].push(node(word)),
        }
    }
    let [voters, outgoing, learners] = lists;
    Configuration::new(voters, outgoing, learners)
}

impl Scenario {
    fn run(&mut self, line: &str) -> String {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["tail", count] => {
                self.tail = number(count) as usize;
                return String::new();
            }
            ["members", ..] => {
                let tail = self.tail;
                let cluster = Cluster::new(&configuration(&words[1..]), |config| {
                    config.max_log_tail_entries = tail;
                    config.snapshot_retry = Duration::from_millis(100);
                });
                self.cluster = Some(cluster);
                return String::new();
            }
            _ => {}
        }
        let cluster = self.cluster.as_mut().expect("a scenario starts with `members`");
        match words[..] {
            ["tick", id] => cluster.tick(node(id)),
            ["wait", ms] => cluster.wait(Duration::from_millis(number(ms))),
            ["deliver"] => cluster.deliver(),
            ["deliver", on] => cluster.deliver_where(|from, to| (from, to) == link(on)),
            ["drop", on] => cluster.drop_where(|from, to| (from, to) == link(on)),
            ["cut", on] => drop(cluster.blocked.insert(link(on))),
            ["isolate", id] => cluster.isolate(node(id)),
            ["heal"] => cluster.blocked.clear(),
            ["hold", id] => cluster.member(node(id)).disk.is_held = true,
            ["persist", id] => {
                cluster.member(node(id)).disk.is_held = false;
                cluster.persist(node(id));
            }
            ["fail", id] => cluster.step(node(id), Input::DiskFailed),
            ["crash", id] => cluster.crash(node(id)),
            ["restart", id] => cluster.restart(node(id)),
            ["compact", id] => cluster.compact(node(id)),
            ["propose", id, command] => cluster.propose(node(id), command),
            ["read", id, read] => cluster.read(node(id), number(read)),
            ["transfer", from, to] => {
                cluster.step(node(from), Input::TransferLeadership { to: node(to) });
            }
            ["show"] => return show(cluster),
            _ => panic!("`{line}` is not a command"),
        }
        cluster.take_trace()
    }
}

fn show(cluster: &Cluster) -> String {
    let line = |(id, member): (&NodeId, &crate::support::Member)| match &member.raft {
        None => format!("  {id} is down, disk holds [{}]\n", text::entries(&member.disk.entries)),
        Some(raft) => format!(
            "  {id} {:?} t{} log {}..{} durable {} commit {} applied [{}]\n",
            raft.role(),
            raft.term(),
            raft.first_index(),
            raft.last_index(),
            raft.durable_index(),
            raft.commit(),
            cluster.commands(*id).join(" "),
        ),
    };
    cluster.members.iter().map(line).collect()
}

/// Runs the commands and returns the file with their current output.
fn run_all(scenario: &str) -> String {
    let mut output = String::new();
    let mut state = Scenario { cluster: None, tail: 1000 };
    for line in scenario.lines().filter(|line| !line.starts_with(' ')) {
        output.push_str(line);
        output.push('\n');
        if !line.is_empty() && !line.starts_with('#') {
            output.push_str(&state.run(line));
        }
    }
    output
}

#[test]
fn scenarios_have_the_recorded_output() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    let files = std::fs::read_dir(directory).expect("the directory exists");
    let mut paths: Vec<_> =
        files.map(|file| file.expect("the directory is readable").path()).collect();
    paths.sort();
    assert!(!paths.is_empty(), "there are scenarios");
    for path in paths {
        let scenario = std::fs::read_to_string(&path).expect("the file is readable");
        let output = run_all(&scenario);
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(&path, output).expect("the file is writable");
        } else {
            let differs_at = output
                .lines()
                .zip(scenario.lines())
                .position(|(output, written)| output != written);
            let line = differs_at.unwrap_or(output.lines().count().min(scenario.lines().count()));
            let now = output.lines().nth(line);
            let then = scenario.lines().nth(line);
            assert!(
                output == scenario,
                "{}:{}: {now:?}, was {then:?}; UPDATE=1 rewrites the file",
                path.display(),
                line + 1
            );
        }
    }
}
