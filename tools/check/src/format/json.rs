//! JSON scanner.
//!
//! **Idea.** Works like [`super::edn`]. Values that JSON lacks are encoded: a keyword as a string
//! that begins with a colon (`":r"`), others as an object with one key: `{"$set": […]}`,
//! `{"$map": [[k, v], …]}`, `{"$text": ":not a keyword"}` and `{"$edn": "1/3"}`.
//!
//! `serde_json` reads strings, numbers and literals. This module reads the brackets and commas
//! around them, because it must stop at the end of a window of the file, and keep the exact text of
//! numbers.
//!
//! **Invariant:** as in [`super::edn`].
//!
//! Source: RFC 8259. Trailing commas are accepted, and commas between the maps of a file are
//! optional.

use super::MAX_DEPTH;
use super::bad_input::{Reason, ScanError};
use super::keywords::Keywords;
use crate::history::Value;
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::borrow::Cow;

/// A position in JSON text.
pub struct Scanner<'a, 'w> {
    bytes: &'a [u8],
    at: usize,
    /// Whether the text ends where the bytes end.
    ended: bool,
    keywords: &'w mut Keywords,
    depth: usize,
}

impl<'a, 'w> Scanner<'a, 'w> {
    /// Starts at the beginning of `bytes`. `ended` says whether the text ends there.
    pub fn new(bytes: &'a [u8], ended: bool, keywords: &'w mut Keywords) -> Self {
        Scanner { bytes, at: 0, ended, keywords, depth: 0 }
    }

    /// Index of the next byte.
    pub fn at(&self) -> usize {
        self.at
    }

    /// The next byte, without consuming it.
    ///
    /// # Errors
    /// If there is none.
    pub fn peek(&self) -> Result<u8, ScanError> {
        self.bytes.get(self.at).copied().ok_or(ScanError::Incomplete)
    }

    /// Consumes one byte.
    pub fn bump(&mut self) {
        self.at += 1;
    }

    /// An error for the token at `at`.
    pub fn unexpected(&self, at: usize, wanted: &'static str) -> ScanError {
        ScanError::unexpected(self.bytes, at, wanted)
    }

    /// Skips blanks.
    ///
    /// # Errors
    /// If nothing follows them in the available bytes.
    pub fn skip_blank(&mut self) -> Result<(), ScanError> {
        while matches!(self.peek()?, b' ' | b'\t' | b'\r' | b'\n') {
            self.at += 1;
        }
        Ok(())
    }

    /// Skips blanks and at most one comma. Returns whether there was a comma.
    ///
    /// # Errors
    /// If nothing follows them in the available bytes.
    pub fn skip_comma(&mut self) -> Result<bool, ScanError> {
        self.skip_blank()?;
        let comma = self.peek()? == b',';
        if comma {
            self.at += 1;
            self.skip_blank()?;
        }
        Ok(comma)
    }

    /// Whether only blanks and a comma remain in the whole text.
    pub fn is_over(&mut self) -> Result<bool, ScanError> {
        match self.skip_comma() {
            Ok(_) => Ok(false),
            Err(ScanError::Incomplete) if self.ended => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// Reads one value, after skipping blanks.
    ///
    /// # Errors
    /// If there is none.
    pub fn value(&mut self) -> Result<Value, ScanError> {
        self.skip_blank()?;
        match self.peek()? {
            b'0'..=b'9' | b'-' => self.number(),
            b'"' => {
                let text = self.string()?;
                Ok(match text.strip_prefix(':') {
                    Some(word) => Value::Keyword(self.keywords.share(word)),
                    None => Value::Text(self.keywords.share(&text)),
                })
            }
            b'[' => {
                let mut values = Vec::new();
                self.each(b']', |scanner| {
                    values.push(scanner.value()?);
                    Ok(())
                })?;
                Ok(Value::List(values.into()))
            }
            b'{' => self.object(),
            _ => Ok(self.scalar::<Option<bool>>("a value")?.map_or(Value::Nil, Value::Bool)),
        }
    }

    /// Reads the content of brackets, and calls `item` at the beginning of each item.
    ///
    /// # Errors
    /// If `item` fails, or a comma or bracket is missing or misplaced.
    pub fn each(
        &mut self,
        close: u8,
        mut item: impl FnMut(&mut Self) -> Result<(), ScanError>,
    ) -> Result<(), ScanError> {
        if self.depth == MAX_DEPTH {
            return Err(ScanError::bad(self.at, Reason::TooDeep));
        }
        self.at += 1;
        self.depth += 1;
        self.skip_blank()?;
        while self.peek()? != close {
            item(self)?;
            if !self.skip_comma()? && self.peek()? != close {
                return Err(self.unexpected(self.at, "a comma or the closing bracket"));
            }
        }
        self.at += 1;
        self.depth -= 1;
        Ok(())
    }

    /// Reads a key with its colon.
    ///
    /// # Errors
    /// If there is none.
    pub fn key(&mut self) -> Result<Cow<'a, str>, ScanError> {
        if self.peek()? != b'"' {
            return Err(self.unexpected(self.at, "a key in quotes"));
        }
        let key = self.string()?;
        self.skip_blank()?;
        if self.peek()? != b':' {
            return Err(self.unexpected(self.at, "a colon"));
        }
        self.at += 1;
        Ok(key)
    }

    fn object(&mut self) -> Result<Value, ScanError> {
        let start = self.at;
        let mut pairs: Vec<(Value, Value)> = Vec::new();
        self.each(b'}', |scanner| {
            let key = scanner.key()?;
            let value = scanner.value()?;
            pairs.push((Value::Text(scanner.keywords.share(&key)), value));
            Ok(())
        })?;
        if let [(Value::Text(key), _)] = &pairs[..]
            && key.starts_with('$')
        {
            let (key, value) = pairs.swap_remove(0);
            return match escaped(key.as_word().unwrap_or_default(), value) {
                Ok(value) => Ok(value),
                Err(wanted) => Err(self.unexpected(start, wanted)),
            };
        }
        Ok(Value::map(pairs))
    }

    /// Reads a string, a number or a literal.
    fn scalar<T: Deserialize<'a>>(&mut self, wanted: &'static str) -> Result<T, ScanError> {
        let rest = &self.bytes[self.at..];
        let is_string = rest.starts_with(b"\"");
        let mut values = serde_json::Deserializer::from_slice(rest).into_iter();
        match values.next().ok_or(ScanError::Incomplete)? {
            // A number may continue in the next window.
            Ok(_) if values.byte_offset() == rest.len() && !self.ended => {
                Err(ScanError::Incomplete)
            }
            Ok(value) => {
                self.at += values.byte_offset();
                Ok(value)
            }
            Err(error) if error.is_eof() && (is_string || !self.ended) => {
                Err(ScanError::Incomplete)
            }
            Err(_) => Err(self.unexpected(self.at, wanted)),
        }
    }

