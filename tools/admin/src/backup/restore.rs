//! `quorate backup restore`: a keyspace as it was, in its own place, beside it, or in a file.
//!
//! **Invariant:** the cluster changes only after all objects were read and verified.

use super::archive::{Archive, Content};
use super::connected;
use super::keys::RestoredKeys;
use super::moment::{self, Moment, show};
use super::options::{Context, Origin};
use super::selection::SelectedKeys;
use crate::job::interrupted;
use crate::keyspace::name;
use crate::load::feeder::{Plan, declaration_of};
use crate::load::jobs;
use crate::load::pages::Files;
use crate::load::report::{Changes, Report};
use bytes::Bytes;
use clap::ArgGroup;
use quorate_archive::{Fallback, Found, ReadError};
use quorate_command::confirmation::Confirmation;
use quorate_command::failure::Failure;
use quorate_command::output::counted;
use quorate_management::{BackupInfo, JobInfo};
use quorate_membership::{Merge, MergeMode};
use quorate_node::declaration::{DATABASES_MAX, Data, Keyspace};
use quorate_types::Revision;
use serde_json::json;
use std::path::PathBuf;

/// Restore a keyspace as it was at a moment: in its place, as a new keyspace, or into a file
#[derive(clap::Args, Debug)]
#[command(group(ArgGroup::new("destination").required(true)))]
#[command(after_help = "Examples:
  quorate backup restore redis --at '2026-12-26 14:03:10' --in-place --database 1
  quorate backup restore default --at '10m ago' --in-place --missing --prefix /registry/
  quorate backup restore orders --revision 4711 --as orders-before
  quorate backup restore redis --at '10m ago' --to-file dump.rdb
  quorate backup restore redis --from s3://backups/production --as production

Clients see nothing until the cluster has all keys, and has compared them with the backup. --in-place then shows what would change, and asks. It never changes users, members, leases, or etcd keys with a lease.

Before --in-place, stop the programs that cache keys, such as Kubernetes' controllers and Vault. They would act on what they remember, and can destroy the restored data.

This command needs space in TMPDIR for up to three times the keyspace. A causal or eventual keyspace is restored from its last snapshot before the moment.")]
pub(crate) struct Args {
    /// The name that the keyspace had then
    keyspace: String,
    /// The moment, in local time unless it has an offset [default, except with --in-place:
    /// the newest one]
    #[arg(long, value_name = "MOMENT", value_parser = moment::parse, group = "moment")]
    at: Option<Moment>,
    /// Restore etcd keys up to and including this revision
    #[arg(long, group = "moment")]
    revision: Option<i64>,
    /// Undo the changes since then. Stop the programs that cache keys first
    #[arg(long, group = "destination", requires = "moment")]
    in_place: bool,
    /// Create a keyspace with this name
    #[arg(long = "as", value_name = "NAME", value_parser = name, group = "destination")]
    new_name: Option<String>,
    /// Write a file in the format of etcd or Redis
    #[arg(long, value_name = "FILE", group = "destination")]
    to_file: Option<PathBuf>,
    /// With --in-place: only create the keys that are missing now. This needs a keyspace with a
    /// leader
    #[arg(long, conflicts_with_all = ["new_name", "to_file"])]
    missing: bool,
    #[command(flatten)]
    keys: SelectedKeys,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    origin: Origin,
}

