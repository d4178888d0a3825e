//! Threads, connections and the closed loop of calls.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use quorate_os::Process;
use quorate_types::Rng;
use tokio::task::{JoinSet, LocalSet};

use super::connection::Connection;
use super::report::{Latency, Report, ServerUse};
use super::run::{FAILURE_PAUSE, Run, call, settle};
use super::tally::Tally;
use super::target::Target;
use super::{BenchError, Options, Workload, fanout, renew, request};

/// Runs the load.
pub(super) fn run(options: &Options, targets: &[Target]) -> Result<Report, BenchError> {
    let run = Arc::new(Run::new(options, targets));
    let spawn = |number| {
        let run = Arc::clone(&run);
        thread::Builder::new()
            .name(format!("load-{number}"))
            .spawn(move || thread_main(&run, number))
    };
    let threads: Vec<_> = (0..options.threads).map(spawn).collect::<Result<_, _>>()?;
    let window = run.start();
    thread::sleep(window.counted_from.saturating_duration_since(Instant::now()));
    let before = resource_usage(options);
    let mut total = Tally::new();
    for thread in threads {
        total.merge(&thread.join().expect("load threads do not panic")?);
    }
    let after = resource_usage(options);
    let ended = match options.workload {
        // Its watchers continued until no more events arrived.
        Workload::Watch { .. } => window.gap.last(),
        _ => Instant::now(),
    };
    window.gap.mark(ended);
    let elapsed = (ended - window.counted_from).max(Duration::from_nanos(1));
    Ok(report(&run, &total, elapsed, &before?, &after?))
}

/// The resource usage of the generator and the servers.
fn resource_usage(options: &Options) -> std::io::Result<Vec<ResourceUsage>> {
    let measure = |process: Process| {
        let rss_bytes = process.memory().map_or(0, |memory| memory.resident_bytes);
        Ok(ResourceUsage { cpu: process.cpu_time()?.total(), rss_bytes })
    };
    let servers = options.server_pids.iter().copied().map(Process::with_id);
    std::iter::once(Process::current()).chain(servers).map(measure).collect()
}

/// The resource usage of a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct ResourceUsage {
    cpu: Duration,
    rss_bytes: u64,
}

fn report(
    run: &Run,
    total: &Tally,
    elapsed: Duration,
    before: &[ResourceUsage],
    after: &[ResourceUsage],
) -> Report {
    let Options { workload, connections, in_flight, value_bytes, .. } = run.options;
    let operations = total.latency.len();
    let per_op_us = |time: Duration| time.as_secs_f64() * 1e6 / operations.max(1) as f64;
    let cpu: Vec<Duration> = before
        .iter()
        .zip(after)
        .map(|(before, after)| after.cpu.saturating_sub(before.cpu))
        .collect();
    let server = (cpu.len() > 1).then(|| ServerUse {
        cpu_us_per_op: per_op_us(cpu[1..].iter().sum()),
        rss_bytes: after[1..].iter().map(|seen| seen.rss_bytes).collect(),
    });
    Report {
        workload: name(workload),
        connections,
        in_flight,
        value_bytes,
        operations,
        elapsed_s: elapsed.as_secs_f64(),
        per_second: operations as f64 / elapsed.as_secs_f64(),
        latency: Latency::of(total),
        errors: total.errors.iter().map(|(kind, &count)| (kind.name(), count)).collect(),
        longest_gap_ms: run.window().gap.longest().as_secs_f64() * 1e3,
        client_cpu_us_per_op: per_op_us(cpu[0]),
        server,
    }
}

fn name(workload: Workload) -> String {
    match workload {
        Workload::Put => "put".to_owned(),
        Workload::Get => "get".to_owned(),
        Workload::GetSerializable => "get-serializable".to_owned(),
        Workload::Txn => "txn".to_owned(),
        Workload::Mixed { read_percent } => format!("mixed, {read_percent} % reads"),
        Workload::Watch { watchers, .. } => format!("watch, {watchers} watchers"),
        Workload::Fill { puts_per_txn } => format!("fill, {puts_per_txn} puts in a transaction"),
        Workload::Count => "count".to_owned(),
        Workload::Page { limit } => format!("page, limit {limit}"),
        Workload::Lease { leases: 0 } => "lease".to_owned(),
        Workload::Lease { leases } => format!("lease, {leases} leases"),
    }
}

/// A thread with its share of the connections.
fn thread_main(run: &Arc<Run>, number: usize) -> Result<Tally, BenchError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let local = LocalSet::new();
    let set_up = runtime.map(|runtime| {
        let connections = local.block_on(&runtime, prepare(run, number));
        (runtime, connections)
    });
    // Even a thread that failed must reach the barrier, because the others wait for all.
    run.line_up();
    let (runtime, connections) = set_up?;
    let (connections, leases) = connections?;
    local.block_on(&runtime, async {
        match run.options.workload {
            Workload::Watch { watchers, puts_per_second } => {
                fanout::run(run, &connections, watchers / run.options.threads, puts_per_second)
                    .await
            }
            Workload::Lease { .. } => Ok(renew::run(run, &connections, leases).await),
            _ => Ok(calls(run, &connections).await),
        }
    })
}

/// Opens a thread's connections and grants the leases that it will renew.
async fn prepare(
    run: &Arc<Run>,
    thread: usize,
) -> Result<(Vec<Rc<Connection>>, Vec<Vec<i64>>), BenchError> {
    let connections = connect(run, thread).await?;
    let leases = match run.options.workload {
        Workload::Lease { leases } => {
            renew::grant(run, &connections, leases / run.options.threads).await?
        }
        _ => Vec::new(),
    };
    Ok((connections, leases))
}

async fn connect(run: &Arc<Run>, thread: usize) -> Result<Vec<Rc<Connection>>, BenchError> {
    let mut connections = Vec::new();
    for number in (thread..run.options.connections).step_by(run.options.threads) {
        let connection = Connection::new(run.targets.to_vec(), number);
        let address = connection.target().address.clone();
        connection.connect().await.map_err(|source| BenchError::Unreachable { address, source })?;
        connections.push(Rc::new(connection));
    }
    Ok(connections)
}

/// Keeps calls in flight on every connection until the run ends.
async fn calls(run: &Arc<Run>, connections: &[Rc<Connection>]) -> Tally {
    let tally = Rc::new(RefCell::new(Tally::new()));
    let mut seeds = Rng::new(run.options.seed);
    let mut callers = JoinSet::new();
    for connection in connections {
        for _ in 0..run.options.in_flight {
            let caller = call_in_turn(
                Arc::clone(run),
                Rc::clone(connection),
                Rc::clone(&tally),
                seeds.fork(),
            );
            callers.spawn_local(caller);
        }
    }
    callers.join_all().await;
    tally.replace(Tally::new())
}

/// Makes one call after the other.
async fn call_in_turn(
    run: Arc<Run>,
    connection: Rc<Connection>,
    tally: Rc<RefCell<Tally>>,
    mut rng: Rng,
) {
    let mut now = Instant::now();
    while let Some(number) = run.take(now) {
        let begun = now;
        let (kind, body) = run.generator.call(number, &mut rng);
        let outcome = call(&run, &connection, run.method(kind), body).await;
        let outcome = outcome.and_then(|response| request::judge(kind, response));
        now = Instant::now();
        settle(&run, &tally, begun, now, outcome);
        if outcome.is_err() {
            tokio::time::sleep(FAILURE_PAUSE).await;
            now = Instant::now();
        }
    }
}
