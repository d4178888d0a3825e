//! Fencing tokens.

use std::fmt;
use std::str::FromStr;

/// The number of the holder of a lock. It grows from holder to holder, so a receiver can refuse the
/// writes of a holder that does not know yet that it has lost the lock.
///
/// There is no way to copy a token. Keep the guard of the lock, and get the token from it before
/// each write.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct FenceToken(i64);

impl FenceToken {
    /// The HTTP header that carries a token.
    pub const HEADER: &str = "fencing-token";

    /// The token of a holder whose key was created at this revision.
    #[must_use]
    pub fn of_holder(create_revision: i64) -> FenceToken {
        FenceToken(create_revision)
    }

    /// For comparisons in a database.
    #[must_use]
    pub fn number(&self) -> i64 {
        self.0
    }
}

impl fmt::Display for FenceToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A token in the request of a holder.
impl FromStr for FenceToken {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<FenceToken, Self::Err> {
        text.trim().parse().map(FenceToken)
    }
}
