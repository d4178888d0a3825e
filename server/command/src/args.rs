//! Parsers for values on the command line, and options that can also be in a file.

use crate::failure::Failure;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::str::FromStr;
use std::time::Duration;
use toml::{Table, Value};

pub use quorate_types::units::{duration, size};

/// A setting in bytes: a number, or a text for [`size`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "Value")]
pub struct Size(pub u64);

impl FromStr for Size {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Size, Self::Err> {
        size(text).map(Size)
    }
}

impl TryFrom<Value> for Size {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Size, Self::Error> {
        unquoted(value).parse()
    }
}

/// A time that etcd takes as a plain number, in units of `PLAIN_MS` milliseconds. It can also have
/// a unit.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(try_from = "Value")]
pub struct Period<const PLAIN_MS: u32>(pub Duration);

impl<const PLAIN_MS: u32> FromStr for Period<PLAIN_MS> {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse::<u32>() {
            Ok(number) => Ok(Period(Duration::from_millis(number.into()) * PLAIN_MS)),
            Err(_) => duration(text).map(Period),
        }
    }
}

impl<const PLAIN_MS: u32> TryFrom<Value> for Period<PLAIN_MS> {
    type Error = &'static str;

    fn try_from(value: Value) -> Result<Self, Self::Error> {
        unquoted(value).parse()
    }
}

impl<const PLAIN_MS: u32> Serialize for Period<PLAIN_MS> {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format!("{}ns", self.0.as_nanos()))
    }
}

fn unquoted(value: Value) -> String {
    if let Value::String(text) = value { text } else { value.to_string() }
}

/// The URL of a member for its peers.
pub fn peer_url(text: &str) -> Result<String, &'static str> {
    let address = text.strip_prefix("http://").or_else(|| text.strip_prefix("https://"));
    let is_url = address.is_some_and(|address| address.contains(':'));
    if is_url { Ok(text.to_owned()) } else { Err("use a URL such as http://10.0.0.4:2380") }
}

/// The address of a port for Redis clients.
pub fn redis_address(text: &str) -> Result<String, &'static str> {
    match text.contains("://") && quorate_tls::unix_path(text).is_none() {
        true => Err("use HOST:PORT, which has TLS with --cacert, or unix://PATH"),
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

/// Options of `A` in the text of a TOML file. A list can be an array or comma-separated text, like
/// on the command line.
///
/// # Errors
/// The syntax error or the invalid option.
pub fn parse_file<A: clap::Args + DeserializeOwned>(text: &str) -> Result<A, toml::de::Error> {
    let mut file: Table = toml::from_str(text)?;
    for option in A::augment_args(clap::Command::new("")).get_arguments() {
        let is_list = option.get_value_names().is_some_and(|names| names[0].ends_with(",…"));
        let Some(value) = option.get_long().and_then(|name| file.get_mut(name)).filter(|_| is_list)
        else {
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
        let advice =
            if error.message().ends_with("expected a string") { ": put it in quotes" } else { "" };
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
    let table = Table::try_from(options)
        .map_err(|error| Failure::Usage(format!("invalid option: {error}")))?;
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
    fn plain_numbers_have_the_unit_of_etcd() {
        assert_eq!("30".parse(), Ok(super::Period::<1000>(Duration::from_secs(30))));
        assert_eq!("30ms".parse(), Ok(super::Period::<1000>(Duration::from_millis(30))));
        assert!("soon".parse::<super::Period<1>>().is_err());
    }

    #[test]
    fn a_name_is_no_peer_url() {
        assert_eq!(super::peer_url("http://10.0.0.4:2380").as_deref(), Ok("http://10.0.0.4:2380"));
        assert!(
            ["n4", "10.0.0.4:2380", "http://10.0.0.4"]
                .iter()
                .all(|text| super::peer_url(text).is_err())
        );
    }

    #[test]
    fn a_url_is_no_redis_address() {
        assert_eq!(super::redis_address("[::1]:6379").as_deref(), Ok("[::1]:6379"));
        assert!(
            ["unixs://a", "rediss://a:1"].iter().all(|text| super::redis_address(text).is_err())
        );
    }

    #[test]
    fn lease_ids_are_hexadecimal_of_either_sign() {
        assert_eq!(super::lease_id("12c8a209cc3ae709"), Ok(0x12c8_a209_cc3a_e709));
        assert_eq!(super::lease_id("0xff"), Ok(255));
        assert_eq!(super::lease_id("ffffffffffffffff"), Ok(-1));
        assert!(super::lease_id("xyz").is_err());
    }
}
