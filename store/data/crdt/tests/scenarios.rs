//! Examples of concurrent commands, as text.
//!
//! `1>` and `2>` send a command to a replica; commands separated by `;` are a transaction. `@` sets
//! the time in milliseconds, `sync` delivers all updates, and `#` starts a comment. Indented lines
//! are the replies. `UPDATE=1` rewrites them. `local conditions` declares that setting, and `evict`
//! lets replica 1 evict all keys.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic, and read files")]

use quorate_crdt::{MergedData, Terms, Update};
use quorate_redis_data::Command;
use quorate_resp::{Reply, split_inline};
use quorate_table::MemoryTables;
use quorate_types::{Dot, NodeId, ReplicaId};

const REPLICAS: usize = 2;

fn shown(reply: &Reply) -> String {
    let all = |items: &[Reply]| items.iter().map(shown).collect::<Vec<_>>().join(" ");
    match reply.clone().plain() {
        Reply::Error(text) => format!("-{}", String::from_utf8_lossy(&text)),
        Reply::Status(text) | Reply::Bulk(text) | Reply::BigNumber(text) => {
            String::from_utf8_lossy(&text).into_owned()
        }
        Reply::Integer(number) => number.to_string(),
        Reply::Double(number) => format!("{number:?}"),
        Reply::Null => "null".to_owned(),
        Reply::Array(items) | Reply::Set(items) => format!("[{}]", all(&items)),
        Reply::Map(items) | Reply::Pairs(items) => {
            let pair = |(a, b): &(Reply, Reply)| format!("{}: {}", shown(a), shown(b));
            format!("[{}]", items.iter().map(pair).collect::<Vec<_>>().join(" "))
        }
        other => format!("{other:?}"),
    }
}

struct Replicas {
    data: Vec<MergedData>,
    now_ms: i64,
    /// The updates of each replica, and how many of them the other one has.
    sent: [(Vec<Update>, usize); REPLICAS],
}

impl Replicas {
    fn dot(at: usize, sequence: usize) -> Dot {
        let replica = ReplicaId { node: NodeId(at as u64 + 1), incarnation: 1 };
        Dot { replica, sequence: sequence as u64 }
    }

    fn evaluate(&mut self, at: usize, commands: &str) -> Vec<Reply> {
        let command =
            |text: &str| Command::parse(split_inline(text.trim().as_bytes()).unwrap(), 0).unwrap();
        let commands: Vec<_> = commands.split(';').map(command).collect();
        let sent = &mut self.sent[at].0;
        let evaluated = self.data[at]
            .evaluate(
                &MemoryTables::new(),
                Replicas::dot(at, sent.len() + 1),
                self.now_ms,
                0,
                &commands,
            )
            .unwrap();
        sent.extend(evaluated.update);
        evaluated.replies
    }

    fn sync(&mut self) {
        for (at, (sent, delivered)) in self.sent.iter_mut().enumerate() {
            for (before, update) in sent.iter().enumerate().skip(*delivered) {
                let dot = Replicas::dot(at, before + 1);
                self.data[1 - at]
                    .merge(&MemoryTables::new(), dot, update.time, &update.body)
                    .unwrap();
            }
            *delivered = sent.len();
        }
        assert_eq!(self.data[0].state_hash(), self.data[1].state_hash());
    }
}

/// The file with the current replies.
pub fn run(input: &str) -> String {
    let data = || MergedData::new(1, "causal");
    let mut replicas = Replicas { data: vec![data(), data()], now_ms: 0, sent: Default::default() };
    let mut output = String::new();
    for line in input.lines().filter(|line| !line.starts_with("  ")) {
        output += &format!("{line}\n");
        if let Some((at, commands)) = line.split_once("> ").filter(|_| !line.starts_with('#')) {
            let replies = replicas.evaluate(at.parse::<usize>().unwrap() - 1, commands);
            replies.iter().for_each(|reply| output += &format!("  {}\n", shown(reply)));
        } else if let Some(time) = line.strip_prefix('@') {
            replicas.now_ms = time.parse().unwrap();
        } else if line == "sync" {
            replicas.sync();
        } else if line == "local conditions" {
            let terms = Terms { has_local_conditions: true, ..Terms::of("causal") };
            replicas.data.iter_mut().for_each(|data| data.set_terms(terms));
        } else if line == "evict" {
            let dot = Replicas::dot(0, replicas.sent[0].0.len() + 1);
            let update = crate::world::evict_all(
                &mut replicas.data[0],
                &MemoryTables::new(),
                dot,
                replicas.now_ms,
            );
            replicas.sent[0].0.extend(update);
        }
    }
    output
}

#[test]
fn concurrent_commands_have_the_documented_result() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scenarios.txt");
    let expect = std::fs::read_to_string(path).unwrap();
    let output = run(&expect);
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(path, &output).unwrap();
    } else {
        assert_eq!(output, expect);
    }
}
