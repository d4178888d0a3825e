//! Commands as text, each with its result: the reply, then the effects for the log.
//!
//! An unindented line is a command as one would type it; `@` with a number sets the time in
//! milliseconds; `#` starts a comment. The indented lines below it are its result; `UPDATE=1`
//! rewrites them. Files without times are compared with Redis, too, where one is installed
//! (`tests/redis`).

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic, and read files")]

use quorate_redis_data::{Command, Dataset, Effect, Outcome, UnixMs};
use quorate_resp::{Reply, split_inline};
use std::path::Path;

fn shown(reply: &Reply) -> String {
    let all = |items: &[Reply]| items.iter().map(shown).collect::<Vec<_>>().join(" ");
    let pairs = |pairs: &[(Reply, Reply)]| {
        pairs
            .iter()
            .map(|(a, b)| format!("{}: {}", shown(a), shown(b)))
            .collect::<Vec<_>>()
            .join(" ")
    };
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).escape_debug().to_string();
    match reply {
        Reply::Status(bytes) => text(bytes),
        Reply::Error(bytes) => format!("-{}", text(bytes)),
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(bytes) => format!("\"{}\"", text(bytes)),
        Reply::Double(value) => format!("{value:?}"),
        Reply::Null => "null".to_owned(),
        Reply::NullArray => "null array".to_owned(),
        Reply::Array(items) => format!("[{}]", all(items)),
        Reply::Set(items) => format!("{{{}}}", all(items)),
        Reply::Map(items) => format!("{{{}}}", pairs(items)),
        Reply::Pairs(items) => format!("[{}]", pairs(items)),
        other => format!("{other:?}"),
    }
}

/// The file with the current results.
fn run(input: &str) -> String {
    let mut dataset = Dataset::new(16);
    let mut now = UnixMs(0);
    let mut output = String::new();
    for line in input.lines().filter(|line| !line.starts_with("  ")) {
        output += &format!("{line}\n");
        if let Some(time) = line.strip_prefix('@') {
            now = UnixMs(time.trim().parse().unwrap());
        } else if !line.is_empty() && !line.starts_with('#') {
            let (response, effects) =
                match Command::parse(split_inline(line.as_bytes()).unwrap(), 0) {
                    Err(refusal) => (shown(&refusal), Vec::new()),
                    Ok(command) => {
                        let evaluated = dataset.evaluate(now, 7, &command);
                        let response = match evaluated.outcome {
                            Outcome::Reply(reply) => shown(&reply.plain()),
                            Outcome::WouldBlock { timeout_ms } => format!("waits {timeout_ms:?}"),
                        };
                        (response, evaluated.effects)
                    }
                };
            output += &format!("  {response}\n");
            // `scripts.rs` tests how scripts are stored.
            let effects =
                effects.into_iter().filter(|effect| effect.database != dataset.script_database());
            for Effect { database, change } in effects {
                let other = if database == 0 { String::new() } else { format!("{database}: ") };
                output += &format!("    {other}{change:?}\n");
            }
        }
    }
    output
}

#[test]
fn scenarios_come_out_as_written() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scenarios");
    let mut paths: Vec<_> =
        std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    assert!(paths.len() > 5, "the scenarios are there");
    for path in paths {
        let expect = std::fs::read_to_string(&path).unwrap();
        let output = run(&expect);
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(&path, &output).unwrap();
        } else {
            assert_eq!(output, expect, "{}", path.display());
        }
    }
}
