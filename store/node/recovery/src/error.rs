use quorate_consensus::raft::InvalidConfig;
use quorate_membership::TooOld;
use quorate_node::EntryId;
use quorate_storage::{DataDirError, DiskError, WalError};
use quorate_table::TableError;
use std::path::PathBuf;

/// Why the data of a node could not be opened. The content of the directory was neither lost nor
/// replaced.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory belongs to another node, is in use, or has another version.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The log cannot be read.
    #[error(transparent)]
    Log(#[from] WalError),
    /// The tables of a keyspace cannot be read.
    #[error("keyspace {keyspace}: {source}")]
    Tables { keyspace: String, source: TableError },
    /// The rows of a keyspace are not valid for its state machine.
    #[error("keyspace {keyspace}: {source}")]
    Machine { keyspace: String, source: quorate_kv::OpenError },
    /// The Redis data is larger than the memory that the machine or container has, in bytes.
    #[error(
        "the data of this node does not fit into its {} MiB of memory, which were used up while it loaded keyspace \
         {keyspace}. Nothing was deleted. Give it more memory; see docs/operating/data.md",
        available_bytes >> 20
    )]
    NoMemory { keyspace: String, available_bytes: u64 },
    /// The directory has data but no log.
    #[error("the log is missing, and with it the votes and entries that this node acknowledged")]
    LogMissing,
    /// The log has segments, but no record of its length.
    #[error(
        "the log has lost its file `extent`, so it may lack votes and entries that this node acknowledged. If no other \
         member has the data, start once with --accept-lost-writes"
    )]
    ExtentMissing,
    /// A copy cannot be forked without its log.
    #[error(
        "the log {dir} is missing or incomplete; nothing was changed. The new cluster needs the copies of all members: \
         copy this data directory again, with its log"
    )]
    IncompleteCopy { dir: PathBuf },
    /// A peer has refused this directory.
    #[error(
        "the other members know a later data directory of this member: this one is new, or an old copy"
    )]
    Superseded,
    /// The only member has lost a part of the default keyspace.
    #[error(
        "the disk has lost {lost} of the default keyspace, and no other member has a copy. Nothing was deleted. {advice}; see docs/operating/disks.md"
    )]
    NoCopy { lost: &'static str, advice: &'static str },
    #[error("{dir} contains no data of a node")]
    Empty { dir: PathBuf },
    #[error(
        "this directory has already run in a cluster called {name:?}; nothing was changed. To separate a copy from that cluster, choose another name"
    )]
    ForkInUse { name: String },
    #[error(transparent)]
    Catalog(#[from] quorate_node::declaration::UnreadableCatalog),
    /// The node should skip an entry that its tables contain.
    #[error(
        "keyspace {keyspace}: this node cannot skip log entry {id}, because it has already applied it. If other members \
         skip the entry, start this one with an empty data directory. See docs/operating/crash-loops.md"
    )]
    EntryApplied { keyspace: String, id: EntryId },
    /// The cluster was upgraded, and this version is older.
    #[error(transparent)]
    TooOld(#[from] TooOld),
    #[error("timing: {0}")]
    Timing(#[from] InvalidConfig),
}

impl OpenError {
    /// Whether the node has forgotten its votes. It can then continue only as a new member.
    #[must_use]
    pub fn needs_new_member(&self) -> bool {
        matches!(
            self,
            OpenError::LogMissing
                | OpenError::ExtentMissing
                | OpenError::Superseded
                | OpenError::Log(WalError::Corrupt { .. })
                | OpenError::DataDir(DataDirError::IdentityLost { .. })
        )
    }

    /// Whether a disk had no space for what a start must write.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        matches!(
            self,
            OpenError::DataDir(DataDirError::Disk(DiskError::Full { .. }))
                | OpenError::Log(
                    WalError::Disk(DiskError::Full { .. })
                        | WalError::Stopped { cause: DiskError::Full { .. } }
                )
                | OpenError::Tables { source: TableError::Full, .. }
                | OpenError::Machine {
                    source: quorate_kv::OpenError::Tables(TableError::Full),
                    ..
                }
        )
    }

    /// The description of damaged tables.
    pub(crate) fn table_damage(&self) -> Option<String> {
        match self {
            OpenError::Tables { source: TableError::Corrupt { detail }, .. }
            | OpenError::Machine {
                source: quorate_kv::OpenError::Tables(TableError::Corrupt { detail }),
                ..
            } => Some(detail.to_string()),
            _ => None,
        }
    }
}
