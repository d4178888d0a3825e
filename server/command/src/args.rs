//! Parsers for values on the command line, and options that can also be in a file.

use crate::failure::Failure;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::time::Duration;
use toml::{Table, Value};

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

/// A duration such as `500ms`, `1.5s` or `1h30m`. This is Go's format, because etcd's flags use it, and also has days.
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

/// A decimal number times `unit_ns`, rounded down.
fn scaled(number: &str, unit_ns: u64) -> Option<u64> {
    let (whole, part) = number.split_once('.').unwrap_or((number, ""));
    if whole.is_empty() && part.is_empty() {
        return None;
    }
    let whole: u64 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
    let mut ns = whole.checked_mul(unit_ns)?;
    let mut digit_ns = unit_ns;
    for digit in part.chars() {
        digit_ns /= 10;
        ns = ns.checked_add(u64::from(digit.to_digit(10)?) * digit_ns)?;
    }
    Some(ns)
}

/// A duration such as `500ms` or `2m`. A number without a unit is in seconds.
pub fn seconds(text: &str) -> Result<Duration, &'static str> {
    match text.parse() {
        Ok(seconds) => Ok(Duration::from_secs(seconds)),
        Err(_) => duration(text),
    }
}

/// A memory size such as `512M` or `8G`.
pub fn bytes(text: &str) -> Result<u64, &'static str> {
    const INVALID: &str = "use a whole number with a unit: 64K, 512M or 8G";
    let digits = text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let number: u64 = number.parse().map_err(|_| INVALID)?;
    let shift = match unit {
        "K" | "KB" | "kb" | "KiB" => 10,
        "M" | "MB" | "mb" | "MiB" => 20,
        "G" | "GB" | "gb" | "GiB" => 30,
        _ => return Err(INVALID),
    };
    number.checked_mul(1 << shift).ok_or("the size is too large")
}

/// The URL of a member for its peers.
pub fn peer_url(text: &str) -> Result<String, &'static str> {
    let address = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://"));
    let is_url = address.is_some_and(|address| address.contains(':'));
    if is_url { Ok(text.to_owned()) } else { Err("use a URL such as http://10.0.0.4:2380") }
}

/// The address of a server that a command reaches only over TCP.
pub fn tcp_address(text: &str) -> Result<String, &'static str> {
    match text.contains("://") {
        true => Err("use HOST:PORT without a scheme: this command needs TCP, and uses TLS with --cacert"),
        false => Ok(text.to_owned()),
    }
}

/// A lease ID in hexadecimal, as this program prints it.
pub fn lease_id(text: &str) -> Result<i64, &'static str> {
    let digits = text.strip_prefix("0x").unwrap_or(text);
    u64::from_str_radix(digits, 16)
        .map(u64::cast_signed)
        .map_err(|_| "use the ID as it was printed, in hexadecimal")
}

/// Options of `A` in the text of a TOML file. A list can be an array or comma-separated text, like on the command line.
///
/// # Errors
/// The syntax error or the invalid option.
pub fn parse_file<A: clap::Args + DeserializeOwned>(text: &str) -> Result<A, toml::de::Error> {
    let mut file: Table = toml::from_str(text)?;
    for option in A::augment_args(clap::Command::new("")).get_arguments() {
        let is_list = option.get_value_names().is_some_and(|names| names[0].ends_with(",…"));
        let Some(value) = option.get_long().and_then(|name| file.get_mut(name)).filter(|_| is_list) else {
            continue;
        };
        *value = match (std::mem::replace(value, false.into()), option.get_value_delimiter()) {
            (Value::String(text), Some(comma)) => {
                Value::Array(text.split(comma).map(|item| item.trim().into()).collect())
            }
            (Value::Array(items), None) if items.iter().all(Value::is_str) => {
                Value::String(items.iter().filter_map(Value::as_str).collect::<Vec<_>>().join(","))
            }
            (other, _) => other,
        };
    }
    file.clone().try_into().map_err(|error| {
        // The error for a flattened option does not name it.
        let fails_alike = |(key, value): &(String, Value)| {
            let alone = Table::from_iter([(key.clone(), value.clone())]).try_into::<A>();
            alone.is_err_and(|other| other.message() == error.message())
        };
        let Some((key, _)) = file.into_iter().find(fails_alike) else { return error };
        let advice = if error.message().ends_with("expected a string") { ": put it in quotes" } else { "" };
        serde::de::Error::custom(format!("{key}: {}{advice}", error.message()))
    })
}

