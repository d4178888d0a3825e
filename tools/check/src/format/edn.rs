//! EDN scanner.
//!
//! **Idea.** One pass over the bytes without a tree of tokens: values are built only where they are
//! needed, and skipped elsewhere. Values that no checker inspects (floats, ratios, characters,
//! tagged values) are kept as written.
//!
//! **Invariant:** the scanner never reads past `bytes`, returns [`ScanError::Incomplete`] if the
//! form may continue after them, and recurses at most [`MAX_DEPTH`] levels.
//!
//! Source: the EDN specification, and what Clojure prints beyond it: `##Inf`, `#"regex"`,
//! `#:ns{…}`, `^meta`, octal escapes.

use super::MAX_DEPTH;
use super::bad_input::{Reason, ScanError};
use super::keywords::Keywords;
use crate::history::Value;

/// A position in EDN text.
pub struct Scanner<'a, 'w> {
    bytes: &'a [u8],
    at: usize,
    /// Whether the text ends where the bytes end.
    ended: bool,
    keywords: &'w mut Keywords,
    /// Values of the open lists.
    stack: Vec<Value>,
    depth: usize,
}

/// Characters that end a token: blanks, quotes, brackets and semicolons.
const DELIMITER: [bool; 256] = {
    let mut table = [false; 256];
    let delimiters = b" \t\r\n\x0b\x0c,;\"()[]{}";
    let mut at = 0;
    while at < delimiters.len() {
        table[delimiters[at] as usize] = true;
        at += 1;
    }
    table
};

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n' | b'\x0b' | b'\x0c' | b',')
}

impl<'a, 'w> Scanner<'a, 'w> {
    /// Starts at the beginning of `bytes`. `ended` says whether the text ends there.
    pub fn new(bytes: &'a [u8], ended: bool, keywords: &'w mut Keywords) -> Self {
        Scanner { bytes, at: 0, ended, keywords, stack: Vec::new(), depth: 0 }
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

    /// Skips blanks, commas, comments, discarded forms and metadata.
    ///
    /// # Errors
    /// If a discarded form is invalid, or nothing else follows in the available bytes.
    pub fn skip_blank(&mut self) -> Result<(), ScanError> {
        loop {
            let byte = self.peek()?;
            if is_blank(byte) {
                self.at += 1;
            } else if byte == b';' {
                self.skip_line()?;
            } else if byte == b'#' && self.after_next()? == b'_' {
                self.at += 2;
                self.skip()?;
            } else if byte == b'^' {
                self.at += 1;
                self.skip()?;
            } else {
                return Ok(());
            }
        }
    }

    /// Whether only blanks and comments remain in the whole text.
    pub fn is_over(&mut self) -> Result<bool, ScanError> {
        match self.skip_blank() {
            Ok(()) => Ok(false),
            Err(ScanError::Incomplete) if self.ended && self.at >= self.bytes.len() => Ok(true),
            Err(error) => Err(error),
        }
    }

    fn after_next(&self) -> Result<u8, ScanError> {
        self.bytes.get(self.at + 1).copied().ok_or(ScanError::Incomplete)
    }

    fn skip_line(&mut self) -> Result<(), ScanError> {
        match self.bytes[self.at..].iter().position(|byte| *byte == b'\n') {
            Some(length) => self.at += length + 1,
            None if self.ended => self.at = self.bytes.len(),
            None => return Err(ScanError::Incomplete),
        }
        Ok(())
    }

    /// Consumes the bytes up to the next delimiter.
    ///
    /// # Errors
    /// If the token may continue after the available bytes, or is not valid UTF-8.
    pub fn token(&mut self) -> Result<&'a str, ScanError> {
        let start = self.at;
        let rest = &self.bytes[start..];
        let length = match rest.iter().position(|byte| DELIMITER[*byte as usize]) {
            Some(length) => length,
            None if self.ended => rest.len(),
            None => return Err(ScanError::Incomplete),
        };
        self.at += length;
        self.text(start, self.at)
    }

