//! Regions on one machine: a network that delays messages between nodes of different regions, and
//! can cut a region off.
//!
//! **Idea.** The members' addresses are those of relays, and the nodes listen elsewhere. A
//! connection between nodes starts with the id of the node that dials, so its relay knows which
//! regions it connects. What passes between two regions waits for half a round trip, and for as
//! long as one of them is cut off. As on a real network, a cut closes no connection and reports no
//! error.

use bytes::{Bytes, BytesMut};
use quorate_command::args::duration;
use quorate_command::failure::Failure;
use quorate_driver::{DIALER_LEN_BYTES, Member, Timing, dialer};
use quorate_tls::Listener;
use quorate_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

/// Nodes give up a connection that takes longer than a second to open, and opening it takes two
/// round trips.
const MAX_ROUND_TRIP: Duration = Duration::from_millis(400);
/// Like nodes, a relay does not try longer to open a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Connections to one node. It accepts no more itself.
const CONNECTIONS_MAX: usize = 1024;
/// Chunks that may be in flight in one direction of a connection. Then the sender has to wait.
const CHUNKS_MAX: usize = 256;
const CHUNK_LEN_BYTES: usize = 64 << 10;

/// The network between regions. It works until this is dropped.
pub(crate) struct RegionNetwork {
    shared: Arc<Shared>,
    _relays: JoinSet<()>,
}

struct Shared {
    nodes: BTreeMap<NodeId, Location>,
    regions: usize,
    round_trip_us: AtomicU64,
    /// Pairs of regions that cannot reach each other.
    cut: watch::Sender<BTreeSet<Link>>,
}

#[derive(Clone)]
struct Location {
    /// The position of the node's region.
    region: usize,
    /// The address on which the node listens.
    address: String,
}

/// The positions of two regions, the smaller one first.
pub(crate) type Link = [usize; 2];

fn link(from: usize, to: usize) -> Link {
    [from.min(to), from.max(to)]
}

impl Shared {
    fn set_round_trip(&self, round_trip: Duration) {
        self.round_trip_us.store(round_trip.as_micros() as u64, Ordering::Relaxed);
    }

    /// Cuts all links of a region, and only these.
    fn cut_off(&self, region: usize) {
        let others = (0..self.regions).filter(|other| *other != region);
        self.cut.send_replace(others.map(|other| link(region, other)).collect());
    }
}

impl RegionNetwork {
    /// Puts a relay before each member, whose address becomes that of the relay. The members belong
    /// to the regions in turn. `round_trip` is the time from one region to another and back.
    ///
    /// # Errors
    /// A [`Failure`] if there is no free port.
    pub(crate) async fn start(
        round_trip: Duration,
        regions: &[&str],
        members: &mut [Member],
    ) -> Result<RegionNetwork, Failure> {
        let mut nodes = BTreeMap::new();
        let mut listeners = Vec::new();
        for (position, member) in members.iter_mut().enumerate() {
            let relay = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
            let address = member.peer_address().to_owned();
            member.peer_urls = vec![format!("http://{}", relay.local_addr()?)];
            let region = position % regions.len();
            regions[region].clone_into(&mut member.region);
            let location = Location { region, address };
            listeners.push((relay, location.clone()));
            nodes.insert(member.id, location);
        }
        let round_trip_us = AtomicU64::new(0);
        let cut = watch::Sender::default();
        let shared = Arc::new(Shared { nodes, regions: regions.len(), round_trip_us, cut });
        shared.set_round_trip(round_trip);
        let mut relays = JoinSet::new();
        for (relay, node) in listeners {
            relays.spawn(accept(shared.clone(), relay, node));
        }
        Ok(RegionNetwork { shared, _relays: relays })
    }

    /// The address on which a member's node has to listen.
    pub(crate) fn node_address(&self, member: &Member) -> Option<String> {
        self.shared.nodes.get(&member.id).map(|node| node.address.clone())
    }

    /// Cuts the link between two regions, or connects them again.
    pub(crate) fn set_link(&self, [one, other]: Link, is_cut: bool) {
        self.shared.cut.send_modify(|cut| {
            let link = link(one, other);
            let _ = if is_cut { cut.insert(link) } else { cut.remove(&link) };
        });
    }

