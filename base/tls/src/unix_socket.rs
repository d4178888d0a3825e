//! Listening Unix sockets, and their files.
//!
//! **Problem.** The file of a socket stays when its process crashes, and a new socket cannot have
//! the same path.
//! **Idea.** A socket that refuses connections is stale, and is replaced. **Invariants.** Nothing
//! else is ever removed. No client can connect before the file has its permissions.

use socket2::{Domain, SockAddr, Socket, Type};
use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::sync::Arc;

/// The system may lower this.
const BACKLOG: i32 = 4096;

/// The path in a URL such as `unix:///run/quorate/etcd.sock`.
#[must_use]
pub fn unix_path(url: &str) -> Option<&Path> {
    url.strip_prefix("unix://").map(Path::new)
}

/// A socket that listens at a path. Its file is removed when it is dropped.
#[derive(Debug)]
pub struct UnixSocket {
    pub(crate) listener: UnixListener,
    pub(crate) file: SocketFile,
}

#[derive(Debug)]
pub(crate) struct SocketFile {
    pub(crate) path: Arc<Path>,
    /// Another process may have replaced the file.
    inode: u64,
}

impl UnixSocket {
    /// Creates the socket with these permissions, such as `0o600`.
    ///
    /// # Errors
    /// If the path is invalid, if it is another kind of file, or if a process listens there. That
    /// file is not changed.
    pub fn bind(path: &Path, mode: u32) -> io::Result<UnixSocket> {
        let address = SockAddr::unix(path).ok().filter(|_| !path.as_os_str().is_empty());
        let address = address.ok_or_else(|| {
            io::Error::other("the path of a socket must have 1 to about 100 bytes")
        })?;
        remove_stale(path, &address)?;
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        socket.bind(&address)?;
        let file = SocketFile { path: path.into(), inode: fs::symlink_metadata(path)?.ino() };
        fs::set_permissions(path, Permissions::from_mode(mode))?;
        socket.listen(BACKLOG)?;
        socket.set_nonblocking(true)?;
        Ok(UnixSocket { listener: std::os::fd::OwnedFd::from(socket).into(), file })
    }
}

fn remove_stale(path: &Path, address: &SockAddr) -> io::Result<()> {
    let Ok(metadata) = fs::symlink_metadata(path) else { return Ok(()) };
    if !metadata.file_type().is_socket() {
        return Err(io::Error::other("the path exists, and is not a socket"));
    }
    let probe = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    // A process whose backlog is full must not block this one.
    probe.set_nonblocking(true)?;
    match probe.connect(address) {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => fs::remove_file(path),
        Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
        _ => Err(io::Error::new(ErrorKind::AddrInUse, "another process listens there")),
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if fs::symlink_metadata(&self.path).is_ok_and(|metadata| metadata.ino() == self.inode) {
            // The next start removes a file that stays.
            drop(fs::remove_file(&self.path));
        }
    }
}
