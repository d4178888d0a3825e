//! The identity of a data directory.
//!
//! If two processes use a directory, or a node uses the directory of another one, Raft's guarantees
//! are lost: a node that starts with another node's log can vote twice. So a directory is locked
//! while it is open, and a small file with a checksum identifies its owner. Any other node is
//! rejected before it has changed anything.
//!
//! **Invariant:** a log and tables are used only with the member id that they were written with.
//!
//! ```text
//! identity    [mirrored]: format version (varint; its meaning never changes) | the fields of `Identity`
//! ```

use crate::bootstrap_record::BootstrapRecord;
use crate::disk::{Disk, DiskError, DiskLock};
use crate::history::History;
use crate::mirrored::{self, Content};
use crate::set_aside::set_aside;
use quorate_types::codec::{Codec, Reader};
use quorate_types::{Bytes, ClusterId, NodeId, layout};
use std::path::{Path, PathBuf};

const IDENTITY_FILE: &str = "identity";
const LOCK_FILE: &str = "lock";
/// Files that a node writes only after its identity.
const LATER_FILES: [&str; 3] = ["gaps", LOG_DIR, TABLES_DIR];
/// The Unix socket through which the owner of a data directory can save the data of its node.
pub const SNAPSHOT_SOCKET: &str = "snapshot.sock";
/// Files that may exist without an identity: a first start may have been interrupted, a new file
/// system has its own directory, generated certificates are written first, and a socket has no
/// data.
const FILES_OF_A_NEW_DIR: [&str; 5] =
    [LOCK_FILE, "identity.new", "lost+found", "fixtures", SNAPSHOT_SOCKET];
/// An operator moves old data to a directory whose name starts like this. A data directory that is
/// a mount point cannot be renamed, and no other disk may have room.
const OLD_DATA_PREFIX: &str = ".old-";
const LOG_DIR: &str = "log";
const TABLES_DIR: &str = "tables";

/// The newest version of the identity file that this version reads and writes.
pub const FORMAT_VERSION: u32 = 1;

/// The owner of a data directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Identity {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// The name of the member.
    pub name: String,
    /// The progress of the cluster's first start.
    pub bootstrap: BootstrapRecord,
    pub history: History,
}

layout! { struct Identity { cluster, node, name, bootstrap, history } }

/// An open data directory. It is locked until this is dropped.
#[derive(Debug)]
pub struct DataDir {
    path: PathBuf,
    identity: Option<Identity>,
    _lock: DiskLock,
}

impl DataDir {
    /// Opens a directory, and creates it if it does not exist. A new one has no identity yet.
    ///
    /// # Errors
    /// [`DataDirError`]; at most an empty directory and a lock file were created.
    pub fn open(disk: &dyn Disk, path: &Path) -> Result<DataDir, DataDirError> {
        let mut data_dir = DataDir::lock(disk, path)?;
        match mirrored::read(disk, &path.join(IDENTITY_FILE))? {
            Content::Valid(content) => data_dir.identity = Some(decode(path, content)?),
            Content::Damaged => return Err(DataDirError::IdentityLost { dir: data_dir.path }),
            Content::Missing => {
                let names = disk.list(path)?;
                if LATER_FILES.iter().all(|later| names.iter().any(|name| name.starts_with(later)))
                {
                    return Err(DataDirError::IdentityLost { dir: data_dir.path });
                }
                let is_foreign = |name: &String| {
                    !FILES_OF_A_NEW_DIR.contains(&name.as_str())
                        && !name.starts_with(OLD_DATA_PREFIX)
                };
                if let Some(found) = names.into_iter().find(is_foreign) {
                    return Err(DataDirError::Foreign { dir: data_dir.path, found });
                }
            }
        }
        Ok(data_dir)
    }

