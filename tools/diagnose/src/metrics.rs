//! Reads metrics: the text format of Prometheus, OpenMetrics, and the JSON of Prometheus's query
//! API.

use crate::resources::{Labels, is_irrelevant, metric_names};
use serde::Deserialize;
use std::collections::BTreeMap;

/// About 100 MB each.
const SAMPLES_MAX: usize = 4_000_000;
const LABELS_LEN_MAX_BYTES: usize = 100 << 20;
/// About what a map needs for a label, besides its text.
const LABEL_LEN_BYTES: usize = 150;
/// OpenMetrics has seconds, and Prometheus milliseconds. As seconds, this is the year 5138, as
/// milliseconds 1973.
const SECONDS_MAX: f64 = 1e11;

/// Values by their time, in milliseconds since 1970.
pub(crate) type Series = BTreeMap<u64, f64>;

/// The samples of the metrics that show saturation. Others are skipped.
#[derive(Default, Debug)]
pub struct Metrics {
    pub(crate) all: BTreeMap<&'static str, BTreeMap<Labels, Series>>,
    sample_count: usize,
    labels_len_bytes: usize,
}

/// Where and when a page of metrics was read.
#[derive(Clone, Copy, Debug)]
pub struct Scrape<'a> {
    pub instance: &'a str,
    pub unix_ms: u64,
}

/// Why metrics cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum MetricsError {
    #[error("line {0} is not in the text format of Prometheus")]
    Syntax(usize),
    #[error(
        "line {0} has no timestamp: a single page of /metrics does not show when something changed"
    )]
    NoTime(usize),
    #[error("this is no response of Prometheus to a query for a range of time: {0}")]
    Json(#[from] serde_json::Error),
    #[error("there are too many metrics: select fewer machines, or a shorter time")]
    TooMany,
}

#[derive(Deserialize)]
struct QueryResponse {
    data: Matrix,
}

#[derive(Deserialize)]
struct Matrix {
    result: Vec<Row>,
}

#[derive(Deserialize)]
struct Row {
    metric: Labels,
    values: Vec<(f64, String)>,
}

impl Metrics {
    /// Adds the samples of a document. Without a `scrape`, they need timestamps.
    ///
    /// # Errors
    /// [`MetricsError`]. Some of the samples were added.
    pub fn read(&mut self, text: &str, scrape: Option<Scrape<'_>>) -> Result<(), MetricsError> {
        if text.trim_start().starts_with('{') {
            return self.read_matrix(serde_json::from_str::<QueryResponse>(text)?.data);
        }
        for (line, number) in text.lines().map(str::trim).zip(1..) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let (name, rest) =
                line.split_at(line.find(['{', ' ', '\t']).ok_or(MetricsError::Syntax(number))?);
            let Some(name) = known(name) else { continue };
            let (mut labels, value, time) = sample(rest).ok_or(MetricsError::Syntax(number))?;
            let unix_ms =
                time.map(|time| if time < SECONDS_MAX { time * 1e3 } else { time }.round() as u64);
            let unix_ms = unix_ms
                .or(scrape.map(|scrape| scrape.unix_ms))
                .ok_or(MetricsError::NoTime(number))?;
            labels.extend(scrape.map(|scrape| ("instance".to_owned(), scrape.instance.to_owned())));
            self.add(name, labels, [(unix_ms, value)])?;
        }
        Ok(())
    }

    fn read_matrix(&mut self, matrix: Matrix) -> Result<(), MetricsError> {
        for Row { metric: mut labels, values } in matrix.result {
            let Some(name) = labels.remove("__name__").as_deref().and_then(known) else { continue };
            let sample = |(seconds, value): &(f64, String)| {
                Some(((seconds * 1e3).round() as u64, value.parse().ok()?))
            };
            self.add(name, labels, values.iter().filter_map(sample))?;
        }
        Ok(())
    }

    fn add(
        &mut self,
        name: &'static str,
        labels: Labels,
        samples: impl IntoIterator<Item = (u64, f64)>,
    ) -> Result<(), MetricsError> {
        if is_irrelevant(name, &labels) {
            return Ok(());
        }
        let all = self.all.entry(name).or_default();
        if !all.contains_key(&labels) {
            let len_bytes =
                |(name, value): (&String, &String)| name.len() + value.len() + LABEL_LEN_BYTES;
            self.labels_len_bytes += labels.iter().map(len_bytes).sum::<usize>();
            if self.labels_len_bytes > LABELS_LEN_MAX_BYTES {
                return Err(MetricsError::TooMany);
            }
        }
        let series = all.entry(labels).or_default();
        for (unix_ms, value) in samples.into_iter().filter(|(_, value)| value.is_finite()) {
            if self.sample_count >= SAMPLES_MAX {
                return Err(MetricsError::TooMany);
            }
            self.sample_count += usize::from(series.insert(unix_ms, value).is_none());
        }
        Ok(())
    }
}

