//! `quorate backup log`: finds the moment of a mistake.

use super::archive::Archive;
use super::moment::{self, Moment, show};
use super::options::{Context, Origin};
use super::selection::SelectedKeys;
use quorate_archive::KeyChange;
use quorate_command::failure::Failure;
use quorate_command::output::{print_columns, print_json};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::ops::Range;

/// The flushes of several shards and databases are shown as one if they are this close.
const SAME_FLUSH_MS: i64 = 1000;

/// List when a keyspace was flushed, and when a key was changed or deleted
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate backup log redis
  quorate backup log redis cart:17
  quorate backup log default /config/limits --since '3d ago'

A restore to a listed time shows the data just before that change. With etcd keys and without KEY, the list has the revisions that deleted several keys. These and each flush come with the command that undoes them.")]
pub(crate) struct Args {
    /// A linearizable or sequential keyspace
    keyspace: String,
    /// Also list the changes of this key, in any database
    key: Option<OsString>,
    /// Only changes from this time on
    #[arg(long, value_name = "MOMENT", default_value = "1d ago", value_parser = moment::parse)]
    since: Moment,
    /// Only changes before this time
    #[arg(long, value_name = "MOMENT", value_parser = moment::parse)]
    until: Option<Moment>,
    /// List at most this many changes: the newest ones
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
    #[command(flatten)]
    origin: Origin,
}

struct Listed {
    change: KeyChange,
    /// The current name.
    keyspace: String,
    /// `FLUSHALL` has each one that had keys.
    databases: BTreeSet<u16>,
}

impl Listed {
    /// Whether the backup has the moment before the change. The first snapshot can be later.
    fn has_moment(&self, archive: &Archive<'_>) -> bool {
        archive.manifest.keyspaces().any(|keyspace| {
            keyspace.declaration.name == self.keyspace
                && keyspace.moment_for(self.change.at_ms).is_some()
        })
    }

    /// The command that undoes a flush or the deletion of several etcd keys, and as little else as
    /// the flags allow.
    fn undo_command(&self) -> Option<String> {
        let Listed { change, keyspace, databases } = self;
        if change.kind == "flushed" {
            let database = databases.iter().copied().collect();
            let keys = SelectedKeys { database, ..SelectedKeys::default() };
            return Some(keys.undo_command(keyspace, &format!("--at {}", show(change.at_ms))));
        }

        let (revision, _) = change.revision.filter(|(_, deleted)| *deleted > 1)?;
        let printable = change.prefix.iter().take_while(|byte| byte.is_ascii_graphic());
        let prefix: String = printable.map(|byte| char::from(*byte)).collect();
        let prefix = Some(prefix).filter(|prefix| !prefix.is_empty()).into_iter().collect();
        let keys = SelectedKeys { prefix, ..SelectedKeys::default() };
        Some(keys.undo_command(keyspace, &format!("--revision {}", revision.0 - 1)) + " --missing")
    }
}

