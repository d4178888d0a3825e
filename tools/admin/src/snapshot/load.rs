//! `quorate snapshot load`: loads Redis dump files into a running cluster.

use crate::load::dumps::{self, Dump};
use crate::load::pages::Files;
use crate::load::redis_port::{LoadOptions, RedisPort};
use crate::load::{failed, now, redis};
use quorate_backup::DumpReader;
use quorate_command::args::tcp_address;
use quorate_command::connection::{ConnectionArgs, block_on};
use quorate_command::failure::Failure;
use quorate_command::output::counted;
use std::path::PathBuf;

/// Load dump files (RDB) of Redis or Valkey into a running cluster
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  redis-cli --rdb dump.rdb && quorate snapshot load dump.rdb --to 127.0.0.1:6380
  quorate snapshot save redis.rdb --keyspace redis
  quorate snapshot load redis.rdb --to 10.0.0.1:6379

A file is a dump file (dump.rdb), or a backup of a keyspace with Redis data. For a Redis Cluster, name one file of each primary. Each key goes to the keyspace with its database number, or to --keyspace. Clients see the keys of a keyspace all at once, after they were compared with the files. That needs the role root.

For a user with a home, and for a Redis or Valkey as the destination, the keys are written with normal commands, and are not compared.")]
pub(crate) struct Args {
    /// The dump files
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// A node's address for Redis clients
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:6379", value_parser = tcp_address)]
    to: String,
    #[command(flatten)]
    options: LoadOptions,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Args {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let port = RedisPort {
            addresses: vec![self.to.clone()],
            connection: &self.connection,
            replaces: self.options.replace,
        };
        // A wrong address should not wait for a large file.
        block_on(async { port.connect().await.map(drop) })?;
        let mut reader = DumpReader::new(now(), now(), None).map_err(failed)?;
        for path in &self.files {
            dumps::read(path, &mut reader, |_| Ok(()))?;
        }
        let dump = Dump::of(reader, self.options.skip_unsupported)?;
        let source = counted(self.files.len(), "dump file", "dump files");
        let mut report = dump.report(if self.files.len() == 1 { "the file" } else { "the files" });

        let files = Files { values: &dump.file, checks: &dump.file };
        block_on(async {
            redis::load(&port, port.find_cluster().await?.as_ref(), &source, files, &mut report).await
        })?;
        report.print(
            &format!("loaded {source} into {}, with {}", self.to, dump.supported.text()),
            self.options.json,
        )
    }
}