    fn lock(disk: &dyn Disk, path: &Path) -> Result<DataDir, DataDirError> {
        disk.create_dir(path)?;
        let lock = disk
            .lock(&path.join(LOCK_FILE))?
            .ok_or_else(|| DataDirError::InUse { dir: path.to_owned() })?;
        Ok(DataDir { path: path.to_owned(), identity: None, _lock: lock })
    }

    /// Gives a directory to a new member. The log and the tables of the earlier one are set aside.
    ///
    /// # Errors
    /// [`DataDirError`]; the call can be repeated.
    pub fn hand_over(disk: &dyn Disk, path: &Path, identity: Identity) -> Result<(), DataDirError> {
        let mut data_dir = DataDir::lock(disk, path)?;
        for part in DataDir::parts(path) {
            set_aside(disk, &part, &|_| true)?;
        }
        set_aside(disk, path, &|name| name.starts_with(LATER_FILES[0]))?;
        data_dir.write(disk, identity)
    }

    /// The [mirrored] files of the data directory `path`.
    #[must_use]
    pub fn mirrored_files(path: &Path) -> [PathBuf; 3] {
        [path.join(IDENTITY_FILE), path.join(LATER_FILES[0]), path.join(LOG_DIR).join("extent")]
    }

    /// The identity; `None` for a new directory.
    #[must_use]
    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// Writes `identity` to a new directory, durably. For an existing one, checks that cluster,
    /// node and name match.
    ///
    /// # Errors
    /// [`DataDirError`]; the directory is unchanged.
    pub fn establish(&mut self, disk: &dyn Disk, identity: &Identity) -> Result<(), DataDirError> {
        let Some(own) = &self.identity else { return self.write(disk, identity.clone()) };
        let dir = self.path.clone();
        if own.cluster != identity.cluster {
            return Err(DataDirError::OtherCluster {
                dir,
                found: own.cluster,
                expected: identity.cluster,
            });
        }
        if own.node != identity.node || own.name != identity.name {
            let found = (own.node, own.name.clone());
            return Err(DataDirError::OtherNode {
                dir,
                found,
                expected: (identity.node, identity.name.clone()),
            });
        }
        Ok(())
    }

    /// Changes the bootstrap record or the history, durably.
    ///
    /// # Errors
    /// [`DataDirError`]; the directory has the old or the new one.
    ///
    /// # Panics
    /// If the directory has no identity yet.
    pub fn update(
        &mut self,
        disk: &dyn Disk,
        change: impl FnOnce(&mut Identity),
    ) -> Result<(), DataDirError> {
        let mut identity = self.identity.clone().expect("an established directory");
        change(&mut identity);
        self.write(disk, identity)
    }

    /// The directories of the log and the tables in the data directory `path`. Each may be on its
    /// own disk.
    #[must_use]
    pub fn parts(path: &Path) -> [PathBuf; 2] {
        [LOG_DIR, TABLES_DIR].map(|part| path.join(part))
    }

    /// The directory of the write-ahead log.
    #[must_use]
    pub fn log_dir(&self) -> PathBuf {
        self.path.join(LOG_DIR)
    }

    /// The directory of the tables.
    #[must_use]
    pub fn tables_dir(&self) -> PathBuf {
        self.path.join(TABLES_DIR)
    }

    fn write(&mut self, disk: &dyn Disk, identity: Identity) -> Result<(), DataDirError> {
        let mut content = FORMAT_VERSION.encoded();
        identity.encode(&mut content);
        let file = self.path.join(IDENTITY_FILE);
        let written = mirrored::write(disk, &file, &content);
        // A full disk can have had room for one copy, which the next start then reads.
        let is_read =
            || matches!(mirrored::read(disk, &file), Ok(Content::Valid(found)) if found == content);
        if written.is_ok() || matches!(written, Err(DiskError::Full { .. })) && is_read() {
            self.identity = Some(identity);
        }
        Ok(written?)
    }
}

