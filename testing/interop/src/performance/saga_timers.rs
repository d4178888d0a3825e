//! `cargo xtask bench saga-timers`: what waiting sagas cost on three nodes, and how late timers
//! fire while one of them is dead. With `--backlog`, the sagas wait for a dead service instead,
//! which then returns.

use super::session::{MIB, cpu_us, resident_bytes};
use crate::cluster::{empty_dir, signal};
use http::Request;
use http_body_util::Full;
use quorate_http::HttpClient;
use quorate_processes::{Launcher, free_address};
use quorate_types::{Bytes, Lock};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::sleep;

const USAGE: &str =
    "usage: cargo xtask bench saga-timers [--binary FILE] [--backlog] [NUMBER OF WAITING SAGAS]";
const WAITING: u64 = 1_000_000;
const BACKLOG: u64 = 100_000;
/// The backlog grows in so many parts. After each one, [`ORDERS`] sagas of another definition must
/// end.
const PARTS: u64 = 4;
const ORDERS: u64 = 20;
/// An open breaker lets a probe pass only now and then, so the backlog may stand still for this
/// long.
const STANDSTILL: Duration = Duration::from_secs(120);
/// The timers that fire, and when: all at once, shortly after the node is killed.
const TIMERS: u64 = 1_000;
const KILL_AFTER: Duration = Duration::from_secs(8);
const DUE_AFTER_KILL: Duration = Duration::from_millis(500);
const CLIENTS: u64 = 192;
const TIMEOUT: Duration = Duration::from_secs(60);
/// How long the nodes settle, and how long their idle time is measured.
const IDLE: Duration = Duration::from_secs(30);

/// When the service was first called, for each saga.
type Calls = Arc<Mutex<BTreeMap<Vec<u8>, Duration>>>;

fn unix_time() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// Prints the figures.
///
/// # Errors
/// If a saga was refused or did not end, or a timer did not fire.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let (binary, rest) = match arguments {
        [flag, file, rest @ ..] if flag == "--binary" => (Some(PathBuf::from(file)), rest),
        rest => (None, rest),
    };
    let is_backlog = rest.first().is_some_and(|flag| flag == "--backlog");
    let waiting = match &rest[usize::from(is_backlog)..] {
        [] if is_backlog => BACKLOG,
        [] => WAITING,
        [count] => count.parse().map_err(|_| USAGE)?,
        _ => return Err(USAGE.to_owned()),
    };
    let binary = binary.map_or_else(|| xtask::binary::build_optimized(root, "release"), Ok)?;
    let dir = root.join("target/saga-timers");
    empty_dir(&dir)?;
    let cluster = Launcher::new(binary).without_logins().dir(&dir).start();
    let addresses = std::array::from_fn(|at| cluster[at].addresses.client.clone());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| error.to_string())?;
    if is_backlog {
        runtime.block_on(measure_backlog(&cluster.pids(), &addresses, waiting))?;
    } else {
        runtime.block_on(measure(&cluster.pids(), &addresses, waiting))?;
    }
    drop(cluster);
    empty_dir(&dir)
}

