//! Refuses texts whose compilation would take seconds.
//!
//! The budget can stop Lua's compiler only between the chunks of a text. Two of its steps can take
//! a time that grows with the square of the text:
//! - It links the jumps of an expression or a loop, and walks through all of them for each further
//!   one.
//! - It looks up each name and string in a table. Names with equal hashes share one list, and
//!   anyone can find such names.

use std::collections::BTreeSet;

/// A text up to this size is compiled at once, without a check.
pub(crate) const SHORT_LEN_BYTES: usize = 20_000;
/// The maximum number of names, numbers and strings. It limits the time of the check itself.
const TOKENS_MAX: usize = 1 << 22;
/// The maximum number of tokens that compile to jumps: they take up to two seconds.
const JUMPS_MAX: usize = 20_000;
const JUMPS: [&[u8]; 4] = [b"and", b"or", b"elseif", b"break"];
/// The maximum number of different names and strings: as many as a function of Lua can have.
const DIFFERENT_MAX: usize = 1 << 18;
/// How many steps all lookups may take: about a second.
const LOOKUP_STEPS_MAX: usize = 1 << 27;

/// Checks a text before it is compiled.
///
/// # Errors
/// Why it is refused.
pub(crate) fn check(text: &[u8]) -> Result<(), &'static str> {
    if text.len() <= SHORT_LEN_BYTES {
        return Ok(());
    }
    if (Tokens { rest: text }).nth(TOKENS_MAX).is_some() {
        return Err("too many names, numbers and strings: pass the values as arguments");
    }
    if (Tokens { rest: text }).filter(|token| JUMPS.contains(token)).count() > JUMPS_MAX {
        return Err("too many 'and', 'or', 'elseif' and 'break': pass the values as arguments");
    }
    let mut different = BTreeSet::new();
    for token in (Tokens { rest: text }) {
        different.insert(token);
        if different.len() > DIFFERENT_MAX {
            return Err("too many different names and strings: pass the values as arguments");
        }
    }
    // The interpreter's table has at least as many lists.
    let count = different.len().next_power_of_two();
    let place = |token: &[u8]| hash(token) as usize % count;
    let mut lists = vec![0; count];
    different.iter().for_each(|token| lists[place(token)] += 1);
    if (Tokens { rest: text }).map(|token| lists[place(token)]).sum::<usize>() > LOOKUP_STEPS_MAX {
        return Err("too many names and strings with equal hashes: pass the values as arguments");
    }
    Ok(())
}

/// The hash that Lua 5.1 gives a string. It skips parts of long ones.
fn hash(token: &[u8]) -> u32 {
    // How the compiler reads an escape or a line break is not known here, so these have one hash.
    if token.iter().any(|byte| b"\\\r\n".contains(byte)) {
        return 0;
    }
    let step = (token.len() >> 5) + 1;
    let read = token.iter().rev().step_by(step).take(token.len() / step);
    read.fold(token.len() as u32, |hash, byte| {
        hash ^ (hash << 5).wrapping_add(hash >> 2).wrapping_add(u32::from(*byte))
    })
}

/// The names, keywords, numbers and strings of a text, without its comments.
struct Tokens<'a> {
    rest: &'a [u8],
}

impl<'a> Iterator for Tokens<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        loop {
            let text = self.rest;
            let is_in_name = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
            let (token, len) = match text {
                [] => return None,
                [b'-', b'-', comment @ ..] => {
                    let line = || {
                        comment
                            .iter()
                            .position(|byte| b"\r\n".contains(byte))
                            .unwrap_or(comment.len())
                    };
                    (None, 2 + long(comment).map_or_else(line, |(_, len)| len))
                }
                [quote @ (b'"' | b'\''), string @ ..] => {
                    let len = quoted_len(*quote, string);
                    (Some(&string[..len]), len + 2)
                }
                [first, ..] if is_in_name(first) => {
                    let len = text.iter().take_while(|byte| is_in_name(byte)).count();
                    (Some(&text[..len]), len)
                }
                _ => long(text).map_or((None, 1), |(string, len)| (Some(string), len)),
            };
            self.rest = text.get(len..).unwrap_or_default();
            if token.is_some() {
                return token;
            }
        }
    }
}

/// The length of a string up to its second quote.
fn quoted_len(quote: u8, string: &[u8]) -> usize {
    let mut is_escaped = false;
    let is_inside = |byte: &&u8| {
        let is_end = !is_escaped && **byte == quote;
        is_escaped = !is_escaped && **byte == b'\\';
        !is_end
    };
    string.iter().take_while(is_inside).count()
}

/// The string between long brackets, such as `[[` and `]]`, at the start of the text, and the
/// length with them.
fn long(text: &[u8]) -> Option<(&[u8], usize)> {
    let level = text.strip_prefix(b"[")?.iter().take_while(|byte| **byte == b'=').count();
    let string = text[1 + level..].strip_prefix(b"[")?;
    let end: Vec<u8> = [&b"]"[..], &vec![b'='; level], b"]"].concat();
    let len = string.windows(end.len()).position(|bytes| bytes == end).unwrap_or(string.len());
    Some((&string[..len], len + 2 * end.len()))
}

#[cfg(test)]
mod tests {
    use super::{Tokens, check, hash};

    #[test]
    fn tokens_are_those_of_the_compiler() {
        let text = b"a=b1--[==[ no ]] ]==]..'c\\'d'-- no\n[[e\n]]--\rand\"\" f[1]-[=[]]]=]--";
        let tokens: Vec<&str> =
            Tokens { rest: text }.map(|token| std::str::from_utf8(token).unwrap()).collect();
        assert_eq!(tokens, ["a", "b1", "c\\'d", "e\n", "and", "", "f", "1", "]]"]);
    }

    /// The compiler would need minutes.
    #[test]
    fn names_with_equal_hashes_are_refused() {
        // The hash skips every other character.
        let skipped = |number: u32| -> String {
            format!("{number:016}").chars().flat_map(|digit| [digit, 'x']).collect()
        };
        assert_eq!(hash(skipped(0).as_bytes()), hash(skipped(99_999).as_bytes()));
        let text = |name: &dyn Fn(u32) -> String| -> String {
            (0..30_000).map(|number| format!("t = '{}' ", name(number))).collect()
        };
        assert!(check(text(&skipped).as_bytes()).is_err());
        assert_eq!(check(text(&|number| format!("{number:032}")).as_bytes()), Ok(()));
        assert_eq!(check("local a = 'text' ".repeat(100_000).as_bytes()), Ok(()));
    }
}
