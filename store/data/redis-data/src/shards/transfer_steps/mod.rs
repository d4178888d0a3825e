//! How a dataset executes the [requests of jobs](crate::transfer).

mod incompatible_keys;
mod load;
mod local;
mod merge;
#[cfg(test)]
mod merge_tests;
mod pieces;
mod read;
#[cfg(test)]
mod tests;

pub use load::as_commands;
pub use local::{ExportLost, LocalExport};
