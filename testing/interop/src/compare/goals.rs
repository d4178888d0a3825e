//! The table of goals: writes and reads beside etcd, and a single write beside its bound.

use super::bound::Bounds;
use super::{Figures, Subject, median, readable_ratio};
use std::fmt::Write as _;

/// The comparisons: a load, its shape, the figure, and the goal.
const GOALS: [(&str, &str, &str, &str, &str); 5] = [
    ("put 16 × 16, throughput beside etcd", "put", "16 × 16", "per second", "2.2"),
    ("put 16 × 16, server CPU beside etcd", "put", "16 × 16", "server CPU µs", "0.35"),
    ("put 1 × 1, p50 beside one sync and two messages", "put", "1 × 1, leader", "p50 µs", "2"),
    (SHARED_DISK, "put", "1 × 1, leader", "p50 µs", ""),
    ("get 16 × 16, throughput beside etcd", "get", "16 × 16", "per second", "2"),
];

const SHARED_DISK: &str = "the same, while all nodes sync one disk";

/// The goals as Markdown, with the results of an older version if it was measured, too.
pub fn table(figures: &Figures, bounds: &[Bounds]) -> String {
    let of_rounds = |bound: fn(&Bounds) -> f64| median(&bounds.iter().map(bound).collect::<Vec<_>>());
    let bounds =
        Bounds { alone: of_rounds(|round| round.alone), shared_disk: of_rounds(|round| round.shared_disk) };
    let mut page = format!("\n{bounds}\n\n");
    page += "| | before | now | goal |\n|---|---:|---:|---:|\n";
    for (about, load, shape, figure, goal) in GOALS {
        let name = (load, shape.to_owned(), figure);
        let of = |subject: Subject| {
            let beside = match shape {
                "1 × 1, leader" if about == SHARED_DISK => Some(bounds.shared_disk),
                "1 × 1, leader" => Some(bounds.alone),
                _ => figures.median(Subject::Etcd, &name),
            };
            let ratio = figures.median(subject, &name).zip(beside).map(|(own, other)| own / other);
            ratio.map_or_else(String::new, readable_ratio)
        };
        let (before, now) = (of(Subject::Baseline), of(Subject::Quorate));
        writeln!(page, "| {about} | {before} | {now} | {goal} |").expect("a String takes everything");
    }
    page
}
