//! The implementation of `cargo xtask`, and functions that the tests in `testing/interop/` share.

#![forbid(unsafe_code)]

mod background;
pub mod binary;
pub mod ci;
pub mod commands;
pub mod conda;
mod deny;
pub mod fuzz;
pub mod interop;
pub mod packages;
mod profile_guided;
mod release;
mod results;
pub mod sim;
mod site;
mod source;
pub mod steps;
pub mod tidy;
mod tree;

use std::path::{Path, PathBuf};

/// The root of this repository.
pub fn repository() -> PathBuf {
    let own = Path::new(env!("CARGO_MANIFEST_DIR"));
    own.parent().map_or_else(|| own.to_owned(), Path::to_owned)
}
