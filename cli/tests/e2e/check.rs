//! `quorate analyze history` as scripts use it: exit codes, formats of output, limits.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use crate::harness::process::take_turn;
use serde_json::Value;
use std::io::Write;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

const STALE: &str = "\
{:type :invoke, :process 0, :f :write, :value 1}
{:type :ok, :process 0, :f :write, :value 1}
{:type :invoke, :process 1, :f :read, :value nil}
{:type :ok, :process 1, :f :read, :value nil}
";
const GOOD: &str = "\
{:type :invoke, :process 0, :f :write, :value 1}
{:type :ok, :process 0, :f :write, :value 1}
{:type :invoke, :process 1, :f :read, :value nil}
{:type :ok, :process 1, :f :read, :value 1}
";

fn file(dir: &tempfile::TempDir, name: &str, text: &str) -> PathBuf {
    let path = dir.path().join(name);
    std::fs::write(&path, text).unwrap();
    path
}

fn check(arguments: &[&str], input: &str) -> Output {
    let _turn = take_turn();
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command
        .args(["analyze", "history"])
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    // A command that rejects its arguments never reads its input.
    drop(child.stdin.take().unwrap().write_all(input.as_bytes()));
    child.wait_with_output().unwrap()
}

fn code_and_text(output: &Output) -> (i32, String) {
    let text = [&output.stdout[..], &output.stderr].concat();
    (output.status.code().unwrap(), String::from_utf8(text).unwrap())
}

#[test]
fn exit_codes_tell_how_it_ended() {
    let ends = |arguments: &[&str], input: &str, code: i32, expected: &str| {
        let (found, text) = code_and_text(&check(arguments, input));
        assert_eq!(found, code, "{arguments:?}: {text}");
        assert!(text.contains(expected), "{arguments:?}: {text}");
    };
    ends(&["-"], GOOD, 0, "linearizable");
    ends(&["-"], STALE, 1, "stale read");
    ends(&["-", "--level", "sequential"], STALE, 0, "holds");
    ends(&["-", "--timeout", "0s"], STALE, 2, "time limit");
    ends(&["-", "--memory-limit", "1K"], STALE, 2, "memory limit");
    ends(&["-"], "{:type :ok", 3, "standard input:1:");
    ends(&["-"], "no history at all", 3, "format");
    ends(
        &["-", "--model", "queue"],
        GOOD,
        3,
        "standard input:1: a queue has no operation \"write\"",
    );
    ends(&["-", "--level", "serializable"], GOOD, 3, "a register has no level");
    ends(&["-", "--level", "linear"], GOOD, 3, "there is no level named");
    ends(&["-", "--model", "abacus"], GOOD, 3, "there is no model named");
    ends(&["no-such-file.edn"], "", 3, "no-such-file.edn");
    ends(&[], "", 3, "FILE");
}

#[test]
fn a_history_without_a_success_is_unknown() {
    let is_unknown = |arguments: &[&str], operation: &str| {
        let event = |kind: &str| format!("{{:type :{kind}, :process 0, {operation}}}\n");
        for end in ["info", "fail"] {
            let input = event("invoke") + &event(end);
            let (code, text) = code_and_text(&check(&[&["-"], arguments].concat(), &input));
            assert!(
                code == 2 && text.contains("no operation succeeded"),
                "{arguments:?} {input}: {text}"
            );
        }
    };
    is_unknown(&[], ":f :write, :value 1");
    is_unknown(&[], ":f :txn, :value [[:w 1 1] [:r 2 nil]]");
    is_unknown(&["--level", "read-committed"], ":f :txn, :value [[:append 1 1]]");
    is_unknown(&["--model", "bank"], ":f :read, :value nil");
}

#[test]
fn the_worst_of_several_files_counts() {
    let dir = tempfile::tempdir().unwrap();
    let good = file(&dir, "good.edn", GOOD);
    let stale = file(&dir, "stale.edn", STALE);
    let (code, text) =
        code_and_text(&check(&[good.to_str().unwrap(), stale.to_str().unwrap()], ""));
    assert_eq!((code, text.lines().count()), (1, 2), "{text}");
}

#[test]
fn json_says_what_the_text_says() {
    let output = check(&["--json", "-"], STALE);
    let said: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(said["verdict"], "violated");
    assert_eq!(said["strongest"], serde_json::json!(["sequential"]));
    let linearizable = &said["levels"][0];
    assert_eq!(linearizable["level"], "linearizable");
    assert_eq!(linearizable["proof"], "confirmed");
    assert_eq!(linearizable["violation"]["anomaly"], "stale read");
    assert_eq!(linearizable["violation"]["operations"][1]["lines"], serde_json::json!([3, 4]));
}

#[test]
fn the_page_needs_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    let page = dir.path().join("why.html");
    let (_, text) = code_and_text(&check(&["-", "--html", page.to_str().unwrap()], STALE));
    assert!(text.contains(&format!("report written to {}", page.display())), "{text}");
    let page = std::fs::read_to_string(page).unwrap();
    assert!(page.contains("stale read"));
    assert!(!page.contains("src=\"http") && !page.contains("href=\"http"));
}
