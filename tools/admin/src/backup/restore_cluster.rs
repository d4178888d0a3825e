//! `quorate backup restore-cluster`: a new cluster from the bucket alone.

use super::archive::{Archive, Content, unlisted};
use super::moment::{self, show};
use super::options::{Access, Context, failed};
use crate::snapshot::restore::NewNode;
use crate::snapshot::{KEYSPACES_FILE, file_name};
use quorate_archive::ArchivedKeyspace;
use quorate_backup::ShardsExport;
use quorate_command::failure::Failure;
use quorate_kv::Kv;
use quorate_node::declaration::{DEFAULT_GROUP, Data, Keyspace};
use quorate_redis_data::UnixMs;
use quorate_table::MemoryTables;
use std::collections::BTreeMap;

/// Create the data directory of one node of a new cluster, with all users and keyspaces
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:
  quorate backup restore-cluster s3://backups/production --cluster-token production-2 \\
      --name n1 --data /var/lib/quorate --cluster n1=10.0.0.1:2380,n2=10.0.0.2:2380,n3=10.0.0.3:2380

Run this on each machine, with its own --name. The new cluster can have any number of nodes. Then start each one with `quorate serve`, the same cluster and token, and your settings for TLS. If the old cluster still runs, give all nodes the same --at: nodes with different data refuse each other.")]
pub(crate) struct Args {
    /// s3://BUCKET/PATH, or a directory
    url: String,
    /// The moment, in local time unless it has an offset [default: the newest one of each keyspace]
    #[arg(long, value_name = "TIME", value_parser = moment::parse)]
    at: Option<i64>,
    /// Continue despite gaps and lost objects. Such a keyspace gets its last intact moment, or starts empty
    #[arg(long)]
    allow_incomplete: bool,
    #[command(flatten)]
    node: NewNode,
    #[command(flatten)]
    access: Access,
}

impl Args {
    pub(super) fn run(self, context: &Context) -> Result<(), Failure> {
        if context.json {
            return Err(Failure::Usage("restore-cluster has no --json".to_owned()));
        }
        self.node.config()?;
        let archive = Archive::open(context, Some(self.access.destination(&self.url)?))?;
        if !archive.damaged_manifests.is_empty() {
            self.accept("the backup is incomplete")?;
        }
        let dir = archive.scratch();
        let catalog = archive.catalog(self.at.unwrap_or(i64::MAX))?;
        for keyspace in catalog.iter() {
            archive.save(
                self.read(&archive, keyspace)?,
                &keyspace.name,
                &dir.join(file_name(&keyspace.name, keyspace.data)),
            )?;
        }
        archive.progress.finish_and_clear();
        let declarations =
            toml::to_string(&BTreeMap::from([("keyspace", catalog.iter().collect::<Vec<_>>())]));
        std::fs::write(dir.join(KEYSPACES_FILE), declarations.map_err(failed)?)?;
        self.node.restore(dir)?;
        println!("the new cluster has no backup yet: run `quorate backup enable` with another path");
        Ok(())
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

    /// A keyspace at a moment. With `--allow-incomplete`, it can be an earlier moment, or none.
    fn read_at(
        &self,
        archive: &Archive<'_>,
        keyspace: &ArchivedKeyspace,
        at_ms: i64,
    ) -> Result<Option<(i64, Content)>, Failure> {
        let failure = match archive.restore(keyspace, at_ms) {
            Ok(restored) => return Ok(Some(restored)),
            // Without it, the cluster would have no users and no access control.
            Err(failure) if keyspace.declaration.id == DEFAULT_GROUP => return Err(failure),
            Err(failure) => failure,
        };
        self.accept(&failure.to_string())?;
        archive.last_intact(keyspace, at_ms).map_err(failed)
    }

    fn read(
        &self,
        archive: &Archive<'_>,
        Keyspace { id, name, data, .. }: &Keyspace,
    ) -> Result<Content, Failure> {
        if let Some(archived) = archive.manifest.keyspace(*id)
            && let Some(newest_ms) = archived.last_moment(i64::MAX)
        {
            if let Some((at_ms, content)) = self.read_at(archive, &archived, self.at.unwrap_or(newest_ms))? {
                archive.progress.suspend(|| println!("read keyspace {name:?} as of {}", show(at_ms)));
                return Ok(content);
            }
        } else {
            self.accept(&unlisted(name))?;
        }
        archive.progress.suspend(|| println!("keyspace {name:?} starts empty"));
        Ok(match data {
            Data::Keys => Content::Keys(Kv::open(Box::new(MemoryTables::new())).map_err(failed)?),
            Data::Redis => Content::Redis(
                ShardsExport::new(UnixMs(0), archive.scratch())
                    .and_then(ShardsExport::finish)
                    .map_err(failed)?,
            ),
        })
    }
}
