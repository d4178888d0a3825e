//! Measures etcd and Quorate with the same etcd requests: speed, failover and memory.

use super::results::{CPU, EMPTY, GAP, P50, P99, PER_ITEM, QUORATE, RESIDENT, THROUGHPUT};
use super::session::{MIB, Session, cpu_us, limited, resident_bytes};
use crate::etcd::{Servers, System};
use crate::process::output;
use serde_json::{Value, json};
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

pub const ETCD: &str = "etcd";
pub const MANY_PUTS: &str = "put, 256 in flight, `etcd-client`";
pub const DEFAULT_TIMEOUTS: &str = "default timeouts";
pub const EQUAL_TIMEOUTS: &str = "equal timeouts";

const VALUE_BYTES: &str = "256";
/// The name, the request, and the number of connections, which is also the number of requests in
/// flight on each.
const CLIENT_LOADS: [(&str, &str, &str); 4] = [
    ("put, 1 in flight, `etcd-client`", "put", "1"),
    (MANY_PUTS, "put", "16"),
    ("get, 1 in flight, `etcd-client`", "get", "1"),
    ("get, 256 in flight, `etcd-client`", "get", "16"),
];
const KILL_AFTER: Duration = Duration::from_millis(700);

/// Measures one round.
///
/// # Errors
/// As [`Session::step`].
pub fn measure(session: &mut Session<'_>) -> Result<(), String> {
    for (system, name) in session.in_turn([(System::Quorate, QUORATE), (System::Etcd, ETCD)]) {
        session.step(&format!("etcd requests, {name}"), |session| speed(session, system, name))?;
        for load in [DEFAULT_TIMEOUTS, EQUAL_TIMEOUTS] {
            session.step(&format!("failover with {load}, {name}"), |session| {
                failover(session, system, name, load)
            })?;
        }
        session.step(&format!("memory for etcd keys, {name}"), |session| {
            memory(session, system, name)
        })?;
    }
    Ok(())
}

fn speed(session: &mut Session<'_>, system: System, name: &str) -> Result<(), String> {
    let programs = session.programs;
    let scale = session.scale;
    let servers = Servers::start(system, &programs.binaries, session.data, 3)?;
    let all = servers.endpoints();
    let pids = servers.pids();
    let keys = scale.etcd_keys().to_string();
    let duration_ms = scale.etcd_load_ms.to_string();
    fill(session, &servers, scale.etcd_keys())?;
    for (load, request, count) in CLIENT_LOADS {
        // A request takes a longer path through a follower, so a single connection must not use a
        // random server.
        let endpoints = if count == "1" {
            servers.leader_endpoint(&programs.binaries.quorate)?
        } else {
            all.clone()
        };
        let arguments = [request, &endpoints, count, count, &duration_ms, &keys, VALUE_BYTES];
        let before_us = cpu_us(&pids)?;
        let report = report(limited(&programs.etcd_load).args(arguments))?;
        let cpu = (cpu_us(&pids)? - before_us) / number(&report, "/requests")?;
        record(session, load, name, &report, "", cpu)?;
    }
    let pids = pids.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
    for request in ["put", "get"] {
        let mut command = bench(session, &servers, request);
        command.args(["--connections", "16", "--in-flight", "16", "--keys", &keys, "--no-preload"]);
        command.args([
            "--warmup",
            "100ms",
            "--duration",
            &format!("{duration_ms}ms"),
            "--server-pids",
            &pids,
        ]);
        let report = without_errors(report(&mut command)?)?;
        let load = format!("{request}, 256 in flight, `quorate bench`");
        record(
            session,
            &load,
            name,
            &report,
            "/latency",
            number(&report, "/server/cpu_us_per_op")?,
        )?;
    }
    Ok(())
}

