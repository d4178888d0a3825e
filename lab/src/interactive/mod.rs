//! `quorate up --lab`: a temporary cluster, and a page where a click cuts a link or stops a node.
//!
//! Clients use four keyspaces all the time, which differ only in their declared level. The page
//! shows what they get from each node. The checker then judges whether any client saw something
//! that its level forbids.

mod api;
mod growth;
mod placements;
mod recording;
mod screen;
mod shop;

use crate::children::{Children, ChildrenConfig, Signal, Signals, reserve};
use crate::levels::clients::{self, Connection, SharedState};
use crate::levels::keyspaces::{DECLARATIONS, KEYSPACES};
use crate::levels::{REGIONS, verdict};
use crate::node_log::LOG_DIR;
use crate::pace::Slowdown;
use crate::regions::{Link, RegionNetwork};
use bytes::Bytes;
use http::Request;
use quorate_check::explain;
use quorate_check::history::Recorder;
use quorate_command::failure::Failure;
use quorate_health::status::{NodeStatus, ReplicaStatus};
use quorate_http::{HttpClient, HttpError};
use quorate_serve::redis_port::Followers;
use quorate_serve::serving::StopSignals;
use quorate_types::Lock;
use recording::Actions;
use screen::{NodeState, Screen, Verdict};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

const PORT: u16 = 2370;
/// Between two nodes.
const ROUND_TRIP: Duration = Duration::from_millis(2);
/// Raft's election timeout is longer, so slow links do not change the leader.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(100);
/// How long a client waits for a response.
const TIMEOUT: Duration = Duration::from_millis(800);
/// Between two requests of a client. With more requests, the check takes longer than people wait.
const PAUSE: Duration = Duration::from_millis(250);
/// How often the page changes.
const TICK: Duration = Duration::from_millis(500);
const STATUS_TIMEOUT: Duration = Duration::from_millis(400);
const STATUS_LEN_MAX_BYTES: usize = 1 << 20;
/// Then the recorded histories are long enough. The clients stop until they are checked.
const RECORDING_MAX: Duration = Duration::from_secs(3 * 60);
/// How long the keyspaces may take to be empty after a check.
const EMPTY_TIMEOUT: Duration = Duration::from_secs(20);
/// What a busy machine changes.
const STRETCHED: &str = "election timeouts and the pauses between requests";

pub(crate) struct Lab {
    network: RegionNetwork,
    signals: Signals,
    slowdown: Slowdown,
    http: HttpClient,
    /// Where each node serves clients.
    urls: Vec<String>,
    redis: Vec<SocketAddr>,
    state: Mutex<Session>,
    /// Only during its lesson.
    growing: tokio::sync::Mutex<Option<growth::GrowingCluster>>,
    /// What the page shows, as JSON.
    shown: watch::Sender<Bytes>,
}

struct Session {
    scene: Arc<SharedState>,
    clients: JoinSet<()>,
    is_paused: [bool; REGIONS.len()],
    /// How far the clock of each node is ahead.
    clocks_ahead: [Duration; REGIONS.len()],
    actions: Actions,
    /// The checker's page for each keyspace.
    proofs: BTreeMap<&'static str, String>,
    screen: Screen,
}

