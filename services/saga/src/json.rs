//! JSON whose numbers keep their digits.
//!
//! **Problem.** `serde_json::Value` rounds numbers to 64 bits, so a service would get another
//! amount than the client has sent. **Idea.** A number stays the text that it was. `serde_json`
//! checks the syntax.

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};
use serde_json::Value;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::fmt;

/// How deeply lists and objects can be nested. Most parsers refuse more than 128 levels, and a
/// record adds some.
const DEPTH_MAX: usize = 100;

/// A JSON value. Two numbers are equal if they are written in the same way.
#[derive(Clone, PartialEq, Eq, Default, Debug, JsonSchema)]
#[schemars(with = "Value", inline)]
pub enum Json {
    #[default]
    Null,
    Bool(bool),
    Number(Box<str>),
    String(String),
    Array(Vec<Json>),
    Object(BTreeMap<String, Json>),
}

impl Json {
    /// The field of an object.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Json> {
        if let Json::Object(fields) = self { fields.get(name) } else { None }
    }

    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        if let Json::String(text) = self { Some(text) } else { None }
    }

    #[must_use]
    pub fn is_null(&self) -> bool {
        *self == Json::Null
    }

    /// What a webhook or an event contains: JSON, or else a text. Null if it is empty.
    #[must_use]
    pub fn of_message(body: &[u8]) -> Json {
        let text = |_| {
            if body.is_empty() {
                Json::Null
            } else {
                Json::String(String::from_utf8_lossy(body).into())
            }
        };
        serde_json::from_slice(body).unwrap_or_else(text)
    }
}

/// Takes the first value from a text whose syntax is valid.
fn take(rest: &mut &str, depth: usize) -> Result<Json, String> {
    if depth > DEPTH_MAX {
        return Err(format!("it is nested more than {DEPTH_MAX} levels deep"));
    }
    if take_mark(rest, '[') {
        let mut items = Vec::new();
        while !take_mark(rest, ']') {
            items.push(take(rest, depth + 1)?);
        }
        return Ok(Json::Array(items));
    }
    if take_mark(rest, '{') {
        let mut fields = BTreeMap::new();
        while !take_mark(rest, '}') {
            fields.insert(take_text(rest)?, take(rest, depth + 1)?);
        }
        return Ok(Json::Object(fields));
    }
    if rest.starts_with('"') {
        return take_text(rest).map(Json::String);
    }
    let word;
    (word, *rest) = rest.split_at(
        rest.find(|next| is_separator(next) || "]}".contains(next)).unwrap_or(rest.len()),
    );
    Ok(match word {
        "null" => Json::Null,
        "true" | "false" => Json::Bool(word == "true"),
        number => Json::Number(number.into()),
    })
}

fn is_separator(next: char) -> bool {
    matches!(next, ',' | ':' | ' ' | '\t' | '\r' | '\n')
}

/// Skips separators, and then this mark if it follows.
fn take_mark(rest: &mut &str, mark: char) -> bool {
    *rest = rest.trim_start_matches(is_separator);
    rest.strip_prefix(mark).map(|after| *rest = after).is_some()
}

fn take_text(rest: &mut &str) -> Result<String, String> {
    let mut texts = serde_json::Deserializer::from_str(rest).into_iter();
    let text = texts.next().ok_or("a text is missing")?.map_err(|error| error.to_string())?;
    *rest = &rest[texts.byte_offset()..];
    Ok(text)
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Json, D::Error> {
        take(&mut Box::<RawValue>::deserialize(deserializer)?.get(), 0).map_err(de::Error::custom)
    }
}

impl Serialize for Json {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Json::Null => serializer.serialize_unit(),
            Json::Bool(flag) => serializer.serialize_bool(*flag),
            Json::Number(digits) => serde_json::from_str::<&RawValue>(digits)
                .map_err(ser::Error::custom)?
                .serialize(serializer),
            Json::String(text) => serializer.serialize_str(text),
            Json::Array(items) => items.serialize(serializer),
            Json::Object(fields) => fields.serialize(serializer),
        }
    }
}

impl fmt::Display for Json {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

impl From<Value> for Json {
    fn from(value: Value) -> Json {
        match value {
            Value::Null => Json::Null,
            Value::Bool(flag) => Json::Bool(flag),
            Value::Number(number) => Json::Number(number.to_string().into()),
            Value::String(text) => Json::String(text),
            Value::Array(items) => Json::Array(items.into_iter().map(Json::from).collect()),
            Value::Object(fields) => {
                Json::Object(fields.into_iter().map(|(name, field)| (name, field.into())).collect())
            }
        }
    }
}

impl From<&str> for Json {
    fn from(text: &str) -> Json {
        Json::String(text.to_owned())
    }
}

/// As `serde_json::json!`.
#[cfg(test)]
macro_rules! json {
    ($($value:tt)+) => { $crate::Json::from(serde_json::json!($($value)+)) };
}
#[cfg(test)]
pub(crate) use json;

#[cfg(test)]
mod tests {
    use super::{DEPTH_MAX, Json};

    fn copied(text: &str) -> Option<String> {
        serde_json::from_str::<Json>(text).ok().map(|json| json.to_string())
    }

    #[test]
    fn numbers_keep_all_their_digits() {
        let text = "[12345678901234.5678,25000000000000000001,-0,1.10,1e400,-1E-2,0.1000000000000000055511]";
        assert_eq!(copied(text).unwrap(), text);
    }

    #[test]
    fn the_rest_is_read_as_usual() {
        for text in [
            r#" { "b" : [ true , false,null , [ ] , { } ] , "a\u00e4" : "x\"]}, :" , "b": 1 } "#,
            "\"\"",
            "7\n",
        ] {
            assert_eq!(
                copied(text).unwrap(),
                serde_json::from_str::<serde_json::Value>(text).unwrap().to_string()
            );
        }
        let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
        assert!(copied(&nested(DEPTH_MAX)).is_some());
        for text in ["", "[1,]", "{1:2}", "01", "nul", "[1 2]", r#""\ud800""#, &nested(100_000)] {
            assert_eq!(copied(text), None, "{text:.9}");
        }
    }
}
