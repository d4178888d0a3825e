//! Matches Lua 5.1 patterns.
//!
//! **Source.** The reference manual of Lua 5.1, section 5.4.1, and the error texts of its
//! implementation.

use crate::lua::budget::{Budget, STEP_LEN_BYTES, Spent};
use crate::lua::native::Raised;
use std::cell::Cell;
use std::ops::Range;

const CAPTURES_MAX: usize = 32;
/// Parts of a pattern that can be matched inside each other.
const DEPTH_MAX: usize = 200;
/// How many bytes are touched between two checks of the budget.
const TOUCHED_MAX: usize = 256 * STEP_LEN_BYTES;

/// What is wrong with a pattern.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct PatternError(&'static str);

impl From<Spent> for PatternError {
    fn from(_: Spent) -> PatternError {
        PatternError(Spent::TEXT)
    }
}

impl From<PatternError> for Raised {
    fn from(wrong: PatternError) -> Raised {
        Raised::Here(wrong.0.to_owned())
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum End {
    /// Its closing parenthesis was not reached.
    Open,
    /// `()`: only a position.
    Position,
    At(usize),
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Capture {
    start: usize,
    end: End,
}

/// A match.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) start: usize,
    pub(super) end: usize,
    pub(super) captures: Vec<Capture>,
}

impl Found {
    /// The range of a capture, or the position that it captured. Without captures, the first is the
    /// whole match.
    pub(super) fn capture(
        &self,
        index: usize,
    ) -> Result<Result<Range<usize>, usize>, PatternError> {
        match self.captures.get(index) {
            None if index == 0 => Ok(Ok(self.start..self.end)),
            None => Err(PatternError("invalid capture index")),
            Some(Capture { end: End::Open, .. }) => Err(PatternError("unfinished capture")),
            Some(Capture { end: End::Position, start }) => Ok(Err(start + 1)),
            Some(Capture { end: End::At(end), start }) => Ok(Ok(*start..*end)),
        }
    }
}

pub(super) struct Pattern<'a> {
    items: &'a [u8],
    is_anchored: bool,
    budget: &'a Budget,
    /// The bytes of the text and of the pattern that were read since the last check of the budget.
    touched: Cell<usize>,
}

impl<'a> Pattern<'a> {
    /// A zero byte ends a pattern. `^` at the start anchors it if `can_be_anchored`.
    pub(super) fn new(text: &'a [u8], can_be_anchored: bool, budget: &'a Budget) -> Pattern<'a> {
        let text = text.split(|byte| *byte == 0).next().unwrap_or(text);
        let anchored = text.strip_prefix(b"^").filter(|_| can_be_anchored);
        let items = anchored.unwrap_or(text);
        let is_anchored = anchored.is_some();
        Pattern { items, is_anchored, budget, touched: Cell::new(0) }
    }

    /// Counts bytes that are read. Every step that can take long calls this.
    fn touch(&self, count: usize) -> Result<(), PatternError> {
        let touched = self.touched.get() + count;
        if touched < TOUCHED_MAX {
            self.touched.set(touched);
            return Ok(());
        }
        self.touched.set(0);
        Ok(self.budget.spend_bytes(touched)?)
    }

    pub(super) fn is_anchored(&self) -> bool {
        self.is_anchored
    }

    /// The first match that starts at `from` or later; an anchored one starts there.
    pub(super) fn search(&self, text: &[u8], from: usize) -> Result<Option<Found>, PatternError> {
        let last = if self.is_anchored { from } else { text.len() };
        for start in from..=last {
            self.touch(1)?;
            let mut attempt = Attempt { pattern: self, text, captures: Vec::new(), depth: 0 };
            if let Some(end) = attempt.matches(start, 0)? {
                return Ok(Some(Found { start, end, captures: attempt.captures }));
            }
        }
        Ok(None)
    }

    /// The byte at `at`, or zero at the end.
    fn item(&self, at: usize) -> u8 {
        self.items.get(at).copied().unwrap_or(0)
    }

    /// The end of the single character class that starts at `at`.
    fn class_end(&self, at: usize) -> Result<usize, PatternError> {
        match self.item(at) {
            b'%' if at + 1 >= self.items.len() => {
                Err(PatternError("malformed pattern (ends with '%')"))
            }
            b'%' => Ok(at + 2),
            b'[' => {
                let mut at = at + 1 + usize::from(self.item(at + 1) == b'^');
                loop {
                    if at >= self.items.len() {
                        return Err(PatternError("malformed pattern (missing ']')"));
                    }
                    at += 1 + usize::from(self.items[at] == b'%' && at + 1 < self.items.len());
                    if self.item(at) == b']' {
                        return Ok(at + 1);
                    }
                }
            }
            _ => Ok(at + 1),
        }
    }

