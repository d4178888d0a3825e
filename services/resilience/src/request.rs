//! The description of a request, for the policies.

use crate::operations::Operation;
use crate::policy::Priority;
use crate::targets::Target;

/// What the policies need to know about a request.
#[derive(Clone, Copy, Default, Debug)]
pub struct Request {
    pub priority: Priority,
    /// Calls of one operation do not open the breaker for others. Without it, all calls fail
    /// together.
    pub operation: Option<Operation>,
    /// The request's body is still arriving.
    pub is_upload: bool,
    pub blame: Blame,
}

/// Which breakers count it if the host gets a request, and fails. A host that cannot be reached
/// always counts.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Blame {
    /// Those of the host and of the operation.
    #[default]
    Host,
    /// Only that of the operation. The request has failed before, so its failure says little about
    /// others.
    Operation,
    /// Those of the host and of the operation if this target has not failed before, and otherwise
    /// only its own.
    Target(Target),
}
