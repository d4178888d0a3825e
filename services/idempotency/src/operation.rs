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

/// Whether a response to a step is one of its `refusals`: HTTP statuses, or types of problems (RFC
/// 9457). `problem_type` is the field `type` of the body.
#[must_use]
pub fn is_refusal(status: u16, problem_type: Option<&str>, refusals: &[String]) -> bool {
    let is_meant =
        |refusal: &String| *refusal == status.to_string() || Some(refusal.as_str()) == problem_type;
    (400..500).contains(&status) && refusals.iter().any(is_meant)
}
