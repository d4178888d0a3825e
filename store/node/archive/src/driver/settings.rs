//! The settings of a continuous backup. They have secrets, so they have no `Debug`.

use crate::interface::Policy;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The usual maximum size of an object before compression.
const OBJECT_LEN_BYTES: usize = 2 << 20;
/// The limit of the stored [`Destination::authorities`]. Nodes read their settings often.
pub const AUTHORITIES_LEN_MAX_BYTES: usize = 32 << 10;

/// Where a backup is, and how to get access.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Destination {
    /// `s3://BUCKET/PATH`, or the absolute path of a directory.
    pub url: String,
    /// These four replace the usual variables and files of AWS in the environment of the process.
    pub endpoint: Option<String>,
    pub region: Option<String>,
    pub access_key_id: Option<String>,
    pub secret_access_key: Option<String>,
    /// Private certificate authorities of the S3 server in PEM format, at most 32 KiB. They replace
    /// `AWS_CA_BUNDLE`.
    pub authorities: Option<String>,
    /// The secret that the objects are encrypted with.
    pub key: Option<String>,
    /// The secrets of older objects. To change the key of a backup, name its present one here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub old_keys: Vec<String>,
}

/// The two times of [`Settings`]. The destination stores them, so they outlast a pause, or a backup
/// to another one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Retention {
    pub keep_s: u32,
    pub interval_s: u32,
}

quorate_types::layout! { struct Retention { keep_s, interval_s } }

impl Retention {
    /// That of a new backup.
    pub const DEFAULT: Retention = Retention { keep_s: 7 * 86_400, interval_s: 3600 };
}

/// What the default keyspace stores for all nodes.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    pub destination: Destination,
    /// The result of [`super::Bucket::claim`].
    pub id: u64,
    /// For how long a moment can be restored.
    pub keep_s: u32,
    /// The time between two snapshots of a keyspace without a leader.
    pub interval_s: u32,
    /// When these settings were made. Each shard gets a snapshot then.
    pub enabled_ms: i64,
    /// The id of the cluster that they were made in. They apply to no other.
    pub cluster: u64,
}

impl Settings {
    #[must_use]
    pub fn policy(&self) -> Policy {
        Policy {
            keep_ms: i64::from(self.keep_s) * 1000,
            interval_ms: i64::from(self.interval_s) * 1000,
            requested_ms: self.enabled_ms,
            object_len_bytes: OBJECT_LEN_BYTES,
        }
    }
}
