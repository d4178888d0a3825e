//! Reads the text format of Prometheus, as nodes write it.

/// The metrics of a node.
#[derive(Debug)]
pub(super) struct Metrics(String);

impl Metrics {
    pub(super) fn new(text: String) -> Self {
        Metrics(text)
    }

    /// The labels and values of a metric.
    pub(super) fn samples<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a str, f64)> {
        self.0.lines().filter_map(move |line| {
            let rest = line.strip_prefix(name)?;
            let (labels, value) = rest.rsplit_once(' ')?;
            let is_this = labels.is_empty() || labels.starts_with('{');
            is_this.then(|| Some((labels, value.parse().ok()?)))?
        })
    }

    /// The sum of all samples with this part in their labels; `None` if there are none.
    pub(super) fn sum(&self, name: &str, label: &str) -> Option<f64> {
        let values = self.samples(name).filter(|(labels, _)| labels.contains(label)).map(|(_, value)| value);
        values.reduce(|sum, value| sum + value)
    }

    /// The value of a label.
    pub(super) fn label<'a>(labels: &'a str, name: &str) -> Option<&'a str> {
        labels.split_once(&format!("{name}=\""))?.1.split('"').next()
    }

    /// An upper bound for 99 % of the observations, if there are enough. It is infinite if the histogram has none.
    pub(super) fn percentile_99(&self, histogram: &str) -> Option<f64> {
        const COUNT_MIN: f64 = 100.0;
        let count = self.sum(&format!("{histogram}_count"), "").filter(|count| *count >= COUNT_MIN)?;
        let buckets = format!("{histogram}_bucket");
        let mut buckets = self.samples(&buckets);
        let (labels, _) = buckets.find(|(_, upto)| *upto >= count * 0.99)?;
        Metrics::label(labels, "le")?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::Metrics;

    #[test]
    fn samples_are_found_by_name() {
        let text = "# HELP a A.\na 1\na_b{x=\"1\"} 2\na_b{x=\"2\"} 3\na_b_c 9\n";
        let metrics = Metrics::new(text.to_owned());
        assert_eq!((metrics.sum("a", ""), metrics.sum("a_b", "")), (Some(1.0), Some(5.0)));
        assert_eq!((metrics.sum("a_b", "x=\"2\""), metrics.sum("b", "")), (Some(3.0), None));
        assert_eq!(
            metrics.samples("a_b").next().and_then(|(labels, _)| Metrics::label(labels, "x")),
            Some("1")
        );
    }

    #[test]
    fn a_percentile_needs_some_observations() {
        let bound = |counts: [u64; 3]| {
            let [short, long, all] = counts;
            let buckets = format!("d_bucket{{le=\"0.01\"}} {short}\nd_bucket{{le=\"0.02\"}} {long}\n");
            Metrics::new(format!("{buckets}d_bucket{{le=\"+Inf\"}} {all}\nd_count {all}\n"))
                .percentile_99("d")
        };
        assert_eq!(bound([990, 1000, 1000]), Some(0.01));
        assert_eq!(bound([980, 1000, 1000]), Some(0.02));
        assert_eq!(bound([0, 0, 1000]), Some(f64::INFINITY));
        assert_eq!(bound([9, 9, 9]), None);
    }
}
