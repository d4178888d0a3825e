//! Files for Prometheus and Grafana: what to read, when to raise an alarm, and a dashboard.
//!
//! Tests check that they use only metrics that exist.

mod alerts;
mod dashboard;

pub(crate) use alerts::alerts;
pub(crate) use dashboard::dashboard;

/// The job in the configuration of Prometheus. Alerts select by it what other programs have, too.
const JOB: &str = "quorate";

/// All metrics of nodes, relays and consumers.
#[cfg(test)]
fn metric_names() -> Vec<String> {
    use quorate_serve::relay_metrics::{initial_consumer_text, initial_text};
    let text = [quorate_management::METRICS, &initial_text(), &initial_consumer_text()].concat();
    text.lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next())
        .map(str::to_owned)
        .collect()
}

/// The configuration of Prometheus for nodes with these addresses for metrics.
pub(crate) fn scraping(addresses: &[String]) -> String {
    let targets =
        addresses.iter().map(|address| format!("          - \"{address}\"\n")).collect::<String>();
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
{targets}  # - job_name: relay    # `quorate service relay --listen-metrics` or `quorate service consume --listen-metrics`
  #   static_configs:
  #     - targets: [HOST:PORT]
"
    )
}
