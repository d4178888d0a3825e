//! Searches for a seed that finds a bug.
//!
//! Each change of timing changes these seeds, so the repository has none. A cache in the target
//! directory has the last ones, and only saves time.

use std::fs;
use std::ops::Range;
use std::path::Path;

/// The cached seed of the search `name`, or else the first one in `seeds`, for which `attempt`
/// finds something.
pub fn find_seed<T>(
    name: &str,
    seeds: Range<u64>,
    attempt: impl Fn(u64) -> Option<T>,
) -> Option<(u64, T)> {
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}.seed"));
    let cached = fs::read_to_string(&file).ok().and_then(|text| text.parse().ok());
    let cached = cached.filter(|seed| seeds.contains(seed));

    let (seed, found) =
        cached.into_iter().chain(seeds).find_map(|seed| Some((seed, attempt(seed)?)))?;
    // Without the cache, the next search only takes longer.
    let _ = fs::write(file, seed.to_string());
    Some((seed, found))
}
