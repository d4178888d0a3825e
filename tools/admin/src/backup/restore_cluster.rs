//! `quorate backup restore-cluster`: a new cluster from the bucket alone.

use super::archive::{Archive, Content, losses, unlisted};
use super::moment::{self, Moment, show};
use super::options::{Access, Context, failed};
use crate::load::report::Report;
use crate::snapshot::file_name;
use crate::snapshot::restore::{HOW_TO_START, NewNode, Revisions, Source, Sources};
use quorate_archive::{CatalogAt, Found};
use quorate_backup::{Backup, ValueFile};
use quorate_command::connection::ConnectionArgs;
use quorate_command::failure::Failure;
use quorate_command::output::counted;
use quorate_driver::restore_notifications;
use quorate_kv::{Command, Envelope, Kv, MergeStep, View};
use quorate_node::declaration::{DEFAULT_GROUP, Data, Declarations, Keyspace};
use quorate_table::MemoryTables;
use quorate_types::codec::Codec;
use quorate_types::{Bytes, LeaseId, RowHash, StateHash};
use serde_json::json;
use std::collections::BTreeMap;

const LEFT_BEHIND: &str = "the settings of the nodes, jobs, and deleted keyspaces";
/// The keys of the services that keep records under leases. No client holds such a lease.
const RETAINED: [&str; 3] = ["sagas/", "idempotency/", "idempotency-commands/"];

/// Create the data directory of one node of a new cluster, with all users and keyspaces
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:
  quorate backup restore-cluster s3://backups/production --cluster-token production-2 \\
      --name n1 --data-dir /var/lib/quorate --cluster n1=10.0.0.1:2380,n2=10.0.0.2:2380,n3=10.0.0.3:2380

Run this on each machine, with its own --name. The new cluster can have any number of nodes. Then start each one with `quorate serve`, the same cluster and token, and your settings for TLS. If the old cluster still runs, give all nodes the same --at: nodes with different data refuse each other.")]
pub(crate) struct Args {
    /// s3://BUCKET/PATH, or a directory
    url: String,
    /// The moment, in local time unless it has an offset [default: the newest one of each keyspace]
    #[arg(long, value_name = "MOMENT", value_parser = moment::parse)]
    at: Option<Moment>,
    /// Continue despite gaps and lost objects. Such a keyspace gets its last intact moment, or
    /// starts empty
    #[arg(long)]
    allow_incomplete: bool,
    /// Restore all leases and their keys, too. Locks that were released since then get their old
    /// holders back
    #[arg(long)]
    keep_leases: bool,
    /// The cluster to restore, if copies of one have written to this path. The error lists them
    #[arg(long, value_name = "ID")]
    branch: Option<String>,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    node: NewNode,
    #[command(flatten)]
    access: Access,
}

impl Args {
    pub(super) fn run(self) -> Result<(), Failure> {
        let context = &Context::new(&ConnectionArgs::default(), self.json)?;
        // Wrong settings are reported before the backup is read.
        self.node.config()?;
        let archive = Archive::open(
            context,
            Some(self.access.destination(&self.url)?),
            self.branch.as_deref(),
        )?;
        let mut is_incomplete = !archive.damaged_manifests.is_empty();
        if is_incomplete {
            self.accept("the backup is incomplete")?;
        }

        let wanted_ms = self.at.map(|at| archive.resolve(at));
        let catalog = archive.catalog(wanted_ms)?;
        let mut declarations = Vec::new();
        let mut sources = Sources::new();
        let mut digests = BTreeMap::new();
        let mut text = String::new();
        let mut reports = Vec::new();
        for serving @ Keyspace { name, .. } in catalog.declarations.iter() {
            let (keyspace, at_ms, losses, mut content) =
                match self.read(&archive, &catalog, serving, wanted_ms)? {
                    Some(found) => (
                        found.declaration(serving),
                        Some(found.served_ms()),
                        losses(&found),
                        found.content,
                    ),
                    None => {
                        let loss = "all keys, because the backup has no intact moment".to_owned();
                        (serving.clone(), None, vec![loss], empty(serving.data)?)
                    }
                };

            let mut report = content.report();
            report.incomplete |= !losses.is_empty();
            report.left_behind.extend(losses);
            if at_ms.is_none() {
                report.compared_with = None;
            }
            is_incomplete |= report.incomplete;

            if let Content::Keys(kv) = &mut content {
                if !self.keep_leases {
                    revoke_leases(kv, &mut report)?;
                }
                digests.insert(name.as_str(), digest(kv)?);
            }

            text += &match at_ms {
                Some(at_ms) => {
                    format!("restored keyspace {name:?} as of {}{}\n", show(at_ms), report.text())
                }
                None => format!("keyspace {name:?} starts empty\n"),
            };
            reports.push(report.json(&json!({ "keyspace": name, "at": at_ms.map(show) })));
            declarations.push(keyspace.for_new_shards());
            sources.insert(name.clone(), (keyspace, source_of(&archive, name, content)?));
        }
        archive.progress.finish_and_clear();

        let declarations = Declarations::of(declarations).map_err(failed)?;
        // A larger bump would put the store ahead of the clock, and of the next restore.
        let revisions = Revisions { upto: None, bump: Some(1), follow_clock: true };
        self.node.restore(&sources, declarations, revisions, |name, kv| {
            if digest(kv)? != digests[name] {
                return Err(Failure::new(format!(
                    "keyspace {name} differs from the backup after it was loaded"
                )));
            }
            Ok(())
        })?;
        let path = self.node.dir();
        restore_notifications(&path, archive.notifications)
            .map_err(|source| Failure::File { path, source })?;

        text += &format!("left behind: {LEFT_BEHIND}\n{HOW_TO_START}\n");
        text += "the new cluster has no backup yet: run `quorate backup enable` with another path";
        context.print(
            &text,
            &json!({ "incomplete": is_incomplete, "keyspaces": reports, "left_behind": [LEFT_BEHIND] }),
        )
    }

