//! The memory allocator of the binary. A program gets it with `use quorate_allocator as _;`.
//!
//! Many small buffers are allocated on one thread and freed on another, for which the system's
//! allocator takes locks.
//!
//! **Invariant.** Release builds optimize this crate, because every allocation runs code that is
//! compiled here. The crates that assemble the binary are not optimized.

#![forbid(unsafe_code)]

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
