use crate::transport::DiscoveryError;
use quorate_node::EntryId;
use quorate_recovery::OpenError;
use quorate_tls::TlsError;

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
