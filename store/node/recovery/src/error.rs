use quorate_consensus::raft::InvalidConfig;
use quorate_membership::TooOld;
use quorate_node::{EntryId, TablesBehindLog};
use quorate_storage::{DataDirError, REPLACE_MEMBER, WalError};
use quorate_table::TableError;

/// Why the data of a node could not be opened. The content of the directory was neither lost nor replaced.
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
    /// The tables of a keyspace are older than the start of its log.
    #[error("keyspace {keyspace}: {source}: parts of the data directory are missing; {REPLACE_MEMBER}")]
    TablesBehindLog { keyspace: String, source: TablesBehindLog },
    /// A keyspace has data here but no log.
    #[error(
        "keyspace {keyspace}: its log is missing, and with it the votes and entries that this node \
         acknowledged; {REPLACE_MEMBER}"
    )]
    LogMissing { keyspace: String },
    /// The log has a shard that the catalog on this node has never had.
    #[error(
        "the log has entries of group {group}, which the catalog does not list: parts of the data directory are \
         missing; {REPLACE_MEMBER}"
    )]
    CatalogBehindLog { group: quorate_types::GroupId },
    /// The tables have an older catalog than the one that this node has put in force.
    #[error(
        "this node has served version {version} of the catalog, but its tables do not have it: parts of the data \
         directory are missing; {REPLACE_MEMBER}"
    )]
    CatalogLost { version: u64 },
    #[error(transparent)]
    Catalog(#[from] quorate_node::declaration::UnreadableCatalog),
    /// The node should skip an entry that its tables contain.
    #[error(
        "keyspace {keyspace}: this node cannot skip log entry {id}, because it has already applied it. If other members \
         skip the entry, keep this one stopped, and {REPLACE_MEMBER}. See docs/operating/crash-loops.md"
    )]
    EntryApplied { keyspace: String, id: EntryId },
    /// The cluster was upgraded, and this version is older.
    #[error(transparent)]
    TooOld(#[from] TooOld),
    #[error("timing: {0}")]
    Timing(#[from] InvalidConfig),
}
