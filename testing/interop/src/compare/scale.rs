//! Measures large numbers of watchers, leases and keys, and runs the check that etcd users run on a new cluster.

use super::{Figures, Setup, Subject, bench, finish};
use crate::etcd::{self, Servers, System};
use serde_json::Value;
use std::process::Command;

/// The same for both systems: enough connections to keep a server busy, and few enough that the generator is not the
/// bottleneck.
const CONNECTIONS: &str = "8";
const LEASE_STREAMS: &str = "16";
const PUTS_PER_TXN: usize = 100;
const PAGE_KEYS: &str = "100";
/// By default, etcd limits its data to 2 GiB.
const ETCD_QUOTA: [&str; 2] = ["--quota-backend-bytes", "68719476736"];
const MIB: f64 = (1 << 20) as f64;

/// The sizes and rates of the measurements.
pub struct Options {
    pub watchers: usize,
    /// Writes per second that all watchers receive.
    pub rate: usize,
    pub leases: usize,
    pub keys: usize,
    /// The value for `etcdctl check perf --load`.
    pub load: String,
}

impl Default for Options {
    fn default() -> Self {
        Options { watchers: 1000, rate: 50, leases: 100_000, keys: 10_000_000, load: "l".to_owned() }
    }
}

/// Measures three nodes with many watchers for each write.
pub fn watch(setup: &Setup<'_>, options: &super::Options, figures: &mut Figures) -> Result<(), String> {
    let servers = setup.start()?;
    let (watchers, rate) = (options.scale.watchers.to_string(), options.scale.rate.to_string());
    let shape = ["--connections", CONNECTIONS, "--in-flight", "1", "--watchers", &watchers, "--rate", &rate];
    let report = measured(setup, &servers, "watch", &shape, &options.seconds)?;
    let load = format!("{watchers} watchers, {rate} writes/s");
    let mut add = |name, value: &Value| add(figures, setup.subject, ("watch", load.clone(), name), value);
    add("deliveries per second", &report["per_second"])?;
    add("p50 µs", &report["latency"]["p50_us"])?;
    add("p99 µs", &report["latency"]["p99_us"])?;
    add("slowest µs", &report["latency"]["max_us"])?;
    add("server CPU µs per delivery", &report["server"]["cpu_us_per_op"])
}

/// Measures three nodes that continuously renew leases.
pub fn leases(setup: &Setup<'_>, options: &super::Options, figures: &mut Figures) -> Result<(), String> {
    let servers = setup.start()?;
    let leases = options.scale.leases.to_string();
    let shape = ["--connections", CONNECTIONS, "--in-flight", LEASE_STREAMS, "--leases", &leases];
    let report = measured(setup, &servers, "lease", &shape, &options.seconds)?;
    let load = format!("{leases} leases, {CONNECTIONS} × {LEASE_STREAMS} streams");
    let mut add = |name, value: &Value| add(figures, setup.subject, ("renew", load.clone(), name), value);
    add("renewals per second", &report["per_second"])?;
    add("p50 µs", &report["latency"]["p50_us"])?;
    add("p99 µs", &report["latency"]["p99_us"])?;
    add("server CPU µs per renewal", &report["server"]["cpu_us_per_op"])?;
    add("RSS MiB per node", &rss_mib(&report)?)
}

/// Fills one node, and then measures reads and a restart.
pub fn keys(setup: &Setup<'_>, options: &super::Options, figures: &mut Figures) -> Result<(), String> {
    let arguments: &[&str] = if setup.system == System::Etcd { &ETCD_QUOTA } else { &[] };
    let mut servers = Servers::start_with(setup.system, setup.binaries, setup.dir, 1, arguments)?;
    let keys = options.scale.keys.to_string();
    let load = format!("{keys} keys");
    let mut add = |what, name, value: &Value| add(figures, setup.subject, (what, load.clone(), name), value);
    let batch = PUTS_PER_TXN.to_string();
    let fill = ["--keys", &keys, "--batch", &batch, "--connections", CONNECTIONS, "--in-flight", "1"];
    let pids = servers.pids();
    let long_timeout = ["--timeout", "60s", "--server-pids", &pids];
    let report =
        finish(bench(setup.generator, &servers.endpoints(), "fill", &[&fill[..], &long_timeout].concat())?)?;
    complain(setup, "fill", &report);
    add("load", "s", &report["elapsed_s"])?;
    let per_txn = report["server"]["cpu_us_per_op"].as_f64().ok_or("the report has no CPU time")?;
    add("load", "server CPU µs per key", &Value::from(per_txn / PUTS_PER_TXN as f64))?;
    add("load", "RSS MiB", &rss_mib(&report)?)?;
    add(
        "restart",
        "s until a read is answered",
        &Value::from(servers.restart(setup.generator)?.as_secs_f64()),
    )?;
    let one = ["--connections", "1", "--in-flight", "1", "--keys", &keys, "--no-preload", "--timeout", "60s"];
    let report = measured(setup, &servers, "count", &one, &options.seconds)?;
    add("count all", "p50 µs", &report["latency"]["p50_us"])?;
    add("count all", "p99 µs", &report["latency"]["p99_us"])?;
    let page = ["--limit", PAGE_KEYS, "--distribution", "uniform"];
    let report = measured(setup, &servers, "page", &[&one[..], &page].concat(), &options.seconds)?;
    add("100 keys from any on", "p50 µs", &report["latency"]["p50_us"])?;
    add("100 keys from any on", "p99 µs", &report["latency"]["p99_us"])?;
    add("after the restart", "RSS MiB", &rss_mib(&report)?)
}

