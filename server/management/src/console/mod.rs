//! The console: web pages that every node serves on its client port, and the overview that they
//! show.
//!
//! The pages are in the crate's folder `console`, and are part of the binary. They need no build
//! step and load nothing from other hosts. Whether anything is wrong comes from [`quorate_health`].
//! This module adds the recent past.

pub(crate) mod handlers;
mod incidents;
mod info;
pub(crate) mod overview;
mod pages;
mod timeline;
pub(crate) mod trend;

pub use handlers::{MARKER, STREAM, stream};
pub use pages::{Page, page};
