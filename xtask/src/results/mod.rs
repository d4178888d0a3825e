//! `cargo xtask record`: runs a test, records its result with the commit, and writes the page of
//! test results.
//!
//! The records are two files of tab-separated lines. Each has only the last result of a test.

mod page;

use crate::steps;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

const RUNS: &str = "xtask/results/runs.tsv";
const PAIRS: &str = "xtask/results/pairs.tsv";
const PAGE: &str = "docs/reference/test-results.md";
/// A game day lists all its pairs here, each with a result or with [`NOT_RUN`].
const PLAYED: &str = "target/gameday/pairs.tsv";
const NOT_RUN: &str = "-";

/// What is tested, the command, `passed` or `FAILED`, the minutes, the commit, and its date.
type Run = [String; 6];
/// `CONDITION/PROCEDURE`, the result as the game day prints it, and the commit.
type Pair = [String; 3];

/// Takes a description and a command. Without arguments, it only writes the page.
///
/// # Errors
/// If the working tree has changes, or a file cannot be read or written. Also if the command has
/// failed, which is recorded.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let outcome = match arguments {
        [] => Ok(()),
        [what, program, arguments @ ..] => record(root, what, program, arguments),
        [_] => return Err("name a test and its command, as in: \"all checks\" .ci/run".to_owned()),
    };

    write(root, PAGE, &page::render(&read(root, RUNS)?, &read(root, PAIRS)?))?;
    outcome
}

fn record(root: &Path, what: &str, program: &str, arguments: &[String]) -> Result<(), String> {
    let commit = clean_commit(root)?;
    let date = git(root, &["log", "-1", "--format=%cs"])?;
    // An earlier game day may have tested another commit.
    let _ = fs::remove_file(root.join(PLAYED));

    let began_at = Instant::now();
    let mut command = Command::new(program);
    let outcome =
        steps::run(steps::without_package(&mut command).args(arguments).current_dir(root));

    let run: Run = [
        what.to_owned(),
        [&[program.to_owned()], arguments].concat().join(" "),
        if outcome.is_ok() { "passed" } else { "FAILED" }.to_owned(),
        began_at.elapsed().as_secs().div_ceil(60).to_string(),
        commit.clone(),
        date,
    ];
    write_lines(root, RUNS, &with_run(read(root, RUNS)?, run))?;

    if root.join(PLAYED).exists() {
        write_lines(root, PAIRS, &with_pairs(&read(root, PAIRS)?, read(root, PLAYED)?, &commit))?;
    }
    outcome
}

/// The present commit, if nothing but the results differs from it.
fn clean_commit(root: &Path) -> Result<String, String> {
    let [runs, pairs, page] = [RUNS, PAIRS, PAGE].map(|path| format!(":!{path}"));
    let changes = git(root, &["status", "--porcelain", "--", &runs, &pairs, &page])?;
    if !changes.is_empty() {
        return Err(format!("a result belongs to a commit, so commit these first:\n{changes}"));
    }
    git(root, &["rev-parse", "--short=9", "HEAD"])
}

fn with_run(mut runs: Vec<Run>, run: Run) -> Vec<Run> {
    match runs.iter_mut().find(|[what, ..]| *what == run[0]) {
        Some(earlier) => *earlier = run,
        None => runs.push(run),
    }
    runs
}

/// The pairs of `played`. Those that have not run keep their earlier results.
fn with_pairs(earlier: &[Pair], played: Vec<[String; 2]>, commit: &str) -> Vec<Pair> {
    let merged = |[name, result]: [String; 2]| {
        if result != NOT_RUN {
            return [name, result, commit.to_owned()];
        }
        let kept = earlier.iter().find(|[other, ..]| *other == name).cloned();
        kept.unwrap_or_else(|| [name, result, NOT_RUN.to_owned()])
    };
    played.into_iter().map(merged).collect()
}

fn git(root: &Path, arguments: &[&str]) -> Result<String, String> {
    let output = Command::new("git").args(arguments).current_dir(root).output();
    let output = output.map_err(|error| format!("cannot run git: {error}"))?;
    if !output.status.success() {
        return Err(format!("git: {}", String::from_utf8_lossy(&output.stderr).trim_end()));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
}

fn read<const N: usize>(root: &Path, path: &str) -> Result<Vec<[String; N]>, String> {
    let text = fs::read_to_string(root.join(path)).map_err(|error| format!("{path}: {error}"))?;
    let fields = |line: &str| {
        let fields: Vec<String> = line.split('\t').map(str::to_owned).collect();
        fields.try_into().map_err(|_| format!("{path}: expected {N} fields in `{line}`"))
    };
    text.lines().map(fields).collect()
}

fn write_lines<const N: usize>(
    root: &Path,
    path: &str,
    lines: &[[String; N]],
) -> Result<(), String> {
    write(root, path, &lines.iter().map(|fields| fields.join("\t") + "\n").collect::<String>())
}

fn write(root: &Path, path: &str, text: &str) -> Result<(), String> {
    fs::write(root.join(path), text).map_err(|error| format!("{path}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::{PAGE, PAIRS, RUNS, page, read, with_pairs, with_run};

    fn line<const N: usize>(fields: [&str; N]) -> [String; N] {
        fields.map(str::to_owned)
    }

    #[test]
    fn the_page_says_what_was_recorded() {
        let root = crate::repository();
        let expected = page::render(&read(&root, RUNS).unwrap(), &read(&root, PAIRS).unwrap());

        let found = std::fs::read_to_string(root.join(PAGE)).unwrap();
        assert!(found == expected, "{PAGE} is out of date; run: cargo xtask record");
    }

    #[test]
    fn a_failure_replaces_an_earlier_success() {
        let run = |what, result| line([what, "true", result, "1", "abc", "2027-01-01"]);
        let runs = with_run(vec![run("a", "passed"), run("b", "passed")], run("a", "FAILED"));
        assert_eq!(runs, [run("a", "FAILED"), run("b", "passed")]);
    }

    #[test]
    fn a_pair_keeps_its_commit_until_it_runs_again() {
        let earlier = ["a/x", "a/y", "gone/x"].map(|name| line([name, "passed", "old"]));
        let played = [["a/x", "-"], ["a/y", "FAILED"], ["b/x", "-"]].map(line);

        let expected = [["a/x", "passed", "old"], ["a/y", "FAILED", "new"], ["b/x", "-", "-"]];
        assert_eq!(with_pairs(&earlier, played.into(), "new"), expected.map(line));
    }
}
