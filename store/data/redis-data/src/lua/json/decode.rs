//! Reads JSON into Lua values. It accepts what `lua-cjson` accepts, which is more than JSON.

use super::Settings;
use crate::lua::budget::Budget;
use crate::lua::native::Raised;
use mlua::Number;
use quorate_lua_stack::Values;
use quorate_resp::parse_double;

#[derive(Clone, PartialEq, Debug)]
enum Token {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    Text(Vec<u8>),
    Number(Number),
    Boolean(bool),
    Null,
    Colon,
    Comma,
    End,
    /// This is not JSON, and why.
    Wrong(&'static str),
}

impl Token {
    fn name(&self) -> &'static str {
        match self {
            Token::ObjectBegin => "T_OBJ_BEGIN",
            Token::ObjectEnd => "T_OBJ_END",
            Token::ArrayBegin => "T_ARR_BEGIN",
            Token::ArrayEnd => "T_ARR_END",
            Token::Text(_) => "T_STRING",
            Token::Number(_) => "T_NUMBER",
            Token::Boolean(_) => "T_BOOLEAN",
            Token::Null => "T_NULL",
            Token::Colon => "T_COLON",
            Token::Comma => "T_COMMA",
            Token::End => "T_END",
            Token::Wrong(why) => why,
        }
    }
}

pub(super) struct Parser<'a> {
    out: Values,
    text: &'a [u8],
    settings: Settings,
    budget: &'a Budget,
    /// The next byte.
    at: usize,
    /// Where the current token begins, or what is wrong with it.
    begin: usize,
}

