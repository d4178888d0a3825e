//! Shows what a job changes in a serving keyspace.

use quorate_command::output::grouped;
use quorate_management::{ChangeKind, DatabaseChanges, JobInfo, PreviewInfo, SampleInfo};
use serde::Serialize;

#[derive(Clone, Copy, Default, Serialize)]
pub(crate) struct Changes {
    created: u64,
    changed: u64,
    deleted: u64,
}

impl Changes {
    pub fn of(jobs: &[JobInfo]) -> Changes {
        let sum = |count: fn(&JobInfo) -> u64| jobs.iter().map(count).sum();
        Changes {
            created: sum(|job| job.created),
            changed: sum(|job| job.changed),
            deleted: sum(|job| job.deleted),
        }
    }

    pub fn text(self) -> String {
        let [created, changed, deleted] = [self.created, self.changed, self.deleted].map(grouped);
        format!("{created} created, {changed} changed, {deleted} deleted")
    }
}

/// A headline with all changes, and the lines of the preview below it.
pub(crate) fn describe(job: &JobInfo, verb: &str) -> String {
    let total = job.preview.as_ref().map_or(Changes::of(std::slice::from_ref(job)), total);
    let mut text =
        format!("Keys that {verb} in keyspace {}: {}.", job.keyspaces.join(", "), total.text());
    text.extend(job.preview.iter().flat_map(lines).map(|line| format!("\n  {line}")));
    text
}

fn total(preview: &PreviewInfo) -> Changes {
    let sum = |count: fn(&DatabaseChanges) -> u64| preview.databases.iter().map(count).sum();
    Changes {
        created: sum(|changes| changes.created),
        changed: sum(|changes| changes.changed),
        deleted: sum(|changes| changes.deleted),
    }
}

fn lines(PreviewInfo { databases, samples, shows_parts }: &PreviewInfo) -> Vec<String> {
    let mut lines = Vec::new();
    for &DatabaseChanges { database, created, changed, deleted } in databases {
        let changes = Changes { created, changed, deleted }.text();
        lines.extend(database.map(|number| format!("database {number}: {changes}")));
    }

    let show = |SampleInfo { database, key, .. }: &SampleInfo| match database {
        Some(number) if databases.len() > 1 => format!("\"{key}\" in {number}"),
        _ => format!("\"{key}\""),
    };
    for kind in [ChangeKind::Created, ChangeKind::Changed, ChangeKind::Deleted] {
        let keys: Vec<_> =
            samples.iter().filter(|sample| sample.change == kind).map(show).collect();
        if !keys.is_empty() {
            lines.push(format!("{}, for example: {}", kind.name(), keys.join(", ")));
        }
    }

    if *shows_parts {
        lines.push("They need several writes, so readers will see parts of the result.".to_owned());
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::{lines, total};
    use serde_json::json;

    #[test]
    fn a_preview_has_each_database_and_its_samples() {
        let preview = serde_json::from_value(json!({
            "databases": [
                { "database": 0, "created": 2, "changed": 0, "deleted": 0 },
                { "database": 3, "created": 1, "changed": 0, "deleted": 1 },
            ],
            "samples": [
                { "database": 3, "key": "job", "change": "deleted" },
                { "database": 0, "key": "cart", "change": "created" },
            ],
            "shows_parts": true,
        }));
        let preview = preview.expect("it is a preview");

        assert_eq!(total(&preview).text(), "3 created, 0 changed, 1 deleted");
        let expect = [
            "database 0: 2 created, 0 changed, 0 deleted",
            "database 3: 1 created, 0 changed, 1 deleted",
            "created, for example: \"cart\" in 0",
            "deleted, for example: \"job\" in 3",
            "They need several writes, so readers will see parts of the result.",
        ];
        assert_eq!(lines(&preview), expect);
    }
}
