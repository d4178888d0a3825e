//! `quorate demo partition`: three regions, one of which is cut off for a while, and four keyspaces
//! that deal with it in their own ways.

mod chart;
mod cluster;
mod screen;
mod summary;

use crate::levels::clients::{self, SharedState};
use crate::levels::keyspaces::KEYSPACES;
use crate::levels::{REGIONS, verdict};
use crate::pace::Slowdown;
use crate::regions::round_trip;
use cluster::Cluster;
use quorate_check::format::write_jsonl;
use quorate_check::history::History;
use quorate_command::args::duration;
use quorate_command::failure::Failure;
use quorate_serve::serving::{self, StopSignals};
use screen::Screen;
use std::fs::File;
use std::io::BufWriter;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use summary::Summary;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The region to cut off.
const CUT_OFF: usize = 2;
/// How long all regions are connected at the beginning and at the end, in seconds.
const BEFORE_S: u64 = 5;
const AFTER_S: u64 = 4;
/// The minimum time that a client waits for a response.
const MIN_TIMEOUT: Duration = Duration::from_millis(500);
/// The minimum number of round trips that a client waits for a response.
const TIMEOUT_ROUND_TRIPS: u32 = 6;
/// Between two requests of a client.
const PAUSE: Duration = Duration::from_millis(100);

/// Cut off one of three regions, and see which keyspaces stay consistent and which stay available
///
/// Starts a temporary cluster with two nodes in each of three regions. Clients in each region read
/// and write four keyspaces, which differ only in their declared consistency level. One region is
/// cut off for a while. At the end, the demo checks what the clients saw, and that no acknowledged
/// write is missing on any node.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate demo partition
  quorate demo partition --latency 200ms --partition 20s
  quorate demo partition --histories seen && quorate analyze history seen/cart.jsonl")]
pub(super) struct Args {
    /// Round-trip time between regions
    #[arg(long, value_name = "TIME", default_value = "80ms", value_parser = round_trip)]
    latency: Duration,
    /// How long the region is cut off
    #[arg(long, value_name = "TIME", default_value = "8s", value_parser = partition)]
    partition: Duration,
    /// SVG file for a chart of what clients could do, and how stale their reads were
    #[arg(long, value_name = "FILE", default_value = "quorate-partition.svg")]
    chart: PathBuf,
    /// Directory for the recorded histories, for `quorate analyze history` [default: not saved]
    #[arg(long, value_name = "DIR")]
    histories: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

fn partition(text: &str) -> Result<Duration, String> {
    let time = duration(text)?;
    let is_possible = time >= Duration::from_secs(2) && time <= Duration::from_secs(20);
    if is_possible { Ok(time) } else { Err("from 2s to 20s".to_owned()) }
}

/// What happens when, in seconds from the start.
struct Schedule {
    /// The region that is cut off.
    region: usize,
    cut: u64,
    reconnected: u64,
    end: u64,
}

impl Args {
    pub(super) fn run(self) -> Result<(), Failure> {
        serving::run(self.go())
    }

    async fn go(self) -> Result<(), Failure> {
        let mut stop = StopSignals::listen()?;
        if !self.json {
            println!(
                "Three regions with two nodes each; it takes {} ms to another region and back.\n\
                 Clients in each region write and read four keyspaces. Only the level differs.\n",
                self.latency.as_millis()
            );
        }
        let slowdown = Slowdown::measure();
        slowdown.announce("election timeouts");

        let cluster = Cluster::start(self.latency, slowdown).await?;
        let summary = tokio::select! {
            summary = self.play(&cluster) => summary,
            stopped = stop.wait(&[]) => stopped.and(Err(Failure::new("stopped early: nothing was checked"))),
        };
        cluster.stop().await;
        summary?.report(self.json, &self.chart)
    }

    async fn play(&self, cluster: &Cluster) -> Result<Summary, Failure> {
        let reconnected = BEFORE_S + self.partition.as_secs();
        let schedule =
            Schedule { region: CUT_OFF, cut: BEFORE_S, reconnected, end: reconnected + AFTER_S };
        let timeout = MIN_TIMEOUT.max(TIMEOUT_ROUND_TRIPS * self.latency);
        let scene = Arc::new(SharedState::new(cluster.redis.clone(), timeout, PAUSE));
        let mut clients = JoinSet::new();
        for keyspace in 0..KEYSPACES.len() {
            for region in 0..REGIONS.len() {
                let scene = scene.clone();
                clients.spawn(async move { clients::run(&scene, keyspace, region).await });
            }
        }
        let mut screen = Screen::new(self.json);
        let mut fault = None;
        for second in 1..=schedule.end {
            sleep(Duration::from_secs(second).saturating_sub(scene.observations.now())).await;
            if second == schedule.cut {
                cluster.network.cut_off(schedule.region);
                fault = Some(
                    scene
                        .recorders
                        .iter()
                        .map(|recorder| recorder.fault("partition", REGIONS[schedule.region]))
                        .collect::<Vec<_>>(),
                );
            } else if second == schedule.reconnected {
                cluster.network.reconnect();
                fault = None;
            }
            if !self.json {
                screen.draw(&scene.observations.requests(), &schedule, second)?;
            }
        }
        drop(fault);
        scene.is_over.store(true, Ordering::Relaxed);
        while clients.join_next().await.is_some() {}
        let end = verdict::agreement(&scene).await.map_err(Failure::new)?;
        let histories: Vec<History> =
            scene.recorders.iter().cloned().map(quorate_check::history::Recorder::finish).collect();
        if let Some(dir) = &self.histories {
            save(dir, &histories)?;
        }
        let requests = scene.observations.requests();
        let judged = tokio::task::spawn_blocking(move || {
            let all = KEYSPACES.iter().zip(&histories).zip(&end);
            all.map(|((keyspace, history), end)| {
                verdict::check(keyspace, history, end).map(|(checked, _)| checked)
            })
            .collect::<Result<Vec<_>, _>>()
        });
        let checked =
            judged.await.map_err(|error| Failure::new(error.to_string()))?.map_err(Failure::new)?;
        Ok(Summary { requests, schedule, checked })
    }
}

/// Writes one file for each keyspace.
fn save(dir: &Path, histories: &[History]) -> Result<(), Failure> {
    std::fs::create_dir_all(dir)
        .map_err(|source| Failure::File { path: dir.to_owned(), source })?;
    for (keyspace, history) in KEYSPACES.iter().zip(histories) {
        let path = dir.join(format!("{}.jsonl", keyspace.name));
        let written =
            File::create(&path).and_then(|file| write_jsonl(history, BufWriter::new(file)));
        written.map_err(|source| Failure::File { path, source })?;
    }
    Ok(())
}
