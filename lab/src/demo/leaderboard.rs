//! `quorate demo leaderboard`: a game's scores on three nodes, one of which is killed halfway
//! through.

mod chart;
mod clients;
mod meter;
mod players;
mod verdict;

use crate::children::{Children, ChildrenConfig, Signal};
use crate::node_log::{LOG_DIR, keep_logs};
use crate::pace::{RateWatch, Slowdown, lowered_rate};
use clients::Game;
use meter::{Meter, Second, Window};
use players::{Share, gather};
use quorate_command::args::duration;
use quorate_command::failure::Failure;
use quorate_command::output::{grouped, print_json};
use quorate_driver::Member;
use quorate_resp::Reply;
use quorate_serve::serving::{self, StopSignals};
use serde_json::json;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

pub(super) const NODES: [&str; 3] = ["n1", "n2", "n3"];
/// How long a killed node may take to serve requests again.
const RETURN_TIMEOUT: Duration = Duration::from_secs(60);

/// Keep a game's leaderboard on three nodes, and kill the leader
///
/// Starts a temporary cluster and puts all players on one leaderboard. Clients raise scores at a
/// steady rate, while others read ranks and the top hundred. Halfway through, the leader's process
/// is killed. At the end, the demo reads the whole leaderboard and checks that no acknowledged
/// score was lost and that every rank is exact.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate demo leaderboard
  quorate demo leaderboard --players 1000000 --rate 30000 --duration 5m
  quorate demo leaderboard --no-kill --json")]
pub(super) struct Args {
    /// Number of players
    #[arg(long, value_name = "N", default_value = "100000", value_parser = clap::value_parser!(u32).range(100..=50_000_000))]
    players: u32,
    /// Score updates per second; fewer if this machine cannot keep up
    #[arg(long, value_name = "N", default_value = "10000", value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// How long clients raise scores
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = duration)]
    duration: Duration,
    /// Number of clients that raise scores
    #[arg(long = "connections", value_name = "N", default_value = "8", value_parser = clap::value_parser!(u16).range(1..=100))]
    clients: u16,
    /// Do not kill a node
    #[arg(long)]
    no_kill: bool,
    /// A TOML file with `[[keyspace]]` declarations, which can declare the keyspace `redis`; see
    /// `quorate keyspace explain --help`
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// SVG file for a chart of latency over time
    #[arg(long, value_name = "FILE", default_value = "quorate-leaderboard.svg")]
    chart: PathBuf,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// The results.
struct GameResults {
    loading: Duration,
    all: Window,
    gap: Duration,
    seconds: Vec<Second>,
    /// Events for the chart, in seconds from the start.
    events: Vec<(f64, String)>,
}

type GameState = JoinHandle<Result<Share, String>>;

impl Args {
    pub(super) fn run(self) -> Result<(), Failure> {
        serving::run(self.go())
    }

    async fn go(self) -> Result<(), Failure> {
        let mut stop = StopSignals::listen()?;
        let slowdown = Slowdown::measure();
        slowdown.announce("election timeouts");

        let dir = tempfile::Builder::new().prefix("quorate-demo-").tempdir()?;
        let config = ChildrenConfig {
            declarations: self.config.clone(),
            ..ChildrenConfig::temporary(dir.path(), &NODES, slowdown)?
        };
        eprintln!(
            "starting {} nodes, with logs in {} …",
            NODES.len(),
            dir.path().join(LOG_DIR).display()
        );
        let with_logs = |failure| keep_logs(dir.path(), failure);
        let children = Children::start(&config).await.map_err(with_logs)?;
        let nodes: Vec<SocketAddr> =
            config.redis.iter().filter_map(|address| address.parse().ok()).collect();
        let players = self.players as usize;
        let is_over = AtomicBool::new(false);
        let is_stopped = AtomicBool::new(false);
        let game = Arc::new(Game { nodes, players, meter: Meter::new(), is_over, is_stopped });
        let outcome = tokio::select! {
            outcome = self.play(&game, &children, &config.members) => {
                outcome.map_err(with_logs)
            }
            stopped = stop.wait(&[]) => stopped.and(Err(Failure::new("stopped early: nothing was checked"))),
        };
        game.is_over.store(true, Ordering::Relaxed);
        game.is_stopped.store(true, Ordering::Relaxed);
        children.stop().await;
        self.report(&outcome?)
    }

    async fn play(
        &self,
        game: &Arc<Game>,
        children: &Children,
        members: &[Member],
    ) -> Result<GameResults, Failure> {
        let started = Instant::now();
        let clients = usize::from(self.clients);
        let load = |number| {
            let game = game.clone();
            tokio::task::spawn_blocking(move || {
                let mut share = Share::new(game.players, number, clients);
                clients::load(&game, number, &mut share).map(|()| share)
            })
        };
        let shares = all((0..clients).map(load).collect()).await?;

        let loading = started.elapsed();
        eprintln!(
            "{} players are on the leaderboard after {:.1} s",
            grouped(self.players.into()),
            loading.as_secs_f64()
        );

        game.meter.begin();
        let per_second = f64::from(self.rate) / clients as f64;
        let update = |(number, mut share): (usize, Share)| {
            let game = game.clone();
            tokio::task::spawn_blocking(move || {
                clients::update(&game, number, &mut share, per_second).map(|()| share)
            })
        };
        let playing: Vec<GameState> = shares.into_iter().enumerate().map(update).collect();
        let reader = game.clone();
        let reading = tokio::task::spawn_blocking(move || clients::read(&reader));

        let mut played = GameResults {
            loading,
            all: Window::new(),
            gap: Duration::ZERO,
            seconds: Vec::new(),
            events: Vec::new(),
        };
        let killed = self.watch(game, children, members, &mut played).await?;

        game.is_over.store(true, Ordering::Relaxed);
        let shares = all(playing).await?;
        ended(reading.await)?;
        played.gap = game.meter.longest_gap();

        // The killed node has had to catch up, so its data is checked.
        let node = game.nodes[killed.unwrap_or(0)];
        until_serving(node).await?;
        eprintln!("reading the whole leaderboard from {} …", members[killed.unwrap_or(0)].name);
        let known = gather(game.players, &shares);
        verdict::check(node, &known).await.map_err(Failure::new)?;
        Ok(played)
    }