impl Args {
    pub(super) fn run(&self, context: &Context) -> Result<(), Failure> {
        let mut archive =
            Archive::open(context, self.origin.destination()?, self.origin.branch.as_deref())?;
        let since_ms = self.since.resolve(archive.info.unix_ms);
        let until_ms = self.until.map(|until| archive.resolve(until));
        archive.catch_up(&self.keyspace, until_ms.unwrap_or(archive.info.unix_ms))?;
        let (changes, has_more) = self.search(&archive, since_ms..until_ms.unwrap_or(i64::MAX))?;
        archive.progress.finish_and_clear();

        if has_more {
            eprintln!("there are earlier changes: use --until or --limit");
        }

        // The command for another backup would need its flags.
        let undo = |listed: &Listed| {
            listed.undo_command().filter(|_| archive.is_of_cluster() && listed.has_moment(&archive))
        };
        if context.json {
            let all = changes.iter().map(|listed| {
                let Listed { change, keyspace, databases } = listed;
                let KeyChange { at_ms, kind, database, revision, .. } = *change;
                let (revision, deleted) = revision.map(|(revision, deleted)| (revision.0, deleted)).unzip();
                json!({ "at": show(at_ms), "unix_ms": at_ms, "change": kind, "keyspace": keyspace, "database": database, "databases": databases, "revision": revision, "deleted_keys": deleted, "undo": undo(listed) })
            });
            return Ok(print_json(&all.collect::<serde_json::Value>())?);
        }

        if changes.is_empty() {
            eprintln!(
                "the backup has no such change since {}; --since searches further back",
                show(since_ms)
            );
        }
        let is_mixed = changes.iter().any(|listed| listed.keyspace != self.keyspace);
        let row = |listed: &Listed| {
            let Listed { change, keyspace: name, .. } = listed;
            let place = match (change.database, change.revision) {
                (Some(database), _) => format!("database {database}"),
                (None, Some((revision, deleted @ 2..))) => {
                    format!("revision {revision}, which deleted {deleted} keys")
                }
                (None, Some((revision, _))) => format!("revision {revision}"),
                (None, None) => "several databases".to_owned(),
            };
            [
                show(change.at_ms),
                change.kind.to_owned(),
                place,
                if is_mixed { format!("in what is now {name}") } else { String::new() },
                undo(listed).map(|command| format!("to undo it: {command}")).unwrap_or_default(),
            ]
        };
        print_columns(&changes.iter().map(row).collect::<Vec<_>>());
        Ok(())
    }

    /// The newest changes, oldest first, and whether there are more.
    fn search(
        &self,
        archive: &Archive<'_>,
        times_ms: Range<i64>,
    ) -> Result<(Vec<Listed>, bool), Failure> {
        let mut keyspaces = archive.all_named(&self.keyspace)?;
        keyspaces.retain(|keyspace| keyspace.declaration.level.has_leader());
        if keyspaces.is_empty() {
            let name = &self.keyspace;
            return Err(Failure::new(format!(
                "keyspace {name} has no leader, so its backup has only snapshots: see `quorate backup status`"
            )));
        }

        let mut newest = BTreeMap::<(i64, u64), Listed>::new();
        let mut count = 0;
        let mut has_more = false;
        let mut add = |mut change: KeyChange, name: &str| {
            if !times_ms.contains(&change.at_ms) {
                return;
            }

            let mut databases: BTreeSet<u16> = change.database.into_iter().collect();

            // Each shard and database logs its own flush, but the operator gave one command.
            if change.kind == "flushed" {
                let mut near = newest
                    .range((change.at_ms - SAME_FLUSH_MS, 0)..(change.at_ms + SAME_FLUSH_MS, 0));
                let same = near
                    .next_back()
                    .filter(|(_, other)| other.change.kind == change.kind && other.keyspace == name)
                    .map(|(key, _)| *key);
                if let Some(other) = same.and_then(|key| newest.remove(&key)) {
                    change.at_ms = change.at_ms.min(other.change.at_ms);
                    change.database.take_if(|database| Some(*database) != other.change.database);
                    databases.extend(other.databases);
                }
            }

            count += 1;
            let keyspace = name.to_owned();
            newest.insert((change.at_ms, count), Listed { change, keyspace, databases });
            if newest.len() > self.limit as usize {
                newest.pop_first();
                has_more = true;
            }
        };

        for keyspace in &keyspaces {
            for gap in keyspace.windows.windows(2).filter(|pair| pair[1].from_ms > times_ms.start) {
                eprintln!(
                    "warning: the backup has a gap from {} to {}",
                    show(gap[0].until_ms),
                    show(gap[1].from_ms)
                );
            }
            archive.begin(format!("searching {}", self.keyspace), keyspace.len_bytes);
            let key = self.key.as_ref().map(|key| key.as_encoded_bytes());
            let done = archive.reader(&keyspace.declaration).and_then(|reader| {
                reader
                    .log(key, times_ms.start, &mut |change| add(change, &keyspace.declaration.name))
            });
            done.map_err(|error| Failure::new(archive.explain(keyspace, &error)))?;
        }

        Ok((newest.into_values().collect(), has_more))
    }
}
