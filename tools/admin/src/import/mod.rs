//! `quorate import`: copies the data of a running Redis, Valkey or etcd, and then follows its
//! changes.

mod changes;
mod cluster;
mod etcd;
mod files;
mod follow;
pub(crate) mod primary;
mod redis;
mod scan;
pub(crate) mod source;
mod spool;
pub(crate) mod standby;
mod translate;

use crate::job::interrupted;
use crate::load::redis_port::LoadOptions;
use crate::survey;
use quorate_command::args::redis_address;
use quorate_command::connection::{InKeyspace, block_on};
use quorate_command::failure::Failure;
use source::{Kind, Source, SourceTls};
use std::cell::Cell;
use std::path::{Path, PathBuf};

/// Import dump files, or the data of a running Redis, Valkey or etcd with its changes
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate import redis://10.0.0.5:6379 --to 127.0.0.1:6379 --follow
  quorate import redis://:password@10.0.0.5 --to 10.0.0.1:6379,10.0.0.2:6379
  quorate import etcd://10.0.0.5:2379 --to 127.0.0.1:2379 --follow
  quorate import dump.rdb --keyspace cache

To move with a short pause: start the command with --follow and wait for \"caught up\". Stop the clients that write to the source, and press Ctrl-C (or send SIGTERM). The command applies the last changes, and compares both sides. When it has printed \"done\", point the clients to the new address. They see no imported key before that.

If the source is the port of `quorate backup follow`, the destination is a standby. Ctrl-C then cancels the import, and only `quorate backup promote` completes it.

If the source is a node of a Redis Cluster, the command imports from all primaries. A Redis that refuses replicas is scanned, so its writers must be stopped first. With --follow, this command needs memory for all Redis data. The source is never changed.")]
pub struct Command {
    /// redis://HOST:PORT, valkey://HOST:PORT or etcd://HOST:PORT, with USER:PASSWORD@ before the
    /// host if needed; rediss://, valkeys:// and etcds:// use TLS. /N after the port selects one
    /// database. redis+unix://PATH and etcd+unix://PATH name a Unix socket. Or dump files (RDB):
    /// for a Redis Cluster, one of each primary
    #[arg(value_name = "URL|FILE", required = true)]
    sources: Vec<String>,
    /// Addresses of nodes that get the data, comma-separated. Redis data needs their Redis ports
    /// [default: the nodes of --endpoints, or this machine]
    #[arg(long, value_name = "ADDRESS,...", value_delimiter = ',')]
    to: Vec<String>,
    /// Apply changes of the source until this command is stopped
    #[arg(long)]
    follow: bool,
    /// End --follow without reading the source again. The pause is shorter, and the report says
    /// "not compared"
    #[arg(long, requires = "follow")]
    no_compare: bool,
    /// Import dump files of Quorate nodes although some shards are in none of them
    #[arg(long, conflicts_with_all = ["follow", "SourceTls"])]
    allow_incomplete: bool,
    #[command(flatten)]
    options: LoadOptions,
    #[command(flatten)]
    source_tls: SourceTls,
    #[command(flatten)]
    connection: InKeyspace,
}

impl Command {
    pub fn run(mut self) -> Result<(), Failure> {
        if !self.to.is_empty() {
            self.connection.ignore_client_file();
        }

        let is_etcd =
            self.sources[0].parse::<Source>().is_ok_and(|source| matches!(source.kind, Kind::Etcd));
        // The usual address may be another server than the cluster that the user has named.
        if self.to.is_empty() && !is_etcd && survey::is_cluster_known(&self.connection) {
            self.to = block_on(survey::redis_addresses(&self.connection))?;
        }
        if let [url] = &self.sources[..]
            && url.contains("://")
        {
            let source = url
                .parse()
                .map_err(|why| Failure::Usage(format!("the source is invalid: {why}")))?;
            let Command { to, follow, no_compare, options, source_tls, connection, .. } = self;
            return Args { source, to, follow, no_compare, options, source_tls, connection }.run();
        }
        let paths: Vec<PathBuf> = self.sources.iter().map(PathBuf::from).collect();
        if self.follow
            || self.source_tls != SourceTls::default()
            || self.sources.iter().any(|source| source.contains(':') && !Path::new(source).exists())
        {
            return Err(Failure::Usage(
                "name either one server, such as redis://HOST:PORT, or files without --follow and --source-*"
                    .to_owned(),
            ));
        }
        files::import(&self, &paths)
    }
}

/// A [`Command`] whose source is a server.
struct Args {
    source: Source,
    to: Vec<String>,
    follow: bool,
    no_compare: bool,
    options: LoadOptions,
    source_tls: SourceTls,
    connection: InKeyspace,
}

impl Args {
    fn run(&self) -> Result<(), Failure> {
        match self.source.kind {
            Kind::Redis => block_on(redis::import(self)),
            Kind::Etcd if self.options.skip_unsupported || self.options.replace => {
                Err(Failure::Usage(
                    "--skip-unsupported and --replace need a source with redis://".to_owned(),
                ))
            }
            Kind::Etcd => block_on(etcd::import(self)),
        }
    }

    /// Prints a step. With `--json`, only the report goes to the standard output.
    fn say(&self, line: &str) {
        if self.options.json { eprintln!("{line}") } else { println!("{line}") }
    }

    /// Returns when the command must stop at once. With `--follow`, the first signal only sets
    /// `is_ending`.
    async fn stopped(&self, is_ending: &Cell<bool>) -> Result<(), Failure> {
        if self.follow && !is_ending.get() {
            interrupted().await?;
            is_ending.set(true);
            eprintln!("applying the last changes; press Ctrl-C again to cancel the import");
        }
        interrupted().await
    }

    /// The addresses that get the data.
    fn destination(&self, usual: impl FnOnce() -> Vec<String>) -> Result<Vec<String>, Failure> {
        let addresses = if self.to.is_empty() { usual() } else { self.to.clone() };
        if addresses.iter().any(|address| self.source.addresses.contains(address)) {
            return Err(Failure::Usage("the source is also the destination: use --to".to_owned()));
        }
        for address in addresses.iter().filter(|_| matches!(self.source.kind, Kind::Redis)) {
            redis_address(address).map_err(|advice| Failure::Usage(format!("--to: {advice}")))?;
        }
        Ok(addresses)
    }
}
