//! The parsers of the peer protocol, without a connection. The fuzz targets in `testing/fuzz` call
//! them.

use super::frame;
use super::handshake::{self, Hello, Host, Refused};
use futures_util::FutureExt;
use quorate_membership::Member;
use quorate_node::PeerMessage;
use quorate_types::{ClusterId, DirectoryId, NodeId};

pub use super::handshake::PROTOCOL_VERSION;

/// The messages before the first error in the bytes of a connection.
#[must_use]
pub fn peer_messages(bytes: &[u8]) -> Vec<PeerMessage> {
    let mut buffer = bytes.into();
    let next = || Some(frame::message(frame::take(&mut buffer).ok()??).ok()?.1);
    std::iter::from_fn(next).collect()
}

/// Reads the bytes as the other side of a handshake: once as the accepting node, and once as a
/// joining node.
pub fn handshake(bytes: &[u8]) {
    let stream = || tokio::io::join(bytes, tokio::io::sink());
    drop(
        handshake::accept_handshake(&mut stream(), ClusterId(0), NodeId(0), &AdmitAll, None)
            .now_or_never(),
    );
    drop(handshake::find(&mut stream(), "", handshake::Seeker::Moved, None).now_or_never());
}

struct AdmitAll;

impl Host for AdmitAll {
    fn identify(&self, _: NodeId, _: &str) -> Result<(), Refused> {
        Ok(())
    }

    fn admit(&self, _: &Hello) -> Result<(), Refused> {
        Ok(())
    }

    fn register(&self, _: NodeId, _: DirectoryId) -> Result<(), Refused> {
        Ok(())
    }

    fn was_restored_as(&self, _: ClusterId) -> bool {
        false
    }

    async fn members(&self, _: &Hello) -> Result<Vec<Member>, Refused> {
        Ok(Vec::new())
    }
}
