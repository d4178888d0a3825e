//! The result: a table, the verdict and the chart.

use super::{REGIONS, Schedule, chart};
use crate::levels::keyspaces::KEYSPACES;
use crate::levels::observations::{Excerpt, Request};
use crate::levels::verdict::Checked;
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use serde_json::{Value, json};
use std::path::Path;
use std::time::Duration;

/// Whether the region that is cut off can read and write, for each keyspace. The others can do
/// both.
const EXPECTED: [[bool; 2]; KEYSPACES.len()] =
    [[false, false], [true, false], [true, true], [true, true]];
/// After the partition begins, requests that were already in flight may still succeed.
const SETTLING: Duration = Duration::from_secs(1);
const UNEXPECTED: &str = "The table differs from what the levels allow. Requests can time out if this machine is \
                          overloaded:\nrun the demo again with a larger --latency or a longer --partition.\n";

pub(super) struct Summary {
    pub(super) requests: Vec<Request>,
    pub(super) schedule: Schedule,
    /// For each keyspace.
    pub(super) checked: Vec<Checked>,
}

impl Summary {
    /// Prints the result and writes the chart.
    ///
    /// # Errors
    /// If a guarantee was violated, or the chart cannot be written.
    pub(super) fn report(&self, is_json: bool, chart: &Path) -> Result<(), Failure> {
        let svg = chart::draw(&self.requests, &self.schedule);
        std::fs::write(chart, svg)
            .map_err(|source| Failure::File { path: chart.to_owned(), source })?;
        if is_json {
            print_json(&self.json(chart))?;
        } else {
            let lesson = if self.is_as_expected() { self.lesson() } else { UNEXPECTED.to_owned() };
            println!("\n{}\n{}\n{lesson}", self.table(), self.verdict());
            println!("{} shows how stale the reads were.", chart.display());
        }
        if self.checked.iter().any(Checked::is_violated) {
            return Err(Failure::new("a keyspace violated its guarantee: this is a bug"));
        }
        if !self.checked.iter().all(Checked::holds) {
            return Err(Failure::new(
                "the check took too long, so the result is unknown: run the demo again",
            ));
        }
        Ok(())
    }

    fn connected(&self, keyspace: usize) -> Excerpt<'_> {
        Excerpt::new(
            &self.requests,
            keyspace,
            Duration::ZERO,
            Duration::from_secs(self.schedule.cut),
        )
    }

    fn partitioned(&self, keyspace: usize) -> Excerpt<'_> {
        let from = Duration::from_secs(self.schedule.cut) + SETTLING;
        Excerpt::new(&self.requests, keyspace, from, Duration::from_secs(self.schedule.reconnected))
    }

    /// The regions whose clients could read or write while one region was cut off.
    fn served(&self, keyspace: usize, is_write: bool) -> Vec<&'static str> {
        let excerpt = self.partitioned(keyspace);
        let was_possible = |(region, name): (usize, &&'static str)| {
            excerpt.was_possible(region, is_write).then_some(*name)
        };
        REGIONS.iter().enumerate().filter_map(was_possible).collect()
    }

    /// Whether clients could read and write where the levels guarantee it.
    fn is_as_expected(&self) -> bool {
        let regions = |is_possible_there: bool| {
            let is_possible = |at: &usize| is_possible_there || *at != self.schedule.region;
            (0..REGIONS.len()).filter(is_possible).map(|at| REGIONS[at]).collect::<Vec<_>>()
        };
        let mut all = EXPECTED.iter().enumerate();
        all.all(|(number, [read, write])| {
            self.served(number, false) == regions(*read)
                && self.served(number, true) == regions(*write)
        })
    }

    fn table(&self) -> String {
        let cut = REGIONS[self.schedule.region];
        let mut text = format!(
            "{:<9}{:<19}while {cut} was cut off\n{:<9}{:>7}{:>8}    {:<12}{:<12}{}\n",
            "", "while connected", "", "read", "write", "could read", "could write", "stalest read"
        );
        for (number, keyspace) in KEYSPACES.iter().enumerate() {
            let connected = self.connected(number);
            text += &format!(
                "{:<9}{:>7}{:>8}    {:<12}{:<12}{}\n",
                keyspace.name,
                milliseconds(connected.median(false)),
                milliseconds(connected.median(true)),
                self.served(number, false).join(" "),
                self.served(number, true).join(" "),
                age(self.partitioned(number).max_staleness()),
            );
        }
        text
    }

    fn verdict(&self) -> String {
        let mut text =
            "What the clients saw, checked as `quorate analyze history` does:\n".to_owned();
        for (keyspace, checked) in KEYSPACES.iter().zip(&self.checked) {
            let guarantee = keyspace
                .guarantee
                .map_or("every visit counts once", quorate_check::level::Level::name);
            text += &format!(
                "  {:<9}{guarantee:<25}{:<10}{} requests\n",
                keyspace.name, checked.verdict_kind, checked.operations
            );
        }
        let losses = KEYSPACES.iter().zip(&self.checked);
        let losses =
            losses.filter_map(|(keyspace, checked)| Some((keyspace.name, checked.loss.as_ref()?)));
        let mut is_complete = true;
        for (name, loss) in losses {
            is_complete = false;
            text += &format!("  {name}: {loss}\n");
        }
        if is_complete {
            text +=
                "All six nodes have the same data again, and no acknowledged write is missing.\n";
        }
        text
    }

    /// What the timeline shows, in words.
    fn lesson(&self) -> String {
        let cut = REGIONS[self.schedule.region];
        format!(
            "This is the CAP theorem: in a partition, data is consistent or available.\n  \
             balance          consistent: {cut} refuses requests, so no money is spent twice.\n  \
             catalog          in between: {cut} shows old data and refuses changes.\n  \
             cart and visits  available: {cut} accepts everything, and changes merge later.\n"
        )
    }

    fn json(&self, chart: &Path) -> Value {
        let ms = |time: Option<Duration>| time.map(|time| time.as_secs_f64() * 1e3);
        let keyspaces =
            KEYSPACES.iter().zip(&self.checked).enumerate().map(|(number, (keyspace, checked))| {
                let connected = self.connected(number);
                json!({
                    "keyspace": keyspace.name,
                    "level": keyspace.level,
                    "read_p50_ms": ms(connected.median(false)),
                    "write_p50_ms": ms(connected.median(true)),
                    "could_read": self.served(number, false),
                    "could_write": self.served(number, true),
                    "max_staleness_ms": ms(Some(self.partitioned(number).max_staleness())),
                    "requests": checked.operations,
                    "verdict": checked.verdict_kind.to_string(),
                    "loss": checked.loss,
                })
            });
        json!({
            "cut_off": REGIONS[self.schedule.region],
            "keyspaces": keyspaces.collect::<Vec<_>>(),
            "chart": chart.display().to_string(),
            "as_expected": self.is_as_expected(),
        })
    }
}

fn milliseconds(time: Option<Duration>) -> String {
    match time.map(|time| time.as_secs_f64() * 1e3) {
        None => "-".to_owned(),
        Some(ms) if ms < 10.0 => format!("{ms:.1} ms"),
        Some(ms) => format!("{ms:.0} ms"),
    }
}

fn age(staleness: Duration) -> String {
    if staleness.is_zero() {
        "up to date".to_owned()
    } else {
        format!("{:.1} s", staleness.as_secs_f64())
    }
}
