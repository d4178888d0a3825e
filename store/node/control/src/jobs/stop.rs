//! Why an attempt ends early.

use crate::room::NoRoom;
use quorate_node::declaration::{ChangeRefusal, UnreadableCatalog};

/// Why an attempt is undone. The text is for the operator.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Stop {
    /// Another attempt may succeed.
    Again(String),
    Fail(String),
}

impl From<NoRoom> for Stop {
    fn from(refusal: NoRoom) -> Stop {
        Stop::Fail(refusal.to_string())
    }
}

quorate_types::layout! {
    enum Stop: "end of an attempt" {
        1 = Again(reason),
        2 = Fail(reason),
    }
}

impl From<ChangeRefusal> for Stop {
    fn from(refusal: ChangeRefusal) -> Stop {
        Stop::Fail(refusal.to_string())
    }
}

impl From<UnreadableCatalog> for Stop {
    fn from(error: UnreadableCatalog) -> Stop {
        Stop::Fail(error.to_string())
    }
}