async fn measure(pids: &[u32], nodes: &[String; 3], waiting: u64) -> Result<(), String> {
    let service = free_address();
    let calls = serve(&service).await?;
    let steps = format!(
        "name = 'wait'\nkind = 'wait'\nwait_until = '{{input.at}}'\n\
         [[step]]\nname = 'mail'\nkind = 'retriable'\ncall = 'http://{service}/'"
    );
    define(&nodes[0], "remind", &steps).await?;

    let each = |measure: fn(&[u32]) -> Result<f64, String>| {
        pids.chunks(1).map(measure).collect::<Result<Vec<_>, _>>()
    };
    let empty = each(resident_bytes)?;
    let started = Instant::now();
    eprintln!("starting {waiting} sagas");
    start(nodes, "remind?id=later", 0..waiting, unix_time() + Duration::from_secs(2 * 86_400))
        .await?;
    println!(
        "{waiting} waiting sagas, started at {:.0} per second",
        waiting as f64 / started.elapsed().as_secs_f64()
    );
    sleep(IDLE).await;
    let before = each(cpu_us)?;
    sleep(IDLE).await;
    let after = each(cpu_us)?;
    let full = each(resident_bytes)?;
    for at in 0..pids.len() {
        let memory = (full[at] - empty[at]) / MIB;
        let cpu = (after[at] - before[at]) / IDLE.as_micros() as f64;
        println!(
            "  n{}: {memory:.0} MiB more than when it was empty, {:.1} % of a core",
            at + 1,
            100.0 * cpu
        );
    }

    let mut leader = 0;
    for (at, node) in nodes.iter().enumerate() {
        let metrics = send(
            &HttpClient::default(),
            Request::get(format!("http://{node}/metrics")),
            String::new(),
        )
        .await?;
        leader = if String::from_utf8_lossy(&metrics).contains("\netcd_server_is_leader 1") {
            at
        } else {
            leader
        };
    }
    let kill_at = unix_time() + KILL_AFTER;
    let due = kill_at + DUE_AFTER_KILL;
    start(nodes, "remind?id=soon", 0..TIMERS, due).await?;
    sleep(kill_at.saturating_sub(unix_time())).await;
    signal(pids[leader].into(), "KILL")?;
    while (calls.hold().len() as u64) < TIMERS {
        if unix_time() > due + TIMEOUT {
            return Err(format!("only {} of {TIMERS} timers have fired", calls.hold().len()));
        }
        sleep(Duration::from_millis(100)).await;
    }
    let mut late: Vec<Duration> = calls.hold().values().map(|at| at.saturating_sub(due)).collect();
    late.sort_unstable();
    let [half, most, all] = [50, 99, 100].map(|percent| late[(late.len() - 1) * percent / 100]);
    println!(
        "{TIMERS} timers, due {DUE_AFTER_KILL:?} after the leader was killed: half fired within {half:.1?}, 99 % within {most:.1?}, all within {all:.1?}"
    );
    Ok(())
}

async fn measure_backlog(pids: &[u32], nodes: &[String; 3], backlog: u64) -> Result<(), String> {
    let [dead, healthy] = [(); 2].map(|()| free_address());
    serve(&healthy).await?;
    for (name, service) in [("mail", &dead), ("order", &healthy)] {
        define(
            &nodes[0],
            name,
            &format!("name = 'call'\nkind = 'pivot'\ncall = 'http://{service}/'"),
        )
        .await?;
    }

    for part in 0..PARTS {
        let numbers = backlog * part / PARTS..backlog * (part + 1) / PARTS;
        start(nodes, "mail?id=mail", numbers.clone(), Duration::ZERO).await?;
        let slowest = complete_orders(nodes).await?;
        let memory = resident_bytes(pids)? / MIB;
        println!(
            "{} sagas wait: {memory:.0} MiB for each node; other sagas end within {slowest:.1?}",
            numbers.end
        );
    }

    let calls = serve(&dead).await?;
    let returned_at = Instant::now();
    let mut called = 0;
    let mut progress_at = returned_at;
    let mut slowest = Duration::ZERO;
    let mut memory: f64 = 0.0;
    while called < backlog {
        if progress_at.elapsed() > STANDSTILL {
            return Err(format!(
                "only {called} of {backlog} sagas have called the service since it returned"
            ));
        }
        sleep(Duration::from_secs(5)).await;
        slowest = slowest.max(complete_orders(nodes).await?);
        memory = memory.max(resident_bytes(pids)? / MIB);
        let now_called = calls.hold().len() as u64;
        if now_called > called {
            called = now_called;
            progress_at = Instant::now();
        }
    }
    let took = returned_at.elapsed();

    while count_completed(&nodes[0], "mail").await? < backlog {
        if progress_at.elapsed() > STANDSTILL {
            return Err("all sagas have called the service, but some have not ended".to_owned());
        }
        sleep(Duration::from_secs(1)).await;
    }
    println!(
        "all {backlog} have ended {took:.0?} after the service returned: at most {memory:.0} MiB for each node; other \
         sagas end within {slowest:.1?}"
    );
    Ok(())
}