fn decode(dir: &Path, content: Bytes) -> Result<Identity, DataDirError> {
    let damaged = |_| DataDirError::Damaged {
        file: dir.join(IDENTITY_FILE),
        reason: "its fields are inconsistent",
    };
    let mut reader = Reader::new(content);
    let found = reader.read().map_err(damaged)?;
    if found > FORMAT_VERSION {
        return Err(DataDirError::Newer { dir: dir.to_path_buf(), found });
    }
    let identity = reader.read().map_err(damaged)?;
    reader.finish().map(|()| identity).map_err(damaged)
}

/// Why a data directory cannot be used.
#[derive(Debug, Clone, thiserror::Error)]
pub enum DataDirError {
    /// Another process, or another node in this process, is using it.
    #[error(
        "the data directory {dir} is in use by another process: stop that process, or choose another directory"
    )]
    InUse { dir: PathBuf },
    /// It is not empty, but has no identity.
    #[error("{}", foreign(.dir, .found))]
    Foreign {
        dir: PathBuf,
        /// One of the files in it.
        found: String,
    },
    /// It belongs to another cluster.
    #[error(
        "the data directory {dir} was created with another cluster token or member list (cluster {found}, not \
         {expected}): check --cluster-token and --cluster, or choose an empty directory to join as a new member"
    )]
    OtherCluster { dir: PathBuf, found: ClusterId, expected: ClusterId },
    /// It belongs to another member.
    #[error(
        "the data directory {dir} belongs to node {} (`{}`), not {} (`{}`): start that node with it, \
         or choose this node's own directory", .found.0, .found.1, .expected.0, .expected.1
    )]
    OtherNode { dir: PathBuf, found: (NodeId, String), expected: (NodeId, String) },
    /// A newer version wrote it.
    #[error(
        "the data directory {dir} has format {found}, but this version reads formats up to {FORMAT_VERSION}: \
         start a newer version"
    )]
    Newer { dir: PathBuf, found: u32 },
    /// Both copies of the identity are damaged or missing.
    #[error("the data directory {dir} has lost its file `{IDENTITY_FILE}`")]
    IdentityLost { dir: PathBuf },
    /// A small file is invalid.
    #[error(
        "{file} is damaged ({reason}): start the node with an empty data directory, so that it rejoins"
    )]
    Damaged {
        file: PathBuf,
        /// The kind of damage.
        reason: &'static str,
    },
    /// The disk failed.
    #[error("{0}")]
    Disk(#[from] DiskError),
}

fn foreign(dir: &Path, found: &str) -> String {
    let dir = dir.display();
    if LATER_FILES.contains(&found) {
        format!(
            "the data directory {dir} has no file `{IDENTITY_FILE}`. If `quorate snapshot \
             restore` was interrupted, delete its files, except `{OLD_DATA_PREFIX}*`, and restore again"
        )
    } else {
        format!(
            "the directory {dir} is not a data directory of Quorate, and it contains `{found}`: choose an empty or \
             a new one"
        )
    }
}

/// Checks that a running node could start again with its directory. Writes nothing.
///
/// # Errors
/// What is wrong, as a part of a sentence.
pub fn check_data_dir(dir: &Path) -> Result<(), String> {
    /// A node creates files whenever it flushes or merges.
    const FREE_INODES_MIN: u64 = 500;
    for path in [dir.to_owned(), dir.join(IDENTITY_FILE), dir.join("log")] {
        let access =
            rustix::fs::access(&path, rustix::fs::Access::READ_OK | rustix::fs::Access::WRITE_OK);
        access.map_err(|error| format!("cannot write to {}: {error}", path.display()))?;
    }
    // Some file systems have no fixed number.
    match rustix::fs::statvfs(dir)
        .ok()
        .filter(|disk| disk.f_files > 0 && disk.f_favail < FREE_INODES_MIN)
    {
        Some(disk) => {
            Err(format!("the disk of {} has only {} free inodes", dir.display(), disk.f_favail))
        }
        None => Ok(()),
    }
}