    fn text(&self, from: usize, to: usize) -> Result<&'a str, ScanError> {
        std::str::from_utf8(&self.bytes[from..to])
            .map_err(|_| ScanError::bad(from, Reason::NotUtf8))
    }

    /// Reads one value, after skipping blanks.
    ///
    /// # Errors
    /// If there is none.
    pub fn value(&mut self) -> Result<Value, ScanError> {
        self.skip_blank()?;
        match self.peek()? {
            b'0'..=b'9' => self.number(),
            b'-' | b'+' if self.bytes.get(self.at + 1).is_some_and(u8::is_ascii_digit) => {
                self.number()
            }
            b':' => self.keyword(),
            b'[' => Ok(Value::List(self.elements(b']')?.collect())),
            b'(' => Ok(Value::List(self.elements(b')')?.collect())),
            b'"' => {
                let content = self.string()?;
                Ok(match content {
                    Text::Plain(text) => Value::Text(self.keywords.share(text)),
                    Text::Unescaped(text) => Value::Text(self.keywords.share(&text)),
                })
            }
            b'{' => self.map(),
            b'#' => self.dispatched(),
            b'\\' => self.character(),
            b')' | b']' | b'}' => Err(self.unexpected(self.at, "a value")),
            _ => self.symbol(),
        }
    }

    /// Reads the values up to a closing bracket. They are collected at the end of `stack`, so that
    /// each list is allocated once, with its final size.
    fn elements(&mut self, close: u8) -> Result<std::vec::Drain<'_, Value>, ScanError> {
        if self.depth == MAX_DEPTH {
            return Err(ScanError::bad(self.at, Reason::TooDeep));
        }
        self.at += 1;
        self.depth += 1;
        let first = self.stack.len();
        loop {
            self.skip_blank()?;
            if self.peek()? == close {
                break;
            }
            let value = self.value()?;
            self.stack.push(value);
        }
        self.at += 1;
        self.depth -= 1;
        Ok(self.stack.drain(first..))
    }

    fn map(&mut self) -> Result<Value, ScanError> {
        let mut forms = self.elements(b'}')?;
        if !forms.len().is_multiple_of(2) {
            drop(forms);
            return Err(self.unexpected(self.at - 1, "a value for the map's last key"));
        }
        let pairs = std::iter::from_fn(|| Some((forms.next()?, forms.next()?)));
        Ok(Value::map(pairs))
    }

    /// Reads a keyword with its colon.
    fn keyword(&mut self) -> Result<Value, ScanError> {
        let start = self.at;
        self.at += 1;
        match self.token()? {
            "" => Err(self.unexpected(start, "a keyword")),
            word => Ok(Value::Keyword(self.keywords.share(word))),
        }
    }

    fn symbol(&mut self) -> Result<Value, ScanError> {
        let start = self.at;
        match self.token()? {
            "" => Err(self.unexpected(start, "a value")),
            "nil" => Ok(Value::Nil),
            "true" => Ok(Value::Bool(true)),
            "false" => Ok(Value::Bool(false)),
            word if word.bytes().any(|byte| byte.is_ascii_control()) => {
                Err(self.unexpected(start, "a value"))
            }
            word => Ok(Value::Keyword(self.keywords.share(word))),
        }
    }

    /// Reads a number. One that does not fit into 64 bits is kept as written.
    fn number(&mut self) -> Result<Value, ScanError> {
        const SHORT: usize = 18;
        let start = self.at;
        let mut number: i64 = 0;
        let digits = &self.bytes[start..];
        for (length, byte) in digits.iter().take(SHORT).enumerate() {
            match byte {
                b'0'..=b'9' => number = number * 10 + i64::from(byte - b'0'),
                byte if length > 0 && DELIMITER[*byte as usize] => {
                    self.at += length;
                    return Ok(Value::Int(number));
                }
                _ => break,
            }
        }
        let token = self.token()?;
        written_number(token).ok_or_else(|| self.unexpected(start, "a number"))
    }

    fn character(&mut self) -> Result<Value, ScanError> {
        let start = self.at;
        self.at += 1;
        // The character itself may be a delimiter, or consist of several bytes.
        let mut length = 1;
        while self.bytes.get(start + 1 + length).is_some_and(|byte| byte & 0xC0 == 0x80) {
            length += 1;
        }
        self.peek()?;
        self.at = (start + 1 + length).min(self.bytes.len());
        self.token()?;
        Ok(Value::Other(self.keywords.share(self.text(start, self.at)?)))
    }

    /// Reads a form that begins with `#`: a set, a regular expression, a symbolic or a tagged
    /// value.
    fn dispatched(&mut self) -> Result<Value, ScanError> {
        let start = self.at;
        match self.after_next()? {
            b'{' => {
                self.at += 1;
                Ok(Value::set(self.elements(b'}')?))
            }
            b'"' => {
                self.at += 1;
                self.string_end()?;
                Ok(Value::Other(self.keywords.share(self.text(start, self.at)?)))
            }
            b'#' => {
                let token = self.token()?;
                Ok(Value::Other(self.keywords.share(token)))
            }
            _ => {
                self.tag()?;
                self.skip()?;
                Ok(Value::Other(self.keywords.share(self.text(start, self.at)?)))
            }
        }
    }

    /// Consumes a tag with its `#`, but not the tagged value.
    ///
    /// # Errors
    /// If no word follows the `#`.
    pub fn tag(&mut self) -> Result<(), ScanError> {
        let start = self.at;
        self.at += 1;
        if self.token()?.is_empty() { Err(self.unexpected(start, "a tag")) } else { Ok(()) }
    }

    /// Reads a string, without its quotes.
    fn string(&mut self) -> Result<Text<'a>, ScanError> {
        let start = self.at;
        let escaped = self.string_end()?;
        let inside = self.text(start + 1, self.at - 1)?;
        if !escaped {
            return Ok(Text::Plain(inside));
        }
        match unescape(inside) {
            Ok(text) => Ok(Text::Unescaped(text)),
            Err(at) => {
                Err(self.unexpected(start + 1 + at, "an escape such as \\n, \\\" or \\u00e9"))
            }
        }
    }

    /// Consumes a string. Returns whether it contains a backslash.
    fn string_end(&mut self) -> Result<bool, ScanError> {
        let mut escaped = false;
        let mut at = self.at + 1;
        loop {
            match self.bytes.get(at).ok_or(ScanError::Incomplete)? {
                b'"' => break,
                b'\\' => {
                    escaped = true;
                    at += 2;
                }
                _ => at += 1,
            }
        }
        self.at = at + 1;
        Ok(escaped)
    }

    /// Skips one value. Checks only brackets and quotes.
    ///
    /// # Errors
    /// If there is no value, or its brackets do not match.
    pub fn skip(&mut self) -> Result<(), ScanError> {
        if self.depth == MAX_DEPTH {
            return Err(ScanError::bad(self.at, Reason::TooDeep));
        }
        self.depth += 1;

        let mut closers: Vec<u8> = Vec::new();
        loop {
            self.skip_blank()?;
            let byte = self.peek()?;
            match byte {
                b'[' | b'(' | b'{' => {
                    self.at += 1;
                    // In ASCII, `]` and `}` come two places after `[` and `{`.
                    closers.push(if byte == b'(' { b')' } else { byte + 2 });
                }
                b']' | b')' | b'}' => {
                    if closers.pop() != Some(byte) {
                        return Err(self.unexpected(self.at, "another bracket or a value"));
                    }
                    self.at += 1;
                }
                b'"' => {
                    self.string_end()?;
                }
                b'\\' => {
                    self.character()?;
                }
                b'#' if matches!(self.after_next()?, b'{' | b'"') => {
                    self.at += 1;
                    continue;
                }
                b'#' if self.after_next()? != b'#' => {
                    // The tagged value follows.
                    self.tag()?;
                    continue;
                }
                _ => {
                    self.token()?;
                }
            }

            if closers.is_empty() {
                self.depth -= 1;
                return Ok(());
            }
        }
    }
}