impl<'a> Parser<'a> {
    pub(super) fn new(text: &'a [u8], settings: Settings, budget: &'a Budget) -> Parser<'a> {
        let out = Values::new(budget.values_max_bytes());
        Parser { out, text, settings, budget, at: 0, begin: 0 }
    }

    pub(super) fn parse(mut self) -> Result<Values, Raised> {
        if self.text.len() >= 2 && self.text[..2].contains(&0) {
            return Err(Raised::Here("JSON parser does not support UTF-16 or UTF-32".to_owned()));
        }
        let first = self.next();
        self.value(first, 0)?;
        match self.next() {
            Token::End => Ok(self.out),
            other => Err(self.unexpected("the end", &other)),
        }
    }

    fn unexpected(&self, expected: &str, found: &Token) -> Raised {
        Raised::Here(format!(
            "Expected {expected} but found {} at character {}",
            found.name(),
            self.begin + 1
        ))
    }

    fn value(&mut self, token: Token, depth: usize) -> Result<(), Raised> {
        self.budget.spend(1)?;
        match token {
            Token::Text(text) => self.out.text(&text),
            Token::Number(number) => self.out.number(number),
            Token::Boolean(flag) => self.out.boolean(flag),
            Token::Null => self.out.null(),
            Token::ObjectBegin => {
                self.out.begin_map(0);
                self.object(depth + 1)?;
                self.out.end();
            }
            Token::ArrayBegin => {
                self.out.begin_array(0);
                self.array(depth + 1)?;
                self.out.end();
            }
            other => return Err(self.unexpected("value", &other)),
        }
        Ok(())
    }

    fn check_depth(&self, depth: usize) -> Result<(), Raised> {
        if self.settings.can_decode(depth) {
            return Ok(());
        }
        let text =
            format!("Found too many nested data structures ({depth}) at character {}", self.at);
        Err(Raised::Here(text))
    }

    fn object(&mut self, depth: usize) -> Result<(), Raised> {
        self.check_depth(depth)?;
        let mut token = self.next();
        if token == Token::ObjectEnd {
            return Ok(());
        }
        loop {
            let Token::Text(key) = token else {
                return Err(self.unexpected("object key string", &token));
            };
            match self.next() {
                Token::Colon => {}
                other => return Err(self.unexpected("colon", &other)),
            }
            self.out.text(&key);
            let next = self.next();
            self.value(next, depth)?;
            match self.next() {
                Token::ObjectEnd => return Ok(()),
                Token::Comma => token = self.next(),
                other => return Err(self.unexpected("comma or object end", &other)),
            }
        }
    }

    fn array(&mut self, depth: usize) -> Result<(), Raised> {
        self.check_depth(depth)?;
        let mut token = self.next();
        if token == Token::ArrayEnd {
            return Ok(());
        }
        loop {
            self.value(token, depth)?;
            match self.next() {
                Token::ArrayEnd => return Ok(()),
                Token::Comma => token = self.next(),
                other => return Err(self.unexpected("comma or array end", &other)),
            }
        }
    }

    fn next(&mut self) -> Token {
        let is_space = |byte: &u8| matches!(byte, b' ' | b'\t' | b'\n' | b'\r');
        self.at += self.text[self.at..].iter().take_while(|byte| is_space(byte)).count();
        self.begin = self.at;
        let rest = &self.text[self.at..];
        let Some(first) = rest.first() else { return Token::End };
        let args = [
            (&b"true"[..], Token::Boolean(true)),
            (b"false", Token::Boolean(false)),
            (b"null", Token::Null),
            (b"{", Token::ObjectBegin),
            (b"}", Token::ObjectEnd),
            (b"[", Token::ArrayBegin),
            (b"]", Token::ArrayEnd),
            (b",", Token::Comma),
            (b":", Token::Colon),
        ];
        match first {
            b'"' => self.text(),
            0 => Token::End,
            _ => match args.into_iter().find(|(arg, _)| rest.starts_with(arg)) {
                Some((arg, token)) => {
                    self.at += arg.len();
                    token
                }
                None => self.number(),
            },
        }
    }

    /// A number as C's `strtod` reads it: also hexadecimal, infinite, or with leading zeros.
    fn number(&mut self) -> Token {
        let rest = &self.text[self.at..];
        let sign = usize::from(matches!(rest.first(), Some(b'-' | b'+')));
        let digits = &rest[sign..];
        let has_prefix =
            |arg: &[u8]| digits.len() >= arg.len() && digits[..arg.len()].eq_ignore_ascii_case(arg);
        let is_invalid = has_prefix(b"0x")
            || rest.first() == Some(&b'+')
            || (digits.first() == Some(&b'0') && digits.get(1).is_some_and(u8::is_ascii_digit))
            || has_prefix(b"inf")
            || has_prefix(b"nan");
        let begins = rest.first().is_some_and(|byte| *byte == b'-' || byte.is_ascii_digit());
        if !begins && !is_invalid {
            return Token::Wrong("invalid token");
        }
        if is_invalid && !self.settings.accepts_invalid {
            return Token::Wrong(if begins { "invalid number" } else { "invalid token" });
        }
        let (len, value) = if has_prefix(b"0x") {
            let (len, value) = hexadecimal(&digits[2..]);
            (len + 2, (len > 0).then_some(value))
        } else if let Some(arg) =
            [&b"infinity"[..], b"inf", b"nan"].into_iter().find(|arg| has_prefix(arg))
        {
            (arg.len(), parse_double(arg))
        } else {
            let len = decimal_len(digits);
            (len, parse_double(&digits[..len]))
        };
        let Some(value) = value else { return Token::Wrong("invalid number") };
        self.at += sign + len;
        Token::Number(if rest.first() == Some(&b'-') { -value } else { value })
    }

    fn text(&mut self) -> Token {
        let mut out = Vec::new();
        self.at += 1;
        loop {
            let Some(byte) = self.text.get(self.at) else {
                self.begin = self.at;
                return Token::Wrong("unexpected end of string");
            };
            match byte {
                b'"' => break,
                b'\\' => {
                    if let Err(why) = self.escape(&mut out) {
                        self.begin = self.at;
                        return Token::Wrong(why);
                    }
                }
                _ => {
                    out.push(*byte);
                    self.at += 1;
                }
            }
        }
        self.at += 1;
        Token::Text(out)
    }

    /// Reads an escape sequence, which starts with a backslash.
    fn escape(&mut self, out: &mut Vec<u8>) -> Result<(), &'static str> {
        out.push(match self.text.get(self.at + 1) {
            Some(byte @ (b'"' | b'\\' | b'/')) => *byte,
            Some(b'b') => 0x08,
            Some(b'f') => 0x0c,
            Some(b'n') => b'\n',
            Some(b'r') => b'\r',
            Some(b't') => b'\t',
            Some(b'u') => {
                let (character, len) = self.unicode().ok_or("invalid unicode escape code")?;
                out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                self.at += len;
                return Ok(());
            }
            _ => return Err("invalid escape code"),
        });
        self.at += 2;
        Ok(())
    }

    /// A character in one or two sequences `\uXXXX`, and their length.
    fn unicode(&self) -> Option<(char, usize)> {
        const LEN: usize = 6;
        let unit = |at: usize| -> Option<u32> {
            let text = self.text.get(at..at + LEN)?.strip_prefix(b"\\u")?;
            text.iter()
                .try_fold(0, |value, digit| Some(value << 4 | char::from(*digit).to_digit(16)?))
        };
        let first = unit(self.at)?;
        if (0xd800..0xdc00).contains(&first) {
            let second = unit(self.at + LEN).filter(|second| (0xdc00..0xe000).contains(second))?;
            let character = 0x10000 + ((first - 0xd800) << 10 | (second - 0xdc00));
            return Some((char::from_u32(character)?, 2 * LEN));
        }
        Some((char::from_u32(first)?, LEN))
    }
}

/// The length of the decimal number at the start of `text`.
fn decimal_len(text: &[u8]) -> usize {
    let digits = |from: usize| text[from..].iter().take_while(|byte| byte.is_ascii_digit()).count();
    let mut len = digits(0);
    if text.get(len) == Some(&b'.') {
        len += 1 + digits(len + 1);
    }
    if matches!(text.get(len), Some(b'e' | b'E')) {
        let sign = usize::from(matches!(text.get(len + 1), Some(b'-' | b'+')));
        let exponent = digits(len + 1 + sign);
        len += if exponent > 0 { 1 + sign + exponent } else { 0 };
    }
    len
}

/// The hexadecimal integer at the start of `text`, and its length.
fn hexadecimal(text: &[u8]) -> (usize, Number) {
    let digits = text.iter().map_while(|byte| char::from(*byte).to_digit(16));
    digits.fold((0, 0.0), |(len, value), digit| (len + 1, value * 16.0 + Number::from(digit)))
}
