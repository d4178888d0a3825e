//! How a dataset executes the [requests of jobs](crate::transfer).

mod load;
mod misfits;
mod pieces;
mod read;
#[cfg(test)]
mod tests;

pub use load::as_commands;