/// The content of a string.
enum Text<'a> {
    Plain(&'a str),
    Unescaped(String),
}

/// Parses a number with a sign, many digits, a fraction, an exponent or a suffix.
fn written_number(token: &str) -> Option<Value> {
    if let Ok(number) = token.parse() {
        return Some(Value::Int(number));
    }
    let (sign, digits) = match token.as_bytes()[0] {
        b'-' => ("-", &token[1..]),
        b'+' => ("", &token[1..]),
        _ => ("", token),
    };
    let is_digits = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    let whole = digits.strip_suffix('N').unwrap_or(digits);
    if is_digits(whole) {
        let number = format!("{sign}{whole}").parse().map(Value::Int);
        return Some(number.unwrap_or_else(|_| Value::Other(token.into())));
    }
    if let Some(digits) = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")) {
        return i64::from_str_radix(&format!("{sign}{digits}"), 16).ok().map(Value::Int);
    }
    let is_ratio =
        digits.split_once('/').is_some_and(|(over, under)| is_digits(over) && is_digits(under));
    (is_ratio || is_decimal(digits)).then(|| Value::Other(token.into()))
}

/// Whether this consists of digits with an optional fraction, exponent and `M`.
fn is_decimal(digits: &str) -> bool {
    let digits = digits.strip_suffix('M').unwrap_or(digits);
    let (number, exponent) = match digits.split_once(['e', 'E']) {
        Some((number, exponent)) => {
            (number, Some(exponent.strip_prefix(['+', '-']).unwrap_or(exponent)))
        }
        None => (digits, None),
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let all = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
    !whole.is_empty()
        && all(whole)
        && all(fraction)
        && exponent.is_none_or(|text| !text.is_empty() && all(text))
}

/// Replaces escapes. Returns the index of the first invalid one as the error.
fn unescape(text: &str) -> Result<String, usize> {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        let bad = text.len() - rest.len() + at;
        out.push_str(&rest[..at]);
        let escape = &rest[at + 1..];
        let kind = escape.chars().next().ok_or(bad)?;
        let mut taken = kind.len_utf8();
        match kind {
            'n' => out.push('\n'),
            't' => out.push('\t'),
            'r' => out.push('\r'),
            'b' => out.push('\u{8}'),
            'f' => out.push('\u{c}'),
            '"' | '\\' | '/' | '\'' => out.push(kind),
            'u' => {
                let (character, length) = unicode_escape(&escape[1..]).ok_or(bad)?;
                out.push(character);
                taken += length;
            }
            '0'..='7' => {
                taken =
                    escape.bytes().take(3).take_while(|byte| matches!(byte, b'0'..=b'7')).count();
                let code = u32::from_str_radix(&escape[..taken], 8).map_err(|_| bad)?;
                out.push(char::from_u32(code).ok_or(bad)?);
            }
            _ => return Err(bad),
        }
        rest = &escape[taken..];
    }
    out.push_str(rest);
    Ok(out)
}

/// Decodes what follows `\u`: four digits, or eight with another `\u` between them for a surrogate
/// pair. Also returns the length.
fn unicode_escape(text: &str) -> Option<(char, usize)> {
    let code = |text: &str| {
        let digits =
            text.get(..4).filter(|digits| digits.bytes().all(|byte| byte.is_ascii_hexdigit()))?;
        u32::from_str_radix(digits, 16).ok()
    };
    let first = code(text)?;
    if !(0xD800..0xDC00).contains(&first) {
        return Some((char::from_u32(first)?, 4));
    }
    let second = code(text[4..].strip_prefix("\\u")?)?;
    let low = second.checked_sub(0xDC00).filter(|low| *low < 0x400)?;
    Some((char::from_u32(0x10000 + ((first - 0xD800) << 10) + low)?, 10))
}

#[cfg(test)]
mod tests;