    /// Whether the class from `at` to `end` contains this byte.
    fn contains(&self, at: usize, end: usize, byte: u8) -> bool {
        match self.item(at) {
            b'.' => true,
            b'%' => is_in_class(self.item(at + 1), byte),
            b'[' => self.is_in_set(at, end - 1, byte),
            literal => literal == byte,
        }
    }

    /// Whether the set from `at` to its closing bracket contains this byte.
    fn is_in_set(&self, at: usize, close: usize, byte: u8) -> bool {
        let is_negated = self.item(at + 1) == b'^';
        let mut at = at + 1 + usize::from(is_negated);
        while at < close {
            let is_range = self.item(at + 1) == b'-' && at + 2 < close;
            let (is_in, len) = match self.item(at) {
                b'%' => (is_in_class(self.item(at + 1), byte), 2),
                first if is_range => ((first..=self.item(at + 2)).contains(&byte), 3),
                literal => (literal == byte, 1),
            };
            if is_in {
                return !is_negated;
            }
            at += len;
        }
        is_negated
    }
}

/// Whether the class `%class` contains this byte. Uppercase letters negate a class.
fn is_in_class(class: u8, byte: u8) -> bool {
    let is_in = match class.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return class == byte,
    };
    is_in != class.is_ascii_uppercase()
}

/// An attempt to match at one position.
struct Attempt<'a> {
    pattern: &'a Pattern<'a>,
    text: &'a [u8],
    captures: Vec<Capture>,
    depth: usize,
}

type Matched = Result<Option<usize>, PatternError>;