/// Runs `etcdctl check perf` with three nodes.
pub fn check_perf(setup: &Setup<'_>, options: &super::Options) -> Result<String, String> {
    let servers = setup.start()?;
    let etcdctl = etcd::client(&setup.binaries.etcd)?;
    let load = &options.scale.load;
    let output = Command::new(&etcdctl)
        .args(["check", "perf", "--load", load, "--endpoints", &servers.endpoints()])
        .output()
        .map_err(|source| format!("cannot run {}: {source}", etcdctl.display()))?;
    let said =
        String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    Ok(format!("{:?}, `etcdctl check perf --load={load}`:\n\n```\n{}```\n\n", setup.subject, verdict(&said)))
}

/// The output without the progress bar, which is redrawn on one line and may end without a line break.
fn verdict(said: &str) -> String {
    let without_bar = |line: &str| {
        let line = line.rsplit('\r').next().unwrap_or_default();
        let start = if line.contains('%') { line.find("PASS").or(line.find("FAIL"))? } else { 0 };
        let line = line[start..].trim_end();
        (!line.is_empty()).then(|| format!("{line}\n"))
    };
    said.lines().filter_map(without_bar).collect()
}

/// Runs a load for the usual time, and measures the resources of the servers.
fn measured(
    setup: &Setup<'_>,
    servers: &Servers,
    workload: &str,
    arguments: &[&str],
    seconds: &str,
) -> Result<Value, String> {
    let pids = servers.pids();
    let rest = ["--duration", seconds, "--server-pids", &pids];
    let report =
        finish(bench(setup.generator, &servers.endpoints(), workload, &[arguments, &rest].concat())?)?;
    complain(setup, workload, &report);
    Ok(report)
}

fn complain(setup: &Setup<'_>, workload: &str, report: &Value) {
    if report["errors"] != serde_json::json!({}) {
        eprintln!("{:?}, {workload}: errors {}", setup.subject, report["errors"]);
    }
}

fn add(figures: &mut Figures, subject: Subject, name: super::Name, value: &Value) -> Result<(), String> {
    let value = value.as_f64().ok_or_else(|| format!("the report has no {} of {}", name.2, name.0))?;
    figures.add(subject, name, value);
    Ok(())
}

/// The mean over the nodes.
fn rss_mib(report: &Value) -> Result<Value, String> {
    let rss = report["server"]["rss_bytes"].as_array().ok_or("the report has no memory")?;
    let bytes: f64 = rss.iter().filter_map(Value::as_f64).sum();
    Ok(Value::from(bytes / rss.len().max(1) as f64 / MIB))
}

#[cfg(test)]
mod tests {
    use super::{rss_mib, verdict};

    #[test]
    fn a_verdict_has_no_progress_bar() {
        let check = |said: &str| assert_eq!(verdict(said), "PASS: Throughput is 150 writes/s\nFAIL\n");
        check(" 0 / 60 B 0.00%\r 60 / 60 B 100.00% 1m0s\nPASS: Throughput is 150 writes/s\nFAIL\n");
        check(" 0 / 60 B 0.00%\r 60 / 60 B 100.00% 1m0sPASS: Throughput is 150 writes/s\nFAIL\n");
    }

    #[test]
    fn memory_is_that_of_a_node() {
        let report = serde_json::json!({"server": {"rss_bytes": [1_048_576, 3_145_728]}});
        assert_eq!(rss_mib(&report).expect("has memory"), 2.0);
        assert!(rss_mib(&serde_json::json!({})).is_err());
    }
}
