//! The commands that control a running proxy: `quorate chaos toxic create …`. They also work with
//! Toxiproxy.

use super::packets::{DelayArgs, DropArgs};
use quorate_chaos::{ApiClient, ApiClientError};
use quorate_command::args::duration;
use quorate_command::connection::{block_on, url};
use quorate_command::failure::Failure;
use quorate_command::output::{grouped, print_json};
use serde_json::{Map, Value};
use std::time::Duration;

#[derive(clap::Subcommand, Debug)]
pub(super) enum Command {
    /// List all proxies
    #[command(after_help = "Example:
  quorate chaos list")]
    List(Server),
    /// Show a proxy with its toxics
    #[command(after_help = "Example:
  quorate chaos show db")]
    Show {
        proxy: String,
        #[command(flatten)]
        server: Server,
    },
    /// Create a proxy
    #[command(after_help = "Example:
  quorate chaos create db --listen 127.0.0.1:5433 --upstream 127.0.0.1:5432")]
    Create {
        proxy: String,
        /// Where your program connects to [default: a free port]
        #[arg(
            short,
            long,
            value_name = "HOST:PORT",
            default_value = "127.0.0.1:0",
            hide_default_value = true
        )]
        listen: String,
        /// The real server
        #[arg(short, long, value_name = "HOST:PORT")]
        upstream: String,
        #[command(flatten)]
        server: Server,
    },
    /// Close the port and all connections of a proxy, or open it again
    #[command(after_help = "Example:
  quorate chaos toggle db")]
    Toggle {
        proxy: String,
        #[command(flatten)]
        server: Server,
    },
    /// Delete a proxy
    #[command(after_help = "Example:
  quorate chaos delete db")]
    Delete {
        proxy: String,
        #[command(flatten)]
        server: Server,
    },
    /// Add, change or remove faults
    #[command(subcommand)]
    Toxic(Toxic),
    /// Show how many connections and bytes each fault has reached
    #[command(after_help = "Example:
  quorate chaos effects")]
    Effects(Server),
    /// Drop packets of this machine, without a proxy: some of them, or all between two machines
    ///
    /// Needs root rights and the program nft. However this command ends, the packets pass again.
    #[command(after_help = "Examples:
  quorate chaos drop-packets --port 5432 --percent 30 --duration 1m
  quorate chaos drop-packets --host 10.0.0.7 --host 10.0.0.8
  unshare -rn sh -c 'ip link set lo up; quorate chaos drop-packets --port 80 --duration 10s & ./test.sh'")]
    DropPackets(DropArgs),
    /// Delay all packets of a network device, without a proxy
    ///
    /// Needs root rights, the program tc, and a kernel with netem.
    #[command(after_help = "Example:
  quorate chaos delay-packets --device eth0 --delay 100ms --jitter 20ms --duration 1m")]
    DelayPackets(DelayArgs),
    /// Remove all faults, and open all proxies
    #[command(after_help = "Example:
  quorate chaos reset")]
    Reset(Server),
}

#[derive(clap::Subcommand, Debug)]
pub(super) enum Toxic {
    /// Add a fault to a proxy
    #[command(after_help = "Examples:
  quorate chaos toxic create db --type latency --attribute latency=500 --attribute jitter=100
  quorate chaos toxic create db --type timeout --direction upstream --contains 'UPDATE account'
  quorate chaos toxic create db --type reset_peer --toxicity 0.1 --start-after 10s --duration 5s

Types and their attributes:
  latency      latency, jitter (ms)
  bandwidth    rate (KB/s); 0 lets nothing through
  slow_open    delay (ms): nothing passes until the connection is this old
  slow_close   delay (ms)
  timeout      timeout (ms); 0 never closes the connection
  reset_peer   timeout (ms)
  slicer       average_size, size_variation (bytes), delay (us)
  limit_data   bytes
  noop         changes nothing, and counts connections and bytes
  corrupt      bytes: about one in this many has a wrong bit")]
    Create {
        proxy: String,
        /// What happens
        #[arg(short = 't', long = "type", value_name = "TYPE")]
        kind: String,
        /// Its name [default: the type and the direction]
        #[arg(short = 'n', long = "toxic-name", alias = "toxicName", value_name = "NAME")]
        name: Option<String>,
        #[command(flatten)]
        settings: Settings,
        /// Act on data from the client (upstream), or from the server (downstream)
        #[arg(long, value_parser = ["upstream", "downstream"], default_value = "downstream")]
        direction: String,
        /// Act only on data that contain this text
        #[arg(long, value_name = "TEXT")]
        contains: Option<String>,
        /// Begin after this time
        #[arg(long, value_name = "TIME", value_parser = duration)]
        start_after: Option<Duration>,
        /// End after this time
        #[arg(long, value_name = "TIME", value_parser = duration)]
        duration: Option<Duration>,
        #[command(flatten)]
        server: Server,
    },
    /// Change attributes or the toxicity of a fault
    #[command(after_help = "Example:
  quorate chaos toxic alter db --toxic-name latency_downstream --attribute latency=1000")]
    Alter {
        proxy: String,
        #[arg(short = 'n', long = "toxic-name", alias = "toxicName", value_name = "NAME")]
        name: String,
        #[command(flatten)]
        settings: Settings,
        #[command(flatten)]
        server: Server,
    },
    /// Remove a fault
    #[command(after_help = "Example:
  quorate chaos toxic delete db --toxic-name latency_downstream")]
    Delete {
        proxy: String,
        #[arg(short = 'n', long = "toxic-name", alias = "toxicName", value_name = "NAME")]
        name: String,
        #[command(flatten)]
        server: Server,
    },
}