    fn accept(&self, problem: &str) -> Result<(), Failure> {
        if !self.allow_incomplete {
            return Err(Failure::new(format!(
                "{problem}. Nothing was written; --allow-incomplete restores the rest"
            )));
        }
        eprintln!("warning: {problem}");
        Ok(())
    }

    /// A keyspace at its last whole moment up to `at_ms`. Only with `--allow-incomplete` can that
    /// be before a gap or a lost object, or be missing.
    fn read(
        &self,
        archive: &Archive<'_>,
        catalog: &CatalogAt,
        serving: &Keyspace,
        at_ms: Option<i64>,
    ) -> Result<Option<Found<Content>>, Failure> {
        let restore = |accepts_loss| {
            let candidates = archive.restorer().in_catalog(catalog, serving, at_ms);
            archive.restore(candidates, at_ms, accepts_loss)
        };
        let found = match restore(false) {
            Ok(found) => found,
            Err(failure) => self.accept(&failure.to_string()).and_then(|()| restore(true))?,
        };

        match &found {
            Some(found) => archive.warn(found),
            // Without it, the cluster would have no users and no access control.
            None if serving.id == DEFAULT_GROUP => {
                return Err(Failure::new(unlisted(&serving.name)));
            }
            None => self.accept(&unlisted(&serving.name))?,
        }
        Ok(found)
    }
}

fn empty(data: Data) -> Result<Content, Failure> {
    Ok(match data {
        Data::Keys => {
            Content::Keys(Box::new(Kv::open(Box::new(MemoryTables::new())).map_err(failed)?))
        }
        Data::Redis => Content::Redis(Box::new(ValueFile::new().map_err(failed)?)),
    })
}

fn source_of(archive: &Archive<'_>, name: &str, content: Content) -> Result<Source, Failure> {
    if let Content::Redis(file) = content {
        return Ok(Source::Redis(file));
    }
    let path = archive.scratch().join(file_name(name, Data::Keys));
    archive.save(&content, name, &path)?;
    // Restored sagas must wait for an operator, even if the new cluster has the token of the old
    // one.
    Ok(Source::Keys(Backup::open(&path, false).map_err(failed)?.emptying(quorate_saga::STORE)))
}

/// Whether a lease only says how long records are kept, such as idempotency keys and ended sagas.
fn is_retention(view: &View, lease: LeaseId) -> Result<bool, Failure> {
    let keys = view.lease_keys(lease, usize::MAX).map_err(failed)?;
    let is_record = |key: &Bytes| RETAINED.iter().any(|prefix| key.starts_with(prefix.as_bytes()));
    Ok(!keys.is_empty() && keys.iter().all(is_record))
}

/// Ends the leases that stand for ownership. Their holders may have released their locks since, and
/// later holders have had higher fencing tokens.
fn revoke_leases(kv: &mut Kv, report: &mut Report) -> Result<(), Failure> {
    let before = kv.view();
    let mut leases = Vec::new();
    for lease in before.leases() {
        if !is_retention(&before, lease)? {
            leases.push(lease);
        }
    }
    let retained = before.lease_count() - leases.len();

    // Neither a running import nor a read-only keyspace may refuse that.
    let end = Command::Merge {
        job: kv.view().merge_state().map_err(failed)?.job,
        step: Box::new(MergeStep::End),
    };
    for command in [end].into_iter().chain(leases.iter().map(|id| Command::LeaseRevoke { id: *id }))
    {
        let (index, term) = kv.applied();
        let envelope = Envelope { catalog_version: Some(u64::MAX), ..Envelope::by_node(command) };
        kv.apply(index.next(), term, Some(&envelope)).map_err(failed)?;
    }

    let view = kv.commit().map_err(failed)?.view;
    if view.lease_count() > retained {
        return Err(Failure::new("a lease of the backup cannot be revoked: use --keep-leases"));
    }
    report.skipped = report.loaded - view.key_count();
    report.loaded = view.key_count();
    report.left_behind.extend(
        (!leases.is_empty())
            .then(|| counted(leases.len(), "lease with its keys", "leases with their keys")),
    );
    Ok(())
}

/// Reads all keys, with their values, revisions and leases.
fn digest(kv: &Kv) -> Result<StateHash, Failure> {
    let view = kv.view();
    let mut digest = StateHash::default();
    for pair in view.pairs_at(view.revision()).expect("the newest revision needs no history") {
        let pair = pair.map_err(failed)?;
        if pair.key != quorate_saga::STORE {
            digest.add(&RowHash::new().part(&pair.encoded()));
        }
    }
    Ok(digest)
}