/// `latency` is the JSON pointer to the percentiles.
fn record(
    session: &mut Session<'_>,
    load: &str,
    name: &str,
    report: &Value,
    latency: &str,
    cpu_us: f64,
) -> Result<(), String> {
    let ms = |name| number(report, &format!("{latency}/{name}")).map(|us| us / 1e3);
    let rate = number(report, "/per_second")?;
    let values = [(THROUGHPUT, rate), (P50, ms("p50_us")?), (P99, ms("p99_us")?), (CPU, cpu_us)];
    session.record("etcd", load, name, &values);
    Ok(())
}

fn failover(
    session: &mut Session<'_>,
    system: System,
    name: &str,
    load: &str,
) -> Result<(), String> {
    // The load is long enough for two elections. etcd accepts no heartbeat interval above a fifth
    // of the timeout.
    let (flags, duration_ms): (&[&str], u32) = match (system, load) {
        (System::Etcd, DEFAULT_TIMEOUTS) => (&[], 5000),
        (System::Etcd, _) => (&["--election-timeout", "150", "--heartbeat-interval", "30"], 2000),
        (System::Quorate, _) => (&[], 2000),
    };
    let binaries = &session.programs.binaries;
    let mut servers = Servers::start_with(system, binaries, session.data, 3, flags)?;
    let mut command = bench(session, &servers, "put");
    command.args([
        "--connections",
        "9",
        "--in-flight",
        "1",
        "--timeout",
        "100ms",
        "--warmup",
        "100ms",
    ]);
    command.args(["--duration", &format!("{duration_ms}ms")]);
    let (report, remaining) = thread::scope(|scope| {
        let writers = scope.spawn(|| report(&mut command));
        thread::sleep(KILL_AFTER);
        let killed = servers.kill_leader(&binaries.quorate).map(|()| Instant::now());
        let report = writers.join().expect("running a command does not panic");
        (report, killed.map(|killed| killed.elapsed()))
    });
    let gap_ms = number(&report?, "/longest_gap_ms")?;
    if gap_ms > 0.9 * remaining?.as_secs_f64() * 1e3 {
        return Err("writes did not resume well before the end of the load".to_owned());
    }
    session.record("failover", load, name, &[(GAP, gap_ms)]);
    Ok(())
}

fn memory(session: &mut Session<'_>, system: System, name: &str) -> Result<(), String> {
    let servers = Servers::start(system, &session.programs.binaries, session.data, 1)?;
    let empty = resident_bytes(&servers.pids())?;
    let keys = session.scale.stored_etcd_keys();
    fill(session, &servers, keys)?;
    let full = resident_bytes(&servers.pids())?;
    let values =
        [(PER_ITEM, (full - empty) / keys as f64), (RESIDENT, full / MIB), (EMPTY, empty / MIB)];
    session.record("etcd-memory", "etcd keys", name, &values);
    Ok(())
}

fn fill(session: &Session<'_>, servers: &Servers, keys: u64) -> Result<(), String> {
    let mut command = bench(session, servers, "fill");
    command.args(["--keys", &keys.to_string(), "--connections", "8", "--in-flight", "1"]);
    without_errors(report(&mut command)?).map(drop)
}

fn bench(session: &Session<'_>, servers: &Servers, workload: &str) -> Command {
    let mut command = limited(&session.programs.binaries.quorate);
    command.args([
        "bench",
        workload,
        "--json",
        "--value-size",
        VALUE_BYTES,
        "--endpoints",
        &servers.endpoints(),
    ]);
    command
}

/// Runs a load generator, and returns its report.
fn report(command: &mut Command) -> Result<Value, String> {
    serde_json::from_str(&output(command)?)
        .map_err(|source| format!("invalid report of {command:?}: {source}"))
}

fn without_errors(report: Value) -> Result<Value, String> {
    if report["errors"] == json!({}) {
        Ok(report)
    } else {
        Err(format!("requests failed: {}", report["errors"]))
    }
}

fn number(report: &Value, pointer: &str) -> Result<f64, String> {
    report
        .pointer(pointer)
        .and_then(Value::as_f64)
        .ok_or_else(|| format!("the report has no {pointer}"))
}