#[derive(clap::Args, Debug)]
pub(super) struct Settings {
    /// An attribute of the type; can be repeated
    #[arg(short, long = "attribute", value_name = "NAME=NUMBER", value_parser = attribute)]
    attributes: Vec<(String, u64)>,
    /// The share of the connections that it acts on, from 0 to 1 [default: 1]
    #[arg(long, value_name = "SHARE", value_parser = share)]
    toxicity: Option<f64>,
}

#[derive(clap::Args, Debug)]
pub(super) struct Server {
    /// Address of the proxy's API
    #[arg(
        long = "api",
        value_name = "URL",
        env = "TOXIPROXY_URL",
        default_value = "http://127.0.0.1:8474"
    )]
    host: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

fn share(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|share| (0.0..=1.0).contains(share)).ok_or("use a number from 0 to 1")
}

fn attribute(text: &str) -> Result<(String, u64), String> {
    let (name, number) = text.split_once('=').ok_or("use NAME=NUMBER, such as latency=500")?;
    let number = number.parse().map_err(|_| format!("`{number}` is not a whole number"))?;
    Ok((name.to_owned(), number))
}

impl Settings {
    fn body(&self) -> Map<String, Value> {
        let attributes: Map<String, Value> =
            self.attributes.iter().map(|(name, number)| (name.clone(), (*number).into())).collect();
        let mut body = Map::from_iter([("attributes".to_owned(), attributes.into())]);
        body.extend(self.toxicity.map(|toxicity| ("toxicity".to_owned(), toxicity.into())));
        body
    }
}

impl Server {
    fn client(&self) -> ApiClient {
        ApiClient::new(&url(&self.host, "", false))
    }

    /// Prints the response as JSON or as `text`.
    fn report(
        &self,
        response: Result<Value, ApiClientError>,
        text: impl FnOnce(&Value) -> String,
    ) -> Result<(), Failure> {
        let host = &self.host;
        let value = response.map_err(|error| match error {
            ApiClientError::BadUrl(_) => Failure::Usage(format!("{host}: {error}")),
            ApiClientError::Unreachable(_) => Failure::new(format!(
                "cannot reach the API at {host}: {error}; start it with `quorate chaos`"
            )),
            ApiClientError::Rejected(reason) => Failure::new(reason),
        })?;
        if self.json {
            print_json(&value)?;
        } else {
            println!("{}", text(&value));
        }
        Ok(())
    }
}

impl Command {
    pub(super) fn run(&self) -> Result<(), Failure> {
        block_on(self.go())
    }

    async fn go(&self) -> Result<(), Failure> {
        match self {
            Command::List(server) => server.report(server.client().proxies().await, list),
            Command::Show { proxy, server } => {
                server.report(server.client().proxy(proxy).await, details)
            }
            Command::Create { proxy, listen, upstream, server } => {
                server.report(server.client().create(proxy, listen, upstream).await, line)
            }
            Command::Toggle { proxy, server } => {
                server.report(server.client().toggle(proxy).await, line)
            }
            Command::Delete { proxy, server } => {
                server.report(server.client().delete(proxy).await, |_| format!("deleted {proxy}"))
            }
            Command::Toxic(toxic) => toxic.go().await,
            Command::Effects(server) => server.report(server.client().effects().await, table),
            Command::DropPackets(args) => args.go().await,
            Command::DelayPackets(args) => args.go().await,
            Command::Reset(server) => {
                let reset = server.client().reset().await;
                server.report(reset, |_| "removed all toxics, and opened all proxies".to_owned())
            }
        }
    }
}

