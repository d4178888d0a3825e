//! Messages, and commands with placeholders for what a message contains.

use crate::target::escaped;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_types::Bytes;
use serde_json::json;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// A message of a topic, or an entry of a stream.
#[derive(Clone, Default, Debug)]
pub struct Message {
    /// Unique among all messages of the source.
    pub id: String,
    /// What to save once it is applied.
    pub position: String,
    pub key: Option<Bytes>,
    pub value: Bytes,
    /// For an entry of a stream that `quorate service relay` has written, the type of its aggregate
    /// and its payload.
    pub event: Option<(String, Bytes)>,
    pub headers: Vec<(String, Bytes)>,
    /// When it was written, in milliseconds since 1970.
    pub timestamp_ms: i64,
}

/// Messages that were deleted before they were read.
pub struct Gap {
    pub count: u64,
    /// The position after them.
    pub position: String,
}

impl Message {
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&Bytes> {
        self.headers.iter().find(|(found, _)| found == name).map(|(_, value)| value)
    }

    /// The message as a dead letter.
    #[must_use]
    pub fn as_dead(&self, reason: &str) -> String {
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let key = self.key.as_ref().map(text);
        let mut dead = json!({ "id": self.id, "key": key, "reason": reason });
        match str::from_utf8(&self.value) {
            Ok(value) => dead["value"] = value.into(),
            Err(_) => dead["value_base64"] = STANDARD.encode(&self.value).into(),
        }
        dead.to_string()
    }
}

/// An argument of a command, with placeholders. See [`Template::parse`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Template(Vec<Chunk>);

#[derive(Clone, PartialEq, Eq, Debug)]
enum Chunk {
    Text(String),
    Id,
    Key,
    Timestamp,
    Header(String),
    /// A field of the value, which is JSON. Without names, the whole value.
    Value(Vec<String>),
}

impl Template {
    /// Parses a text with placeholders: `{value}`, `{value.player.name}`, `{key}`, `{header.id}`,
    /// `{id}` and `{timestamp}`. Other names in braces stay, because they can be hash tags.
    ///
    /// # Errors
    /// The name, if it looks like a placeholder and is none.
    pub fn parse(text: &str) -> Result<Template, String> {
        let mut chunks = Vec::new();
        let mut rest = text;
        while let Some((before, name, after)) = braces(rest) {
            let chunk = match name.split_once('.') {
                Some(("value", path)) => Chunk::Value(path.split('.').map(str::to_owned).collect()),
                Some(("header", name)) => Chunk::Header(name.to_owned()),
                Some(_) => return Err(name.to_owned()),
                None => match name {
                    "value" => Chunk::Value(Vec::new()),
                    "id" => Chunk::Id,
                    "key" => Chunk::Key,
                    "timestamp" => Chunk::Timestamp,
                    tag => Chunk::Text(format!("{{{tag}}}")),
                },
            };
            chunks.extend([Chunk::Text(before.to_owned()), chunk]);
            rest = after;
        }
        chunks.push(Chunk::Text(rest.to_owned()));
        Ok(Template(chunks))
    }

    /// Whether it depends on the message.
    #[must_use]
    pub fn has_placeholder(&self) -> bool {
        self.0.iter().any(|chunk| !matches!(chunk, Chunk::Text(_)))
    }
}

/// The first name in braces, with the text before and after it.
fn braces(text: &str) -> Option<(&str, &str, &str)> {
    let (before, rest) = text.split_once('{')?;
    let (name, after) = rest.split_once('}')?;
    Some((before, name, after))
}

/// Replaces the placeholders of a command.
///
/// # Errors
/// Why the message does not fit.
pub fn fill(args: &[Template], message: &Message) -> Result<Vec<Bytes>, String> {
    let arg = |Template(chunks): &Template| match &chunks[..] {
        [Chunk::Text(text)] => Ok(text.clone().into()),
        chunks => Ok(chunks
            .iter()
            .map(|chunk| value(chunk, message))
            .collect::<Result<Vec<_>, _>>()?
            .concat()
            .into()),
    };
    args.iter().map(arg).collect()
}

/// Replaces the placeholders of a URL. Values are percent-encoded, so a message cannot select
/// another path.
///
/// # Errors
/// Why the message does not fit.
pub fn fill_url(Template(chunks): &Template, message: &Message) -> Result<String, String> {
    let part = |chunk: &Chunk| match chunk {
        Chunk::Text(text) => Ok(text.clone()),
        chunk => match str::from_utf8(&value(chunk, message)?) {
            Ok(text @ ("" | "." | "..")) => Err(format!("{text:?} cannot be a part of a URL")),
            Ok(text) => Ok(escaped(text)),
            Err(_) => Err("a part of its URL is not UTF-8".to_owned()),
        },
    };
    chunks.iter().map(part).collect()
}