/// Runs [`ORDERS`] sagas to their end, one after the other. Returns the longest time.
async fn complete_orders(nodes: &[String; 3]) -> Result<Duration, String> {
    let client = HttpClient::default();
    let mut slowest = Duration::ZERO;
    for node in nodes.iter().cycle().take(ORDERS as usize) {
        let id = unix_time().as_nanos();
        let request = Request::post(format!("http://{node}/v1/sagas/order?id=order-{id}&wait=30"));
        let started = Instant::now();
        let saga = json(&send(&client, request, "{}".to_owned()).await?)?;
        if saga["status"] != "completed" {
            return Err(format!("the backlog delays another definition: {saga}"));
        }
        slowest = slowest.max(started.elapsed());
    }
    Ok(slowest)
}

async fn count_completed(node: &str, definition: &str) -> Result<u64, String> {
    let first = format!("http://{node}/v1/sagas?count&status=completed&definition={definition}");
    let mut url = first.clone();
    let mut count = 0;
    loop {
        let page = json(&send(&HttpClient::default(), Request::get(&url), String::new()).await?)?;
        count += page["count"].as_u64().ok_or_else(|| format!("not a count: {page}"))?;
        let Some(next) = page["next"].as_str() else { return Ok(count) };
        url = format!("{first}&after={next}");
    }
}

fn json(body: &[u8]) -> Result<serde_json::Value, String> {
    serde_json::from_slice(body).map_err(|error| format!("the response is not JSON: {error}"))
}

async fn define(node: &str, name: &str, steps: &str) -> Result<(), String> {
    let request = Request::put(format!("http://{node}/v1/sagas/definitions/{name}"));
    let definition = format!("[saga]\nname = '{name}'\n[[step]]\n{steps}");
    send(&HttpClient::default(), request, definition).await.map(drop)
}

/// Starts a service that accepts every call.
async fn serve(address: &str) -> Result<Calls, String> {
    let listener = TcpListener::bind(address).await.map_err(|error| error.to_string())?;
    let calls = Calls::default();
    let seen = calls.clone();
    tokio::spawn(quorate_http::serve(listener, 1 << 10, move |request| {
        seen.hold()
            .entry(request.headers()["saga-id"].as_bytes().to_vec())
            .or_insert_with(unix_time);
        std::future::ready(http::Response::new(Full::new(Bytes::new())))
    }));
    Ok(calls)
}

/// Starts sagas on all nodes, with the Unix time `at` in their input. `path` has the definition and
/// the ids' prefix.
async fn start(
    nodes: &[String; 3],
    path: &'static str,
    numbers: Range<u64>,
    at: Duration,
) -> Result<(), String> {
    let client = HttpClient::default();
    let mut clients = JoinSet::new();
    for first in 0..CLIENTS {
        let client = client.clone();
        let node = nodes[first as usize % nodes.len()].clone();
        clients.spawn(async move {
            for number in (numbers.start + first..numbers.end).step_by(CLIENTS as usize) {
                let input = format!(
                    r#"{{"customer": "customer-{number}", "amount": 30, "at": {:.3}}}"#,
                    at.as_secs_f64()
                );
                send(
                    &client,
                    Request::post(format!("http://{node}/v1/sagas/{path}-{number}")),
                    input,
                )
                .await?;
            }
            Ok(())
        });
    }
    clients.join_all().await.into_iter().collect()
}

/// Repeats a request until it succeeds.
async fn send(
    client: &HttpClient,
    request: http::request::Builder,
    body: String,
) -> Result<Bytes, String> {
    let request = request.body(Bytes::from(body)).map_err(|error| error.to_string())?;
    let until = Instant::now() + TIMEOUT;
    loop {
        match client.send(request.clone(), TIMEOUT, 1 << 20).await {
            Ok(response) if response.status().is_success() => return Ok(response.into_body()),
            failure if Instant::now() > until => {
                return Err(format!("{}: {failure:?}", request.uri()));
            }
            _ => sleep(Duration::from_millis(100)).await,
        }
    }
}