    pub(crate) fn cut_links(&self) -> BTreeSet<Link> {
        self.shared.cut.borrow().clone()
    }

    /// The time from one region to another and back.
    pub(crate) fn round_trip(&self) -> Duration {
        Duration::from_micros(self.shared.round_trip_us.load(Ordering::Relaxed))
    }

    /// Sets the time from one region to another and back.
    pub(crate) fn set_round_trip(&self, round_trip: Duration) {
        self.shared.set_round_trip(round_trip);
    }

    /// Connects all regions again.
    pub(crate) fn reconnect(&self) {
        self.shared.cut.send_replace(BTreeSet::new());
    }

    /// Obeys `cut REGION` and `heal` on standard input, as long as the process runs. `names` are
    /// those of the regions.
    pub(crate) fn read_commands(&self, names: Vec<String>) {
        let shared = self.shared.clone();
        // Not a task: nothing can interrupt a read of standard input, and the runtime would wait
        // for it.
        std::thread::spawn(move || {
            for line in
                io::stdin().lines().map_while(Result::ok).filter(|line| !line.trim().is_empty())
            {
                match command(&line, &names) {
                    Some(Some(region)) => {
                        shared.cut_off(region);
                        println!("{} is cut off from the others", names[region]);
                    }
                    Some(None) => {
                        shared.cut.send_replace(BTreeSet::new());
                        println!("all regions are connected");
                    }
                    None => println!(
                        "type `cut REGION` or `heal`; the regions are {}",
                        names.join(", ")
                    ),
                }
            }
        });
    }
}

/// The round-trip time between regions, on the command line.
pub(crate) fn round_trip(text: &str) -> Result<Duration, String> {
    let time = duration(text)?;
    if time <= MAX_ROUND_TRIP {
        Ok(time)
    } else {
        Err(format!("at most {} ms", MAX_ROUND_TRIP.as_millis()))
    }
}

/// Raft's timing for nodes so far apart: a heartbeat must arrive before the next election.
pub(crate) fn timing(round_trip: Duration) -> Timing {
    let usual = Timing::default();
    Timing {
        heartbeat: usual.heartbeat.max(round_trip / 2),
        election_min: usual.election_min.max(4 * round_trip),
        election_max: usual.election_max.max(8 * round_trip),
        ..usual
    }
}

/// The region that a command cuts off, if it is a command.
fn command(line: &str, names: &[String]) -> Option<Option<usize>> {
    match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["cut", region] => names.iter().position(|name| name == region).map(Some),
        ["heal"] => Some(None),
        _ => None,
    }
}

async fn accept(shared: Arc<Shared>, relay: TcpListener, node: Location) {
    let mut relay = Listener::new(relay);
    let mut connections = JoinSet::new();
    loop {
        tokio::select! {
            // If there are too many, the node that dialed tries again.
            (stream, _) = relay.next() => if connections.len() < CONNECTIONS_MAX {
                connections.spawn(connect(shared.clone(), stream, node.clone()));
            },
            Some(_) = connections.join_next() => {}
        }
    }
}

/// Relays one connection until it ends.
async fn connect(shared: Arc<Shared>, mut near: TcpStream, to: Location) -> io::Result<()> {
    near.set_nodelay(true)?;
    let mut head = [0; DIALER_LEN_BYTES];
    timeout(CONNECT_TIMEOUT, near.read_exact(&mut head)).await??;
    let from_region = shared.nodes.get(&dialer(&head)).map_or(to.region, |from| from.region);
    let route = Route { shared, regions: [from_region, to.region] };
    timeout(CONNECT_TIMEOUT, route.connected()).await?;
    let far = timeout(CONNECT_TIMEOUT, TcpStream::connect(to.address)).await??;
    far.set_nodelay(true)?;
    let (from_near, to_near) = near.into_split();
    let (from_far, to_far) = far.into_split();
    // Nodes close both directions of a connection together.
    tokio::select! {
        ended = route.carry(BytesMut::from(&head[..]), from_near, to_far) => ended,
        ended = route.carry(BytesMut::new(), from_far, to_near) => ended,
    }
}

