//! The two operations of a saga's step. Each has its own idempotency key.

/// The operation that a service is called for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Operation {
    Action,
    Compensation,
}

impl Operation {
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Operation::Action => "action",
            Operation::Compensation => "compensation",
        }
    }
}
