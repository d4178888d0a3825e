//! Shows a comparison as text.

use super::Row;
use std::fmt::Write;

const HEAD: [&str; 9] = [
    "protocol",
    "nodes",
    "may fail",
    "messages",
    "bytes",
    "delays",
    "messages after failures",
    "new leader",
    "start on slow links",
];
/// The page without its measurements.
const PAGE: &str = include_str!("page.txt");
/// The length of the longest bar.
const BAR_LEN: f64 = 60.0;

fn cells(row: &Row) -> [String; 9] {
    [
        row.protocol.title().to_owned(),
        row.nodes.to_string(),
        row.faulty_max.to_string(),
        number(row.usual.messages),
        format!("{:.0}", row.usual.bytes),
        number(row.usual.delays),
        number(row.with_failures.messages),
        format!("{:.0} ms", row.new_leader_ms),
        format!("{:.1} s", row.slow_start_ms / 1e3),
    ]
}

/// Formats a number, without decimals if they are zero.
fn number(number: f64) -> String {
    let text = format!("{number:.1}");
    text.strip_suffix(".0").map_or(text.clone(), str::to_owned)
}

/// The rows as a table with aligned columns.
#[must_use]
pub fn table(rows: &[Row]) -> String {
    let lines: Vec<[String; 9]> =
        std::iter::once(HEAD.map(str::to_owned)).chain(rows.iter().map(cells)).collect();
    let width =
        |column: usize| lines.iter().map(|line| line[column].len()).max().unwrap_or_default();
    let widths: [usize; 9] = std::array::from_fn(width);
    let mut text = String::new();
    for line in &lines {
        let first = &line[0];
        let others = &line[1..];
        let _ = write!(text, "{first:<0$}", widths[0]);
        for (cell, width) in others.iter().zip(&widths[1..]) {
            let _ = write!(text, "  {cell:>width$}");
        }
        text.push('\n');
    }
    text
}

/// The messages per command as bars.
#[must_use]
pub fn chart(rows: &[Row]) -> String {
    let most = rows.iter().map(|row| row.usual.messages).fold(1.0, f64::max);
    let bar = |row: &Row| "█".repeat((row.usual.messages / most * BAR_LEN).ceil() as usize);
    let line = |row: &Row| {
        let name = format!("{}, {} nodes", row.protocol.title(), row.nodes);
        format!("{name:<22}{} {}\n", bar(row), number(row.usual.messages))
    };
    rows.iter().map(line).collect()
}

/// The page `docs/internals/protocols.md`.
#[must_use]
pub fn markdown(rows: &[Row]) -> String {
    let line = |cells: &[String]| format!("| {} |\n", cells.join(" | "));
    let mut table =
        line(&HEAD.map(str::to_owned)) + "|---|" + &"---:|".repeat(HEAD.len() - 1) + "\n";
    table.extend(rows.iter().map(|row| line(&cells(row))));
    PAGE.replace("{table}", table.trim_end()).replace("{chart}", chart(rows).trim_end())
}
