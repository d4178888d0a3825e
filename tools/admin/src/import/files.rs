//! Imports dump files of Redis or Valkey.

use super::Command;
use crate::load::dumps::{self, Dump};
use crate::load::pages::Files;
use crate::load::redis_port::RedisPort;
use crate::load::{failed, now, redis};
use quorate_backup::DumpReader;
use quorate_command::args::tcp_address;
use quorate_command::connection::block_on;
use quorate_command::failure::Failure;
use quorate_command::output::counted;
use std::path::PathBuf;

pub(super) fn import(command: &Command, paths: &[PathBuf]) -> Result<(), Failure> {
    let addresses =
        if command.to.is_empty() { vec![super::redis::USUAL_ADDRESS.to_owned()] } else { command.to.clone() };
    let to = addresses.join(",");
    tcp_address(&to).map_err(|advice| Failure::Usage(format!("--to: {advice}")))?;
    let port = RedisPort::new(addresses, &command.connection, command.options);
    // A wrong address should not wait for a large file.
    block_on(async { port.connect().await.map(drop) })?;
    let mut reader = DumpReader::new(now(), now(), None).map_err(failed)?;
    for path in paths {
        dumps::read(path, &mut reader, |_| Ok(()))?;
    }
    let dump = Dump::of(reader, command.options.skip_unsupported)?;
    let source = counted(paths.len(), "dump file", "dump files");
    let mut report = dump.report(if paths.len() == 1 { "the file" } else { "the files" });

    let files = Files { values: &dump.file, checks: &dump.file };
    block_on(async {
        redis::load(&port, port.find_cluster().await?.as_ref(), &source, files, &mut report).await
    })?;
    report.print(&format!("loaded {source} into {to}, with {}", dump.supported.text()), command.options.json)
}
