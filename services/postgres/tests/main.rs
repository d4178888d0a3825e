//! All integration tests of this crate. One program is built faster than one for each file.

mod once;
mod record_store;
