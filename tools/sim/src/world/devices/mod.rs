//! The hosts of a run, with their clocks, their disks and the network between them.

pub(crate) mod clock;
pub(crate) mod damaged_tables;
pub(crate) mod disk;
pub(crate) mod network;
pub(crate) mod wall_clocks;