/// Runs the lab until the process is stopped.
///
/// # Errors
/// A [`Failure`] if the cluster does not start, or `port` is not free.
pub(crate) async fn run(port: Option<u16>) -> Result<(), Failure> {
    let mut stop = StopSignals::listen()?;
    let slowdown = Slowdown::measure();
    let dir = tempfile::Builder::new().prefix("quorate-lab-").tempdir()?;
    let declarations = dir.path().join("keyspaces.toml");
    std::fs::write(&declarations, DECLARATIONS)?;

    let mut config = ChildrenConfig::temporary(dir.path(), &REGIONS, slowdown)?;
    config.declarations = Some(declarations);
    config.redis_followers = Followers::default();
    let network = RegionNetwork::start(ROUND_TRIP, &REGIONS, &mut config.members).await?;
    config.listen_peer =
        config.members.iter().filter_map(|member| network.node_address(member)).collect();

    let listener = reserve("--port", port, PORT, 1)?.remove(0).listen()?;
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?;
    let listener = tokio::net::TcpListener::from_std(listener)?;

    let children = tokio::select! {
        children = Children::start(&config) => children?,
        stopped = stop.wait(&[]) => return stopped,
    };

    let redis: Vec<SocketAddr> =
        config.redis.iter().filter_map(|address| address.parse().ok()).collect();
    let urls: Vec<String> =
        config.members.iter().flat_map(|member| member.client_urls.clone()).collect();
    let scene = Arc::new(SharedState::new(redis.clone(), TIMEOUT, slowdown.stretch(PAUSE)));
    let screen = Screen::new(&urls, slowdown.notice(STRETCHED));
    let shown = watch::Sender::new(screen.json().into());
    let state = Session {
        clients: start_clients(&scene),
        scene,
        is_paused: [false; REGIONS.len()],
        clocks_ahead: [Duration::ZERO; REGIONS.len()],
        actions: Actions::default(),
        proofs: BTreeMap::new(),
        screen,
    };
    let lab = Arc::new(Lab {
        network,
        signals: children.signals.clone(),
        slowdown,
        http: HttpClient::default(),
        urls,
        redis,
        state: Mutex::new(state),
        growing: tokio::sync::Mutex::default(),
        shown,
    });
    greet(address, dir.path(), slowdown);

    let page = tokio::spawn(api::serve(listener, lab.clone()));
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let stopped = loop {
        tokio::select! {
            _ = ticks.tick() => lab.tick().await,
            stopped = stop.wait(&[]) => break stopped,
        }
    };

    page.abort();
    lab.network.reconnect();
    lab.stop_clients();
    if let Some(cluster) = lab.growing.lock().await.take() {
        cluster.stop().await;
    }
    children.stop().await;
    stopped
}

fn greet(address: SocketAddr, data: &Path, slowdown: Slowdown) {
    slowdown.announce(STRETCHED);
    if let Some(notice) = quorate_command::SLOW_BUILD {
        println!("{notice}\n");
    }
    println!("The lab is ready: open http://{address}/ in a browser.\n");
    println!("The logs of its nodes are in {}.", data.join(LOG_DIR).display());
    println!("Ctrl-C stops it and deletes its data.");
}

fn start_clients(scene: &Arc<SharedState>) -> JoinSet<()> {
    let mut clients = JoinSet::new();
    for keyspace in 0..KEYSPACES.len() {
        for region in 0..REGIONS.len() {
            let scene = scene.clone();
            clients.spawn(async move { clients::run(&scene, keyspace, region).await });
        }
    }
    clients
}

impl Lab {
    fn stop_clients(&self) -> (Arc<SharedState>, JoinSet<()>) {
        let mut state = self.state.hold();
        state.scene.is_over.store(true, Ordering::Relaxed);
        (state.scene.clone(), std::mem::take(&mut state.clients))
    }

    /// Updates what the page shows.
    async fn tick(&self) {
        let states =
            futures_util::future::join_all(self.urls.iter().map(|url| self.state_of(url))).await;
        let mut state = self.state.hold();
        let Session { scene, is_paused, clocks_ahead, screen, .. } = &mut *state;
        for (position, node) in states.into_iter().enumerate() {
            let node = if is_paused[position] { Some(NodeState::Paused) } else { node };
            screen.set_node(position, node, clocks_ahead[position]);
        }
        screen.set_network(&self.network.cut_links(), self.network.round_trip());
        if !scene.is_over.load(Ordering::Relaxed) {
            screen.add(&scene.observations, scene.pause);
            if scene.observations.now() > RECORDING_MAX {
                scene.is_over.store(true, Ordering::Relaxed);
                screen.verdict = Verdict::Due;
            }
        }
        self.shown.send_replace(screen.json().into());
    }

    /// `None` if the node is slow to respond, as on a busy machine.
    async fn state_of(&self, url: &str) -> Option<NodeState> {
        let request = Request::get(format!("{url}/v1/status")).body(Bytes::new()).ok()?;
        let response = match self.http.send(request, STATUS_TIMEOUT, STATUS_LEN_MAX_BYTES).await {
            Err(HttpError::Unreached(_)) => return Some(NodeState::Stopped),
            response => response.ok()?,
        };
        let status: NodeStatus = serde_json::from_slice(response.body()).ok()?;
        let led = status.keyspaces.into_iter().filter(|keyspace| {
            let replica = keyspace.shards.first().and_then(|shard| shard.replica.as_ref());
            replica.is_some_and(ReplicaStatus::is_leader)
        });
        Some(NodeState::Running { leads: led.map(|keyspace| keyspace.name).collect() })
    }

