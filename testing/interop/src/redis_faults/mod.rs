//! Redis client libraries, unmodified, on three nodes of which one is cut off or killed.

pub mod failover;
pub mod partition;

use crate::network;
use quorate_client::{Client, Config};
use quorate_processes::{Cluster, Launcher};
use std::path::Path;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const MEMBERS: usize = 3;
const READY_TIMEOUT: Duration = Duration::from_secs(40);
const READY_POLL: Duration = Duration::from_millis(100);
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

/// Starts the nodes in their network namespaces, with data and logs in `dir`. Waits until they have
/// a leader.
fn start(quorate: &Path, dir: &Path, config: &str) -> Result<Cluster, String> {
    // Outside of loopback, the members would need a secret, and the clients a login.
    let flags = ["--cluster-token", "faults", "--trust-peer-network", "--trust-client-network"];
    let mut nodes = network::prepare(
        Launcher::new(quorate)
            .without_logins()
            .nodes(MEMBERS)
            .dir(dir)
            .config(config)
            .flags(&flags),
    );
    nodes.spawn_all();

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|source| format!("cannot start the async runtime: {source}"))?;
    let began_at = Instant::now();
    while began_at.elapsed() < READY_TIMEOUT {
        if runtime.block_on(have_leader(&nodes)) {
            return Ok(nodes);
        }
    }
    Err(format!(
        "no leader within {READY_TIMEOUT:?}; the logs of the nodes are in {}",
        dir.display()
    ))
}

/// Whether all nodes respond, and know a leader.
async fn have_leader(nodes: &Cluster) -> bool {
    sleep(READY_POLL).await;

    for node in nodes.iter() {
        let mut config = Config::new([&node.addresses.client]);
        config.timeout = STATUS_TIMEOUT;
        config.connect_timeout = STATUS_TIMEOUT;

        let client = Client::connect(config).expect("the endpoint is an address");
        if !client.status().await.is_ok_and(|status| status.leader != 0) {
            return false;
        }
    }
    true
}