/// The way between two regions, which may be the same one.
struct Route {
    shared: Arc<Shared>,
    regions: [usize; 2],
}

impl Route {
    fn delay(&self) -> Duration {
        let [from, to] = self.regions;
        let round_trip = Duration::from_micros(self.shared.round_trip_us.load(Ordering::Relaxed));
        if from == to { Duration::ZERO } else { round_trip / 2 }
    }

    /// Waits until the regions can reach each other.
    async fn connected(&self) {
        let [from, to] = self.regions;
        // The sender is in `shared`, so it still exists.
        let _ = self.shared.cut.subscribe().wait_for(|cut| !cut.contains(&link(from, to))).await;
    }

    /// Carries data in one direction until its sender closes the connection and everything has
    /// arrived.
    async fn carry(
        &self,
        mut received: BytesMut,
        mut from: OwnedReadHalf,
        mut to: OwnedWriteHalf,
    ) -> io::Result<()> {
        let (sender, mut chunks) = mpsc::channel::<(Instant, Bytes)>(CHUNKS_MAX);
        let receive = async move {
            loop {
                if !received.is_empty() {
                    let chunk = (Instant::now() + self.delay(), received.split().freeze());
                    if sender.send(chunk).await.is_err() {
                        return Ok(());
                    }
                }
                received.reserve(CHUNK_LEN_BYTES);
                if from.read_buf(&mut received).await? == 0 {
                    return Ok(());
                }
            }
        };
        let deliver = async move {
            while let Some((due, chunk)) = chunks.recv().await {
                sleep_until(due).await;
                self.connected().await;
                to.write_all(&chunk).await?;
            }
            io::Result::Ok(())
        };
        tokio::try_join!(receive, deliver).map(|_| ())
    }
}

#[cfg(test)]
mod tests {
    use super::{DIALER_LEN_BYTES, RegionNetwork, command};
    use quorate_driver::Member;
    use quorate_types::NodeId;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::timeout;

    /// The first bytes of a connection from this node.
    fn hello(from: u64) -> Vec<u8> {
        let mut head = vec![0; DIALER_LEN_BYTES];
        head[DIALER_LEN_BYTES - 8..].copy_from_slice(&from.to_le_bytes());
        head
    }

    async fn has_arrived(far: &mut TcpStream, expect: &[u8]) -> bool {
        let mut found = vec![0; expect.len()];
        let read = timeout(Duration::from_millis(50), far.read_exact(&mut found)).await;
        read.is_ok_and(|read| read.is_ok()) && found == expect
    }

    #[tokio::test]
    async fn a_cut_holds_data_back_between_regions_only() {
        let node = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = node.local_addr().unwrap().to_string();
        let mut members = [1, 2].map(|id| Member::new(NodeId(id), "", &address));
        let network = RegionNetwork::start(Duration::from_millis(2), &["eu", "us"], &mut members)
            .await
            .unwrap();
        assert_eq!(network.node_address(&members[0]), Some(address));
        let mut nodes = Vec::new();
        for from in [1, 2] {
            let mut near = TcpStream::connect(members[0].peer_address()).await.unwrap();
            near.write_all(&hello(from)).await.unwrap();
            let (mut far, _) = node.accept().await.unwrap();
            assert!(has_arrived(&mut far, &hello(from)).await);
            nodes.push((near, far));
        }
        network.shared.cut_off(1);
        for (near, _) in &mut nodes {
            near.write_all(b"data").await.unwrap();
        }
        assert!(has_arrived(&mut nodes[0].1, b"data").await, "both nodes are in the same region");
        assert!(!has_arrived(&mut nodes[1].1, b"data").await, "the region is cut off");
        network.reconnect();
        assert!(has_arrived(&mut nodes[1].1, b"data").await, "late, but not lost");
    }

    #[test]
    fn commands_name_a_region() {
        let names = ["eu", "us"].map(str::to_owned);
        assert_eq!(command(" cut us ", &names), Some(Some(1)));
        assert_eq!(command("heal", &names), Some(None));
        assert_eq!(command("cut ap", &names), None);
        assert_eq!(command("cut", &names), None);
    }
}
