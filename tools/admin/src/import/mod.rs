//! `quorate import`: copies the data of a running Redis, Valkey or etcd, and then follows its changes.

mod changes;
mod cluster;
mod comparison;
mod destination;
mod etcd;
mod primary;
mod redis;
mod shards;
mod source;
mod spool;
pub(crate) mod translate;

use crate::snapshot::load::LoadOptions;
use quorate_command::args::tcp_address;
use quorate_command::connection::{ConnectionArgs, block_on};
use quorate_command::failure::Failure;
use source::{Kind, Source, SourceTls};

/// Import the data of a running Redis, Valkey or etcd, and follow its changes
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate import redis://10.0.0.5:6379 --to 127.0.0.1:6379 --follow
  quorate import redis://:password@10.0.0.5 --to 10.0.0.1:6379,10.0.0.2:6379
  quorate import etcd://10.0.0.5:2379 --to 127.0.0.1:2379 --follow

To move without a pause: start the command with --follow and wait for \"caught up\". Stop the clients that write to the source, press Ctrl-C, and point the clients to the new address. After Ctrl-C (or SIGTERM), the command first applies everything that the source has.

If the source is a node of a Redis Cluster, the command imports from all primaries. The source is never changed. In it, the command looks like a replica, or like a client with a watch. Clients of the destination see keys appear one after the other.")]
pub struct Args {
    /// redis://HOST:PORT, valkey://HOST:PORT or etcd://HOST:PORT, with USER:PASSWORD@ before the host if needed;
    /// rediss://, valkeys:// and etcds:// use TLS
    source: Source,
    /// Addresses of nodes that get the data, comma-separated [default: 127.0.0.1:6379 for Redis, --endpoints for etcd]
    #[arg(long, value_name = "HOST:PORT,...", value_delimiter = ',')]
    to: Vec<String>,
    /// Apply changes of the source until this command is stopped
    #[arg(long)]
    follow: bool,
    #[command(flatten)]
    options: LoadOptions,
    #[command(flatten)]
    source_tls: SourceTls,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Args {
    pub fn run(&self) -> Result<(), Failure> {
        match self.source.kind {
            Kind::Redis => block_on(redis::import(self)),
            Kind::Etcd if self.options.skip_unsupported => {
                Err(Failure::Usage("--skip-unsupported needs a source with redis://".to_owned()))
            }
            Kind::Etcd => block_on(etcd::import(self)),
        }
    }

    /// The addresses that get the data.
    fn destination(&self, usual: impl FnOnce() -> Vec<String>) -> Result<Vec<String>, Failure> {
        let addresses = if self.to.is_empty() { usual() } else { self.to.clone() };
        if addresses.iter().any(|address| self.source.addresses.contains(address)) {
            return Err(Failure::Usage("the source is also the destination: use --to".to_owned()));
        }
        for address in addresses.iter().filter(|_| matches!(self.source.kind, Kind::Redis)) {
            tcp_address(address).map_err(|advice| Failure::Usage(format!("--to: {advice}")))?;
        }
        Ok(addresses)
    }
}

/// A number in a reply to `INFO`.
fn info_number(info: &[u8], name: &str) -> Option<u64> {
    let info = String::from_utf8_lossy(info);
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?.trim().parse().ok()
}
