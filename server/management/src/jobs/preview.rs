//! What a load would change in a serving keyspace, for clients.

use quorate_membership::{Job, KeyChanges, Preview, Sample, Task};
use quorate_node::declaration::{Data, Keyspace};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a load has found to change, before it has changed anything.
#[derive(Clone, Serialize, Deserialize, Debug, JsonSchema)]
#[schemars(rename = "Preview")]
pub struct PreviewInfo {
    /// Those with a change, in order.
    pub databases: Vec<DatabaseChanges>,
    /// A few keys for each kind of change. Only root and the owners of the keyspace get them.
    pub samples: Vec<SampleInfo>,
    /// Whether the changes need several writes, so that readers can see a part of them.
    pub shows_parts: bool,
}

/// The numbers of the keys that change in one database.
#[derive(Clone, Serialize, Deserialize, Debug, JsonSchema)]
pub struct DatabaseChanges {
    /// `None` for etcd keys.
    pub database: Option<u16>,
    pub created: u64,
    pub changed: u64,
    pub deleted: u64,
}

/// A key that changes.
#[derive(Clone, Serialize, Deserialize, Debug, JsonSchema)]
#[schemars(rename = "SampleKey")]
pub struct SampleInfo {
    /// `None` for etcd keys.
    pub database: Option<u16>,
    /// Its first 100 bytes. Those that are no printable ASCII are escaped, such as `\xff`.
    pub key: String,
    pub change: ChangeKind,
}

quorate_types::named! {
    /// What happens to a key.
    #[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Debug, JsonSchema)]
    #[serde(rename_all = "lowercase")]
    pub enum ChangeKind (name, named) {
        Created = "created",
        Changed = "changed",
        Deleted = "deleted",
    }
}

impl PreviewInfo {
    /// `None` unless the job has found a change.
    pub(super) fn of(job: &Job) -> Option<PreviewInfo> {
        let Task::Load(load) = &job.task else { return None };
        let Preview { databases, samples, shows_parts } = &job.progress.preview;
        if databases.is_empty() {
            return None;
        }
        let has_databases = Keyspace::decode(&load.declaration).ok()?.data == Data::Redis;

        let changes = |(number, changes): (&u16, &KeyChanges)| DatabaseChanges {
            database: has_databases.then_some(*number),
            created: changes.created,
            changed: changes.changed,
            deleted: changes.deleted,
        };
        let sample = |sample: &Sample| SampleInfo {
            database: has_databases.then_some(sample.database),
            key: sample.key.escape_ascii().to_string(),
            change: match (sample.existed, sample.exists) {
                (false, _) => ChangeKind::Created,
                (true, true) => ChangeKind::Changed,
                (true, false) => ChangeKind::Deleted,
            },
        };
        Some(PreviewInfo {
            databases: databases.iter().map(changes).collect(),
            samples: samples.iter().map(sample).collect(),
            shows_parts: *shows_parts,
        })
    }
}
