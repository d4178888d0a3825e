//! How a joining node finds the cluster and its own identity.
//!
//! The cluster's list of members contains the peer address of each member. So a node that was added
//! finds itself by its own address. It gets its id and the id of the cluster from a list that a
//! member confirms. If the member at that address has been started before, the node gets a
//! successor of it.

use super::handshake::{
    Found, HandshakeError, Hello, Host, Refused, Seeker, accept_handshake, find,
    report_failed_start,
};
use super::security::PeerSecurity;
use super::socket::in_time;
use futures_util::future::join_all;
use quorate_membership::Member;
use quorate_types::{ClusterId, NodeId};
use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream};

/// Maximum time that a node waits until it is in the list, because it may be added slightly later.
const WAIT: Duration = Duration::from_secs(30);
/// The wait of a node with a new address, which the list must have already.
const WAIT_MOVED: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(500);

/// Why a node could not join a cluster.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    /// No member responded.
    #[error("no member of the cluster admits this node at {addresses}: {source}")]
    Unreachable {
        /// The addresses that it tried.
        addresses: String,
        source: Box<HandshakeError>,
    },
    #[error(
        "the cluster's member list has no member with the peer address {address}: add it first (quorate \
         member add, etcdctl member add)"
    )]
    NotListed { address: String },
    #[error("no member calls this node at {address}, so it seems to be a copy on another machine")]
    NotCalled { address: String },
    /// The operating system provided no thread.
    #[error("the operating system returned an error: {0}")]
    System(#[source] io::Error),
}

/// The identity of a node in a cluster.
pub struct Discovery {
    pub cluster: ClusterId,
    pub me: Member,
    pub members: Vec<Member>,
}

/// Queries the members at `addresses` until one of them lists a member with the address `own`.
/// Blocks the calling thread for up to half a minute.
///
/// # Errors
/// [`DiscoveryError`].
pub fn discover(
    addresses: &[String],
    own: &str,
    seeker: Seeker,
    security: &PeerSecurity,
) -> Result<Discovery, DiscoveryError> {
    block_on(async || query_until_listed(addresses, own, seeker, security).await)
        .map_err(DiscoveryError::System)?
}

/// Tells the members at `addresses` that the start of the member `me` has failed. Blocks the
/// calling thread for a few seconds at most. Members that do not respond are left out.
pub fn announce_failed_start(
    addresses: &[String],
    cluster: ClusterId,
    me: NodeId,
    own: &str,
    security: &PeerSecurity,
) {
    let tell = async |address: &String| {
        let attempt = async {
            let (mut stream, proof) = security.connect(address).await?;
            report_failed_start(&mut stream, cluster, me, own, proof).await
        };
        if let Err(error) = in_time(attempt).await {
            tracing::debug!(address, %error, "cannot report the failed start");
        }
    };
    drop(block_on(async || drop(join_all(addresses.iter().map(&tell)).await)));
}

/// This needs its own thread, because the caller may be in a runtime, where no other one can run.
fn block_on<T: Send>(task: impl AsyncFnOnce() -> T + Send) -> io::Result<T> {
    let run =
        || Ok(tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(task()));
    std::thread::scope(|scope| scope.spawn(run).join().expect("discovery does not panic"))
}

/// Listens on `address` for up to `duration`. Returns the address of a member that takes this node
/// for its peer.
///
/// # Errors
/// Those of listening.
pub fn overhear(
    address: &str,
    duration: Duration,
    security: &PeerSecurity,
) -> io::Result<Option<String>> {
    block_on(async || {
        let listener = TcpListener::bind(address).await?;
        let visitor = Visitor::default();
        let listen = async {
            while visitor.0.get().is_none()
                && let Ok((stream, _)) = listener.accept().await
            {
                let _ = tokio::time::timeout(PAUSE, visitor.greet(stream, security)).await;
            }
        };
        let _ = tokio::time::timeout(duration, listen).await;
        Ok(visitor.0.into_inner())
    })?
}

/// The address of the first member that has connected. It is told to try again.
#[derive(Default)]
struct Visitor(OnceCell<String>);

impl Visitor {
    async fn greet(
        &self,
        mut stream: TcpStream,
        security: &PeerSecurity,
    ) -> Result<Option<Hello>, HandshakeError> {
        let Some(tls) = security.tls_for(&stream).await? else {
            return accept_handshake(&mut stream, ClusterId(0), NodeId(0), self, security.proof())
                .await;
        };
        let mut stream = tls.acceptor.accept(stream, PAUSE).await?.stream;
        let proof = security.proof_inside(stream.get_ref().1)?;
        accept_handshake(&mut stream, ClusterId(0), NodeId(0), self, proof).await
    }
}

impl Host for Visitor {
    fn identify(&self, from: NodeId, peer_address: &str) -> Result<(), Refused> {
        if from != NodeId(0) {
            self.0.get_or_init(|| peer_address.to_owned());
        }
        Err(Refused::Pending)
    }
}

async fn query_until_listed(
    addresses: &[String],
    own: &str,
    seeker: Seeker,
    security: &PeerSecurity,
) -> Result<Discovery, DiscoveryError> {
    let started = Instant::now();
    let mut logged = BTreeSet::new();
    loop {
        let mut failure = DiscoveryError::NotListed { address: own.to_owned() };
        for address in addresses {
            match request_members(address, own, seeker, security).await {
                Ok(Found { cluster, members }) => {
                    let is_me = |member: &&Member| {
                        member.is_at(own) && (seeker == Seeker::Moved || !member.has_started())
                    };
                    let Some(me) = members.iter().find(is_me).cloned() else { continue };
                    return Ok(Discovery { cluster, me, members });
                }
                Err(source) => {
                    if logged.insert((address, source.to_string())) {
                        tracing::info!(address, error = %source, "cannot get the list of members");
                    }
                    failure = DiscoveryError::Unreachable {
                        addresses: addresses.join(", "),
                        source: Box::new(source),
                    };
                }
            }
        }
        if started.elapsed() >= if seeker == Seeker::Moved { WAIT_MOVED } else { WAIT } {
            return Err(failure);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn request_members(
    address: &str,
    own: &str,
    seeker: Seeker,
    security: &PeerSecurity,
) -> Result<Found, HandshakeError> {
    let attempt = async {
        let (mut stream, proof) = security.connect(address).await?;
        find(&mut stream, own, seeker, proof).await
    };
    in_time(attempt).await
}
