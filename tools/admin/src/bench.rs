//! `quorate bench`.

use std::time::Duration;

use clap::ValueEnum;
use clap::builder::RangedU64ValueParser;
use quorate_client::bench::{self, Distribution, Options, Stop, Workload};
use quorate_client::{Client, Config};

use quorate_command::args::duration;
use quorate_command::client_tls::ClientTlsArgs;
use quorate_command::connection::{block_on, login};
use quorate_command::failure::Failure;

/// Generate load for any etcd v3 server, and measure throughput, latency and CPU time
///
/// Keeps a fixed number of requests in flight on each connection, for a given time or number of
/// requests. Workloads that read first write every key once. For meaningful results, run the server
/// on other CPU cores than this program, and compare only runs with equal settings on the same
/// machine.
#[derive(clap::Args, Debug)]
#[command(after_help = "\
Examples:
  quorate bench put
  quorate bench get --connections 8 --in-flight 1 --duration 30s
  quorate bench mixed --read-percent 95 --keys 1000000 --distribution uniform
  quorate bench watch --watchers 1000 --rate 100
  quorate bench lease --leases 100000 --connections 4
  quorate bench fill --keys 1000000 --connections 8 --in-flight 1
  quorate bench put --endpoints n1:2379,n2:2379,n3:2379 --count 1000000 --json
  quorate bench put --server-pids $(cat quorate-data/n1/pid)")]
pub struct Args {
    /// The kind of requests
    workload: Kind,
    /// Servers to spread the connections over, comma-separated
    #[arg(
        long,
        env = "QUORATE_ENDPOINTS",
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        default_value = "127.0.0.1:2379"
    )]
    endpoints: Vec<String>,
    /// Number of connections
    #[arg(long, value_name = "N", default_value = "16", value_parser = at_least_one())]
    connections: usize,
    /// Requests in flight on each connection
    #[arg(long, value_name = "N", default_value = "16", value_parser = at_least_one())]
    in_flight: usize,
    /// Size of the values
    #[arg(long, value_name = "SIZE", default_value = "256", value_parser = quorate_command::args::size)]
    value_size: u64,
    /// Number of different keys
    #[arg(long, value_name = "N", default_value = "10000", value_parser = clap::value_parser!(u64).range(1..))]
    keys: u64,
    /// How to choose the key of a request
    #[arg(long, value_name = "HOW", default_value = "sequential")]
    distribution: Choice,
    /// Prefix of all keys
    #[arg(long, value_name = "PREFIX", default_value = "bench/")]
    prefix: String,
    /// Do not write the keys before reading them
    #[arg(long)]
    no_preload: bool,
    /// How long to measure
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10s")]
    duration: Duration,
    /// How long to run before measuring
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "1s")]
    warmup: Duration,
    /// Stop after this number of requests instead, and measure all of them
    #[arg(long, value_name = "N", conflicts_with_all = ["duration", "warmup"])]
    count: Option<u64>,
    /// Timeout of a request
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10s")]
    timeout: Duration,
    /// Number of threads; more than one only helps if one is fully busy
    #[arg(long, value_name = "N", default_value = "1", value_parser = at_least_one())]
    threads: usize,
    /// The keyspace to use [default: the default keyspace]
    #[arg(long, env = "QUORATE_KEYSPACE", value_name = "NAME")]
    keyspace: Option<String>,
    /// Process ids of local servers, to report their CPU time and memory
    #[arg(long, value_name = "PID,...", value_delimiter = ',')]
    server_pids: Vec<u32>,
    /// With `mixed`: percentage of requests that read
    #[arg(long, value_name = "PERCENT", default_value = "90", value_parser = clap::value_parser!(u8).range(..=100))]
    read_percent: u8,
    /// With `watch`: number of watchers that receive every write
    #[arg(long, value_name = "N", default_value = "100")]
    watchers: usize,
    /// With `watch`: writes per second [default: as many as possible]
    #[arg(long, value_name = "N")]
    rate: Option<u32>,
    /// With `lease`: number of leases to renew in turn [default: one for each request in flight]
    #[arg(long, value_name = "N", default_value = "0", hide_default_value = true)]
    leases: usize,
    /// With `fill`: number of keys in each transaction; etcd allows up to 128
    #[arg(long, value_name = "N", default_value = "100", value_parser = clap::value_parser!(u64).range(1..))]
    batch: u64,
    /// With `page`: number of keys in each read
    #[arg(long, value_name = "N", default_value = "100", value_parser = clap::value_parser!(i64).range(1..))]
    limit: i64,
    /// Seed of the random keys and values
    #[arg(long, value_name = "N", default_value = "1")]
    seed: u64,
    /// Print JSON
    #[arg(long)]
    json: bool,
    /// User name, optionally with the password
    #[arg(long, env = "QUORATE_USER", value_name = "NAME[:PASSWORD]", hide_env_values = true)]
    user: Option<String>,
    /// Password of the user
    #[arg(long, env = "QUORATE_PASSWORD", value_name = "PASSWORD", hide_env_values = true)]
    password: Option<String>,
    #[command(flatten)]
    tls: ClientTlsArgs,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum Kind {
    /// Write keys
    Put,
    /// Read single keys, linearizable
    Get,
    /// Read single keys, possibly stale
    GetSerializable,
    /// Write a key if a condition holds
    Txn,
    /// Read and write single keys
    Mixed,
    /// Write keys that many clients watch, and measure the time until the watchers receive them
    Watch,
    /// Write every key once, in large transactions
    Fill,
    /// Count all keys
    Count,
    /// Read a page of keys, starting at a random key
    Page,
    /// Renew leases
    Lease,
}

