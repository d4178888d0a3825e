//! `quorate snapshot status`: shows the contents of a backup.

use super::{KEYSPACES_FILE, say_origin};
use crate::load::dumps::{self, KeyCounts};
use quorate_backup::{Backup, BackupError, BackupStatus};
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use quorate_node::declaration::DEFAULT_KEYSPACE;
use serde_json::{Map, json};
use std::path::PathBuf;

/// Check a snapshot, and show what it contains
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate snapshot status backup.db
  quorate snapshot status backup.db --json
  quorate snapshot status /var/lib/etcd

The command reads the whole file. HASH, REVISION, TOTAL KEYS and TOTAL SIZE are the same as in `etcdctl snapshot status`: TOTAL KEYS counts all entries, including old revisions. OLDEST is the oldest revision that you can restore. With --json, the fields have etcdutl's names. For a Redis dump file, the command shows the number of keys in each database.")]
pub(crate) struct Args {
    /// A snapshot from Quorate or etcd, or the data directory of a stopped etcd
    file: PathBuf,
    /// Accept a file without a checksum, such as a copied member/snap/db
    #[arg(long)]
    skip_hash_check: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Args {
    pub(super) fn run(&self) -> Result<(), Failure> {
        if dumps::is_one(&self.file) {
            return self.show_redis();
        }
        if self.file.join(KEYSPACES_FILE).exists() {
            return Err(Failure::new(format!(
                "{} has a backup of each keyspace: name one of its .db or .rdb files",
                self.file.display()
            )));
        }

        let read = || -> Result<_, BackupError> {
            let backup = Backup::open(&self.file, self.skip_hash_check)?;
            let status = backup.status()?;
            let compacted = backup.compacted()?;
            let keyspace = backup.keyspace()?;
            Ok((backup, status, compacted, keyspace))
        };
        let (backup, status, compacted, keyspace) =
            read().map_err(|error| Failure::new(error.to_string()))?;
        say_origin(&backup);

        let BackupStatus { hash, revision, total_keys, total_len_bytes, version } = status;
        let oldest = compacted.0.max(1);
        if self.json {
            return Ok(print_json(&json!({
                "hash": hash,
                "revision": revision,
                "oldestRevision": oldest,
                "totalKey": total_keys,
                "totalSize": total_len_bytes,
                "version": version.unwrap_or_default(),
                "keyspace": keyspace.as_deref().unwrap_or(DEFAULT_KEYSPACE),
            }))?);
        }

        println!("HASH        {hash:x}");
        println!("REVISION    {revision}");
        println!("OLDEST      {oldest}");
        println!("TOTAL KEYS  {total_keys}");
        println!("TOTAL SIZE  {total_len_bytes}");
        println!("VERSION     {}", version.as_deref().unwrap_or("-"));
        println!("KEYSPACE    {}", keyspace.as_deref().unwrap_or(DEFAULT_KEYSPACE));
        Ok(())
    }

    fn show_redis(&self) -> Result<(), Failure> {
        for (database, key_counts) in KeyCounts::of(&self.file)? {
            if self.json {
                let kinds: Map<_, _> =
                    key_counts.kinds().map(|(kind, keys)| (kind, keys.into())).collect();
                print_json(
                    &json!({ "database": database, "keys": key_counts.keys(), "kinds": kinds }),
                )?;
            } else {
                println!("database {database}: {}", key_counts.text());
            }
        }
        Ok(())
    }
}