impl Args {
    pub(super) fn run(&self, context: &Context) -> Result<(), Failure> {
        let destination = self.origin.destination()?;
        // A file needs no cluster.
        let cluster = match self.to_file {
            Some(_) => BackupInfo::default(),
            None => context.runtime.block_on(context.api.get("/v1/backup"))?,
        };
        if let Some(owned) = &cluster.owned {
            self.check_owner(owned, destination.is_some())?;
        }
        let is_root = cluster.owned.is_none();
        let present = self.find_present(context)?;
        present.iter().try_for_each(|present| self.keys.check(present))?;

        let mut archive = Archive::open(context, destination, self.origin.branch.as_deref())?;
        let merge = self.merge(present.as_ref(), is_root);
        archive.merge = Some(merge.clone());
        if self.to_file.is_none() {
            archive.use_time_of_cluster()?;
        }
        let at_ms = self.at.map(|at| archive.resolve(at));
        // A file keeps the keys that have expired since the moment. A cluster does not get them.
        archive.cutoff_ms = if self.to_file.is_some() { 0 } else { archive.info.unix_ms };
        archive.catch_up(&self.keyspace, at_ms.unwrap_or(archive.info.unix_ms))?;
        let (original, at_ms, content) = self
            .read(&archive, at_ms, present.as_ref())
            .map_err(|failure| Failure::new(format!("{failure}. Nothing was changed")))?;
        archive.progress.finish_and_clear();
        self.keys.check(&original)?;

        let revision = if let Content::Keys(kv) = &content { Some(kv.revision().0) } else { None };
        let parts: Vec<_> = at_ms
            .map(show)
            .into_iter()
            .chain(revision.map(|number| format!("revision {number}")))
            .collect();
        let old = &self.keyspace;
        let what = format!("keyspace {old} as of {}", parts.join(", "));
        let mut json = json!({ "at": at_ms.map(show), "revision": revision });

        if let Some(file) = &self.to_file {
            archive.save(&content, old, file)?;
            json["file"] = json!(file);
            let mut report = Report { compared_with: None, ..content.report() };
            if let Content::Keys(kv) = &content {
                let keys = RestoredKeys::new(&kv.view(), &merge.selection, false)?;
                report.skipped = report.loaded - keys.plain - keys.leased;
                report.loaded -= report.skipped;
            }
            return context.print(
                &format!("saved {what} in {}{}", file.display(), report.text()),
                &report.json(&json),
            );
        }

        let wanted = present.unwrap_or_else(|| self.declaration(&original));
        if wanted.data != original.data {
            return Err(Failure::new(format!(
                "keyspace {old} had another kind of data then: restore it with --as"
            )));
        }

        let has_backup = cluster.url.is_some();
        if self.in_place && !has_backup {
            eprintln!("warning: the cluster has no continuous backup, so this cannot be undone");
        } else if self.in_place && !wanted.level.has_leader() {
            eprintln!(
                "warning: the backup has only snapshots of this keyspace, so later writes to the selected keys are lost for good"
            );
        }
        if self.in_place {
            let warning = connected::warning(&context.api, &wanted.name, is_root);
            eprintln!("{}", context.runtime.block_on(warning));
        }
        let loading = self.load(context, &what, &wanted, &merge, is_root, &content);
        let (report, job) = context.runtime.block_on(loading)?;

        json["keyspace"] = json!(wanted.name);
        json["preview"] = json!(job.preview);
        json["undo_at"] = json!(job.unchanged_ms.filter(|_| has_backup).map(show));
        json["undo_revision"] = json!(job.unchanged_revision.filter(|_| has_backup));

        if report.loaded == 0 && !self.in_place {
            eprintln!("warning: no key was selected, so the new keyspace is empty");
        } else if report.loaded == 0 && !self.missing {
            eprintln!(
                "warning: the backup has no selected key at that moment; --prefix takes no pattern"
            );
        }
        let keys = counted(report.loaded as usize, "key", "keys");
        let place =
            if self.in_place { "in place".to_owned() } else { format!("into {}", wanted.name) };
        let advice = if self.in_place {
            self.undo_advice(&wanted, &job, has_backup)
        } else {
            read_advice(&original, &wanted.name)
        };
        context.print(
            &format!("restored {keys} of {what} {place}{}\n  {advice}", report.text()),
            &report.json(&json),
        )
    }

    /// Checks the destination before anything is read. Returns the keyspace that is restored in
    /// place.
    fn find_present(&self, context: &Context) -> Result<Option<Keyspace>, Failure> {
        if let Some(file) = &self.to_file {
            return self.confirmation.ask_to_replace(file).map(|()| None);
        }
        let name = self.new_name.as_ref().unwrap_or(&self.keyspace);
        let list = context.runtime.block_on(context.api.list())?;
        match list.keyspaces.iter().find(|keyspace| keyspace.name == *name) {
            Some(_) if !self.in_place => Err(Failure::new(format!(
                "keyspace {name} exists, so nothing was changed: choose a new name for --as, or use --in-place"
            ))),
            None if self.in_place => Err(Failure::new(format!(
                "there is no keyspace {name}: restore a deleted one with --as {name}"
            ))),
            found => Ok(found.map(declaration_of)),
        }
    }