#[derive(ValueEnum, Clone, Copy, Debug)]
enum Choice {
    /// One key after the other
    Sequential,
    /// A random key, all equally likely
    Uniform,
}

fn at_least_one() -> RangedU64ValueParser<usize> {
    RangedU64ValueParser::new().range(1..)
}

impl Args {
    pub fn run(self) -> Result<(), Failure> {
        if let Some(notice) = quorate_command::SLOW_BUILD {
            eprintln!("{notice}");
        }
        let json = self.json;
        let token = self.login_token()?;
        let report = bench::run(&Options { token, ..self.options() })?;
        if json {
            let value = serde_json::to_value(&report)
                .expect("a report holds only numbers, strings and lists");
            quorate_command::output::print_json(&value)?;
        } else {
            use std::io::Write;
            writeln!(std::io::stdout().lock(), "{report}")?;
        }
        Ok(())
    }

    /// A token for the user, if one was given.
    fn login_token(&self) -> Result<Option<String>, Failure> {
        let Some(user) = &self.user else { return Ok(None) };
        let mut config = Config::new(self.endpoints.iter().cloned());
        (config.tls, config.user) =
            (self.tls.options(), Some(login(user, self.password.as_deref())?));
        block_on(async { Ok(Client::connect(config)?.login_token().await?) })
    }

    fn options(self) -> Options {
        Options {
            workload: match self.workload {
                Kind::Put => Workload::Put,
                Kind::Get => Workload::Get,
                Kind::GetSerializable => Workload::GetSerializable,
                Kind::Txn => Workload::Txn,
                Kind::Mixed => Workload::Mixed { read_percent: self.read_percent },
                Kind::Watch => {
                    Workload::Watch { watchers: self.watchers, puts_per_second: self.rate }
                }
                Kind::Fill => Workload::Fill { puts_per_txn: self.batch },
                Kind::Count => Workload::Count,
                Kind::Page => Workload::Page { limit: self.limit },
                Kind::Lease => Workload::Lease { leases: self.leases },
            },
            distribution: match self.distribution {
                Choice::Sequential => Distribution::Sequential,
                Choice::Uniform => Distribution::Uniform,
            },
            stop: match (self.workload, self.count) {
                (_, Some(count)) => Stop::Count(count),
                // The run ends when all keys are written.
                (Kind::Fill, None) => Stop::Count(self.keys.div_ceil(self.batch)),
                (_, None) => Stop::After { warmup: self.warmup, measured: self.duration },
            },
            endpoints: self.endpoints,
            connections: self.connections,
            in_flight: self.in_flight,
            value_bytes: self.value_size as usize,
            keys: self.keys,
            prefix: self.prefix,
            preload: !self.no_preload,
            timeout: self.timeout,
            threads: self.threads,
            tls: self.tls.options(),
            keyspace: self.keyspace,
            token: None,
            server_pids: self.server_pids,
            seed: self.seed,
        }
    }
}
