//! The data of a node on disk.
//!
//! A data directory contains three things: the [identity](DataDir) of the node, so that no other
//! node uses the directory; the [write-ahead log](Wal), which all Raft groups share and which makes
//! acknowledged writes durable; and the [tables](DiskEngine) of the state machines, which lag
//! behind the log and catch up from it. `docs/internals/storage.md` shows the formats.
//!
//! **Invariant:** once [`Wal::sync`] has returned, [`Wal::open`] finds the data again, complete and
//! in order, or says what is lost. Damage is never repaired silently.
//!
//! **Boundary:** log and identity access the disk only through [`Disk`], so that [`FaultyDisk`] can
//! replace the file system. The files of the tables use the `lsm-tree` crate, which accesses the
//! file system itself.

#![forbid(unsafe_code)]

mod bootstrap_record;
pub mod bugs;
mod data_dir;
pub mod disk;
mod free_space;
mod gaps;
mod history;
pub mod mirrored;
mod set_aside;
mod tables;
pub mod wal;

pub use bootstrap_record::BootstrapRecord;
pub use data_dir::{DataDir, DataDirError, Identity, SNAPSHOT_SOCKET, check_data_dir};
pub use disk::{Disk, DiskError, DiskFile, DiskLock, FaultyDisk, RealDisk};
pub use free_space::FreeSpace;
pub use gaps::{Gap, Gaps};
pub use history::{History, Run};
pub use set_aside::is_set_aside;
pub use tables::{DiskEngine, TableOptions};
pub use wal::{
    COVERAGE_POINTS, Location, Recovered, RecoveredGroup, RetentionLimits, Wal, WalError,
    WalOptions, WalReader,
};
