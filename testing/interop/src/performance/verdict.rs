//! The tables of where Quorate wins and where it loses.

use super::results::{CPU, GAP, P99, PER_ITEM, QUORATE, Results, Summary, THROUGHPUT, readable};

/// Medians that differ by a smaller factor count as equal.
const CLEAR_FACTOR: f64 = 1.1;
const SYNCING: &str = "Valkey and Redis, syncing";
const NOT_SYNCING: &str = "Valkey and Redis, not syncing";
/// The peers, what is compared, and its section and metric.
const ROWS: [[&str; 4]; 11] = [
    ["etcd", "throughput", "etcd", THROUGHPUT],
    ["", "p99 latency", "etcd", P99],
    ["", "CPU time", "etcd", CPU],
    ["", "failover", "failover", GAP],
    ["", "memory", "etcd-memory", PER_ITEM],
    [SYNCING, "throughput", "syncing", THROUGHPUT],
    ["", "p99 latency", "syncing", P99],
    ["", "CPU time", "syncing", CPU],
    [NOT_SYNCING, "throughput", "not-syncing", THROUGHPUT],
    ["", "p99 latency", "not-syncing", P99],
    ["", "CPU time", "not-syncing", CPU],
];

/// How Quorate compares with the best other server.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Outcome {
    Wins,
    Unclear,
    Loses,
}

/// One table for each kind of peers, in Markdown. Two columns fit on a phone.
pub fn tables(results: &Results) -> String {
    let mut tables = String::new();
    for [peers, title, section, metric] in ROWS {
        if !peers.is_empty() {
            tables += &format!("\n| measure | Quorate compared with {peers} |\n|---|---|\n");
        }
        let all = compare_loads(results, section, metric);
        let line = |(wanted, label)| {
            let own = all.iter().filter(|(_, outcome, _)| *outcome == wanted);
            let own: Vec<(&str, f64)> = own.map(|(load, _, factor)| (*load, *factor)).collect();
            let loads = cell(
                &own,
                [P99, CPU].contains(&metric).then_some(all.len()),
                wanted != Outcome::Unclear,
            );
            (!own.is_empty()).then(|| format!("**{label}:** {loads}"))
        };
        let labels = [
            (Outcome::Wins, "wins"),
            (Outcome::Unclear, "no clear difference"),
            (Outcome::Loses, "loses"),
        ];
        let lines: Vec<String> = labels.into_iter().filter_map(line).collect();
        tables += &format!("| {title} | {} |\n", lines.join("<br>"));
    }
    tables.trim_start().to_owned()
}

/// Each measured load of a section, with its outcome and factor.
fn compare_loads<'a>(
    results: &'a Results,
    section: &str,
    metric: &str,
) -> Vec<(&'a str, Outcome, f64)> {
    let compared = |load| {
        compare(results, section, load, metric).map(|(outcome, factor)| (load, outcome, factor))
    };
    results.loads(section).into_iter().filter_map(compared).collect()
}

/// Names the loads, or only counts them if there is a `total`.
fn cell(loads: &[(&str, f64)], total: Option<usize>, has_factors: bool) -> String {
    let Some(most) = loads.iter().map(|(_, factor)| *factor).reduce(f64::max) else {
        return String::new();
    };
    let factor = |prefix, factor| {
        if has_factors { format!(" ({prefix}{}×)", readable(factor)) } else { String::new() }
    };
    if let Some(total) = total {
        return format!("{} of {total} loads{}", loads.len(), factor("up to ", most));
    }
    loads
        .iter()
        .map(|(load, ratio)| format!("{load}{}", factor("", *ratio)))
        .collect::<Vec<_>>()
        .join("; ")
}

/// Compares Quorate with the best other server. The factor is the larger median divided by the
/// smaller one.
pub fn compare(
    results: &Results,
    section: &str,
    load: &str,
    metric: &str,
) -> Option<(Outcome, f64)> {
    let summary = |server| results.summary([section, load, server, metric]);
    let is_better = |a: Summary, b: Summary| (a.median > b.median) == (metric == THROUGHPUT);
    let peers = results
        .servers(section)
        .into_iter()
        .filter(|server| *server != QUORATE)
        .filter_map(summary);
    let own = summary(QUORATE)?;
    let peer = peers.reduce(|a, b| if is_better(a, b) { a } else { b })?;
    let factor = own.median.max(peer.median) / own.median.min(peer.median);
    let overlaps = own.min <= peer.max && peer.min <= own.max;
    let outcome = match (overlaps || factor < CLEAR_FACTOR, is_better(own, peer)) {
        (true, _) => Outcome::Unclear,
        (false, true) => Outcome::Wins,
        (false, false) => Outcome::Loses,
    };
    // A short load may use less CPU time than the system can count.
    factor.is_finite().then_some((outcome, factor))
}

#[cfg(test)]
mod tests {
    use super::Outcome::{Loses, Unclear, Wins};
    use super::{CPU, Outcome, QUORATE, Results, THROUGHPUT, compare};

    fn check(metric: &str, values: [&[f64]; 3], expect: Option<(Outcome, f64)>) {
        let mut results = Results::default();
        for (server, values) in [QUORATE, "a", "b"].into_iter().zip(values) {
            values
                .iter()
                .for_each(|value| results.add(["section", "load", server, metric], *value));
        }
        assert_eq!(compare(&results, "section", "load", metric), expect);
    }

    #[test]
    fn the_best_peer_counts() {
        check(THROUGHPUT, [&[8.0], &[2.0], &[4.0]], Some((Wins, 2.0)));
        check(THROUGHPUT, [&[4.0], &[8.0], &[1.0]], Some((Loses, 2.0)));
        check(CPU, [&[4.0], &[8.0], &[1.0]], Some((Loses, 4.0)));
        check(CPU, [&[1.0], &[8.0], &[2.0]], Some((Wins, 2.0)));
    }

    #[test]
    fn noise_and_missing_values_are_no_win() {
        check(THROUGHPUT, [&[3.0, 8.0, 9.0], &[4.0], &[]], Some((Unclear, 2.0)));
        check(THROUGHPUT, [&[17.0], &[16.0], &[]], Some((Unclear, 1.0625)));
        check(THROUGHPUT, [&[8.0], &[], &[]], None);
        check(CPU, [&[8.0], &[0.0], &[]], None);
    }
}
