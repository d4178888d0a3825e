//! Code that all commands of the binary share: errors with exit codes, parsers for flags, options
//! for connections and logs, and output.

#![forbid(unsafe_code)]

pub mod args;
mod client_file;
pub mod client_tls;
pub mod confirmation;
pub mod connection;
pub mod failure;
pub mod logging;
pub mod output;

/// What commands say if this build is much slower than a release. `None` in a release.
pub const SLOW_BUILD: Option<&str> = if cfg!(debug_assertions) {
    Some(
        "This is a development build, which is several times slower. For full speed: cargo install --locked --path cli",
    )
} else {
    None
};

/// This program as the user has called it, for commands to paste. After `cargo run`, `quorate` is
/// not in the path.
#[must_use]
pub fn program() -> String {
    std::env::args_os()
        .next()
        .map_or_else(|| "quorate".to_owned(), |name| name.to_string_lossy().into_owned())
}