/// The options in `flags`, with the missing ones from `file`.
///
/// # Errors
/// A [`Failure`] that says which value cannot be in a file.
pub fn or<T: Serialize + DeserializeOwned>(flags: &T, file: &T) -> Result<T, Failure> {
    let wrong = |error: &dyn std::fmt::Display| Failure::Usage(format!("invalid option: {error}"));
    let mut all = Table::try_from(file).map_err(|error| wrong(&error))?;
    all.extend(Table::try_from(flags).map_err(|error| wrong(&error))?);
    all.try_into().map_err(|error| wrong(&error))
}

/// The options as flags.
///
/// # Errors
/// As [`or`].
pub fn flags(options: &impl Serialize) -> Result<Vec<String>, Failure> {
    let table =
        Table::try_from(options).map_err(|error| Failure::Usage(format!("invalid option: {error}")))?;
    let flag = |(name, value)| match value {
        Value::String(text) => format!("--{name}={text}"),
        other => format!("--{name}={other}"),
    };
    Ok(table.into_iter().map(flag).collect())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    #[test]
    fn durations_need_a_unit() {
        let check = |text, expect: Option<u64>| {
            assert_eq!(super::duration(text).ok(), expect.map(Duration::from_millis), "{text}");
        };
        check("500ms", Some(500));
        check("10s", Some(10_000));
        check("2m", Some(120_000));
        check("1h", Some(3_600_000));
        check("10", None);
        check("s", None);
        check("1.5s", Some(1_500));
        check("99999999999999999999s", None);
        check("18446744073709551615h", None);
    }

    #[test]
    fn times_are_read_as_go_writes_them() {
        let check = |text: &str, expect: Option<u64>| {
            assert_eq!(super::duration(text).ok(), expect.map(Duration::from_millis), "{text}");
        };
        check("1h", Some(3_600_000));
        check("1h30m0.5s", Some(5_400_500));
        check("250ms", Some(250));
        check(".5s", Some(500));
        for bad in ["", "1", "h", "1x", "1.2.3s", ".s", "-1h", "99999999999h"] {
            check(bad, None);
        }
    }

    #[test]
    fn seconds_need_none() {
        assert_eq!(super::seconds("30"), Ok(Duration::from_secs(30)));
        assert_eq!(super::seconds("30ms"), Ok(Duration::from_millis(30)));
        assert!(super::seconds("soon").is_err());
    }

    #[test]
    fn memory_needs_a_unit() {
        let check = |text, expect: Option<u64>| assert_eq!(super::bytes(text).ok(), expect, "{text}");
        check("512M", Some(512 << 20));
        check("4GiB", Some(4 << 30));
        check("1K", Some(1024));
        check("4", None);
        check("G", None);
        check("99999999999999G", None);
    }

    #[test]
    fn a_name_is_no_peer_url() {
        assert_eq!(super::peer_url("http://10.0.0.4:2380").as_deref(), Ok("http://10.0.0.4:2380"));
        assert!(["n4", "10.0.0.4:2380", "http://10.0.0.4"].iter().all(|text| super::peer_url(text).is_err()));
    }

    #[test]
    fn a_url_is_no_tcp_address() {
        assert_eq!(super::tcp_address("[::1]:6379").as_deref(), Ok("[::1]:6379"));
        assert!(["unix://a", "rediss://a:1"].iter().all(|text| super::tcp_address(text).is_err()));
    }

    #[test]
    fn lease_ids_are_hexadecimal_of_either_sign() {
        assert_eq!(super::lease_id("12c8a209cc3ae709"), Ok(0x12c8_a209_cc3a_e709));
        assert_eq!(super::lease_id("0xff"), Ok(255));
        assert_eq!(super::lease_id("ffffffffffffffff"), Ok(-1));
        assert!(super::lease_id("xyz").is_err());
    }
}
