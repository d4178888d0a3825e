//! Explains a run: as a short text for a terminal, or as an HTML page.
//!
//! **Problem:** a run that violates an invariant has thousands of events, too many to read.
//!
//! **Idea:** [`text`] selects the relevant events and says how many it omits in between. [`html`]
//! draws all of them as a timeline that can be zoomed. **Invariant:** an explanation depends only
//! on the [`Explanation`](crate::trace::Explanation), so the same run gives the same bytes.

mod descriptions;
mod page;
mod pick;
mod protocol;
mod summary;
mod text;

pub use descriptions::{describe_fault, describe_fault_in};
pub use page::{MAX_DRAWN, html};
pub use protocol::{liars, trace};
pub use summary::summary;
pub use text::text;
