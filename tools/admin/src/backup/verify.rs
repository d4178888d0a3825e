//! `quorate backup verify`.

use super::archive::{Archive, Content, unlisted};
use super::options::{Context, Origin};
use crate::load::report::Report;
use quorate_archive::{ArchivedKeyspace, Found, Manifest, ReadError};
use quorate_backup::ValueFileError;
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use quorate_health::text::bytes;
use quorate_node::declaration::Keyspace;
use serde_json::json;

/// Restore everything into a temporary place, and compare the state hashes with those that the
/// cluster had
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate backup verify
  quorate backup verify redis --newest
  quorate backup verify --from s3://backups/production --encryption-key-file backup.key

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
        let mut archive =
            Archive::open(context, self.origin.destination()?, self.origin.branch.as_deref())?;
        let all = self.keyspace.as_ref().map_or_else(
            || Ok(archive.manifest.keyspaces().collect()),
            |name| archive.all_named(name),
        )?;

        let mut results = Vec::new();
        let mut is_intact = archive.damaged_manifests.is_empty();
        let unlisted = self.unlisted(&mut archive)?;
        for problem in &unlisted {
            eprintln!("{problem}");
        }
        is_intact &= unlisted.is_empty();

        for id in all.into_iter().map(|keyspace| keyspace.declaration.id) {
            // The manifest may be newer than the list, and lack moments that have expired since.
            let Some(mut keyspace) = archive.manifest.keyspace(id) else { continue };

            let mut errors = self.verify(&archive, &keyspace);
            let loaded = load_newest(&archive, &keyspace).unwrap_or_else(|error| {
                errors.push(error);
                None
            });
            if errors.iter().any(ReadError::is_damage) {
                // The oldest objects may have expired meanwhile.
                archive.refresh()?;
                errors.retain(|error| archive.manifest.still_needs(error));
                keyspace = archive.manifest.keyspace(id).unwrap_or(keyspace);
            }

            let mut problems: Vec<String> =
                errors.iter().map(|error| archive.explain(&keyspace, error)).collect();
            problems.dedup();
            let name = &keyspace.declaration.name;
            let report = match loaded {
                Some(Ok(report)) => Some(report),
                Some(Err(error)) => {
                    problems.push(format!("keyspace {name}: {error}"));
                    None
                }
                None => None,
            };

            let text = match &report {
                _ if !problems.is_empty() => problems.join("\n"),
                None => format!("keyspace {name}: no moment"),
                Some(report) => {
                    format!(
                        "keyspace {name}: intact, {}, id {}{}",
                        bytes(keyspace.len_bytes),
                        keyspace.declaration.id.0,
                        report.text()
                    )
                }
            };
            if !context.json {
                archive.progress.suspend(|| println!("{text}"));
            }

            is_intact &= problems.is_empty();
            let result =
                json!({ "name": name, "id": keyspace.declaration.id.0, "problems": problems });
            results.push(report.map(|report| report.json(&result)).unwrap_or(result));
        }
        archive.progress.finish_and_clear();

        // A manifest that was lost meanwhile also hides keyspaces and objects, as an expiry does.
        is_intact &= archive.damaged_manifests.is_empty() && !results.is_empty();
        if context.json {
            print_json(
                &json!({ "intact": is_intact, "keyspaces": results, "problems": unlisted, "damaged_manifests": archive.damaged_manifests }),
            )?;
        }
        if is_intact {
            Ok(())
        } else {
            Err(Failure::new(
                "the backup is incomplete: `quorate backup enable` takes new snapshots",
            ))
        }
    }

    /// Describes the keyspaces in the newest catalog that have no moment.
    fn unlisted(&self, archive: &mut Archive<'_>) -> Result<Vec<String>, Failure> {
        let catalog = match archive.catalog(None) {
            Ok(catalog) => catalog.declarations,
            Err(failure) => {
                return Ok(self
                    .keyspace
                    .is_none()
                    .then(|| failure.to_string())
                    .into_iter()
                    .collect());
            }
        };
        let mut problems = Vec::new();
        for keyspace in catalog
            .iter()
            .filter(|keyspace| self.keyspace.as_ref().is_none_or(|name| *name == keyspace.name))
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

    /// Checks all moments but the newest one.
    fn verify(
        &self,
        archive: &Archive<'_>,
        ArchivedKeyspace { declaration, windows, len_bytes, .. }: &ArchivedKeyspace,
    ) -> Vec<ReadError> {
        if self.newest {
            return Vec::new();
        } else if declaration.level.has_leader() {
            archive.begin(format!("verifying {}", declaration.name), *len_bytes);
            return archive.reader(declaration).map(|reader| reader.verify()).unwrap_or_default();
        }
        let windows = windows.iter().rev().skip(1);
        windows.filter_map(|window| archive.read_at(declaration, window.until_ms).err()).collect()
    }
}

/// Takes the way of a restore with the newest moment, if there is one: reads it, loads it, and
/// compares.
fn load_newest(
    archive: &Archive<'_>,
    keyspace: &ArchivedKeyspace,
) -> Result<Option<Result<Report, ValueFileError>>, ReadError> {
    let read = &mut |keyspace: &Keyspace, at_ms| archive.read_at(keyspace, at_ms);
    let found = archive.restorer().restore(keyspace.clone().into(), None, false, read);
    let Some(Found { content, .. }) = found.map_err(|failure| failure.error)? else {
        return Ok(None);
    };
    let loaded = match &content {
        Content::Redis(file) => file.datasets().try_for_each(|part| part.map(drop)),
        // A store has them already, with the state hash of the cluster.
        Content::Keys(_) => Ok(()),
    };
    Ok(Some(loaded.map(|()| content.report())))
}
