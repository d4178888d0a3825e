//! The initial members of a new cluster record each other's data directories before any of them
//! participates.

use super::handshake::{HandshakeError, Hello, Refused, register};
use super::security::PeerSecurity;
use super::socket::in_time;
use crate::runtime::peer_directory::PeerDirectory;
use quorate_membership::Member;
use quorate_types::DirectoryId;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

const RETRY_PAUSE: Duration = Duration::from_millis(20);
const MAX_RETRY_PAUSE: Duration = Duration::from_millis(500);
/// A missing member is first reported after this time.
const FIRST_REPORT: Duration = Duration::from_secs(1);
/// The interval between further reports of a missing member.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// Sends the id of this node's data directory to the other initial members until the bootstrap is
/// complete. Must run inside a `LocalSet`.
///
/// # Errors
/// The name of a member that has recorded a different directory of this node.
pub async fn register_with_all(
    hello: &Hello,
    security: &PeerSecurity,
    peer_directory: &std::sync::Arc<PeerDirectory>,
) -> Result<(), String> {
    let (directory, unconfirmed) = peer_directory.bootstrapping.unconfirmed();
    let members = peer_directory.members();
    let mut tasks = JoinSet::new();
    for id in unconfirmed {
        let Some(member) = members.iter().find(|member| member.id == id).cloned() else {
            tracing::warn!(member = %id, "this node was started with a member list that lacks an initial \
                 member: start it with its original list");
            continue;
        };
        let hello = Hello { to: id, ..hello.clone() };
        let security = security.clone();
        let peer_directory = peer_directory.clone();
        tasks.spawn_local(async move {
            register_with(&member, &hello, directory, &security, &peer_directory).await
        });
    }
    while peer_directory.bootstrapping.is_pending() {
        tokio::select! {
            Some(ended) = tasks.join_next() => ended.unwrap_or(Ok(()))?,
            // A missing member may have sent its own request. The timeout covers a change between
            // the check and the wait.
            _ = tokio::time::timeout(RETRY_PAUSE, peer_directory.bootstrapping.changed()) => {}
        }
    }
    Ok(())
}

/// Sends the id to one member until it has recorded the directory.
async fn register_with(
    member: &Member,
    hello: &Hello,
    directory: DirectoryId,
    security: &PeerSecurity,
    peer_directory: &PeerDirectory,
) -> Result<(), String> {
    let mut pause = RETRY_PAUSE;
    let mut report_at = Instant::now() + FIRST_REPORT;
    let mut addresses = member.peer_addresses().cycle();
    loop {
        let address = addresses.next().unwrap_or_default();
        match attempt(address, hello, directory, security).await {
            Ok(()) if peer_directory.bootstrapping.on_recorded(member.id) => return Ok(()),
            Err(HandshakeError::Refused(Refused::StartedBefore)) => {
                return Err(member.name.clone());
            }
            Err(error) if Instant::now() >= report_at => {
                report_at = Instant::now() + REPORT_INTERVAL;
                tracing::warn!(
                    member = member.name,
                    address,
                    %error, "waiting for an initial member: a new cluster starts once all its initial \
                         members have been started"
                );
            }
            Ok(()) | Err(_) => {}
        }
        // A member that has just started sends its own request immediately.
        let _ = tokio::time::timeout(pause, peer_directory.bootstrapping.changed()).await;
        pause = (pause * 2).min(MAX_RETRY_PAUSE);
    }
}

async fn attempt(
    address: &str,
    hello: &Hello,
    directory: DirectoryId,
    security: &PeerSecurity,
) -> Result<(), HandshakeError> {
    let attempt = async {
        let (mut stream, proof) = security.connect(address).await?;
        register(&mut stream, hello, directory, proof).await
    };
    in_time(attempt).await
}