    fn number(&mut self) -> Result<Value, ScanError> {
        let start = self.at;
        self.scalar::<IgnoredAny>("a number")?;
        let text = str::from_utf8(&self.bytes[start..self.at]).expect("a number is ASCII");
        Ok(text.parse().map_or_else(|_| Value::Other(text.into()), Value::Int))
    }

    fn string(&mut self) -> Result<Cow<'a, str>, ScanError> {
        let start = self.at;
        let Unescaped(bytes) = self.scalar("a string with escapes such as \\n, \\\" or \\u00e9")?;
        let written = str::from_utf8(&self.bytes[start + 1..self.at - 1]);
        let written = written.map_err(|_| ScanError::bad(start, Reason::NotUtf8))?;
        let Cow::Owned(bytes) = bytes else { return Ok(Cow::Borrowed(written)) };
        // Half of a surrogate pair is three invalid bytes from 0xED on. It becomes one replacement
        // character.
        let replacement = |invalid: &[u8]| if invalid == [0xED] { "\u{FFFD}" } else { "" };
        Ok(bytes
            .utf8_chunks()
            .flat_map(|chunk| [chunk.valid(), replacement(chunk.invalid())])
            .collect())
    }

    /// Skips one value.
    ///
    /// # Errors
    /// If there is none.
    pub fn skip(&mut self) -> Result<(), ScanError> {
        self.value().map(drop)
    }
}

/// The content of a string. As bytes, it may have halves of surrogate pairs.
#[derive(Deserialize)]
struct Unescaped<'a>(#[serde(borrow)] Cow<'a, [u8]>);

/// Decodes an object with one `$` key. The error says what was expected.
fn escaped(key: &str, value: Value) -> Result<Value, &'static str> {
    match (key, value) {
        ("$set", Value::List(values)) => Ok(Value::set(values.into_vec())),
        ("$map", Value::List(pairs)) => {
            let pairs = pairs
                .iter()
                .map(|pair| pair.as_pair().map(|(key, value)| (key.clone(), value.clone())));
            pairs.collect::<Option<Vec<_>>>().map(Value::map).ok_or("`$map` with a list of pairs")
        }
        ("$text", Value::Text(text)) => Ok(Value::Text(text)),
        ("$text", Value::Keyword(text)) => Ok(Value::text(&format!(":{text}"))),
        ("$edn", Value::Text(text)) => Ok(Value::Other(text)),
        ("$edn", Value::Keyword(text)) => Ok(Value::Other(format!(":{text}").into())),
        ("$set" | "$map", _) => Err("a list after `$set` or `$map`"),
        ("$text" | "$edn", _) => Err("text after `$text` or `$edn`"),
        (key, value) => Ok(Value::map([(Value::text(key), value)])),
    }
}

/// Whether this is a valid JSON number.
pub fn is_number(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.eE".contains(&byte))
        && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

#[cfg(test)]
mod tests;