impl Toxic {
    async fn go(&self) -> Result<(), Failure> {
        match self {
            Toxic::Create {
                proxy,
                kind,
                name,
                settings,
                direction,
                contains,
                start_after,
                duration,
                server,
            } => {
                let mut body = settings.body();
                let optional = [
                    ("type", Some(Value::from(kind.as_str()))),
                    ("stream", Some(direction.as_str().into())),
                    ("name", name.clone().map(Value::from)),
                    ("contains", contains.clone().map(Value::from)),
                    ("start_after", start_after.map(|time| Value::from(time.as_millis() as u64))),
                    ("duration", duration.map(|time| Value::from(time.as_millis() as u64))),
                ];
                let given = optional
                    .into_iter()
                    .filter_map(|(name, value)| Some((name.to_owned(), value?)));
                body.extend(given);
                server.report(server.client().add_toxic(proxy, body.into()).await, describe)
            }
            Toxic::Alter { proxy, name, settings, server } => server.report(
                server.client().update_toxic(proxy, name, settings.body().into()).await,
                describe,
            ),
            Toxic::Delete { proxy, name, server } => {
                let removed = server.client().remove_toxic(proxy, name).await;
                server.report(removed, |_| format!("removed {name} from {proxy}"))
            }
        }
    }
}

fn word<'a>(value: &'a Value, name: &str) -> &'a str {
    value[name].as_str().unwrap_or_default()
}

/// A line for each proxy.
fn list(proxies: &Value) -> String {
    let lines: Vec<String> =
        proxies.as_object().into_iter().flatten().map(|(_, proxy)| line(proxy)).collect();
    if lines.is_empty() {
        return "there is no proxy; create one with `quorate chaos create`".to_owned();
    }
    lines.join("\n")
}

/// A proxy with its toxics.
fn details(proxy: &Value) -> String {
    let toxics = proxy["toxics"].as_array().into_iter().flatten().map(describe);
    [line(proxy)].into_iter().chain(toxics).collect::<Vec<_>>().join("\n")
}

/// A proxy in one line.
fn line(proxy: &Value) -> String {
    let toxics = proxy["toxics"].as_array().map_or(0, Vec::len);
    let state = if proxy["enabled"] == true { "enabled" } else { "disabled" };
    let name = word(proxy, "name");
    let listen = word(proxy, "listen");
    let upstream = word(proxy, "upstream");
    format!("{name}: {listen} -> {upstream}, {state}, toxics: {toxics}")
}

/// A toxic in one line.
fn describe(toxic: &Value) -> String {
    let attributes = toxic["attributes"].as_object().into_iter().flatten();
    let mut parts: Vec<String> =
        attributes.map(|(name, value)| format!("{name}={value}")).collect();
    parts.push(format!("toxicity={}", toxic["toxicity"]));
    let others = ["contains", "start_after", "duration", "active"].into_iter();
    parts.extend(
        others.filter(|name| !toxic[name].is_null()).map(|name| format!("{name}={}", toxic[name])),
    );
    format!(
        "  {} ({}, {}): {}",
        word(toxic, "name"),
        word(toxic, "type"),
        word(toxic, "stream"),
        parts.join(" ")
    )
}

fn table(effects: &Value) -> String {
    let mut lines = Vec::new();
    for (proxy, toxics) in effects.as_object().into_iter().flatten() {
        for (toxic, effect) in toxics.as_object().into_iter().flatten() {
            let count = |name: &str| grouped(effect[name].as_u64().unwrap_or_default());
            lines.push(format!(
                "{proxy}/{toxic}: {} connections, {} bytes",
                count("connections"),
                count("bytes")
            ));
        }
    }
    if lines.is_empty() { "there are no toxics".to_owned() } else { lines.join("\n") }
}

#[cfg(test)]
mod tests {
    use super::{attribute, describe, table};
    use serde_json::json;

    #[test]
    fn attributes_are_whole_numbers() {
        assert_eq!(attribute("latency=500"), Ok(("latency".to_owned(), 500)));
        assert!(attribute("latency").is_err() && attribute("latency=1s").is_err());
    }

    #[test]
    fn toxics_and_effects_are_lines() {
        let toxic = json!({
            "name": "slow", "type": "latency", "stream": "downstream", "toxicity": 1.0,
            "attributes": { "jitter": 0, "latency": 500 }, "contains": "x",
        });
        let expect =
            "  slow (latency, downstream): jitter=0 latency=500 toxicity=1.0 contains=\"x\"";
        assert_eq!(describe(&toxic), expect);
        let effects = json!({ "db": { "slow": { "connections": 2, "bytes": 1500 } } });
        assert_eq!(table(&effects), "db/slow: 2 connections, 1,500 bytes");
    }
}
