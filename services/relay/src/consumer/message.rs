//! Messages, and commands with placeholders for what a message contains.

use quorate_types::Bytes;
use serde_json::{Value, json};
use std::cell::OnceCell;

/// A message of a topic, or an entry of a stream.
#[derive(Clone, Default, Debug)]
pub struct Message {
    /// Unique among all messages of the source.
    pub id: String,
    /// What to save once it is applied.
    pub position: String,
    pub key: Option<Bytes>,
    pub value: Bytes,
    pub headers: Vec<(String, Bytes)>,
    /// When it was written, in milliseconds since 1970.
    pub timestamp_ms: i64,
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
        json!({ "id": self.id, "key": key, "value": text(&self.value), "reason": reason }).to_string()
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
    /// Parses a text with placeholders: `{value}`, `{value.player.name}`, `{key}`, `{header.id}`, `{id}` and
    /// `{timestamp}`. Other names in braces stay, because they can be hash tags.
    ///
    /// # Errors
    /// The name, if it looks like a placeholder and is none.
    pub fn parse(text: &str) -> Result<Template, String> {
        let (mut chunks, mut rest) = (Vec::new(), text);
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
    let json = OnceCell::new();
    let value = || json.get_or_init(|| serde_json::from_slice(&message.value).unwrap_or(Value::Null));
    let chunk = |chunk: &Chunk| -> Result<Bytes, String> {
        let found = match chunk {
            Chunk::Text(text) => Some(text.clone().into()),
            Chunk::Id => Some(message.id.clone().into()),
            Chunk::Timestamp => Some(message.timestamp_ms.to_string().into()),
            Chunk::Key => message.key.clone(),
            Chunk::Header(name) => message.header(name).cloned(),
            Chunk::Value(path) if path.is_empty() => Some(message.value.clone()),
            Chunk::Value(path) => find(value(), path).map(Bytes::from),
        };
        found.ok_or_else(|| match chunk {
            Chunk::Header(name) => format!("it has no header {name:?}"),
            Chunk::Value(path) => format!("its value is not JSON with the field {:?}", path.join(".")),
            _ => "it has no key".to_owned(),
        })
    };
    let arg = |Template(chunks): &Template| match &chunks[..] {
        [Chunk::Text(text)] => Ok(text.clone().into()),
        chunks => Ok(chunks.iter().map(chunk).collect::<Result<Vec<_>, _>>()?.concat().into()),
    };
    args.iter().map(arg).collect()
}

/// The text of a field.
fn find(value: &Value, path: &[String]) -> Option<String> {
    match (value, path) {
        (Value::Null, _) => None,
        (Value::String(text), []) => Some(text.clone()),
        (value, []) => Some(value.to_string()),
        (Value::Object(fields), [name, rest @ ..]) => find(fields.get(name)?, rest),
        (Value::Array(items), [position, rest @ ..]) => {
            find(items.get(position.parse::<usize>().ok()?)?, rest)
        }
        // A field of a stream can contain JSON.
        (Value::String(text), path) => {
            let inner: Value = serde_json::from_str(text).ok()?;
            if inner.is_string() { None } else { find(&inner, path) }
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::{Message, Template, fill};

    fn message() -> Message {
        Message {
            id: "scores/0/7".to_owned(),
            key: Some("ann".into()),
            value: r#"{"score": 12.5, "tags": ["a", "b"], "payload": "{\"n\": 18446744073709551615}"}"#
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
        check("{value.tags.1}-{value.tags}", "b-[\"a\",\"b\"]");
        check("{value.payload.n}", "18446744073709551615");
        check("{header.id} {id} {timestamp}", "e1 scores/0/7 5");
        check("{weekly}:{", "{weekly}:{");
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
