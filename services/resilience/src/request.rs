//! The description of a request, for the policies.

use crate::operations::Operation;
use crate::policy::Priority;

/// What the policies need to know about a request.
#[derive(Clone, Copy, Default, Debug)]
pub struct Request {
    pub priority: Priority,
    /// Calls of one operation do not open the breaker for others. Without it, all calls fail together.
    pub operation: Option<Operation>,
    /// The request's body is still arriving.
    pub is_upload: bool,
}