    /// Refuses what only root may do. The nodes refuse it, too, but only after the backup was read.
    fn check_owner(&self, owned: &[String], is_foreign: bool) -> Result<(), Failure> {
        let text = if is_foreign {
            "only root can restore with --from: leave it out to use the backup of the cluster"
        } else if self.new_name.is_some() {
            "only root can create a keyspace: use --in-place or --to-file"
        } else if !owned.contains(&self.keyspace) {
            "only root and the owners of a keyspace can restore it"
        } else {
            return Ok(());
        };
        Err(Failure::new(format!("permission denied: {text}")))
    }

    /// `present` is the keyspace that is restored in place.
    fn merge(&self, present: Option<&Keyspace>, is_root: bool) -> Merge {
        let mut selection = self.keys.selection();
        match present.map(|present| present.data) {
            Some(Data::Keys) => {
                selection.excluded.extend(self.keys.skipped_services().map(Bytes::from));
            }
            // With a selection, functions stay. An owner may not send any.
            Some(Data::Redis) if !is_root && selection.databases.is_empty() => {
                selection.databases.extend(0..DATABASES_MAX);
            }
            _ => {}
        }

        // A new keyspace or a file gets the scripts, too.
        let mode = match (self.in_place, self.missing) {
            (false, _) => MergeMode::Import,
            (true, false) => MergeMode::Undo,
            (true, true) => MergeMode::Missing,
        };
        Merge { mode, selection }
    }

    /// The declaration of a new keyspace. Only under its old name does it get the database numbers.
    fn declaration(&self, original: &Keyspace) -> Keyspace {
        match self.new_name.clone().filter(|name| *name != original.name) {
            Some(name) => {
                Keyspace { name, select: None, other_databases: false, ..original.clone() }
            }
            None => original.clone(),
        }
    }

    /// Runs the job, and also returns its last record.
    async fn load(
        &self,
        context: &Context,
        what: &str,
        wanted: &Keyspace,
        merge: &Merge,
        is_root: bool,
        content: &Content,
    ) -> Result<(Report, JobInfo), Failure> {
        let plans = |len_bytes| {
            let merge = self.in_place.then(|| merge.clone());
            let mut plan = Plan::new(format!("the backup of {what}"), wanted, merge, len_bytes)?;
            // The nodes check the quota of an owner when they get its approval.
            plan.request.load.is_approved = is_root && (self.confirmation.yes || !self.in_place);
            plan.confirmation = self.confirmation;
            plan.request.keeps_rights = wanted.name == self.keyspace;
            Ok::<_, Failure>(vec![plan])
        };

        let mut report = content.report();
        let mut done = match content {
            Content::Redis(file) => {
                if self.in_place {
                    eprintln!(
                        "warning: locks and finished jobs in Redis keys come back, too, with their old deadlines"
                    );
                }
                if !is_root {
                    report.left_behind.push("functions".to_owned());
                }
                let plans = plans(file.memory_bytes.iter().sum())?;
                jobs::run(
                    &context.api,
                    plans,
                    &mut Files { values: file, checks: file },
                    interrupted(),
                )
                .await?
            }
            Content::Keys(kv) => {
                let mut keys = RestoredKeys::new(&kv.view(), &merge.selection, self.in_place)?;
                report.skipped = report.loaded - keys.plain;
                report.loaded = keys.plain;
                let done =
                    jobs::run(&context.api, plans(keys.len_bytes)?, &mut keys, interrupted())
                        .await?;
                let leased = counted(keys.leased.max(done[0].skipped) as usize, "key", "keys");
                report.left_behind.push(format!("users, leases, and {leased} with a lease"));
                if self.in_place {
                    let services = self.keys.skipped_services().collect::<Vec<_>>().join(" ");
                    report.left_behind.push(format!("the records of services in {services}"));
                }
                done
            }
        };

        if self.missing {
            let existing = report.loaded.saturating_sub(done[0].created);
            report.skipped += existing;
            report.loaded -= existing;
        }
        report.changes = self.in_place.then(|| Changes::of(&done));
        Ok((report, done.swap_remove(0)))
    }

