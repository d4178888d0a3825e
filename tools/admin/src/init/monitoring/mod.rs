//! Files for Prometheus and Grafana: what to read, when to raise an alarm, and a dashboard.
//!
//! They are generated from the list of metrics, so the dashboard shows every metric, and no alert uses one that does
//! not exist.

mod alerts;
mod dashboard;

pub(crate) use alerts::alerts;
pub(crate) use dashboard::dashboard;
use quorate_serve::relay_metrics;

/// The job in the configuration of Prometheus. Alerts select by it what other programs have, too.
const JOB: &str = "quorate";

/// A metric of nodes, relays or consumers.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Family {
    name: String,
    kind: String,
    help: String,
}

/// All metrics, in the order in which nodes and relays serve them.
fn families() -> Vec<Family> {
    let text = [
        quorate_management::METRICS,
        &relay_metrics::initial_text(),
        &relay_metrics::initial_consumer_text(),
    ]
    .concat();
    let helps = text.lines().filter_map(|line| line.strip_prefix("# HELP ")?.split_once(' '));
    let kinds = text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' '));
    let family = |((name, help), (_, kind)): ((&str, &str), (&str, &str))| Family {
        name: name.to_owned(),
        kind: kind.to_owned(),
        help: help.to_owned(),
    };
    helps.zip(kinds).map(family).collect()
}

/// The configuration of Prometheus for nodes with these addresses for metrics.
pub(crate) fn scraping(addresses: &[String]) -> String {
    let targets = addresses.iter().map(|address| format!("          - \"{address}\"\n")).collect::<String>();
    format!(
        "# Prometheus: prometheus --config.file prometheus.yml
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files:
  - quorate-alerts.yml
scrape_configs:
  - job_name: {JOB}    # alerts use this name
    static_configs:
      - targets:
{targets}  # - job_name: relay    # `quorate relay --listen-metrics` or `quorate consume --listen-metrics`
  #   static_configs:
  #     - targets: [HOST:PORT]
"
    )
}
