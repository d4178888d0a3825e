//! Explains violations: finds the smallest part of a history that shows the violation, describes
//! it, draws it, and verifies it independently.
//!
//! **Idea.** The result of a checker is a claim with a certificate. [`verify`] checks the
//! certificate with programs that are short enough to be reviewed easily. [`shrink`](shrink())
//! reduces the history to the necessary part. [`text`] and [`html`](html()) describe and draw this
//! part.
//!
//! **Invariant:** this module makes no decisions. The explanation of a wrong result can be wrong;
//! [`verify`] detects that.

mod descriptions;
mod html;
mod keep;
mod mops;
mod shapes;
mod shrink;
pub mod verify;

#[cfg(test)]
mod tests;

pub use descriptions::text;
pub use html::{MAX_DRAWN, html};
pub use keep::Keep;
pub use shapes::operation;
pub use shrink::{Shrunk, shrink};
