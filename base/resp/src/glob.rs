//! Patterns for the names of keys, channels and settings: `*`, `?`, `[a-z]`, `[^a]`, and a
//! backslash before a literal character.
//!
//! After a mismatch, only the last star is tried with a longer match, because earlier ones could
//! not do better. So the time is at most the product of both lengths.

/// The steps for [`matches()`]: about a tenth of a millisecond.
const STEPS_MAX: u64 = 16 << 10;
/// How many bytes of a pattern are compared in the time of a step, which is about ten nanoseconds.
const STEP_LEN_BYTES: u64 = 4;

/// Whether `pattern` matches the whole `text`, which is a short name. False if that needs more than
/// 65,536 comparisons.
#[must_use]
pub fn matches(pattern: &[u8], text: &[u8]) -> bool {
    matches_within(pattern, text, STEPS_MAX).0.unwrap_or(false)
}

/// Matches many patterns or many names for one request, within about 30 ms and a microsecond for
/// each further pair.
#[derive(Default, Debug)]
pub struct Matcher {
    steps: u64,
}

impl Matcher {
    /// As [`matches()`]. Once earlier calls needed eight million comparisons, false if this one
    /// needs more than 256.
    pub fn matches(&mut self, pattern: &[u8], text: &[u8]) -> bool {
        let steps_max = if self.steps < 128 * STEPS_MAX { STEPS_MAX } else { 64 };
        let (found, steps) = matches_within(pattern, text, steps_max);
        self.steps += steps;
        found.unwrap_or(false)
    }
}

/// Whether `pattern` matches the whole `text`, and the steps to find that out. `None` if
/// `steps_max` are not enough.
#[must_use]
pub fn matches_within(pattern: &[u8], text: &[u8], steps_max: u64) -> (Option<bool>, u64) {
    let mut at = 0;
    let mut seen = 0;
    let mut compared = 0;
    // The position after the last star, and where its match ends in the text.
    let mut retry: Option<(usize, usize)> = None;
    let found = loop {
        if compared / STEP_LEN_BYTES > steps_max {
            break None;
        }
        compared += 1;
        if pattern.get(at) == Some(&b'*') {
            at += 1;
            if at == pattern.len() {
                break Some(true);
            }
            retry = Some((at, seen));
            continue;
        }
        let Some(byte) = text.get(seen) else { break Some(at == pattern.len()) };
        let (is_match, len) = one(&pattern[at..], *byte);
        compared += len.saturating_sub(1) as u64;
        match &mut retry {
            _ if is_match => (at, seen) = (at + len, seen + 1),
            Some((behind, end)) => {
                *end += 1;
                at = *behind;
                seen = *end;
            }
            None => break Some(false),
        }
    };
    (found, compared / STEP_LEN_BYTES)
}

/// Whether the element at the start of `pattern` matches `byte`, and its length.
fn one(pattern: &[u8], byte: u8) -> (bool, usize) {
    match pattern {
        [b'?', ..] => (true, 1),
        [b'[', class @ ..] => {
            let (is_in, len) = in_class(class, byte);
            (is_in, len + 1)
        }
        [b'\\', escaped, ..] => (*escaped == byte, 2),
        [literal, ..] => (*literal == byte, 1),
        [] => (false, 0),
    }
}

/// Whether a class contains `byte`, and the length of the class. A class without an end continues
/// to the end of the pattern.
fn in_class(class: &[u8], byte: u8) -> (bool, usize) {
    let is_negated = class.first() == Some(&b'^');
    let mut at = usize::from(is_negated);
    let mut is_in = false;
    loop {
        match &class[at.min(class.len())..] {
            [] => return (is_in != is_negated, class.len()),
            [b']', ..] => return (is_in != is_negated, at + 1),
            [b'\\', escaped, ..] => {
                is_in |= *escaped == byte;
                at += 2;
            }
            [low, b'-', high, ..] => {
                is_in |= (*low.min(high)..=*low.max(high)).contains(&byte);
                at += 3;
            }
            [literal, ..] => {
                is_in |= *literal == byte;
                at += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::matches;
    use proptest::prelude::*;

    #[test]
    fn patterns() {
        let check = |pattern: &str, text: &str, expect| {
            assert_eq!(matches(pattern.as_bytes(), text.as_bytes()), expect, "{pattern} {text}");
        };
        check("", "", true);
        check("", "a", false);
        check("*", "", true);
        check("a*c", "abbc", true);
        check("a*c", "abbcd", false);
        check("a*b*c", "aXbXbXc", true);
        check("h?llo", "hello", true);
        check("h?llo", "hllo", false);
        check("[a-c]x", "bx", true);
        check("[c-a]x", "bx", true);
        check("[^a-c]x", "bx", false);
        check("[^a-c]x", "dx", true);
        check("[ab", "a", true);
        check("[\\]]", "]", true);
        check("a\\*", "a*", true);
        check("a\\*", "ab", false);
        check("\\", "\\", true);
        check("[]a", "a", false);
        check("***a", "bca", true);
        check("[a-]", "-", false);
    }

    proptest! {
        #![proptest_config(quorate_testkit::cases(256))]

        #[test]
        fn noise_ends(pattern in "[ab*?\\[\\]^\\\\-]{0,12}", text in "[ab\\]-]{0,12}") {
            let _ = matches(pattern.as_bytes(), text.as_bytes());
            let around = ["*", &text, "*"].concat();
            prop_assert!(matches(around.as_bytes(), text.as_bytes()));
        }
    }
}
