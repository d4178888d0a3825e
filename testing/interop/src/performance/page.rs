//! Fills `template.txt` with the facts, tables and charts of a run.

use super::results::{GAP, Results, Summary, THROUGHPUT, readable};
use super::{chart, verdict};

pub const PATH: &str = "docs/reference/performance.md";
/// The sections, with the metric of their chart if they have one.
const SECTIONS: [(&str, Option<&str>); 6] = [
    ("etcd", Some(THROUGHPUT)),
    ("failover", Some(GAP)),
    ("syncing", Some(THROUGHPUT)),
    ("not-syncing", Some(THROUGHPUT)),
    ("etcd-memory", None),
    ("shards", Some(THROUGHPUT)),
];

/// The page and its charts: their paths in the repository, and their texts.
pub fn files(results: &Results) -> Vec<(String, String)> {
    let mut page = include_str!("template.txt").to_owned();
    let mut files = Vec::new();
    let mut fill =
        |name: &str, text: &str| page = page.replace(&format!("{{{{{name}}}}}"), text.trim_end());
    results.facts().iter().for_each(|(name, text)| fill(name, text));
    fill("verdict", &verdict::tables(results));
    fill("failures", &failures(results));
    for (section, metric) in SECTIONS {
        let mut text = table(results, section);
        if let Some(metric) = metric {
            let image = format!("images/performance-{section}.svg");
            text = format!("![Bar chart of the next table: {metric}](../{image})\n\n{text}");
            files.push((format!("docs/{image}"), chart::svg(results, section, metric)));
        }
        fill(&format!("section {section}"), &text);
    }
    files.push((PATH.to_owned(), page));
    files
}

fn failures(results: &Results) -> String {
    if results.failures().is_empty() {
        return "All measurements of this run completed.".to_owned();
    }
    let list: Vec<String> =
        results.failures().iter().map(|failure| format!("- {failure}")).collect();
    format!(
        "These steps did not complete, so their figures come from fewer rounds:\n\n{}",
        list.join("\n")
    )
}

fn table(results: &Results, section: &str) -> String {
    let metrics = results.metrics(section);
    if metrics.is_empty() {
        return "This was not measured.".to_owned();
    }
    let mut table = format!(
        "| load | server | {} |\n|---|---|{}\n",
        metrics.join(" | "),
        "---:|".repeat(metrics.len())
    );
    for load in results.loads(section) {
        for (at, server) in results.servers(section).into_iter().enumerate() {
            let cells: Vec<_> = metrics
                .iter()
                .map(|metric| cell(results.summary([section, load, server, metric])))
                .collect();
            table += &format!(
                "| {} | {server} | {} |\n",
                if at == 0 { load } else { "" },
                cells.join(" | ")
            );
        }
    }
    table
}

fn cell(summary: Option<Summary>) -> String {
    let Some(Summary { median, min, max }) = summary else { return "not measured".to_owned() };
    let spread = if median > 0.0 { 50.0 * (max - min) / median } else { 0.0 };
    format!("{} ±{spread:.0}%", readable(median))
}

#[cfg(test)]
mod tests {
    use super::{Results, THROUGHPUT, table};

    #[test]
    fn a_table_has_medians_with_their_spread_and_shows_gaps() {
        let mut results = Results::default();
        for (load, server, value) in
            [("a", "x", 900.0), ("a", "x", 1100.0), ("a", "x", 1000.0), ("b", "y", 5.0)]
        {
            results.add(["etcd", load, server, THROUGHPUT], value);
        }
        let rows = "| a | x | 1,000 ±10% |\n|  | y | not measured |\n| b | x | not measured |\n|  | y | 5.0 ±0% |\n";
        assert_eq!(
            table(&results, "etcd"),
            format!("| load | server | {THROUGHPUT} |\n|---|---|---:|\n{rows}")
        );
    }
}
