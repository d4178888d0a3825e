//! Errors of the log.

use super::MAX_BATCH_BYTES;
use crate::disk::DiskError;
use quorate_types::{ClusterId, NodeId};
use std::path::PathBuf;

/// Why the log cannot be opened or written.
#[derive(Debug, Clone, thiserror::Error)]
pub enum WalError {
    /// Acknowledged data is damaged or missing. From [`super::Wal::open`]: the log cannot say what
    /// it has lost.
    #[error("the log is damaged: {reason} ({file} at byte {offset})")]
    Corrupt { file: PathBuf, offset: u64, reason: &'static str },
    /// The log belongs to another node.
    #[error(
        "the log {file} belongs to node {node} of cluster {cluster}: choose this node's own data directory"
    )]
    Foreign {
        /// The segment with that information.
        file: PathBuf,
        cluster: ClusterId,
        node: NodeId,
    },
    /// A newer version wrote it.
    #[error("the log {file} has format {found}: start a newer version")]
    Newer {
        /// The segment with that information.
        file: PathBuf,
        found: u32,
    },
    /// A write is larger than a batch may be, or than the space left in the current one.
    #[error("a write of {len_bytes} bytes does not fit into a batch of {MAX_BATCH_BYTES}")]
    BatchTooLarge { len_bytes: usize },
    /// An earlier write or sync failed.
    #[error(
        "the log has stopped: {cause}. Nothing that was synced is lost. Replace the disk or free \
         disk space, then restart the node"
    )]
    Stopped {
        #[source]
        cause: DiskError,
    },
    /// The disk failed while the log was being opened.
    #[error("{0}")]
    Disk(#[from] DiskError),
}

impl WalError {
    /// The disk error that stopped the log.
    pub(super) fn into_cause(self) -> DiskError {
        match self {
            WalError::Stopped { cause } | WalError::Disk(cause) => cause,
            other => {
                let source = std::io::Error::other(other.to_string());
                DiskError::Failed {
                    op: "use",
                    path: PathBuf::from("the log"),
                    source: source.into(),
                }
            }
        }
    }
}