    /// How an undo is undone.
    fn undo_advice(
        &self,
        Keyspace { name, level, .. }: &Keyspace,
        job: &JobInfo,
        has_backup: bool,
    ) -> String {
        if !has_backup {
            return "without a continuous backup, this cannot be undone".to_owned();
        } else if !level.has_leader() {
            return format!("`quorate backup status` lists the other snapshots of {name}");
        }
        let moment = match job.unchanged_revision {
            Some(revision) => format!("--revision {revision}"),
            None => format!("--at {}", show(job.unchanged_ms.unwrap_or_default())),
        };
        let command = self.keys.undo_command(name, &moment);
        format!("to undo this, and all later writes to the selected keys: {command}")
    }

    fn read(
        &self,
        archive: &Archive<'_>,
        at_ms: Option<i64>,
        present: Option<&Keyspace>,
    ) -> Result<(Keyspace, Option<i64>, Content), Failure> {
        let name = &self.keyspace;
        let Some(revision) = self.revision else {
            // The manifest has only the newest declaration. The catalog comes first, because
            // reading it ends the use of other etcd keys.
            let catalog = self.new_name.as_ref().and_then(|_| archive.catalog(at_ms).ok());
            let found = archive.find(name, at_ms)?;
            archive.warn(&found);

            // An undo to an earlier state would delete writes that the operator wants to keep.
            let is_replaced = |fallback| matches!(fallback, &Fallback::Replaced { .. });
            if self.in_place && !self.missing && found.fallbacks.iter().any(is_replaced) {
                return Err(Failure::new(
                    "choose a moment before that job, or a later one that `quorate backup status` shows",
                ));
            }

            let at_ms = found.served_ms();
            let Found { keyspace, content, .. } = found;
            let then = catalog.and_then(|catalog| {
                catalog.declarations.iter().find(|then| then.id == keyspace.declaration.id).cloned()
            });
            return Ok((then.unwrap_or(keyspace.declaration), Some(at_ms), content));
        };

        let mut keyspaces = archive.all_named(name)?;
        keyspaces.retain(|keyspace| keyspace.declaration.data == Data::Keys);
        if keyspaces.is_empty() {
            return Err(Failure::new(format!(
                "keyspace {name} has Redis data, which has no revisions: use --at"
            )));
        }
        // A keyspace that was created after a deletion has started anew. In place, only its own
        // revisions can be meant.
        keyspaces
            .retain(|keyspace| present.is_none_or(|present| present.id == keyspace.declaration.id));
        keyspaces.reverse();

        for keyspace in keyspaces {
            archive.begin(format!("reading {name}"), keyspace.len_bytes);
            match archive
                .reader(&keyspace.declaration)
                .and_then(|reader| reader.keys_at(Revision(revision)))
            {
                Ok(kv) => return Ok((keyspace.declaration, None, Content::Keys(Box::new(kv)))),
                Err(ReadError::NotCovered) => {}
                Err(error) => return Err(Failure::new(archive.explain(&keyspace, &error))),
            }
        }

        Err(Failure::new(format!(
            "the backup of keyspace {name} does not have revision {revision}: see `quorate backup log`"
        )))
    }
}

/// How a user looks at a restored keyspace.
fn read_advice(original: &Keyspace, name: &str) -> String {
    let select =
        original.select.map(|number| format!(", then SELECT {number}")).unwrap_or_default();
    match original.data {
        Data::Keys => format!("to read it:   quorate kv get '' --prefix --keyspace {name}"),
        Data::Redis => format!("to read it:   redis-cli, and there: KEYSPACE {name}{select}"),
    }
}
