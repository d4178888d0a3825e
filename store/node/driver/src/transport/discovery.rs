//! How a joining node finds the cluster and its own identity.
//!
//! The cluster's list of members contains the peer address of each member. So a node that was added finds itself by its
//! own address. It gets its id and the id of the cluster from a list that a member confirms.

use super::handshake::{Found, HandshakeError, find};
use super::security::PeerSecurity;
use super::socket::in_time;
use quorate_membership::Member;
use quorate_storage::REPLACE_MEMBER;
use quorate_types::ClusterId;
use std::io;
use std::time::{Duration, Instant};

/// Maximum time that a node waits until it is in the list, because it may be added slightly later.
const WAIT: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(500);

/// Why a node could not join a cluster.
#[derive(Debug, thiserror::Error)]
pub enum DiscoveryError {
    /// No member responded.
    #[error("no member of the cluster responds at {addresses}: {source}")]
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
    #[error(
        "the member {name:?} at {address} has been started before, but this data directory does not contain \
         its data; {REPLACE_MEMBER}"
    )]
    StartedBefore { name: String, address: String },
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

/// Queries the members at `addresses` until one of them lists a member with the address `own`. Blocks the calling
/// thread for up to half a minute.
///
/// # Errors
/// [`DiscoveryError`].
pub fn discover(
    addresses: &[String],
    own: &str,
    security: &PeerSecurity,
) -> Result<Discovery, DiscoveryError> {
    // This needs its own thread, because the caller may be in a runtime, where no other one can run.
    std::thread::scope(|scope| {
        let query = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.map_err(DiscoveryError::System)?.block_on(query_until_listed(addresses, own, security))
        };
        scope.spawn(query).join().expect("discovery does not panic")
    })
}

async fn query_until_listed(
    addresses: &[String],
    own: &str,
    security: &PeerSecurity,
) -> Result<Discovery, DiscoveryError> {
    let started = Instant::now();
    loop {
        let mut failure = DiscoveryError::NotListed { address: own.to_owned() };
        for address in addresses {
            match request_members(address, own, security).await {
                Ok(Found { cluster, members }) => {
                    let me = members.iter().find(|member| member.is_at(own));
                    let Some(me) = me.cloned() else { continue };
                    if !me.name.is_empty() {
                        return Err(DiscoveryError::StartedBefore { name: me.name, address: own.to_owned() });
                    }
                    return Ok(Discovery { cluster, me, members });
                }
                Err(source) => {
                    tracing::info!(address, error = %source, "a member of the cluster does not respond");
                    failure = DiscoveryError::Unreachable {
                        addresses: addresses.join(", "),
                        source: Box::new(source),
                    };
                }
            }
        }
        if started.elapsed() >= WAIT {
            return Err(failure);
        }
        tokio::time::sleep(PAUSE).await;
    }
}

async fn request_members(address: &str, own: &str, security: &PeerSecurity) -> Result<Found, HandshakeError> {
    let attempt = async {
        let (mut stream, proof) = security.connect(address).await?;
        find(&mut stream, own, proof).await
    };
    in_time(attempt).await
}
