//! Metrics in the text format of Prometheus.

use crate::response::{Response, response};
use http::StatusCode;
use quorate_types::Counted;
use std::fmt::{Display, Write};
use std::time::Duration;

const KIND: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Metrics with all their samples. Each metric starts with [`MetricsText::family`], and its samples
/// follow.
#[derive(Default)]
pub struct MetricsText(String);

/// The names and values of labels.
type Labels<'a> = &'a [(&'a str, &'a str)];

impl MetricsText {
    /// Starts a metric of the type `counter`, `gauge` or `histogram`.
    pub fn family(&mut self, name: &str, kind: &str, help: &str) {
        self.line(format_args!("# HELP {name} {help}"));
        self.line(format_args!("# TYPE {name} {kind}"));
    }

    pub fn sample(&mut self, name: &str, labels: Labels<'_>, value: impl Display) {
        self.0.push_str(name);
        for (number, (label, value)) in labels.iter().enumerate() {
            let value = value.replace('\\', r"\\").replace('"', r#"\""#).replace('\n', r"\n");
            self.0.push(if number == 0 { '{' } else { ',' });
            write!(self.0, "{label}=\"{value}\"").expect("a string takes everything");
        }
        let end = if labels.is_empty() { "" } else { "}" };
        self.line(format_args!("{end} {value}"));
    }

    /// A gauge with a single value.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, "gauge", help);
        self.sample(name, &[], value);
    }

    /// A counter with a single value.
    pub fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, "counter", help);
        self.sample(name, &[], value);
    }

    /// The samples of a histogram in seconds.
    pub fn histogram(&mut self, name: &str, labels: Labels<'_>, counted: &Counted) {
        let mut bucket = |bound: &str, count| {
            self.sample(&format!("{name}_bucket"), &[labels, &[("le", bound)]].concat(), count);
        };
        for (bound, count) in &counted.upto {
            bucket(&seconds(*bound).to_string(), *count);
        }
        bucket("+Inf", counted.count);
        self.sample(&format!("{name}_sum"), labels, seconds(counted.sum));
        self.sample(&format!("{name}_count"), labels, counted.count);
    }

    #[must_use]
    pub fn into_text(self) -> String {
        self.0
    }

    #[must_use]
    pub fn into_response(self) -> Response {
        response(StatusCode::OK, KIND, self.0)
    }

    fn line(&mut self, text: std::fmt::Arguments<'_>) {
        writeln!(self.0, "{text}").expect("a string takes everything");
    }
}

fn seconds(duration: Duration) -> f64 {
    duration.as_nanos() as f64 / 1e9
}

#[cfg(test)]
mod tests {
    use super::MetricsText;
    use quorate_types::Counted;
    use std::time::Duration;

    #[test]
    fn text_format() {
        let mut text = MetricsText::default();
        text.gauge("a", "What.", 1);
        text.sample("b", &[("c", "d"), ("e", "\\\"\n")], 2);
        assert_eq!(text.0, "# HELP a What.\n# TYPE a gauge\na 1\nb{c=\"d\",e=\"\\\\\\\"\\n\"} 2\n");
    }

    #[test]
    fn histograms_are_in_seconds() {
        let ms = Duration::from_millis;
        let counted = Counted { upto: vec![(ms(1), 2), (ms(8192), 3)], count: 4, sum: ms(20_500) };
        let mut text = MetricsText::default();
        text.histogram("h", &[], &counted);
        let expect = "h_bucket{le=\"0.001\"} 2\nh_bucket{le=\"8.192\"} 3\nh_bucket{le=\"+Inf\"} 4\nh_sum 20.5\nh_count 4\n";
        assert_eq!(text.0, expect);
        let mut text = MetricsText::default();
        text.histogram(
            "h",
            &[("To", "a")],
            &Counted { upto: vec![(ms(1), 0)], count: 0, sum: ms(0) },
        );
        let expect = "h_bucket{To=\"a\",le=\"0.001\"} 0\nh_bucket{To=\"a\",le=\"+Inf\"} 0\nh_sum{To=\"a\"} 0\nh_count{To=\"a\"} 0\n";
        assert_eq!(text.0, expect);
    }
}
