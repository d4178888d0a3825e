//! Reports how far the start of a node is.
//!
//! Requests fail without a leader, even if the ports are open. Standard output and the log say when
//! the node knows one. systemd is told only when the node has also caught up, as `/readyz` is: a
//! script that restarts one node after the other continues then.

use quorate_node::ShardStatus;
use std::ffi::OsStr;
use std::io::{self, Write as _};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use tokio::sync::watch;

/// After this time without a leader, the node logs what it waits for.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The variable with systemd's socket.
const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";

/// Waits until there is a leader and `opening` has admitted clients, then prints `line`. Notifies
/// systemd once the node `has_caught_up`.
pub(crate) async fn announce(
    mut status: watch::Receiver<ShardStatus>,
    opening: impl Future<Output = ()>,
    line: String,
    mut has_caught_up: watch::Receiver<bool>,
) {
    notify_systemd("STATUS=waiting for a leader");
    let warning = async {
        if tokio::time::timeout(TIMEOUT, has_leader(&mut status)).await.is_err() {
            tracing::warn!(
                "there is no leader yet: a majority of the members must be running and able to reach each other"
            );
        }
    };
    tokio::join!(opening, warning);
    if !has_leader(&mut status).await {
        return;
    }
    tracing::info!("ready to serve client requests");
    // The process that started this node may have closed the pipe.
    let _ = writeln!(io::stdout(), "{line}");

    notify_systemd("STATUS=catching up with the other nodes");
    if has_caught_up.wait_for(|has_caught_up| *has_caught_up).await.is_ok() {
        tracing::info!("caught up with the other nodes");
        notify_systemd("READY=1\nSTATUS=");
    }
}

/// Runs `announcement`, but ends the start of the service early if the node pauses. It is not ready
/// then, and it stays so until an operator makes room.
pub(crate) async fn unless_paused(
    mut status: watch::Receiver<ShardStatus>,
    announcement: impl Future<Output = ()>,
) {
    let pause = async {
        if status.wait_for(|status| status.is_paused).await.is_ok() {
            notify_systemd("READY=1\nSTATUS=paused, because its disk is full");
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = announcement => {}
        () = pause => {}
    }
}

/// Waits for a leader. Returns false if the node stops before.
async fn has_leader(status: &mut watch::Receiver<ShardStatus>) -> bool {
    status.wait_for(|status| status.leader.is_some()).await.is_ok()
}

/// Reports the state to the service manager, if there is one.
pub(crate) fn notify_systemd(state: &str) {
    if let Some(socket) = std::env::var_os(NOTIFY_SOCKET)
        && let Err(error) = send(&socket, state)
    {
        tracing::warn!(state, %error, "cannot notify the service manager");
    }
}

fn send(socket: &OsStr, state: &str) -> io::Result<()> {
    let address = match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => abstract_address(name)?,
        None => SocketAddr::from_pathname(socket)?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address).map(drop)
}

#[cfg(target_os = "linux")]
fn abstract_address(name: &[u8]) -> io::Result<SocketAddr> {
    use std::os::linux::net::SocketAddrExt as _;
    SocketAddr::from_abstract_name(name)
}

#[cfg(not(target_os = "linux"))]
fn abstract_address(_: &[u8]) -> io::Result<SocketAddr> {
    Err(io::ErrorKind::Unsupported.into())
}

#[cfg(test)]
mod tests {
    use super::send;
    use std::os::unix::net::UnixDatagram;

    #[test]
    fn the_service_manager_receives_the_state() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("notify");
        let socket = UnixDatagram::bind(&path).expect("a socket");
        send(path.as_os_str(), "READY=1").expect("somebody listens");
        let mut received = [0; 16];
        let len = socket.recv(&mut received).expect("it was sent");
        assert_eq!(&received[..len], b"READY=1");
        drop(socket);
        assert!(send(path.as_os_str(), "READY=1").is_err());
    }
}
