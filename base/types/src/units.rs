//! Durations and sizes, as people write them in flags, settings and declarations.

use std::time::Duration;

const NS_PER_S: u64 = 1_000_000_000;
const UNITS: [(&str, u64); 8] = [
    ("ns", 1),
    ("us", 1_000),
    ("µs", 1_000),
    ("ms", 1_000_000),
    ("s", NS_PER_S),
    ("m", 60 * NS_PER_S),
    ("h", 3600 * NS_PER_S),
    ("d", 86_400 * NS_PER_S),
];

/// A duration such as `500ms`, `1.5s` or `1h30m`. This is Go's format, because etcd's flags use it,
/// and also has days.
///
/// # Errors
/// Advice for the user.
pub fn duration(text: &str) -> Result<Duration, &'static str> {
    go_duration(text).ok_or("use a number with a unit: 500ms, 10s, 2m or 1h")
}

fn go_duration(text: &str) -> Option<Duration> {
    let mut rest = text;
    let mut ns: u64 = 0;
    while !rest.is_empty() {
        let number_len = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, after) = rest.split_at(number_len);
        let unit_len = after.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(after.len());
        let (unit, after) = after.split_at(unit_len);
        let unit_ns = UNITS.iter().find(|(name, _)| *name == unit)?.1;
        ns = ns.checked_add(scaled(number, unit_ns)?)?;
        rest = after;
    }
    (!text.is_empty()).then(|| Duration::from_nanos(ns))
}

/// Bytes, such as `4096`, `500mb` or `1.5GiB`. As in Redis, `kb` is 1,024 and `k` is 1,000, and
/// case does not matter.
///
/// # Errors
/// Advice for the user.
pub fn size(text: &str) -> Result<u64, &'static str> {
    const INVALID: &str = "use a number with a unit: 64kb, 500mb or 8gb";
    let number_len = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(number_len);
    let unit = unit.to_ascii_lowercase();
    let (prefix, base): (&str, u64) =
        match ["ib", "b", "i"].iter().find_map(|end| unit.strip_suffix(end)) {
            Some(prefix) => (prefix, 1024),
            None => (&unit, 1000),
        };
    let power =
        ["", "k", "m", "g", "t"].iter().position(|known| *known == prefix).ok_or(INVALID)?;
    if power == 0 && (number.contains('.') || unit.contains('i')) {
        return Err(INVALID);
    }
    scaled(number, base.pow(power as u32)).ok_or(INVALID)
}

/// A decimal number times `unit`, rounded down.
fn scaled(number: &str, unit: u64) -> Option<u64> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = [whole, fraction].concat().parse().ok()?;
    let divisor = 10_u128.checked_pow(fraction.len().try_into().ok()?)?;
    (digits.checked_mul(unit.into())? / divisor).try_into().ok()
}

/// A number with separators, such as `1,234,567`.
#[must_use]
pub fn grouped(number: u64) -> String {
    match number {
        0..1000 => number.to_string(),
        _ => format!("{},{:03}", grouped(number / 1000), number % 1000),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn digits_are_grouped_by_three() {
        let texts = [0, 999, 12_400, 1_000_007].map(super::grouped);
        assert_eq!(texts, ["0", "999", "12,400", "1,000,007"]);
    }

    #[test]
    fn sizes_have_the_units_of_redis_and_kubernetes() {
        for (text, expect) in [
            ("7", 7),
            ("7b", 7),
            ("2k", 2000),
            ("2KB", 2048),
            ("3Mi", 3 << 20),
            ("1.5GiB", 3 << 29),
            ("1tb", 1 << 40),
        ] {
            assert_eq!(super::size(text), Ok(expect), "{text}");
        }
        for text in ["", "mb", "1.5", "-1", "1 mb", "1i", "1.2.3gb", "1pb", "99999999tb"] {
            assert!(super::size(text).is_err(), "{text}");
        }
    }
}