fn value(chunk: &Chunk, message: &Message) -> Result<Bytes, String> {
    match chunk {
        Chunk::Text(text) => Ok(text.clone().into()),
        Chunk::Id => Ok(message.id.clone().into()),
        Chunk::Timestamp => Ok(message.timestamp_ms.to_string().into()),
        Chunk::Key => message.key.clone().ok_or_else(|| "it has no key".to_owned()),
        Chunk::Header(name) => {
            message.header(name).cloned().ok_or_else(|| format!("it has no header {name:?}"))
        }
        Chunk::Value(path) if path.is_empty() => Ok(message.value.clone()),
        Chunk::Value(path) => {
            let found = str::from_utf8(&message.value).ok().and_then(|json| find(json, path));
            found
                .map(Bytes::from)
                .ok_or_else(|| format!("its value is not JSON with the field {:?}", path.join(".")))
        }
    }
}

/// The text of a field. Numbers are never parsed, so they keep all their digits.
fn find(json: &str, path: &[String]) -> Option<String> {
    let json = json.trim_start();
    match (json.as_bytes().first()?, path) {
        (b'n', _) => None,
        (b'"', []) => serde_json::from_str(json).ok(),
        (_, []) => Some(json.to_owned()),
        (b'{', [name, rest @ ..]) => find(
            serde_json::from_str::<BTreeMap<String, &RawValue>>(json).ok()?.get(name)?.get(),
            rest,
        ),
        (b'[', [position, rest @ ..]) => {
            let items: Vec<&RawValue> = serde_json::from_str(json).ok()?;
            find(items.get(position.parse::<usize>().ok()?)?.get(), rest)
        }
        // A field of a stream can contain JSON.
        (b'"', path) => {
            let inner: String = serde_json::from_str(json).ok()?;
            if inner.trim_start().starts_with('"') { None } else { find(&inner, path) }
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{Message, Template, fill, fill_url};

    fn message() -> Message {
        Message {
            id: "scores/0/7".to_owned(),
            key: Some("ann".into()),
            value:
                r#"{"score": 12.5, "tags": ["a", "b"], "payload": "{\"n\": 18446744073709551615}"}"#
                    .into(),
            headers: vec![("id".to_owned(), "e1".into())],
            timestamp_ms: 5,
            ..Message::default()
        }
    }

    #[test]
    fn placeholders_are_replaced() {
        let check = |text: &str, expect: &str| {
            let filled = fill(&[Template::parse(text).unwrap()], &message()).unwrap();
            assert_eq!(filled, [expect.as_bytes()], "{text}");
        };
        check("{value.score}", "12.5");
        check("player:{key}", "player:ann");
        check("{value.tags.1}-{value.tags}", "b-[\"a\", \"b\"]");
        check("{value.payload.n}", "18446744073709551615");
        check("{header.id} {id} {timestamp}", "e1 scores/0/7 5");
        check("{weekly}:{", "{weekly}:{");
    }

    #[test]
    fn numbers_keep_their_digits() {
        for number in
            ["12345678901234.5678", "123456789012345678901234567890", "1.10", "1e999", "-0"]
        {
            let value =
                format!(r#"{{"a": {number}, "b": [{number}], "c": "{{\"d\": {number}}}"}}"#);
            let template = Template::parse("{value.a} {value.b} {value.c.d}").unwrap();
            let filled = fill(&[template], &Message { value: value.into(), ..message() }).unwrap();
            assert_eq!(filled, [format!("{number} [{number}] {number}")]);
        }
    }

    #[test]
    fn a_message_cannot_select_another_path() {
        let url = |key: &'static str| {
            let template = Template::parse("http://a/{aggregatetype}/{key}/b").unwrap();
            fill_url(&template, &Message { key: Some(key.into()), ..message() })
        };
        assert_eq!(url("../x?y").unwrap(), "http://a/{aggregatetype}/..%2Fx%3Fy/b");
        assert!(url("..").is_err() && url("").is_err());
    }

    #[test]
    fn a_dead_letter_keeps_a_binary_value() {
        let dead = Message { value: vec![0xff, 0].into(), ..message() }.as_dead("no");
        assert!(dead.contains(r#""value_base64":"/wA=""#), "{dead}");
    }

    #[test]
    fn a_message_can_lack_a_field() {
        let check = |text: &str, expect: &str| {
            let missing = fill(&[Template::parse(text).unwrap()], &message()).unwrap_err();
            assert!(missing.contains(expect), "{missing}");
        };
        check("{value.player}", "player");
        check("{value.score.high}", "score.high");
        check("{header.tenant}", "tenant");
        assert_eq!(Template::parse("{vaule.score}"), Err("vaule.score".to_owned()));
    }
}
