//! Makes cargo build each library once. This crate has no code.
//!
//! **Problem.** Cargo enables only the features of a library that the selected crates need. So `cargo run`, `cargo
//! test` and each `cargo test -p CRATE` would build their own `tokio`, and everything above it. **Idea.** The manifest
//! of this crate has all libraries with all features in use, and the tests of every crate depend on it.
//!
//! **Invariant.** It is only a development dependency. `cargo build -p quorate-cli`, and programs that use one of our
//! crates, get none of these features. `cargo xtask tidy` checks that the list is complete.

#![forbid(unsafe_code)]
