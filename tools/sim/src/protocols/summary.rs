//! The name, size and contents of a message.
//!
//! **Idea:** each protocol lists the fields of its messages, and this module gives them their
//! sizes. So the bytes of all protocols are counted in the same way, whatever encoding an
//! implementation would use.

use super::{Command, Value};
use std::fmt::{self, Write};

/// A term, ballot, view, epoch, zxid, position or id.
const NUMBER_BYTES: usize = 8;
const FLAG_BYTES: usize = 1;
/// Includes the id of the request.
const COMMAND_BYTES: usize = 64;
/// As in SHA-256.
const DIGEST_BYTES: usize = 32;
/// As in Ed25519.
const SIGNATURE_BYTES: usize = 64;

#[must_use]
pub struct Summary {
    pub kind: &'static str,
    pub len_bytes: usize,
    /// The fields as text. `None` if nobody reads it.
    text: Option<String>,
}

impl Summary {
    pub fn new(with_text: bool) -> Self {
        Summary { kind: "", len_bytes: 0, text: with_text.then(String::new) }
    }

    /// The fields in parentheses, or nothing if there are none.
    #[must_use]
    pub fn into_text(self) -> String {
        self.text
            .filter(|text| !text.is_empty())
            .map_or_else(String::new, |text| format!("({text})"))
    }

    pub fn named(self, kind: &'static str) -> Self {
        Summary { kind, ..self }
    }

    pub fn number(self, name: &str, number: impl fmt::Display) -> Self {
        self.field(NUMBER_BYTES, format_args!("{name} {number}"))
    }

    pub fn flag(self, name: &str, is_set: bool) -> Self {
        self.field(FLAG_BYTES, format_args!("{}{name}", if is_set { "" } else { "not " }))
    }

    pub fn value(self, value: impl Into<Value>) -> Self {
        match value.into() {
            Some(Command(number)) => self.field(COMMAND_BYTES, format_args!("command {number}")),
            None => self.field(FLAG_BYTES, format_args!("no-op")),
        }
    }

    /// Shows only the first four hexadecimal digits.
    pub fn digest(self, digest: u64) -> Self {
        self.field(DIGEST_BYTES, format_args!("digest {:04x}", digest >> 48))
    }

    pub fn signature(self) -> Self {
        Summary { len_bytes: self.len_bytes + SIGNATURE_BYTES, ..self }
    }

    /// A list, whose length counts as a number. `item` adds the fields of one item.
    pub fn list<T>(self, name: &str, items: &[T], item: impl Fn(Self, &T) -> Self) -> Self {
        let mut list = self.field(NUMBER_BYTES, format_args!("{name} ["));
        for (at, one) in items.iter().enumerate() {
            list = item(list.append(if at == 0 { "" } else { "; " }), one);
        }
        list.append("]")
    }

    /// A list of proofs. It has the size of a [`Summary::list`], but the text shows only its
    /// length.
    pub fn proofs<T>(self, name: &str, items: &[T], item: impl Fn(Self, &T) -> Self) -> Self {
        let len_bytes = Summary::new(false).list(name, items, item).len_bytes;
        self.field(len_bytes, format_args!("{name}: {}", items.len()))
    }

    fn field(mut self, len_bytes: usize, field: fmt::Arguments<'_>) -> Self {
        self.len_bytes += len_bytes;
        if let Some(text) = &mut self.text {
            let is_first = text.is_empty() || text.ends_with(['[', ' ']);
            write!(text, "{}{field}", if is_first { "" } else { ", " })
                .expect("a string takes everything");
        }
        self
    }

    fn append(mut self, more: &str) -> Self {
        if let Some(text) = &mut self.text {
            text.push_str(more);
        }
        self
    }
}
