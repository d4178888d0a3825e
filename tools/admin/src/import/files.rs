//! Imports dump files of Redis or Valkey.

use super::Command;
use crate::load::dumps::{self, Dump};
use crate::load::pages::Files;
use crate::load::redis_port::RedisPort;
use crate::load::{failed, now, redis};
use quorate_backup::DumpReader;
use quorate_command::args::redis_address;
use quorate_command::connection::block_on;
use quorate_command::failure::Failure;
use quorate_command::output::counted;
use quorate_types::BUCKETS;
use std::collections::BTreeSet;
use std::path::PathBuf;

pub(super) fn import(command: &Command, paths: &[PathBuf]) -> Result<(), Failure> {
    let addresses = if command.to.is_empty() {
        vec![super::redis::USUAL_ADDRESS.to_owned()]
    } else {
        command.to.clone()
    };
    let to = addresses.join(",");
    for address in &addresses {
        redis_address(address).map_err(|advice| Failure::Usage(format!("--to: {advice}")))?;
    }

    let port = RedisPort::new(addresses, &command.connection, command.options);
    // A wrong address should not wait for a large file.
    block_on(async { port.connect().await.map(drop) })?;

    let mut reader = DumpReader::new(now(), now(), None).map_err(failed)?;
    let mut parts = Vec::new();
    for path in paths {
        parts.extend(dumps::read(path, &mut reader, |_| Ok(()))?);
    }

    let found = parts.iter().flatten().collect::<BTreeSet<_>>().len();
    let is_incomplete = !parts.is_empty() && found < usize::from(BUCKETS);
    let missing = format!("the keys of {} of {BUCKETS} buckets", usize::from(BUCKETS) - found);
    if is_incomplete && !command.allow_incomplete {
        return Err(Failure::new(format!(
            "nothing was written: the files lack {missing}. The file of a node is missing, or a leader has changed \
             between two files. Use `quorate snapshot save`, or import the rest with --allow-incomplete"
        )));
    }

    let dump = Dump::of(reader, command.options.skip_unsupported)?;
    let source = counted(paths.len(), "dump file", "dump files");
    let mut report = dump.report(if paths.len() == 1 { "the file" } else { "the files" });
    if is_incomplete {
        report.incomplete = true;
        report.left_behind.push(missing);
    }

    let files = Files { values: &dump.file, checks: &dump.file };
    block_on(async {
        redis::load(&port, port.find_cluster().await?.as_ref(), &source, files, &mut report).await
    })?;
    report.print(
        &format!("loaded {source} into {to}, with {}", dump.supported.text()),
        command.options.json,
    )
}
