//! The overview of the cluster, which all readers share.

use quorate_health::Reader;
use quorate_types::Bytes;
use std::collections::BTreeMap;
use std::time::Instant;
use tokio::sync::Mutex;

/// The newest overview. All readers share it, so more readers cost almost nothing.
#[derive(Default)]
pub struct Overviews(pub Mutex<Option<EncodedOverview>>);

/// JSON in one line.
pub struct EncodedOverview {
    /// When its statuses were collected.
    pub at: Instant,
    pub by_reader: BTreeMap<Reader, Bytes>,
}
