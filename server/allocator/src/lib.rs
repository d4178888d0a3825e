//! The memory allocator of the binary. A program gets it by calling [`configure`].
//!
//! Many small buffers are allocated on one thread and freed on another, for which the system's
//! allocator takes locks.
//!
//! **Invariant.** Release builds optimize this crate, because every allocation runs code that is
//! compiled here. The crates that assemble the binary are not optimized.

#![forbid(unsafe_code)]

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Makes the allocator return free memory to the system after one second. Call it before other
/// threads start.
///
/// By default, mimalloc waits four times as long, and that memory counts against the limit.
pub fn configure() {
    mimalloc::option_set(mimalloc::sys::mi_option_arena_purge_mult, 1);
}
