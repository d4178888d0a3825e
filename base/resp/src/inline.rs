//! Inline commands: lines of words, for people who type commands into a connection.
//!
//! Words are separated by white space and can contain quoted parts. In double quotes, `\n`, `\r`,
//! `\t`, `\b`, `\a`, `\xHH` and a backslash before any other byte have their usual meaning. In
//! single quotes, only `\'` is special. A closing quote ends its word.

use bytes::Bytes;

/// The arguments in `line`; `None` if its quotes are unbalanced, or a closing quote is not followed
/// by white space.
#[must_use]
pub fn split_inline(line: &[u8]) -> Option<Vec<Bytes>> {
    let mut args = Vec::new();
    let mut rest = line;
    loop {
        let start = rest.iter().position(|byte| !is_space(*byte));
        let Some(start) = start else { return Some(args) };
        let (arg, after) = arg(&rest[start..])?;
        args.push(Bytes::from(arg));
        rest = after;
    }
}

/// Whether C's `isspace` treats the byte as white space.
fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | 0x0b | 0x0c)
}

/// The first argument in `text`, and the remaining text.
fn arg(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut arg = Vec::new();
    let mut at = 0;
    loop {
        match text.get(at) {
            None => return Some((arg, &[])),
            // A zero byte ends the line, as a C string ends.
            Some(0) => return Some((arg, &[])),
            Some(byte) if is_space(*byte) => return Some((arg, &text[at..])),
            Some(quote @ (b'"' | b'\'')) => {
                let len = if *quote == b'"' {
                    double_quoted(&text[at + 1..], &mut arg)?
                } else {
                    single_quoted(&text[at + 1..], &mut arg)?
                };
                let after = &text[at + 1 + len..];
                let is_closed = after.first().is_none_or(|byte| *byte == 0 || is_space(*byte));
                return is_closed.then_some((arg, after));
            }
            Some(byte) => arg.push(*byte),
        }
        at += 1;
    }
}

/// Appends the text up to the closing double quote. Returns the length including the quote.
fn double_quoted(text: &[u8], arg: &mut Vec<u8>) -> Option<usize> {
    let mut at = 0;
    loop {
        match &text[at.min(text.len())..] {
            [b'\\', b'x', high, low, ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => {
                arg.push(hex(*high) << 4 | hex(*low));
                at += 4;
            }
            [b'\\', escaped, ..] => {
                arg.push(match escaped {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => 0x08,
                    b'a' => 0x07,
                    other => *other,
                });
                at += 2;
            }
            [b'"', ..] => return Some(at + 1),
            [] | [0, ..] => return None,
            [byte, ..] => {
                arg.push(*byte);
                at += 1;
            }
        }
    }
}

/// As [`double_quoted`], for single quotes.
fn single_quoted(text: &[u8], arg: &mut Vec<u8>) -> Option<usize> {
    let mut at = 0;
    loop {
        match &text[at.min(text.len())..] {
            [b'\\', b'\'', ..] => {
                arg.push(b'\'');
                at += 2;
            }
            [b'\'', ..] => return Some(at + 1),
            [] | [0, ..] => return None,
            [byte, ..] => {
                arg.push(*byte);
                at += 1;
            }
        }
    }
}

fn hex(digit: u8) -> u8 {
    match digit {
        b'0'..=b'9' => digit - b'0',
        b'a'..=b'f' => digit - b'a' + 10,
        _ => digit - b'A' + 10,
    }
}

#[cfg(test)]
mod tests {
    use super::split_inline;
    use proptest::prelude::*;

    #[test]
    fn arguments_and_quotes() {
        let check = |line: &str, expect: Option<&[&[u8]]>| {
            let args = split_inline(line.as_bytes());
            let args =
                args.as_ref().map(|args| args.iter().map(|arg| &arg[..]).collect::<Vec<_>>());
            assert_eq!(args.as_deref(), expect, "{line}");
        };
        check("", Some(&[]));
        check("  \t ", Some(&[]));
        check("set  a\tb ", Some(&[b"set", b"a", b"b"]));
        check(r#"a "" ''"#, Some(&[b"a", b"", b""]));
        check(r#""a b" 'c d'"#, Some(&[b"a b", b"c d"]));
        check(r#""\x41\xfF\xg\n\r\t\b\a\"\\""#, Some(&[b"A\xffxg\n\r\t\x08\x07\"\\"]));
        check(r#"'it\'s \n'"#, Some(&[br"it's \n"]));
        check(r#"a"b c" d"#, Some(&[b"ab c", b"d"]));
        check(r#""a"b"#, None);
        check(r#"'a'b"#, None);
        check(r#""a"#, None);
        check("'a", None);
        check(r#""a\"#, None);
    }

    proptest! {
        #![proptest_config(quorate_testkit::cases(256))]

        #[test]
        fn noise_never_panics(line: Vec<u8>) {
            let _ = split_inline(&line);
        }
    }
}
