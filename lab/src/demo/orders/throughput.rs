//! `quorate demo orders --in-flight N`: as many orders as possible, without any faults.

use super::shop::{DEFINITION, Shop};
use http::Request;
use quorate_command::failure::Failure;
use quorate_command::output::{grouped, print_json};
use quorate_http::HttpClient;
use serde_json::json;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Orders of this time are not counted: connections are opened then.
const WARM_UP: Duration = Duration::from_secs(2);
/// The nodes respond earlier, even if an order has not ended.
const TIMEOUT: Duration = Duration::from_secs(60);
const ORDER_LEN_MAX_BYTES: usize = 64 << 10;

#[derive(Default)]
struct Counts {
    ended: AtomicU64,
    latency_us: AtomicU64,
    is_over: AtomicBool,
}

/// Keeps `in_flight` orders in progress for `duration`, and prints how many have ended. `pids` are
/// the nodes.
pub(super) async fn measure(
    shop: &Shop,
    pids: &[u32],
    in_flight: usize,
    duration: Duration,
    json: bool,
) -> Result<(), Failure> {
    let counts = Arc::new(Counts::default());
    let client = HttpClient::default();
    let mut customers = JoinSet::new();
    for customer in 0..in_flight {
        let node = shop.node(customer).to_owned();
        customers.spawn(order_repeatedly(client.clone(), node, customer, counts.clone()));
    }
    tokio::time::sleep(WARM_UP).await;

    let started = Instant::now();
    let cpu_before_s = cpu_s(pids);
    let ended_before = counts.ended.load(Ordering::Relaxed);
    let latency_before_us = counts.latency_us.load(Ordering::Relaxed);
    tokio::time::sleep(duration).await;
    let ended = counts.ended.load(Ordering::Relaxed) - ended_before;
    let latency_us = counts.latency_us.load(Ordering::Relaxed) - latency_before_us;
    let elapsed = started.elapsed();
    let cpu_s = cpu_s(pids) - cpu_before_s;

    counts.is_over.store(true, Ordering::Relaxed);
    while let Some(customer) = customers.join_next().await {
        customer.map_err(|error| Failure::new(error.to_string()))?.map_err(Failure::new)?;
    }

    let per_second = ended as f64 / elapsed.as_secs_f64();
    let mean_ms = latency_us as f64 / 1000.0 / ended.max(1) as f64;
    let cpu_ms = cpu_s * 1000.0 / ended.max(1) as f64;
    if json {
        let value = json!({
            "in_flight": in_flight, "orders": ended, "orders_per_s": per_second, "mean_ms": mean_ms,
            "cpu_ms_per_order": cpu_ms,
        });
        return Ok(print_json(&value)?);
    }

    println!(
        "{} orders ended, {per_second:.0} per second, with {in_flight} in flight",
        grouped(ended)
    );
    println!(
        "  each took {mean_ms:.1} ms on average, and {cpu_ms:.2} ms of CPU time on all nodes together"
    );
    Ok(())
}

/// Places one order after another, and waits for the end of each.
async fn order_repeatedly(
    client: HttpClient,
    node: String,
    customer: usize,
    counts: Arc<Counts>,
) -> Result<(), String> {
    let mut number = 0_u64;
    while !counts.is_over.load(Ordering::Relaxed) {
        let since = Instant::now();
        // The last digit decides which orders fail: here, none does.
        let id = format!("load-{customer}-{number}0");
        let body = format!(r#"{{"order": "{id}", "item": "book", "amount": 30}}"#);
        let request = Request::post(format!("{node}/v1/sagas/{DEFINITION}?id={id}&wait=30"))
            .body(body.into())
            .map_err(|error| error.to_string())?;
        let response = client.send(request, TIMEOUT, ORDER_LEN_MAX_BYTES).await;
        let response = response.map_err(|error| error.to_string())?;
        if response.status() != 200 {
            let status = response.status();
            let body = String::from_utf8_lossy(response.body());
            return Err(format!("{id} has not ended ({status}): {body}"));
        }
        counts.ended.fetch_add(1, Ordering::Relaxed);
        counts.latency_us.fetch_add(since.elapsed().as_micros() as u64, Ordering::Relaxed);
        number += 1;
    }
    Ok(())
}

/// The CPU time that these processes have used.
fn cpu_s(pids: &[u32]) -> f64 {
    let times = pids.iter().filter_map(|pid| quorate_os::Process::with_id(*pid).cpu_time().ok());
    times.map(|time| time.total().as_secs_f64()).sum()
}
