//! Four keyspaces that differ only in their declared level, and clients that use them from three
//! regions. They show what a level means when the network fails.

pub(crate) mod clients;
pub(crate) mod keyspaces;
pub(crate) mod observations;
pub(crate) mod verdict;

/// The names of the regions.
pub(crate) const REGIONS: [&str; 3] = ["eu", "na", "ap"];
