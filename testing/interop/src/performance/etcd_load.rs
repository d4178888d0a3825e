//! A load generator on the crate `etcd-client`. It is a program of its own, so that the workspace
//! does not depend on that crate. `programs.rs` builds it.
//!
//! Arguments: `put` or `get`, comma-separated endpoints, connections, requests in flight on each,
//! milliseconds, keys, and bytes in a value. It prints JSON, and fails if a request fails or a key
//! is missing.

use etcd_client::{Client, KvClient};
use std::error::Error;
use std::time::{Duration, Instant};

type Failure = Box<dyn Error + Send + Sync>;

#[derive(Clone, Copy)]
struct Load {
    is_put: bool,
    keys: usize,
    value_bytes: usize,
    end: Instant,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Failure> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [workload, endpoints, connections, in_flight, duration_ms, keys, value_bytes] = &arguments[..] else {
        return Err("expected seven arguments".into());
    };
    let keys = keys.parse()?;
    let value_bytes = value_bytes.parse()?;
    let mut clients = Vec::new();
    for endpoint in endpoints.split(',').cycle().take(connections.parse()?) {
        let mut client = Client::connect([endpoint], None).await?.kv_client();
        // The first request opens the connection.
        client.get("connect", None).await?;
        clients.extend(std::iter::repeat_n(client, in_flight.parse()?));
    }
    let started = Instant::now();
    let count = clients.len();
    let end = started + Duration::from_millis(duration_ms.parse()?);
    let load = Load { is_put: workload == "put", keys, value_bytes, end };
    let spawn = |(at, client)| tokio::spawn(send(client, load, at * keys / count));
    let tasks: Vec<_> = clients.into_iter().enumerate().map(spawn).collect();
    let mut latencies = Vec::new();
    for task in tasks {
        latencies.extend(task.await??);
    }
    let per_second = latencies.len() as f64 / started.elapsed().as_secs_f64();
    latencies.sort_unstable();
    let requests = latencies.len();
    let [p50, p99] = [50, 99].map(|percent| latencies[requests * percent / 100].as_micros());
    println!(r#"{{"requests":{requests},"per_second":{per_second},"p50_us":{p50},"p99_us":{p99}}}"#);
    Ok(())
}

/// Sends one request after the other, and returns their latencies. The keys are those of
/// `quorate bench`.
async fn send(mut client: KvClient, load: Load, first_key: usize) -> Result<Vec<Duration>, Failure> {
    let mut latencies = Vec::new();
    let mut random = first_key as u64;
    while Instant::now() < load.end {
        let key = format!("bench/{:016}", (first_key + latencies.len()) % load.keys);
        // Random values, so that compression gives no server an advantage.
        let byte = |_| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (random >> 56) as u8
        };
        let value: Option<Vec<u8>> = load.is_put.then(|| (0..load.value_bytes).map(byte).collect());
        let sent = Instant::now();
        if let Some(value) = value {
            client.put(key, value, None).await?;
        } else if client.get(key, None).await?.kvs().is_empty() {
            return Err("a key is missing".into());
        }
        latencies.push(sent.elapsed());
    }
    Ok(latencies)
}