    fn set_link(&self, link: Link, is_cut: bool) {
        self.network.set_link(link, is_cut);
    }

    fn set_round_trip(&self, round_trip: Duration) {
        self.network.set_round_trip(round_trip.clamp(ROUND_TRIP, ROUND_TRIP_MAX));
    }

    fn signal(&self, node: usize, signal: Signal) {
        match signal {
            Signal::ClockAhead(ahead) => self.state.hold().clocks_ahead[node] = ahead,
            Signal::Pause | Signal::Resume => {
                self.state.hold().is_paused[node] = signal == Signal::Pause;
            }
            Signal::Kill => {
                let mut state = self.state.hold();
                state.is_paused[node] = false;
                // A node that starts again has a right clock.
                state.clocks_ahead[node] = Duration::ZERO;
            }
        }
        if signal == Signal::Kill {
            // A paused process only ends after it has resumed.
            self.signals.send(node, Signal::Resume);
        }
        self.signals.send(node, signal);
    }

    fn heal(&self) {
        self.network.reconnect();
        self.set_round_trip(ROUND_TRIP);
        let Session { is_paused, clocks_ahead, .. } = *self.state.hold();
        for node in 0..REGIONS.len() {
            if is_paused[node] {
                self.signal(node, Signal::Resume);
            }
            if !clocks_ahead[node].is_zero() {
                self.signal(node, Signal::ClockAhead(Duration::ZERO));
            }
        }
    }

    /// Ends all faults, and lets the checker judge what the clients have seen. Then the clients
    /// begin again.
    async fn check(&self) {
        {
            let mut state = self.state.hold();
            if state.screen.verdict == Verdict::Running {
                return;
            }
            state.screen.verdict = Verdict::Running;
        }
        self.heal();
        let (scene, mut clients) = self.stop_clients();
        while clients.join_next().await.is_some() {}
        let (verdict, proofs) = match judge(&scene).await {
            Ok(judged) => {
                let (checked, pages): (Vec<_>, Vec<_>) = judged.into_iter().unzip();
                (
                    Verdict::Checked(checked),
                    KEYSPACES.iter().map(|keyspace| keyspace.name).zip(pages).collect(),
                )
            }
            Err(error) => (Verdict::Failed(error), BTreeMap::new()),
        };
        let emptied = tokio::time::timeout(EMPTY_TIMEOUT, self.empty(&scene)).await;
        let mut state = self.state.hold();
        state.screen.verdict = match emptied {
            Ok(()) => verdict,
            Err(_) => Verdict::Failed(
                "the nodes did not delete the old data in time: start the lab again".to_owned(),
            ),
        };
        state.proofs = proofs;
        state.scene = Arc::new(SharedState::new(self.redis.clone(), TIMEOUT, scene.pause));
        state.clients = start_clients(&state.scene);
        state.screen.begin();
    }

    /// Deletes the data of a recording on all nodes.
    async fn empty(&self, scene: &SharedState) {
        for (number, keyspace) in KEYSPACES.iter().enumerate() {
            for node in &self.redis {
                let mut connection = Connection::new(*node, number, scene.timeout);
                while clients::read(keyspace, None, &mut connection)
                    .await
                    .is_none_or(|shown| !shown.is_empty())
                {
                    connection.send_request(&["DEL".to_owned(), keyspace.name.to_owned()]).await;
                    tokio::time::sleep(TICK / 5).await;
                }
            }
        }
    }
}

/// Waits until all nodes agree, and checks each keyspace. Returns a page with the proof for each.
async fn judge(scene: &SharedState) -> Result<Vec<(verdict::Checked, String)>, String> {
    let end = verdict::agreement(scene).await?;
    let histories: Vec<_> = scene.recorders.iter().map(Recorder::snapshot).collect();
    let judged = tokio::task::spawn_blocking(move || {
        let all = KEYSPACES.iter().zip(&histories).zip(&end);
        let judged = all.map(|((keyspace, history), end)| {
            let (checked, report) = verdict::check(keyspace, history, end)?;
            let title = format!("{}: what its clients saw", keyspace.name);
            Ok((checked, explain::html(history, &report, &title)))
        });
        judged.collect()
    });
    judged.await.map_err(|error| error.to_string())?
}