fn known(name: &str) -> Option<&'static str> {
    metric_names().find(|known| *known == name)
}

/// Reads what follows the name in a line: labels, the value, and perhaps the time.
fn sample(text: &str) -> Option<(Labels, f64, Option<f64>)> {
    let mut labels = Labels::new();
    let mut rest = text.trim_start();
    if let Some(inside) = rest.strip_prefix('{') {
        rest = inside.trim_start();
        while !rest.starts_with('}') {
            let (name, quoted) = rest.split_once('=')?;
            let (value, after) = unquote(quoted.trim_start())?;
            labels.insert(name.trim().to_owned(), value);
            rest = after.trim_start_matches([',', ' ', '\t']);
        }
        rest = &rest[1..];
    }
    // An exemplar can follow.
    let mut numbers = rest.split('#').next()?.split_whitespace().map(str::parse::<f64>);
    Some((labels, numbers.next()?.ok()?, numbers.next().transpose().ok()?))
}

/// The quoted text at the start, and the rest.
fn unquote(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut rest = text.strip_prefix('"')?.chars();
    loop {
        match rest.next()? {
            '"' => return Some((value, rest.as_str())),
            // A line break would break the report.
            '\\' => value.push(rest.next().map(|next| if next == 'n' { ' ' } else { next })?),
            other => value.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Metrics, SAMPLES_MAX, Scrape};

    fn check(text: &str, scrape: Option<Scrape<'_>>, expect: &str) {
        let mut metrics = Metrics::default();
        let found = match metrics.read(text, scrape) {
            Ok(()) => format!("{:?}", metrics.all.values().collect::<Vec<_>>()),
            Err(error) => error.to_string(),
        };
        assert!(found.contains(expect), "{text}: {found}");
    }

    #[test]
    fn all_formats_give_the_same_samples() {
        let expect = r#"[{{"instance": "a:1"}: {1700000000500: 7.0}}]"#;
        let matrix = r#"{"status": "success", "data": {"resultType": "matrix", "result": [
            {"metric": {"__name__": "process_open_fds", "instance": "a:1"}, "values": [[1700000000.5, "7"], [1, "NaN"]]},
            {"metric": {"__name__": "up"}, "values": [[1700000000.5, "1"]]}]}}"#;
        check(matrix, None, expect);
        check(
            "# TYPE up gauge\nup 1\n\nprocess_open_fds{instance=\"a:1\",} 7 1700000000500\r\n",
            None,
            expect,
        );
        check(
            "process_open_fds { instance = \"a:1\" } 7e0 1700000000.5 # {a=\"b\"} 1\n# EOF",
            None,
            expect,
        );
        check(
            "process_open_fds 7",
            Some(Scrape { instance: "a:1", unix_ms: 1_700_000_000_500 }),
            expect,
        );
        check(r#"process_open_fds{a="}# \"\\",b=""} 7 1"#, None, r#"{"a": "}# \"\\", "b": ""}"#);
        check("node_cpu_seconds_total{mode=\"user\"} 7 1", None, "[]");
    }

    #[test]
    fn mistakes_are_named() {
        check("up 1\nprocess_open_fds 7", None, "line 2 has no timestamp");
        for rest in ["", " x", " 7 x", "{", "{a} 7 1", "{a=\"b} 7 1", "{a=\"\\", "{a=b} 7 1", "{}"]
        {
            check(&format!("process_open_fds{rest}"), None, "line 1 is not in the text format");
        }
        check(
            r#"{"data": {"result": [{"metric": {}, "value": [1, "1"]}]}}"#,
            None,
            "range of time",
        );
        let mut full = Metrics { sample_count: SAMPLES_MAX, ..Metrics::default() };
        assert!(
            full.read("process_open_fds 7 1", None)
                .is_err_and(|error| error.to_string().contains("too many"))
        );
    }
}
