//! The results of a run: every value of every round, and facts about the machine and the programs.

use serde_json::{Value, from_value, json};
use std::collections::BTreeMap;

pub const QUORATE: &str = "Quorate";

// The metrics. More is better only for the first.
pub const THROUGHPUT: &str = "requests per second";
pub const P50: &str = "p50, ms";
pub const P99: &str = "p99, ms";
pub const CPU: &str = "CPU time per request, µs";
pub const GAP: &str = "time without writes, ms";
pub const PER_ITEM: &str = "bytes per key or member";
pub const RESIDENT: &str = "resident MiB per node";
pub const EMPTY: &str = "MiB without data";

/// What a value was measured for: section, load, server and metric. A section is one table of the
/// page.
pub type Key<'a> = [&'a str; 4];

/// A name in the template, and its text.
pub type Fact = (&'static str, String);

/// All results so far.
#[derive(Debug, Default, PartialEq)]
pub struct Results {
    facts: BTreeMap<String, String>,
    /// In the order of the first measurements, which is the order on the page.
    series: Vec<([String; 4], Vec<f64>)>,
    failures: Vec<String>,
}

/// The values of all rounds for one key.
#[derive(Clone, Copy)]
pub struct Summary {
    pub median: f64,
    pub min: f64,
    pub max: f64,
}

impl Results {
    pub fn new(facts: Vec<Fact>) -> Results {
        let facts = facts.into_iter().map(|(name, text)| (name.to_owned(), text)).collect();
        Results { facts, ..Results::default() }
    }

    pub fn parse(text: &str) -> Option<Results> {
        let mut json: Value = serde_json::from_str(text).ok()?;
        Some(Results {
            facts: from_value(json.get_mut("facts")?.take()).ok()?,
            series: from_value(json.get_mut("series")?.take()).ok()?,
            failures: from_value(json.get_mut("failures")?.take()).ok()?,
        })
    }

    pub fn to_json(&self) -> String {
        json!({"facts": self.facts, "series": self.series, "failures": self.failures}).to_string()
    }

    /// Adds the value of one round. JSON has no infinite numbers, so they count as failures.
    pub fn add(&mut self, key: Key<'_>, value: f64) {
        if !value.is_finite() {
            self.fail(key.join(", "));
        } else if let Some((_, values)) = self.series.iter_mut().find(|(known, _)| *known == key) {
            values.push(value);
        } else {
            self.series.push((key.map(str::to_owned), vec![value]));
        }
    }

    pub fn fail(&mut self, what: String) {
        self.failures.push(what);
    }

    pub fn failures(&self) -> &[String] {
        &self.failures
    }

    pub fn facts(&self) -> &BTreeMap<String, String> {
        &self.facts
    }

    pub fn summary(&self, key: Key<'_>) -> Option<Summary> {
        let (_, values) = self.series.iter().find(|(known, _)| *known == key)?;
        let min = values.iter().copied().reduce(f64::min)?;
        let max = values.iter().copied().reduce(f64::max)?;
        Some(Summary { median: median(values), min, max })
    }

    pub fn loads(&self, section: &str) -> Vec<&str> {
        self.names(section, 1)
    }

    pub fn servers(&self, section: &str) -> Vec<&str> {
        self.names(section, 2)
    }

    pub fn metrics(&self, section: &str) -> Vec<&str> {
        self.names(section, 3)
    }

    fn names(&self, section: &str, position: usize) -> Vec<&str> {
        let mut names = Vec::new();
        for (key, _) in self.series.iter().filter(|(key, _)| key[0] == section) {
            if !names.contains(&key[position].as_str()) {
                names.push(key[position].as_str());
            }
        }
        names
    }
}

/// The median of at least one value.
pub fn median(values: &[f64]) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let middle = sorted.len() / 2;
    if sorted.len() % 2 == 1 { sorted[middle] } else { (sorted[middle - 1] + sorted[middle]) / 2.0 }
}

/// Two or three significant digits, with commas between thousands.
pub fn readable(value: f64) -> String {
    if value < 0.1 {
        return format!("{value:.3}");
    } else if value < 10.0 {
        return format!("{value:.0$}", if value < 1.0 { 2 } else { 1 });
    }
    let unit = 10_f64.powf((value.log10().floor() - 2.0).max(0.0));
    let mut text = format!("{:.0}", (value / unit).round() * unit);
    for at in (1..text.len()).rev().skip(2).step_by(3) {
        text.insert(at, ',');
    }
    text
}

#[cfg(test)]
mod tests {
    use super::{Results, median, readable};

    #[test]
    fn medians() {
        assert_eq!(
            [median(&[3.0]), median(&[9.0, 1.0, 5.0]), median(&[4.0, 1.0, 2.0, 9.0])],
            [3.0, 5.0, 3.0]
        );
    }

    #[test]
    fn numbers_are_rounded() {
        let texts = [0.0314, 0.314, 3.12, 31.4, 314.1, 3141.5, 314_159.0, 1e6].map(readable);
        assert_eq!(texts, ["0.031", "0.31", "3.1", "31", "314", "3,140", "314,000", "1,000,000"]);
    }

    #[test]
    fn saved_results_can_be_read_even_after_a_division_by_zero() {
        let mut results = Results::new(vec![("cores", "2".to_owned())]);
        results.add(["a", "b", "c", "d"], 1.5);
        results.add(["a", "b", "c", "d"], f64::INFINITY);
        assert_eq!(results.failures(), ["a, b, c, d"]);
        assert_eq!(Results::parse(&results.to_json()), Some(results));
    }
}
