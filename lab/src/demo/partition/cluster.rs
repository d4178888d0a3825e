//! The demo's cluster: two nodes in each region, all in this process and with their data in memory.

use super::REGIONS;
use crate::children::reserve_port;
use crate::levels::keyspaces::{DECLARATIONS, KEYSPACES};
use crate::pace::Slowdown;
use crate::regions::{RegionNetwork, timing};
use quorate_command::failure::Failure;
use quorate_driver::{Member, NodeConfig, PeerSecret, Running, node_id, start};
use quorate_node::declaration::Declarations;
use quorate_redis_server::Memory;
use quorate_serve::redis_port::{Followers, RedisPort};
use quorate_serve::serving::Served;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::time::{sleep, timeout};

const NODES_PER_REGION: usize = 2;
const TOKEN: &str = "demo";
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
/// How often to ask a leader to hand over.
const HANDOVER_POLL: Duration = Duration::from_millis(500);

pub(super) struct Cluster {
    pub(super) network: RegionNetwork,
    /// The nodes' addresses for Redis clients. The nodes belong to the regions in turn.
    pub(super) redis: Vec<SocketAddr>,
    nodes: Vec<Running>,
    served: Served,
}

impl Cluster {
    pub(super) async fn start(
        round_trip: Duration,
        slowdown: Slowdown,
    ) -> Result<Cluster, Failure> {
        let names = (1..=NODES_PER_REGION)
            .flat_map(|number| REGIONS.map(|region| format!("{region}{number}")));
        let mut members = Vec::new();
        // They are reserved until the nodes listen.
        let mut peer_ports = Vec::new();
        for name in names {
            let port = reserve_port()?;
            members.push(Member::new(node_id(TOKEN, &name), &name, &port.address().to_string()));
            peer_ports.push(port);
        }

        let network = RegionNetwork::start(round_trip, &REGIONS, &mut members).await?;
        let declarations =
            Declarations::parse(DECLARATIONS).map_err(|error| Failure::new(error.to_string()))?;
        let secret = PeerSecret::generate()?;
        let config = |member: &Member| NodeConfig {
            name: member.name.clone(),
            cluster_token: TOKEN.to_owned(),
            members: members.clone(),
            listen_peer: network.node_address(member),
            peer_secret: Some(secret.clone()),
            declarations: declarations.clone(),
            timing: timing(slowdown.stretch(round_trip)),
            ..NodeConfig::default()
        };
        let started = members.iter().map(config).map(|config| {
            start(&config).map_err(|error| Failure::new(format!("{}: {error}", config.name)))
        });
        let nodes = started.collect::<Result<Vec<_>, Failure>>()?;
        let mut served = Served::start([])?;
        let mut redis = Vec::new();
        for node in &nodes {
            let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
            let address = listener.local_addr()?;
            let port = RedisPort::new(
                listener,
                address.to_string(),
                Followers::default(),
                Memory::default(),
            );
            served.serve_redis(node.handle(), port, None)?;
            redis.push(address);
        }
        let cluster = Cluster { network, redis, nodes, served };
        let limit = slowdown.stretch(LEADER_TIMEOUT);
        let led = timeout(limit, cluster.lead_from_first_region()).await;
        led.map_err(|_| Failure::new(format!("the cluster was not ready within {limit:?}")))?;
        Ok(cluster)
    }

    /// Waits until the first region has all leaders, so that no other region needs an election when
    /// one is cut off.
    async fn lead_from_first_region(&self) {
        for node in &self.nodes {
            while node.handle().sync_catalog().await.is_err() {
                sleep(HANDOVER_POLL).await;
            }
        }
        let first = self.nodes[0].handle();
        for keyspace in KEYSPACES.iter().filter_map(|keyspace| first.keyspace(keyspace.name)) {
            if !keyspace.level().has_leader() {
                continue;
            }
            loop {
                let leader = keyspace.status().borrow().leader;
                if leader == Some(first.node_id()) {
                    break;
                }
                let leading =
                    self.nodes.iter().find(|node| Some(node.handle().node_id()) == leader);
                let leading = leading.and_then(|node| node.handle().keyspace(keyspace.name()));
                // A request that is lost is repeated.
                if let Some(keyspace) = leading {
                    let _ = keyspace.transfer_leadership(first.node_id());
                }
                sleep(HANDOVER_POLL).await;
            }
        }
    }

    pub(super) async fn stop(self) {
        self.served.stop().await;
        // The nodes are stopped together: none has to wait for another one's election.
        let stopped = tokio::task::spawn_blocking(move || drop(self.nodes)).await;
        stopped.expect("stopping a node does not panic");
    }
}
