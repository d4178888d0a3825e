//! What the tests of all crates share: the number of random cases, and one build of each library.
//!
//! **Random tests** state the count that continuous integration runs. The variable `TEST_SCALE`
//! multiplies all counts, and `TEST_SEED` selects a single seed.
//!
//! **Libraries.** Cargo enables only the features that the selected crates need. So `cargo run`,
//! `cargo test` and each `cargo test -p CRATE` would build their own `tokio`, and everything above
//! it. The manifest of this crate has all libraries with all features in use, and
//! `cargo xtask tidy` checks that the list is complete.
//!
//! **Invariant.** It is only a development dependency. `cargo build -p quorate-cli`, and programs
//! that use one of our crates, get none of these features.

#![forbid(unsafe_code)]

use proptest::test_runner::Config;
use std::env;
use std::ops::Range;

const DEFAULT_SCALE: f64 = 0.05;

/// `full` times `TEST_SCALE`, rounded up.
///
/// # Panics
/// If `TEST_SCALE` is not a positive number.
#[must_use]
pub fn scaled(full: u64) -> u64 {
    (full as f64 * scale()).ceil() as u64
}

/// The first [`scaled`] seeds, or only `TEST_SEED`.
///
/// # Panics
/// If one of the variables is invalid.
#[must_use]
pub fn seeds(full: u64) -> Range<u64> {
    single_seed().map_or(0..scaled(full), |seed| seed..seed + 1)
}

/// Evenly spaced items of a complete list of cases, such as all crash points. From a scale of 1,
/// these are all items.
pub fn sample<T>(all: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    all.into_iter().step_by(scale().recip().ceil() as usize)
}

/// The settings for a property test with [`scaled`] cases.
#[must_use]
pub fn cases(full: u64) -> Config {
    Config::with_cases(scaled(full).try_into().unwrap_or(u32::MAX))
}

/// Whether tests run at least the counts that they state, as in continuous integration.
#[must_use]
pub fn is_full_scale() -> bool {
    scale() >= 1.0 && single_seed().is_none()
}

/// Asserts a lower bound for all seeds together, such as that a rare situation has occurred a
/// hundred times. It is checked only at [full scale](is_full_scale).
#[macro_export]
macro_rules! assert_coverage {
    ($($assertion:tt)+) => {
        if $crate::is_full_scale() {
            assert!($($assertion)+);
        }
    };
}

/// Like [`assert_coverage!`], for a figure with an upper bound. More seeds would exceed it, so the
/// scale must be 1.
#[macro_export]
macro_rules! assert_distribution {
    ($($assertion:tt)+) => {
        if $crate::scaled(1) == 1 {
            $crate::assert_coverage!($($assertion)+);
        }
    };
}

fn scale() -> f64 {
    let Ok(text) = env::var("TEST_SCALE") else { return DEFAULT_SCALE };
    parse_scale(&text)
        .unwrap_or_else(|| panic!("TEST_SCALE={text}: use a positive number, such as 0.1 or 20"))
}

fn parse_scale(text: &str) -> Option<f64> {
    text.parse().ok().filter(|scale: &f64| scale.is_finite() && *scale > 0.0)
}

fn single_seed() -> Option<u64> {
    env::var("TEST_SEED").ok().map(|text| text.parse().expect("TEST_SEED must be a whole number"))
}

#[cfg(test)]
mod tests {
    use super::{parse_scale, scaled};

    #[test]
    fn no_scale_turns_a_test_off() {
        assert!(scaled(1) >= 1);
        assert_eq!(["0", "-1", "NaN", "inf", "all", ""].map(parse_scale), [None; 6]);
        assert_eq!(["0.5", "20"].map(parse_scale), [Some(0.5), Some(20.0)]);
    }
}
