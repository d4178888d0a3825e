//! Parses and increments numbers with fractions like Redis.

mod score;
mod wide;

pub use score::parse_score;
pub(crate) use score::{parse_bound, parse_sort_score};
pub(crate) use wide::Wide;

use bytes::Bytes;

/// The sum as `INCRBYFLOAT` prints it. `None` if an argument is not a number, or the sum is
/// infinite.
#[must_use]
pub fn add_decimals(one: &[u8], other: &[u8]) -> Option<Bytes> {
    Some(Wide::parse(one)?.add(Wide::parse(other)?)?.text().into())
}
