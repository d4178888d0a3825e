//! The size that an entry would have in Redis.
//!
//! Redis keeps up to 4096 bytes of entries together, and `MAXLEN ~` removes only whole groups of
//! them. Which entries are together depends on their length in Redis' memory, so it is computed
//! here.

use quorate_resp::parse_integer;

/// The size in Redis' memory at which a new block of entries begins.
pub(super) const TOGETHER_MAX_BYTES: usize = 4096;
/// The length of a list without elements.
const EMPTY_LEN_BYTES: usize = 7;

/// The length of an element including its trailing length field, which needs one more byte from
/// each of these lengths on.
fn with_length(len_bytes: usize) -> usize {
    len_bytes
        + 1
        + [128, 16_383, 2_097_151, 268_435_455].iter().filter(|more| len_bytes >= **more).count()
}

fn of_integer(value: i64) -> usize {
    with_length(match value {
        0..=127 => 1,
        -4096..=4095 => 2,
        -0x8000..=0x7fff => 3,
        -0x80_0000..=0x7f_ffff => 4,
        -0x8000_0000..=0x7fff_ffff => 5,
        _ => 9,
    })
}

fn of_text(text: &[u8]) -> usize {
    match parse_integer(text) {
        Some(value) => of_integer(value),
        None => with_length(
            text.len()
                + match text.len() {
                    0..=63 => 1,
                    64..=4095 => 2,
                    _ => 5,
                },
        ),
    }
}

/// The length of the names that entries share, with what comes before the first entry.
pub(super) fn of_shared<'a>(names: impl ExactSizeIterator<Item = &'a [u8]>) -> usize {
    // Two counters that never exceed 100, the number of names, and a zero at the end.
    let numbers = 3 * of_integer(0) + of_integer(names.len() as i64);
    EMPTY_LEN_BYTES + numbers + names.map(of_text).sum::<usize>()
}

/// The length of an entry whose id exceeds that of the first one by these deltas. `pairs` are names
/// and values, `shares` whether the names are not stored again.
pub(super) fn of_entry(
    ms_delta: u64,
    number_delta: u64,
    pairs: &[impl AsRef<[u8]>],
    shares: bool,
) -> usize {
    let count = (pairs.len() / 2) as i64;
    let texts = |skip, step| -> usize {
        pairs.iter().skip(skip).step_by(step).map(|text| of_text(text.as_ref())).sum()
    };
    let (content, elements) = if shares {
        (texts(1, 2), count + 3)
    } else {
        (of_integer(count) + texts(0, 1), 2 * count + 4)
    };
    let id = of_integer(ms_delta as i64) + of_integer(number_delta as i64);
    of_integer(0) + id + content + of_integer(elements)
}
