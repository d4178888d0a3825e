//! The console: web pages that every node serves on its client port, and the overview that they show.
//!
//! The pages are in the crate's folder `console`, and are part of the binary. They need no build step and load nothing
//! from other hosts. All sentences come from here, so that they are tested.

mod info;
mod messages;
mod overview;
mod pages;
mod timeline;

pub use overview::Overview;
pub use pages::{Page, page};