    /// Prints the progress each second, and kills the leader halfway through. Returns the leader's
    /// position.
    async fn watch(
        &self,
        game: &Arc<Game>,
        children: &Children,
        members: &[Member],
        played: &mut GameResults,
    ) -> Result<Option<usize>, Failure> {
        let started = Instant::now();
        let mut ticks = tokio::time::interval(Duration::from_secs(1));
        ticks.tick().await;
        let mut killed = None;
        let mut rate = RateWatch::default();
        while started.elapsed() < self.duration {
            ticks.tick().await;
            let window = game.meter.take();
            let second = Second::of(&window);
            eprintln!("{:>4} s  {second}", started.elapsed().as_secs());
            if let Some(notice) = rate.on_second(second.updates as f64, self.rate.into()) {
                eprintln!("        {notice}");
            }

            played.all.add(&window);
            played.seconds.push(second);
            if !self.no_kill && killed.is_none() && started.elapsed() >= self.duration / 2 {
                let leader = leader(&game.nodes).await?;
                let what = format!("killing {}, the leader", members[leader].name);
                eprintln!("        {what}");
                played.events.push((started.elapsed().as_secs_f64(), what));
                children.signals.send(leader, Signal::Kill);
                killed = Some(leader);
            }
        }
        Ok(killed)
    }

    fn report(&self, played: &GameResults) -> Result<(), Failure> {
        let all = Second::of(&played.all);
        let per_second = all.updates as f64 / played.seconds.len().max(1) as f64;
        let title = format!(
            "{} players, {} updates per second",
            grouped(self.players.into()),
            grouped(per_second.round() as u64)
        );
        let svg = chart::draw(&title, &played.seconds, &played.events);
        std::fs::write(&self.chart, svg)
            .map_err(|source| Failure::File { path: self.chart.clone(), source })?;

        if self.json {
            let value = json!({
                "players": self.players,
                "loading_s": played.loading.as_secs_f64(),
                "updates": all.updates,
                "updates_per_s": per_second,
                "update_p50_us": all.updates_us[0],
                "update_p99_us": all.updates_us[1],
                "reads": all.reads,
                "read_p50_us": all.reads_us[0],
                "read_p99_us": all.reads_us[1],
                "longest_gap_ms": played.gap.as_millis() as u64,
                "sent_again": played.all.repeated,
                "lost": 0,
                "chart": self.chart.display().to_string(),
            });
            return Ok(print_json(&value)?);
        }

        println!();
        println!(
            "{} updates, {per_second:.0} per second; {} reads",
            grouped(all.updates),
            grouped(all.reads)
        );
        println!("  {all}");
        println!("  longest time without any update: {} ms", played.gap.as_millis());
        println!(
            "No acknowledged score was lost, and all {} ranks are exact.",
            grouped(self.players.into())
        );
        println!("{} shows a chart of latency over time.", self.chart.display());

        if let Some(notice) = lowered_rate(per_second, self.rate, "updates per second") {
            eprintln!("{notice}");
        }
        Ok(())
    }
}

/// The position of the leader. An election may be under way.
async fn leader(nodes: &[SocketAddr]) -> Result<usize, Failure> {
    let since = Instant::now();
    while since.elapsed() < RETURN_TIMEOUT {
        for (position, node) in nodes.iter().enumerate() {
            if clients::is_leader(*node).await.unwrap_or(false) {
                return Ok(position);
            }
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Err(Failure::new("no node reports that it is the leader"))
}

/// Waits until a node knows a leader.
async fn until_serving(node: SocketAddr) -> Result<(), Failure> {
    let since = Instant::now();
    while since.elapsed() < RETURN_TIMEOUT {
        let size = async { clients::connect(node).await?.send_request(&[b"DBSIZE"]).await };
        if let Ok(Reply::Integer(_)) = size.await {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Err(Failure::new(format!("{node} did not serve requests again within {RETURN_TIMEOUT:?}")))
}

async fn all(tasks: Vec<GameState>) -> Result<Vec<Share>, Failure> {
    let mut shares = Vec::new();
    for task in tasks {
        shares.push(ended(task.await)?);
    }
    Ok(shares)
}

/// The result of a task.
pub(super) fn ended<T>(
    outcome: Result<Result<T, String>, tokio::task::JoinError>,
) -> Result<T, Failure> {
    outcome.map_err(|error| Failure::new(error.to_string()))?.map_err(Failure::new)
}
