//! Moves values between Rust and Lua without a handle for each one.
//!
//! **Problem:** mlua gives each string and table a handle, which takes a lock and a place on a
//! second stack. It also protects each allocation by itself. That costs more than a short command.
//!
//! **Idea:** a [`function()`] borrows its arguments from Lua's stack. Safe code describes its
//! results in [`Values`], a flat list, and one protected call creates them all.
//!
//! **Invariant:** Lua raises errors with `longjmp`. No frame that such a jump skips owns a value
//! with a destructor, and no panic unwinds through a frame of Lua.
//!
//! Source: the Lua 5.1 Reference Manual, section 3. ADR 91 has the measurements.

mod function;
#[cfg(test)]
mod tests;
mod values;

pub use function::{Argument, Epilogue, function};
pub use values::Values;
