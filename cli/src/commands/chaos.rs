//! `quorate chaos`: a TCP proxy that injects faults, and the commands that control it.

mod control;
mod packets;

use http_body_util::Full;
use quorate_chaos::Chaos;
use quorate_command::failure::Failure;
use quorate_command::logging::LogArgs;
use quorate_serve::serving::{self, StopSignals};
use std::net::SocketAddr;
use std::path::PathBuf;
use tokio::net::TcpListener;

const BODY_LEN_MAX_BYTES: usize = 1 << 20;

/// Run a TCP proxy that injects faults, for clients of Toxiproxy
///
/// Let your program connect to the proxy instead of its database or another service. Then make the
/// connection slow, cut it or reset it, over HTTP or with any client library for Toxiproxy.
/// /effects shows how many connections and bytes each fault has reached, so a test can tell whether
/// its fault was injected at all.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate chaos
  quorate chaos --seed 7 --config proxies.json

  quorate chaos create db --listen 127.0.0.1:5433 --upstream 127.0.0.1:5432
  quorate chaos toxic create db --type latency --attribute latency=500
  quorate chaos effects

  quorate chaos drop-packets --host 10.0.0.7 --duration 30s")]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    /// Address of the API. Anybody who reaches it can open ports on this machine
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:8474")]
    listen: SocketAddr,
    /// JSON file with proxies, as for Toxiproxy. Each can have `toxics`
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Repeats the random choices of an earlier run [default: random]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,
    #[command(flatten)]
    log: LogArgs,
}

#[derive(clap::Subcommand, Debug)]
enum Command {
    #[command(flatten)]
    Control(control::Command),
    Experiment(super::experiment::Args),
}

impl Args {
    pub(super) fn run(self) -> Result<(), Failure> {
        match self.command {
            Some(Command::Control(command)) => return command.run(),
            Some(Command::Experiment(args)) => return args.run(),
            None => {}
        }
        self.log.start("info")?;
        serving::run(self.go())
    }

    async fn go(self) -> Result<(), Failure> {
        let mut stop = StopSignals::of_service()?;
        let random = || getrandom::u32().map(u64::from);
        let seed = match self.seed {
            Some(seed) => seed,
            None => random()
                .map_err(|error| Failure::new(format!("there is no randomness: {error}")))?,
        };
        let chaos = Chaos::new(seed);
        let listener = TcpListener::bind(self.listen).await;
        let listener = listener
            .map_err(|error| Failure::new(format!("cannot listen on {}: {error}", self.listen)))?;
        if let Some(path) = &self.config {
            let text = std::fs::read_to_string(path)
                .map_err(|source| Failure::File { path: path.clone(), source })?;
            let configured = chaos.configure(&text).await;
            configured.map_err(|error| Failure::new(format!("{}: {error}", path.display())))?;
        }
        println!("The API listens on http://{}. Repeat this run with --seed {seed}.", self.listen);
        let served = quorate_http::serve(listener, BODY_LEN_MAX_BYTES, move |request| {
            let chaos = chaos.clone();
            async move { chaos.respond(&request).await.map(Full::new) }
        });
        tokio::select! {
            () = served => Ok(()),
            stopped = stop.wait(&[]) => stopped,
        }
    }
}
