//! Nodes crash, pause, fall behind, fill their disks and leave.

pub(crate) mod crashes;
pub(crate) mod full_disk;
pub(crate) mod membership;
pub(crate) mod once;
pub(crate) mod pauses;
pub(crate) mod repair;
pub(crate) mod snapshots;
