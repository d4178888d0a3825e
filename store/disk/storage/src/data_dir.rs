//! The identity of a data directory.
//!
//! If two processes use a directory, or a node uses the directory of another one, Raft's guarantees are lost: a node
//! that starts with another node's log can vote twice. So a directory is locked while it is open, and a small file with
//! a checksum identifies its owner. Any other node is rejected before it has changed anything.
//!
//! **Invariant:** once written, the identity never changes, except for the bootstrap record.
//!
//! ```text
//! identity file     offset  bytes
//!                        0      8  "QUORDIR\n"
//!                        8      4  format version, little endian; its meaning never changes
//!                       12      4  CRC-32C of all bytes from 16 on
//!                       16      …  cluster id, node id (varints), name (varint length, UTF-8)
//!                                  the bootstrap record, as `bootstrap_record` has it
//! ```

use crate::bootstrap_record::BootstrapRecord;
use crate::disk::{Disk, DiskError, DiskLock, read_file, replace_file};
use quorate_table::REPLACE_MEMBER;
use quorate_types::codec::{Codec, DecodeError, Reader};
use quorate_types::{Bytes, ClusterId, NodeId};
use std::path::{Path, PathBuf};

const MAGIC: &[u8; 8] = b"QUORDIR\n";
const HEADER_BYTES: usize = 16;
const IDENTITY_FILE: &str = "identity";
const LOCK_FILE: &str = "lock";
/// Files that a node writes only after its identity.
const LATER_FILES: [&str; 3] = ["gaps", LOG_DIR, TABLES_DIR];
/// Files that may exist without an identity: a first start may have been interrupted, a new file system has its own
/// directory, and generated certificates are written first.
const FILES_OF_A_NEW_DIR: [&str; 4] = [LOCK_FILE, "identity.new", "lost+found", "fixtures"];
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
}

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
        let dir = || path.to_path_buf();
        disk.create_dir(path)?;
        let lock = disk.lock(&path.join(LOCK_FILE))?.ok_or_else(|| DataDirError::InUse { dir: dir() })?;
        let identity = match read_file(disk, &path.join(IDENTITY_FILE))? {
            Some(content) => Some(decode(path, &content)?),
            None => {
                let known = |name: &String| FILES_OF_A_NEW_DIR.contains(&name.as_str());
                if let Some(found) = disk.list(path)?.into_iter().find(|name| !known(name)) {
                    return Err(DataDirError::Foreign { dir: dir(), found });
                }
                None
            }
        };
        Ok(DataDir { path: dir(), identity, _lock: lock })
    }

    /// The identity; `None` for a new directory.
    #[must_use]
    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// Writes `identity` to a new directory, durably. For an existing one, checks that cluster, node and name match.
    ///
    /// # Errors
    /// [`DataDirError`]; the directory is unchanged.
    pub fn establish(&mut self, disk: &dyn Disk, identity: &Identity) -> Result<(), DataDirError> {
        let Some(own) = &self.identity else { return self.write(disk, identity.clone()) };
        let dir = self.path.clone();
        if own.cluster != identity.cluster {
            return Err(DataDirError::OtherCluster { dir, found: own.cluster, expected: identity.cluster });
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

    /// Replaces the bootstrap record, durably.
    ///
    /// # Errors
    /// [`DataDirError`]; the directory has the old or the new one.
    ///
    /// # Panics
    /// If the directory has no identity yet.
    pub fn set_bootstrap(&mut self, disk: &dyn Disk, bootstrap: BootstrapRecord) -> Result<(), DataDirError> {
        let own = self.identity.clone().expect("an established directory");
        self.write(disk, Identity { bootstrap, ..own })
    }

    /// The directories of the log and the tables in the data directory `path`. Each may be on its own disk.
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
        replace_file(disk, &self.path.join(IDENTITY_FILE), &encode(&identity))?;
        self.identity = Some(identity);
        Ok(())
    }
}

fn encode(identity: &Identity) -> Vec<u8> {
    let mut file = vec![0; HEADER_BYTES];
    (identity.cluster, identity.node).encode(&mut file);
    identity.name.encode(&mut file);
    identity.bootstrap.encode(&mut file);
    let crc = crc32c::crc32c(&file[HEADER_BYTES..]);
    file[..8].copy_from_slice(MAGIC);
    file[8..12].copy_from_slice(&FORMAT_VERSION.to_le_bytes());
    file[12..16].copy_from_slice(&crc.to_le_bytes());
    file
}

fn decode(dir: &Path, file: &[u8]) -> Result<Identity, DataDirError> {
    let damaged = |reason| DataDirError::Damaged { file: dir.join(IDENTITY_FILE), reason };
    let (header, body) =
        file.split_at_checked(HEADER_BYTES).ok_or_else(|| damaged("the file is too short"))?;
    if &header[..8] != MAGIC {
        return Err(damaged("it does not start like an identity file"));
    }
    let number = |at: usize| u32::from_le_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]]);
    if number(8) > FORMAT_VERSION {
        return Err(DataDirError::Newer { dir: dir.to_path_buf(), found: number(8) });
    }
    if number(8) == 0 || number(12) != crc32c::crc32c(body) {
        return Err(damaged("its checksum is wrong"));
    }
    decode_body(Bytes::copy_from_slice(body)).map_err(|_| damaged("its fields are inconsistent"))
}

fn decode_body(body: Bytes) -> Result<Identity, DecodeError> {
    let mut reader = Reader::new(body);
    let (cluster, node) = reader.read()?;
    let name = reader.read()?;
    let bootstrap = reader.read()?;
    reader.finish()?;
    Ok(Identity { cluster, node, name, bootstrap })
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
    /// The identity file is damaged.
    #[error("{file} is damaged ({reason}); {REPLACE_MEMBER}")]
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
            "the data directory {dir} has lost its file `{IDENTITY_FILE}`; {REPLACE_MEMBER}. If `quorate snapshot \
             restore` was interrupted, delete the directory and restore again"
        )
    } else {
        format!(
            "the directory {dir} is not a data directory of Quorate, and it contains `{found}`: choose an empty or \
             a new one"
        )
    }
}
