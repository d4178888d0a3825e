//! `quorate backup verify`.

use super::archive::{Archive, unlisted};
use super::options::{Context, Origin};
use quorate_archive::{ArchivedKeyspace, Manifest, ReadError};
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use quorate_health::text::bytes;
use serde_json::json;

/// Restore everything into a temporary place, and compare the state hashes with those that the cluster had
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate backup verify
  quorate backup verify redis --newest
  quorate backup verify --from s3://backups/production --key-file backup.key

The exit code is 1 if something cannot be restored. Snapshots of causal and eventual keyspaces have checksums, but no state hash. After damage, repeat `quorate backup enable`: it takes new snapshots.")]
pub(crate) struct Args {
    /// Only this keyspace
    keyspace: Option<String>,
    /// Only restore the newest moment
    #[arg(long)]
    newest: bool,
    #[command(flatten)]
    origin: Origin,
}

impl Args {
    pub(super) fn run(&self, context: &Context) -> Result<(), Failure> {
        let mut archive = Archive::open(context, self.origin.destination()?)?;
        let all = self
            .keyspace
            .as_ref()
            .map_or_else(|| Ok(archive.manifest.keyspaces().collect()), |name| archive.all_named(name))?;
        let mut results = Vec::new();
        let mut is_intact = archive.damaged_manifests.is_empty() && !all.is_empty();
        let unlisted = self.unlisted(&mut archive)?;
        unlisted.iter().for_each(|problem| eprintln!("{problem}"));
        is_intact &= unlisted.is_empty();
        for mut keyspace in all {
            let mut errors = self.verify(&archive, &keyspace);
            if errors.iter().any(ReadError::is_damage) {
                // The oldest objects may have expired meanwhile.
                archive.refresh()?;
                errors.retain(|error| archive.manifest.still_needs(error));
                keyspace = archive.manifest.keyspace(keyspace.declaration.id).unwrap_or(keyspace);
            }
            let problems: Vec<String> =
                errors.iter().map(|error| archive.explain(&keyspace, error)).collect();
            let name = &keyspace.declaration.name;
            let text = match (problems.is_empty(), keyspace.windows.is_empty()) {
                (false, _) => problems.join("\n"),
                (true, true) => format!("keyspace {name}: no moment yet"),
                (true, false) => format!("keyspace {name}: intact, {}", bytes(keyspace.len_bytes)),
            };
            if !context.json {
                archive.progress.suspend(|| println!("{text}"));
            }
            is_intact &= problems.is_empty();
            results.push(json!({ "name": name, "id": keyspace.declaration.id.0, "problems": problems }));
        }
        archive.progress.finish_and_clear();
        if context.json {
            print_json(
                &json!({ "intact": is_intact, "keyspaces": results, "problems": unlisted, "damaged_manifests": archive.damaged_manifests }),
            )?;
        }
        if is_intact {
            Ok(())
        } else {
            Err(Failure::new("the backup is incomplete: `quorate backup enable` takes new snapshots"))
        }
    }

    /// Describes the keyspaces in the newest catalog that have no moment.
    fn unlisted(&self, archive: &mut Archive<'_>) -> Result<Vec<String>, Failure> {
        let catalog = match archive.catalog(i64::MAX) {
            Ok(catalog) => catalog,
            Err(failure) => {
                return Ok(self.keyspace.is_none().then(|| failure.to_string()).into_iter().collect());
            }
        };
        let mut problems = Vec::new();
        for keyspace in
            catalog.iter().filter(|keyspace| self.keyspace.as_ref().is_none_or(|name| *name == keyspace.name))
        {
            let lacks_it = |manifest: &Manifest| {
                manifest.keyspace(keyspace.id).is_none_or(|archived| archived.windows.is_empty())
            };
            // It may have been created a moment ago.
            if problems.is_empty() {
                archive.wait_while(lacks_it)?;
            }
            problems.extend(lacks_it(&archive.manifest).then(|| unlisted(&keyspace.name)));
        }
        Ok(problems)
    }

    fn verify(
        &self,
        archive: &Archive<'_>,
        ArchivedKeyspace { declaration, windows, len_bytes, .. }: &ArchivedKeyspace,
    ) -> Vec<ReadError> {
        if declaration.level.has_leader() && !self.newest {
            archive.begin(format!("verifying {}", declaration.name), *len_bytes);
            return archive.reader(declaration).map(|reader| reader.verify()).unwrap_or_default();
        }
        let windows = windows.iter().rev().take(if self.newest { 1 } else { usize::MAX });
        windows.filter_map(|window| archive.read_at(declaration, window.until_ms).err()).collect()
    }
}
