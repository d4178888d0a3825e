//! The page of test results.

use super::{NOT_RUN, Pair, Run};
use std::collections::BTreeMap;

pub(super) fn render(runs: &[Run], pairs: &[Pair]) -> String {
    let rows = runs.iter().map(|[what, command, result, minutes, commit, date]| {
        format!("| {what} | `{command}` | {result} | {minutes} | `{commit}`, {date} |")
    });

    include_str!("page.txt")
        .replace("{runs}", &rows.collect::<Vec<_>>().join("\n"))
        .replace("{commits}", &commits(pairs))
        .replace("{matrix}", &matrix(pairs))
}

/// How many pairs have run, and on which commits.
fn commits(pairs: &[Pair]) -> String {
    let mut counts = BTreeMap::<&str, usize>::new();
    for [_, _, commit] in pairs.iter().filter(|[_, result, _]| result != NOT_RUN) {
        *counts.entry(commit).or_default() += 1;
    }

    let recorded: usize = counts.values().sum();
    let parts =
        Vec::from_iter(counts.iter().map(|(commit, count)| format!("`{commit}` ({count})")));
    format!(
        "{recorded} of {} pairs have a recorded run. Their last runs tested these commits: {}.",
        pairs.len(),
        parts.join(", ")
    )
}

/// A row for each condition, and a column for each procedure.
fn matrix(pairs: &[Pair]) -> String {
    let mut conditions = Vec::new();
    let mut procedures = Vec::new();
    let mut marks = BTreeMap::new();
    for [name, result, _] in pairs {
        let (condition, procedure) = name.split_once('/').unwrap_or((name, ""));
        for (names, name) in [(&mut conditions, condition), (&mut procedures, procedure)] {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        marks.insert((condition, procedure), result.chars().next().unwrap_or('?'));
    }

    let mut lines = Vec::new();
    for (column, procedure) in procedures.iter().enumerate() {
        lines.push(format!("{:21}{}{procedure}", "", "| ".repeat(column)));
    }
    for condition in conditions {
        let row = procedures.iter().map(|&procedure| marks.get(&(condition, procedure)));
        let row: String = row.flat_map(|mark| [*mark.unwrap_or(&' '), ' ']).collect();
        lines.push(format!("{condition:21}{row}").trim_end().to_owned());
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::{commits, matrix};

    #[test]
    fn the_matrix_tells_a_pair_without_a_run_from_no_pair() {
        let pairs = [["a/x", "passed", "c1"], ["a/y", "-", "-"], ["b/y", "FAILED", "c1"]];
        let pairs = pairs.map(|pair| pair.map(str::to_owned));

        let expected = [("", "x"), ("", "| y"), ("a", "p -"), ("b", "  F")];
        assert_eq!(matrix(&pairs), expected.map(|(a, b)| format!("{a:21}{b}")).join("\n"));
        let text =
            "2 of 3 pairs have a recorded run. Their last runs tested these commits: `c1` (2).";
        assert_eq!(commits(&pairs), text);
    }
}
