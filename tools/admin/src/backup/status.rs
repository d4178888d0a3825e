//! `quorate backup status`.

use super::archive::{Archive, NO_AGREED_TIME};
use super::moment::show;
use super::options::{Context, Origin};
use quorate_archive::{ArchivedKeyspace, Manifest, Window};
use quorate_command::failure::Failure;
use quorate_command::output::{counted, print_columns, print_json};
use quorate_health::text::{bytes, time};
use quorate_management::KeyspaceInfo;
use quorate_types::GroupId;
use serde_json::json;
use std::collections::BTreeMap;

/// A backup is behind after this time. That leaves room for an election.
const BEHIND_MS: i64 = 15_000;

/// Show which moments can be restored
#[derive(clap::Args, Debug)]
#[command(after_help = "Examples:
  quorate backup status
  quorate backup status --from s3://backups/production --json

The exit code is 1 if the backup of the cluster is off, fails or is behind. Sizes are before compression.")]
pub(crate) struct Args {
    #[command(flatten)]
    origin: Origin,
}

impl Args {
    pub(super) fn run(&self, context: &Context) -> Result<(), Failure> {
        let destination = self.origin.destination()?;
        let mut problems = if destination.is_none() { context.problems() } else { Vec::new() };
        problems.iter().for_each(|problem| eprintln!("warning: {problem}"));
        let mut archive = Archive::open(context, destination, self.origin.branch.as_deref())?;
        if archive.is_of_cluster() && problems.is_empty() {
            problems = late_keyspaces(context, &mut archive)?;
            problems.iter().for_each(|problem| eprintln!("warning: {problem}"));
        }
        if archive.is_of_cluster() && !archive.info.is_time_agreed {
            eprintln!("warning: {NO_AGREED_TIME}, and new moments may get wrong times");
        }
        problems.extend(archive.fork.clone().filter(|_| archive.is_of_cluster()));
        print(context, &archive, &problems)?;
        if problems.is_empty() {
            Ok(())
        } else {
            Err(Failure::new("the backup is behind or fails"))
        }
    }
}

/// Describes the keyspaces of which the bucket has no recent moment. No node reports a shard
/// without a leader.
fn late_keyspaces(context: &Context, archive: &mut Archive<'_>) -> Result<Vec<String>, Failure> {
    let mut serving = context.runtime.block_on(context.api.list())?.keyspaces;
    if let Some(owned) = &archive.info.owned {
        serving.retain(|keyspace| owned.contains(&keyspace.name));
    }
    let last_ms =
        |manifest: &Manifest, id: u32| manifest.keyspace(GroupId(id))?.last_moment(i64::MAX);
    // One may have been created a moment ago.
    archive.wait_while(|manifest| {
        serving.iter().any(|keyspace| last_ms(manifest, keyspace.id).is_none())
    })?;
    let mut problems = Vec::new();
    for KeyspaceInfo { name, id, level, .. } in serving {
        // A large snapshot may take as long as the interval.
        let pause_ms =
            if level.has_leader() { 0 } else { 2000 * i64::from(archive.info.interval_s) };
        match last_ms(&archive.manifest, id).map(|at_ms| archive.info.unix_ms - at_ms) {
            None => problems.push(format!("The backup has no moment of {name}.")),
            Some(lag_ms) if lag_ms > pause_ms + BEHIND_MS => {
                problems.push(format!(
                    "The backup of {name} is {} behind.",
                    time(lag_ms.unsigned_abs())
                ));
            }
            Some(_) => {}
        }
    }
    Ok(problems)
}

/// The backup of replaced shards continues until they are purged, but without the writes of
/// clients. So their moments end with the job.
fn end_replaced(keyspaces: &mut [ArchivedKeyspace], replaced: &BTreeMap<u32, i64>) {
    let lineages: Vec<(GroupId, GroupId)> =
        keyspaces.iter().map(|keyspace| (keyspace.lineage, keyspace.declaration.id)).collect();

    for ArchivedKeyspace { declaration, lineage, windows, .. } in keyspaces {
        let has_successor =
            lineages.iter().any(|(other, id)| other == lineage && *id > declaration.id);
        let Some(&last_ms) = replaced.get(&declaration.id.0).filter(|_| has_successor) else {
            continue;
        };
        windows.retain(|window| window.from_ms <= last_ms);
        if let Some(window) = windows.last_mut() {
            window.until_ms = window.until_ms.min(last_ms);
        }
    }
}

pub(super) fn print(
    context: &Context,
    archive: &Archive<'_>,
    problems: &[String],
) -> Result<(), Failure> {
    let info = &archive.info;
    let mut keyspaces = archive.manifest.keyspaces().collect::<Vec<_>>();
    end_replaced(&mut keyspaces, &info.replaced);
    keyspaces.sort_by(|left, right| left.declaration.name.cmp(&right.declaration.name));
    let lost: Vec<&String> =
        archive.manifest.shards.values().flat_map(|history| history.lost.values()).collect();
    for name in &lost {
        eprintln!(
            "warning: the object {name} was missing; `quorate backup verify` shows which listed moments are lost"
        );
    }
    if context.json {
        let window = |&Window { from_ms, until_ms }: &Window| json!({ "from": show(from_ms), "until": show(until_ms), "from_unix_ms": from_ms, "until_unix_ms": until_ms });
        let keyspaces = keyspaces.iter().map(|ArchivedKeyspace { declaration, windows, len_bytes, .. }| {
            let windows: Vec<_> = windows.iter().map(window).collect();
            json!({ "name": declaration.name, "id": declaration.id.0,  "windows": windows, "len_bytes": len_bytes })
        });
        let mut all = json!(info);
        (all["keyspaces"], all["problems"]) = (keyspaces.collect(), json!(problems));
        all["lost_objects"] = json!(lost);
        return Ok(print_json(&all)?);
    }
    let kept = if archive.is_of_cluster() {
        format!(", kept for {}", time(u64::from(info.keep_s) * 1000))
    } else {
        String::new()
    };
    let encrypted = if info.encrypted { "encrypted" } else { "not encrypted" };
    println!("backup in {}: {encrypted}{kept}\n", info.url.as_deref().unwrap_or_default());
    let head = ["KEYSPACE", "FROM", "UNTIL", "MOMENTS", "SIZE", "ID"].map(str::to_owned);
    print_columns(&[head].into_iter().chain(keyspaces.iter().flat_map(rows)).collect::<Vec<_>>());
    Ok(())
}

fn rows(
    ArchivedKeyspace { declaration, windows, len_bytes, .. }: &ArchivedKeyspace,
) -> Vec<[String; 6]> {
    let row = |from: String, until: String, moments: &str| {
        [String::new(), from, until, moments.to_owned(), String::new(), String::new()]
    };
    let all = |window: &Window| row(show(window.from_ms), show(window.until_ms), "all");
    let mut rows = match windows.first().zip(windows.last()) {
        None => vec![row("-".to_owned(), "-".to_owned(), "none yet")],
        Some((first, last)) if !declaration.level.has_leader() => {
            vec![row(
                show(first.from_ms),
                show(last.until_ms),
                &counted(windows.len(), "snapshot", "snapshots"),
            )]
        }
        Some((first, _)) => {
            let later = |pair: &[Window]| {
                [row(show(pair[0].until_ms), show(pair[1].from_ms), "none: a gap"), all(&pair[1])]
            };
            [all(first)].into_iter().chain(windows.windows(2).flat_map(later)).collect()
        }
    };
    (rows[0][0], rows[0][4], rows[0][5]) =
        (declaration.name.clone(), bytes(*len_bytes), declaration.id.0.to_string());
    rows
}
