//! `quorate service gateway`: a reverse proxy with policies against cascading failures.

use quorate_command::failure::Failure;
use quorate_command::logging::LogArgs;
use quorate_gateway::{Config, Control, Gateway};
use quorate_serve::serving::{self, StopSignals};
use quorate_serve::traces::TraceArgs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How often the file is read again.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);

/// Run a reverse proxy that keeps a slow service from taking down others
///
/// It passes HTTP/1.1, HTTP/2, gRPC and WebSocket on to your services, with deadlines, retries,
/// circuit breakers and limits for each of them. Without a file, it puts the default policies in
/// front of one service.
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate service gateway 127.0.0.1:9000
  quorate service gateway 10.0.0.1:9000 10.0.0.2:9000 --listen 0.0.0.0:80
  quorate service gateway --config gateway.toml
  quorate service gateway 127.0.0.1:9000 --otlp-endpoint 127.0.0.1:4317
  curl 127.0.0.1:8081/v1/gateway

An example of a file:
  listen = \"0.0.0.0:80\"
  admin = \"127.0.0.1:8081\"

  [upstream.orders]
  hosts = [\"10.0.0.1:9000\", \"10.0.0.2:9000\"]
  policy = { timeout_ms = 2000, attempt_timeout_ms = 500 }

  [[route]]
  path = \"/orders\"
  upstream = \"orders\"
  priority = \"critical\"

Changes of the file take effect within a second. No connection is closed.")]
pub(super) struct Args {
    /// The hosts of the service, as HOST:PORT
    #[arg(value_name = "HOST:PORT", required_unless_present = "config", conflicts_with = "config")]
    hosts: Vec<String>,
    /// File with routes, upstreams and policies
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Address for clients
    #[arg(
        long,
        value_name = "HOST:PORT",
        default_value = "127.0.0.1:8080",
        conflicts_with = "config"
    )]
    listen: SocketAddr,
    /// Address for the state of all policies and for metrics
    #[arg(
        long,
        value_name = "HOST:PORT",
        default_value = "127.0.0.1:8081",
        conflicts_with = "config"
    )]
    admin: SocketAddr,
    #[command(flatten)]
    log: LogArgs,
    #[command(flatten)]
    traces: TraceArgs,
}

impl Args {
    pub(super) fn run(self) -> Result<(), Failure> {
        self.log.start("info")?;
        serving::run(self.go())
    }

    async fn go(self) -> Result<(), Failure> {
        let mut stop = StopSignals::of_service()?;
        let text = match &self.config {
            Some(path) => read(path)?,
            None => format!(
                // tidy: allow(debug) this is an array of TOML
                "listen = \"{}\"\nadmin = \"{}\"\nupstream.service.hosts = {:?}\n[[route]]\nupstream = \"service\"\n",
                self.listen, self.admin, self.hosts
            ),
        };
        let config = Config::parse(&text).map_err(|error| match &self.config {
            Some(path) => Failure::new(format!("{}: {error}", path.display())),
            None => Failure::Usage(error.to_string()),
        })?;
        let traces = self.traces.start()?;
        let gateway = Gateway::bind(&config, traces.tracer("gateway")?).await;
        let gateway = gateway.map_err(|error| Failure::new(error.to_string()))?;
        let (clients, admin) = gateway.addresses();
        let url = |address: Option<SocketAddr>| address.map(|address| format!("http://{address}"));
        println!("The gateway serves clients at {}.", url(clients).unwrap_or_default());
        if let Some(admin) = url(admin) {
            println!("The state of all policies: {admin}/v1/gateway  Metrics: {admin}/metrics");
        }
        let reloading = self.config.map(|path| tokio::spawn(reload(path, text, gateway.control())));
        let mut stopped = Ok(());
        gateway.serve(async { stopped = stop.wait(&[]).await }).await;
        // It holds the tracer, whose end the exporter waits for.
        reloading.inspect(|reloading| reloading.abort());
        traces.finish().await;
        stopped
    }
}

fn read(path: &Path) -> Result<String, Failure> {
    std::fs::read_to_string(path).map_err(|source| Failure::File { path: path.to_owned(), source })
}

/// Applies changes of the file. Invalid ones are logged, and change nothing.
async fn reload(path: PathBuf, mut last: String, control: Control) {
    let Ok(started) = Config::parse(&last) else { return };
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        // While an editor replaces the file, it may be missing.
        let Ok(text) = read(&path) else { continue };
        if text == last {
            continue;
        }
        let file = path.display();
        let used = Config::parse(&text).and_then(|config| control.reload(&config).map(|()| config));
        match used {
            Ok(config) if config.needs_restart(&started) => tracing::warn!(
                %file,
                "the configuration was reloaded, but listen, admin, tls, behind_proxy and connections_max change only after a restart"
            ),
            Ok(_) => tracing::info!(%file, "the configuration was reloaded"),
            Err(error) => {
                tracing::warn!(%file, %error, "the configuration is invalid, and the old one stays in use");
            }
        }
        last = text;
    }
}
