//! Clients that connect, leave a lease, a watch, a subscription and a blocked command behind, and disconnect.

use super::{Clients, Fault, Load, Running};
use crate::soak::redis::request;
use quorate_client::WatchOptions;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::timeout;

const PERIOD: Duration = Duration::from_millis(200);
const LEASE_TTL_S: i64 = 5;
/// How long a visitor waits for something that never happens.
const TIMEOUT: Duration = Duration::from_millis(30);

struct Visitors {
    clients: Rc<Clients>,
    count: usize,
}

pub fn start(clients: &Rc<Clients>) -> Running {
    clients.spawn("visitors", PERIOD, Visitors { clients: Rc::clone(clients), count: 0 })
}

impl Load for Visitors {
    async fn step(&mut self) -> Result<u64, Fault> {
        self.count += 1;
        let name = format!("visitor-{}", self.count);
        let client = self.clients.etcd();
        client.lease_grant(LEASE_TTL_S, 0).await?;
        if let Ok(update) = timeout(TIMEOUT, client.watch(name.clone(), WatchOptions::default()).next()).await
        {
            update?;
        }
        for command in [format!("SUBSCRIBE {name}"), format!("BLPOP {name} 0")] {
            let mut redis = self.clients.redis(0);
            (0..self.count % self.clients.nodes.len()).for_each(|_| redis.change_node());
            // If the node is down, this changes to the next one.
            if redis.send_request(request("PING", [])).await.is_err() {
                redis.send_request(request("PING", [])).await?;
            }
            if let Ok(reply) = timeout(TIMEOUT, redis.send_request(request(&command, []))).await {
                reply?;
            }
        }
        Ok(6)
    }
}
