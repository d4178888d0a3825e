use crate::transport::DiscoveryError;
use quorate_node::EntryId;
use quorate_recovery::OpenError;
use quorate_tls::TlsError;
use std::path::PathBuf;

/// Why a node could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The list of members does not contain this node.
    #[error(
        "the member list does not contain this node, {name:?}: it contains {members}; check --name and --cluster"
    )]
    NotAMember { name: String, members: String },
    /// Two members have the same name.
    #[error("the member list contains {name:?} twice")]
    MemberTwice { name: String },
    /// A cluster with several members needs an address for its peers.
    #[error("a cluster with several members needs an address to listen on for peers")]
    NoPeerAddress,
    /// The node cannot listen on the address for peers.
    #[error("cannot listen for peers on {address}: {source}")]
    Listen { address: String, source: std::io::Error },
    /// The port for peers has no protection.
    #[error(
        "refusing to listen for peers on {address}: anyone who can reach that address could act as a member \
         and read and write all data.\nGive all members the same secret:\n  openssl rand -hex 32 > \
         peer-secret\n  quorate serve --peer-secret-file peer-secret …\nor certificates, \
         see docs/operating/tls.md:\n  \
         quorate serve --peer-cert-file … --peer-key-file … --peer-trusted-ca-file …\nIf only members can \
         reach that address, say so with --trust-peer-network"
    )]
    Exposed { address: String },
    /// The files or options for TLS with peers are invalid.
    #[error("TLS with peers: {0}")]
    Tls(#[from] TlsError),
    /// A node that joins a cluster must keep its data after a restart.
    #[error("a node that keeps its data in memory cannot join a cluster: set a data directory")]
    JoinsWithoutData,
    /// The node could not find itself in the cluster to join.
    #[error(transparent)]
    Discovery(#[from] DiscoveryError),
    /// The node needs a new member id, and no majority has given it one. Starting again can help.
    #[error(
        "{cause}. This node rejoins as a new member as soon as a majority of the others runs, but {source}. If a majority was reset to older disks, start these nodes once with --accept-lost-writes. If it has empty ones, restore the cluster. See docs/operating/disks.md"
    )]
    Rejoining { cause: String, source: DiscoveryError },
    /// The cluster exists, but this node has no data and knows no other member.
    #[error(
        "{dir} contains no data, and there is no other member to join. Mount the disk, restore a backup, or name a member with --join. To start a new, empty cluster, {undo}"
    )]
    Founded { dir: PathBuf, undo: String },
    #[error("--members-file: {0}")]
    MembersFile(quorate_storage::DiskError),
    /// The peer address has changed, and the cluster has not confirmed that.
    #[error(
        "this data directory belongs to the member at {old}, but the settings have {new}, and no member confirms that.\n\
         If the member has moved:             quorate member move --data-dir {dir}\n\
         If this is a copy, as for staging:   quorate member fork staging --data-dir {dir}\n\
         See docs/operating/members.md"
    )]
    Moved { old: String, new: String, dir: PathBuf },
    /// An entry to skip or to fetch belongs to no declared keyspace.
    #[error(
        "log entry {id} belongs to no keyspace of this node: copy its id from the message of the node that crashed"
    )]
    UnknownEntry { id: EntryId },
    /// An entry to fetch belongs to a keyspace without a leader.
    #[error(
        "log entry {id} belongs to a keyspace without a leader, which has no snapshots: \
         see docs/operating/crash-loops.md"
    )]
    NoSnapshots { id: EntryId },
    /// The data cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The operating system provided no random numbers or no thread.
    #[error("the operating system returned an error: {0}")]
    System(std::io::Error),
}

impl From<std::io::Error> for StartError {
    fn from(error: std::io::Error) -> StartError {
        StartError::System(error)
    }
}
