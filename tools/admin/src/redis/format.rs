//! Replies as text for people, as plain lines for scripts, and as JSON.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_resp::{Reply, double_text};
use serde_json::{Value, json};
use std::io::{self, Write};

#[derive(Clone, Copy, Debug)]
pub(super) enum Format {
    /// With types, quotes and numbered elements. Control characters are escaped.
    Terminal,
    /// Each value as it is, followed by a newline.
    Raw,
    /// One line for each reply.
    Json,
}

impl Format {
    pub(super) fn write(self, reply: &Reply, out: &mut dyn Write) -> io::Result<()> {
        match self {
            Format::Terminal => writeln!(out, "{}", annotated(reply)),
            Format::Raw => write_raw(reply, out),
            Format::Json => writeln!(out, "{}", to_json(reply)),
        }
    }
}

/// The types of both protocol versions, reduced to those that are printed differently.
enum Shape<'a> {
    Nil,
    Integer(i64),
    Text(String),
    Error(String),
    Bytes(&'a [u8]),
    List(Vec<&'a Reply>),
}

fn shape(reply: &Reply) -> Shape<'_> {
    match reply {
        Reply::Null | Reply::NullArray => Shape::Nil,
        Reply::Integer(number) => Shape::Integer(*number),
        Reply::Bool(flag) => Shape::Integer((*flag).into()),
        Reply::Double(number) => Shape::Text(double_text(*number)),
        Reply::Status(text) | Reply::BigNumber(text) => {
            Shape::Text(String::from_utf8_lossy(text).into_owned())
        }
        Reply::Error(text) => Shape::Error(String::from_utf8_lossy(text).into_owned()),
        Reply::Bulk(bytes) | Reply::Verbatim { text: bytes, .. } => Shape::Bytes(bytes),
        Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => {
            Shape::List(items.iter().collect())
        }
        Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::Table(pairs) => {
            Shape::List(pairs.iter().flat_map(|(key, value)| [key, value]).collect())
        }
        Reply::Memoized(memoized) => shape(memoized.reply()),
    }
}

fn annotated(reply: &Reply) -> String {
    match shape(reply) {
        Shape::Nil => "(nil)".to_owned(),
        Shape::Integer(number) => format!("(integer) {number}"),
        Shape::Text(text) => printable(&text),
        Shape::Error(text) => format!("(error) {}", printable(&text)),
        Shape::Bytes(bytes) => match str::from_utf8(bytes) {
            // Such as the replies to `INFO` and `CLIENT LIST`.
            Ok(text) if text.ends_with('\n') => {
                text.lines().map(printable).collect::<Vec<_>>().join("\n")
            }
            Ok(text) => {
                format!("\"{}\"", printable(&text.replace('\\', "\\\\").replace('"', "\\\"")))
            }
            Err(_) => format!("\"{}\"", bytes.escape_ascii()),
        },
        Shape::List(items) if items.is_empty() => "(empty array)".to_owned(),
        Shape::List(items) => numbered(&items),
    }
}

fn numbered(items: &[&Reply]) -> String {
    let width = items.len().to_string().len();
    let next_line = format!("\n{:width$}  ", "");

    let mut lines = Vec::new();
    for (number, item) in (1..).zip(items) {
        lines.push(format!("{number:>width$}) {}", annotated(item).replace('\n', &next_line)));
    }
    lines.join("\n")
}

/// Stored data must not control the terminal.
fn printable(text: &str) -> String {
    let mut escaped = String::new();
    for letter in text.chars() {
        if letter.is_control() {
            escaped += &letter.to_string().as_bytes().escape_ascii().to_string();
        } else {
            escaped.push(letter);
        }
    }
    escaped
}

fn write_raw(reply: &Reply, out: &mut dyn Write) -> io::Result<()> {
    match shape(reply) {
        Shape::Nil => writeln!(out),
        Shape::Integer(number) => writeln!(out, "{number}"),
        Shape::Text(text) | Shape::Error(text) => writeln!(out, "{text}"),
        Shape::Bytes(bytes) => out.write_all(bytes).and_then(|()| writeln!(out)),
        Shape::List(items) => items.into_iter().try_for_each(|item| write_raw(item, out)),
    }
}

fn to_json(reply: &Reply) -> Value {
    match shape(reply) {
        Shape::Nil => Value::Null,
        Shape::Integer(number) => number.into(),
        Shape::Text(text) => text.into(),
        Shape::Error(text) => json!({ "error": text }),
        Shape::Bytes(bytes) => str::from_utf8(bytes)
            .map_or_else(|_| json!({ "base64": STANDARD.encode(bytes) }), Value::from),
        Shape::List(items) => items.into_iter().map(to_json).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::Format;
    use quorate_resp::Reply;

    #[track_caller]
    fn check(format: Format, expect: &[u8]) {
        let inner = Reply::Array(vec![Reply::Integer(-1), Reply::Null]);
        let reply = Reply::Array(vec![Reply::text("a\x1b"), inner, Reply::Bulk(vec![0xff].into())]);
        let mut out = Vec::new();
        format.write(&reply, &mut out).unwrap();
        assert_eq!(out.escape_ascii().to_string(), expect.escape_ascii().to_string());
    }

    #[test]
    fn each_format_shows_nested_and_binary_replies() {
        check(Format::Terminal, b"1) \"a\\x1b\"\n2) 1) (integer) -1\n   2) (nil)\n3) \"\\xff\"\n");
        check(Format::Raw, b"a\x1b\n-1\n\n\xff\n");
        check(Format::Json, b"[\"a\\u001b\",[-1,null],{\"base64\":\"/w==\"}]\n");
    }
}