impl Attempt<'_> {
    /// Matches the pattern from `item` on with the text from `at` on. Returns the end of the match.
    fn matches(&mut self, at: usize, item: usize) -> Matched {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(PatternError("pattern too complex"));
        }
        let end = self.matches_items(at, item);
        self.depth -= 1;
        end
    }

    fn matches_items(&mut self, mut at: usize, mut item: usize) -> Matched {
        loop {
            let pattern = self.pattern;
            if item >= pattern.items.len() {
                return Ok(Some(at));
            }
            pattern.touch(1)?;

            let next = pattern.item(item + 1);
            match (pattern.item(item), next) {
                (b'(', b')') => return self.open(at, item + 2, End::Position),
                (b'(', _) => return self.open(at, item + 1, End::Open),
                (b')', _) => return self.close(at, item + 1),
                (b'$', _) if item + 1 == pattern.items.len() => {
                    return Ok((at == self.text.len()).then_some(at));
                }
                (b'%', b'b') => {
                    let Some(end) = self.balanced(at, item + 2)? else { return Ok(None) };
                    at = end;
                    item += 4;
                }
                (b'%', b'f') => {
                    let Some(end) = self.frontier(at, item + 2)? else { return Ok(None) };
                    item = end;
                }
                (b'%', b'0'..=b'9') => {
                    let Some(end) = self.repeated(at, next)? else { return Ok(None) };
                    at = end;
                    item += 2;
                }
                _ => {
                    let end = pattern.class_end(item)?;
                    let is_match = self.is_match(at, item, end)?;
                    match pattern.item(end) {
                        b'?' => {
                            if is_match && let Some(end) = self.matches(at + 1, end + 1)? {
                                return Ok(Some(end));
                            }
                            item = end + 1;
                        }
                        b'*' => return self.longest(at, item, end),
                        b'+' if is_match => return self.longest(at + 1, item, end),
                        b'-' => return self.shortest(at, item, end),
                        b'+' => return Ok(None),
                        _ if !is_match => return Ok(None),
                        _ => (at, item) = (at + 1, end),
                    }
                }
            }
        }
    }

    /// Whether the byte at `at` exists and is in the class from `item` to `end`.
    fn is_match(&self, at: usize, item: usize, end: usize) -> Result<bool, PatternError> {
        self.pattern.touch(end - item)?;
        Ok(self.text.get(at).is_some_and(|byte| self.pattern.contains(item, end, *byte)))
    }

    fn longest(&mut self, at: usize, item: usize, end: usize) -> Matched {
        let mut count = 0;
        while self.is_match(at + count, item, end)? {
            count += 1;
        }
        for count in (0..=count).rev() {
            if let Some(end) = self.matches(at + count, end + 1)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    fn shortest(&mut self, mut at: usize, item: usize, end: usize) -> Matched {
        loop {
            if let Some(end) = self.matches(at, end + 1)? {
                return Ok(Some(end));
            }
            if !self.is_match(at, item, end)? {
                return Ok(None);
            }
            at += 1;
        }
    }

    fn open(&mut self, at: usize, item: usize, end: End) -> Matched {
        if self.captures.len() >= CAPTURES_MAX {
            return Err(PatternError("too many captures"));
        }
        self.captures.push(Capture { start: at, end });
        let result = self.matches(at, item)?;
        if result.is_none() {
            self.captures.pop();
        }
        Ok(result)
    }

    fn close(&mut self, at: usize, item: usize) -> Matched {
        let open = self.captures.iter().rposition(|capture| capture.end == End::Open);
        let open = open.ok_or(PatternError("invalid pattern capture"))?;
        self.captures[open].end = End::At(at);
        let result = self.matches(at, item)?;
        if result.is_none() {
            self.captures[open].end = End::Open;
        }
        Ok(result)
    }

    /// `%bxy`: from an `x` to the `y` that balances it.
    fn balanced(&self, at: usize, item: usize) -> Matched {
        let [open, close] = [item, item + 1].map(|item| self.pattern.item(item));
        if close == 0 {
            return Err(PatternError("unbalanced pattern"));
        }
        if self.text.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut depth = 1;
        for (place, byte) in self.text.iter().enumerate().skip(at + 1) {
            self.pattern.touch(1)?;
            if *byte == close {
                depth -= 1;
                if depth == 0 {
                    return Ok(Some(place + 1));
                }
            } else if *byte == open {
                depth += 1;
            }
        }
        Ok(None)
    }

    /// `%f[set]`: between a byte outside of the set and one in it. Returns the end of the set.
    fn frontier(&self, at: usize, item: usize) -> Matched {
        if self.pattern.item(item) != b'[' {
            return Err(PatternError("missing '[' after '%f' in pattern"));
        }
        let end = self.pattern.class_end(item)?;
        self.pattern.touch(2 * (end - item))?;
        let before = at.checked_sub(1).map_or(0, |before| self.text[before]);
        let after = self.text.get(at).copied().unwrap_or(0);
        let is_in = |byte| self.pattern.is_in_set(item, end - 1, byte);
        Ok((!is_in(before) && is_in(after)).then_some(end))
    }

    /// `%1`: the same text as a capture.
    fn repeated(&self, at: usize, digit: u8) -> Matched {
        let capture =
            usize::from(digit).checked_sub(usize::from(b'1')).and_then(|at| self.captures.get(at));
        let Some(Capture { start, end }) = capture.filter(|capture| capture.end != End::Open)
        else {
            return Err(PatternError("invalid capture index"));
        };
        let End::At(end) = *end else { return Ok(None) };
        let part = &self.text[*start..end];
        self.pattern.touch(part.len())?;
        Ok(self.text[at..].starts_with(part).then_some(at + part.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::{Pattern, PatternError};
    use crate::lua::budget::{Budget, Spent};

    fn find(text: &str, pattern: &str) -> Result<Option<(usize, usize)>, PatternError> {
        let budget = Budget::new(None);
        budget.spend(budget.left() - 100_000).unwrap();
        let found = Pattern::new(pattern.as_bytes(), true, &budget).search(text.as_bytes(), 0)?;
        Ok(found.map(|found| (found.start, found.end)))
    }

    #[test]
    fn a_search_ends_whatever_the_pattern_is() {
        let text = "a".repeat(1000);
        let long = "(".repeat(100_000);
        let set = format!("[{}]x", "b".repeat(100_000));
        let too_long = [
            (&text, format!("{}b", ".-".repeat(20))),
            (&long, "%b()".to_owned()),
            (&long, set.clone()),
            (&long, format!("%f{set}")),
            (&long, "(.*)%1x".to_owned()),
            // These items read nothing of the text.
            (&text, format!("(b*){}x", "%1".repeat(10_000))),
        ];
        for (text, pattern) in too_long {
            assert_eq!(find(text, &pattern), Err(Spent.into()), "{}", &pattern[..4]);
        }
        assert_eq!(find(&text, &"a?".repeat(300)), Err(PatternError("pattern too complex")));
        assert_eq!(find(&text, &"a".repeat(1000)), Ok(Some((0, 1000))));
    }
}
