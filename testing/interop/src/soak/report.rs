//! The measurements of a long run, its verdict, and the files that show both.

use super::chart;
use super::growth::{Trend, trend};
use super::sample::{METRICS, Sample};
use quorate_page::{PageFile, escape_html};
use std::fs;
use std::path::Path;

/// All nodes of a run, with what happens to them.
pub const NODES: [(&str, &str); 4] =
    [("n1", "never restarted"), ("n2", "restarted"), ("n3", "removed"), ("n4", "added")];
const STYLE: &str = "main { max-width: 960px; margin: auto; padding: 24px; } svg { margin: 16px 0; }
pre { padding: 12px; } h2 { font-size: 16px; } li { color: var(--bad); }\n";

#[derive(Default)]
pub struct Report {
    pub samples: Vec<Sample>,
    /// The start of each round of faults in seconds, with its label.
    pub events: Vec<(f64, &'static str)>,
    /// The checks that have failed so far, except for growth.
    pub failures: Vec<String>,
}

impl Report {
    /// All failed checks.
    pub fn verdict(&self) -> Vec<String> {
        let growing = self.trends().filter(|(_, trend)| matches!(trend, Trend::Growing(_)));
        self.failures
            .iter()
            .cloned()
            .chain(growing.map(|(series, _)| format!("{series} keeps growing")))
            .collect()
    }

    /// One line for each series that is long enough to be judged.
    pub fn trend_table(&self) -> String {
        let line = |(series, trend)| match trend {
            Trend::TooShort => String::new(),
            Trend::Steady(medians) => format!("{series:<34} steady   {medians:>6.0?}\n"),
            Trend::Growing(medians) => format!("{series:<34} GROWING  {medians:>6.0?}\n"),
        };
        self.trends().map(line).collect::<String>()
            + "A node that ran for less than 15 minutes is not judged.\n"
    }

    /// Writes the page, the chart and the samples. `loads` is a table of the requests.
    pub fn write(&self, dir: &Path, title: &str, loads: &str) -> Result<(), String> {
        let length_s = self.samples.last().map_or(1.0, |sample| sample.at_s);
        let events: Vec<_> = self.events.iter().copied().filter(|(at_s, _)| *at_s <= length_s).collect();
        let svg = chart::svg(&self.samples, &NODES, &events, length_s);
        let failures: Vec<_> =
            self.verdict().iter().map(|line| format!("<li>{}</li>", escape_html(line))).collect();
        let body = format!(
            "<main><h1>{}</h1><ul>{}</ul>\n{svg}<h2>Medians of four windows after the warm-up</h2>\
             <pre class=\"card\">{}</pre><h2>Loads</h2><pre class=\"card\">{}</pre></main>\n",
            escape_html(title),
            failures.concat(),
            escape_html(&self.trend_table()),
            escape_html(loads)
        );
        let page = PageFile { title, style: STYLE, body: &body, program: "" }.html(&());
        for (name, content) in [("soak.html", page), ("soak.svg", svg), ("samples.csv", self.csv())] {
            fs::write(dir.join(name), content).map_err(|source| format!("cannot write {name}: {source}"))?;
        }
        Ok(())
    }

    fn trends(&self) -> impl Iterator<Item = (String, Trend)> {
        METRICS.iter().enumerate().flat_map(move |(at, metric)| {
            NODES.map(|(node, _)| {
                let samples = self.samples.iter().filter(|sample| sample.node == node);
                let series: Vec<_> = samples.map(|sample| (sample.at_s, sample.values[at])).collect();
                (format!("{node}: {}", metric.title), trend(&series, metric.tolerance))
            })
        })
    }

    fn csv(&self) -> String {
        let header =
            format!("seconds,node,{},disk_bound_mib\n", METRICS.map(|metric| metric.column).join(","));
        let row = |Sample { at_s, node, values, disk_bound_mib }: &Sample| {
            format!(
                "{at_s:.0},{node},{},{disk_bound_mib:.0}\n",
                values.map(|value| format!("{value:.1}")).join(",")
            )
        };
        [header].into_iter().chain(self.samples.iter().map(row)).collect()
    }
}
