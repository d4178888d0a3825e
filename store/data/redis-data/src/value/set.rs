//! Sets: members without order.
//!
//! As in Redis, a small set of integers is a sorted array, and another small set is packed in the
//! order of insertion. A large one is a [`Table`]. A set never returns to an earlier form.
//!
//! ```text
//! integers   width u8 | integer …     ascending; each has this many bytes, the lowest first
//! others     entry …
//! ```

use super::field::Expiry;
use super::hash::{LOOSE_MAX, ORDERED_LEN_MAX_BYTES};
use super::packed::{Entries, PACKED_LEN_MAX_BYTES, Varint, Walk, are_distinct};
use super::table::Table;
use super::{Before, Editor, Form, Large, Parts, Recorder, Value};
use bytes::Bytes;
use quorate_resp::{parse_integer, put_integer};
use std::borrow::Cow;
use std::ops::Range;

/// The most members of a set of integers.
const INTEGERS_MAX: usize = 512;
/// Redis keeps the order of this many other members.
const ORDERED_MAX: usize = 128;

/// Members without order.
#[derive(Clone, Copy, Debug)]
pub struct Set<'a>(Layout<'a>);

#[derive(Clone, Copy, Debug)]
enum Layout<'a> {
    Integers(Integers<'a>),
    Packed(Form, &'a [u8]),
    Large(&'a Table),
}

#[derive(Clone, Copy, Debug)]
struct Integers<'a> {
    width: usize,
    bytes: &'a [u8],
}

impl<'a> Integers<'a> {
    fn of(content: &'a [u8]) -> Integers<'a> {
        let (width, bytes) = content.split_first().unwrap_or((&1, &[]));
        Integers { width: usize::from(*width), bytes }
    }

    fn len(self) -> usize {
        self.bytes.len() / self.width
    }

    fn at(self, index: usize) -> i64 {
        let mut bytes = [0; 8];
        bytes[8 - self.width..].copy_from_slice(&self.bytes[index * self.width..][..self.width]);
        i64::from_le_bytes(bytes) >> (64 - 8 * self.width)
    }

    fn iter(self) -> impl Iterator<Item = i64> + Clone + use<'a> {
        (0..self.len()).map(move |index| self.at(index))
    }

    /// The position of `integer`, or where it belongs.
    fn search(self, integer: i64) -> Result<usize, usize> {
        let mut low = 0;
        let mut high = self.len();
        while low < high {
            let middle = usize::midpoint(low, high);
            if self.at(middle) < integer { low = middle + 1 } else { high = middle }
        }
        if low < self.len() && self.at(low) == integer { Ok(low) } else { Err(low) }
    }

    /// The bytes of these positions in the content.
    fn offsets(self, positions: Range<usize>) -> Range<usize> {
        1 + positions.start * self.width..1 + positions.end * self.width
    }
}

/// The bytes that an integer needs, with its sign.
fn width(integer: i64) -> usize {
    (64 - (integer ^ integer >> 63).leading_zeros() as usize) / 8 + 1
}

fn text(integer: i64) -> Vec<u8> {
    let mut out = Vec::new();
    put_integer(&mut out, integer);
    out
}

pub(super) fn is_valid(form: Form, content: &[u8]) -> bool {
    if form == Form::Integers {
        let integers @ Integers { width, bytes } = Integers::of(content);
        return (1..=8).contains(&width)
            && bytes.len().is_multiple_of(width)
            && (1..=INTEGERS_MAX).contains(&integers.len())
            && integers.iter().is_sorted_by(|previous, next| previous < next);
    }
    Entries(content).count_whole().is_some_and(|count| count <= ORDERED_MAX)
        && Entries(content).all(|member| member.len() <= PACKED_LEN_MAX_BYTES)
        && are_distinct(Entries(content))
}

impl<'a> Set<'a> {
    pub(super) fn packed(form: Form, content: &'a [u8]) -> Set<'a> {
        Set(if form == Form::Integers {
            Layout::Integers(Integers::of(content))
        } else {
            Layout::Packed(form, content)
        })
    }

    pub(super) fn large(table: &'a Table) -> Set<'a> {
        Set(Layout::Large(table))
    }

    /// How many members.
    #[must_use]
    pub fn len(self) -> usize {
        match self.0 {
            Layout::Integers(integers) => integers.len(),
            Layout::Packed(_, content) => Entries(content).count(),
            Layout::Large(table) => table.len(),
        }
    }

    pub(super) fn memory_bytes(self) -> usize {
        match self.0 {
            Layout::Integers(Integers { bytes, .. }) | Layout::Packed(_, bytes) => bytes.len(),
            Layout::Large(table) => table.memory_bytes(),
        }
    }

    /// How many bytes a search reads, unless that is as fast as in a table.
    pub(crate) fn searched_bytes(self) -> usize {
        if let Layout::Packed(_, content) = self.0 { content.len() } else { 0 }
    }

    /// Whether it is empty. This never happens to the value of a key.
    #[must_use]
    pub fn is_empty(self) -> bool {
        if let Layout::Packed(_, content) = self.0 { content.is_empty() } else { self.len() == 0 }
    }

    /// Whether `member` is in it.
    #[must_use]
    pub fn contains(self, member: &[u8]) -> bool {
        match self.0 {
            Layout::Integers(integers) => {
                parse_integer(member).is_some_and(|integer| integers.search(integer).is_ok())
            }
            Layout::Packed(_, content) => Entries(content).locate(member).is_ok(),
            Layout::Large(table) => table.get(member).is_some(),
        }
    }

    /// The member at `index`, which is below the length, in arbitrary order. At most 1 KiB is
    /// copied.
    #[must_use]
    pub fn at(self, index: usize) -> Bytes {
        match self.0 {
            Layout::Integers(integers) => text(integers.at(index)).into(),
            Layout::Packed(_, content) => {
                Bytes::copy_from_slice(Entries(content).nth(index).unwrap_or_default())
            }
            Layout::Large(table) => table.at(index).name.to_bytes(),
        }
    }

    /// All members. At most 1 KiB of each is copied.
    pub fn iter(self) -> impl Iterator<Item = Bytes> + use<'a> {
        match self.0 {
            Layout::Packed(_, content) => {
                Walk::Packed(Entries(content).map(Bytes::copy_from_slice))
            }
            _ => Walk::Large((0..self.len()).map(move |index| self.at(index))),
        }
    }

    /// All members; only integers are converted.
    pub(crate) fn lend(self) -> Box<dyn Iterator<Item = Cow<'a, [u8]>> + 'a> {
        match self.0 {
            Layout::Integers(integers) => {
                Box::new(integers.iter().map(|integer| text(integer).into()))
            }
            Layout::Packed(_, content) => Box::new(Entries(content).map(Cow::Borrowed)),
            Layout::Large(table) => {
                Box::new(table.iter().map(|field| field.name.as_slice().into()))
            }
        }
    }

    /// Calls `each` for `count` members from `cursor` on, or for all if there are few. Returns the
    /// next cursor, 0 at the end.
    pub fn walk(self, cursor: u64, count: usize, mut each: impl FnMut(&[u8])) -> u64 {
        let Layout::Large(table) = self.0 else {
            self.lend().for_each(|member| each(&member));
            return 0;
        };
        table.walk(cursor, count, |field| each(&field.name))
    }

    pub(super) fn encoding(self) -> &'static str {
        match self.0 {
            Layout::Integers(_) => "intset",
            Layout::Packed(Form::Set, _) => "listpack",
            _ => "hashtable",
        }
    }
}

fn table<'a>(editor: &'a mut Editor<'_>) -> (&'a mut Table, &'a mut dyn Recorder) {
    let (Large::Set(table), recorder) = editor.large() else { unreachable!("the value is a set") };
    (table, recorder)
}

/// The form of a packed set after a member was added. `None` if it is too large.
fn form_for(form: Form, count: usize, member: &[u8]) -> Option<Form> {
    if form != Form::LooseSet && count <= ORDERED_MAX && member.len() <= ORDERED_LEN_MAX_BYTES {
        return Some(Form::Set);
    }
    (count <= LOOSE_MAX && member.len() <= PACKED_LEN_MAX_BYTES).then_some(Form::LooseSet)
}

/// Adds a member to a packed set. Returns whether it is new, or `None` if it does not fit.
fn add_packed(editor: &mut Editor<'_>, member: &[u8]) -> Option<bool> {
    let (form, content) = editor.packed()?;
    let end = content.len();
    if form != Form::Integers {
        let Err(count) = Entries(content).locate(member) else { return Some(false) };
        editor.splice(
            form_for(form, count + 1, member)?,
            end..end,
            &[&Varint::len_of(member), member],
        );
        return Some(true);
    }
    let integers = Integers::of(content);
    let Some(integer) = parse_integer(member) else {
        let form = form_for(form, integers.len() + 1, member)?;
        let texts =
            integers.iter().map(text).map(|text| [&Varint::len_of(&text), &text[..]].concat());
        let entries: Vec<u8> = texts.flatten().collect();
        editor.splice(form, 0..end, &[&entries, &Varint::len_of(member), member]);
        return Some(true);
    };
    let Err(at) = integers.search(integer) else { return Some(false) };
    if integers.len() == INTEGERS_MAX {
        return None;
    }
    if end > 0 && width(integer) <= integers.width {
        editor.splice(form, integers.offsets(at..at), &[&integer.to_le_bytes()[..integers.width]]);
    } else {
        let width = width(integer);
        let old = integers.iter();
        let all = old.clone().take(at).chain([integer]).chain(old.skip(at));
        let bytes: Vec<u8> =
            all.flat_map(|integer| integer.to_le_bytes().into_iter().take(width)).collect();
        editor.splice(form, 0..end, &[&[width as u8], &bytes]);
    }
    Some(true)
}

/// Adds a member. Returns whether it is new.
pub(crate) fn add(editor: &mut Editor<'_>, member: &[u8]) -> bool {
    if let Some(is_new) = add_packed(editor, member) {
        return is_new;
    }
    if editor.packed().is_some() {
        editor.spread(|old, recorder| {
            let Value::Set(set) = old else { unreachable!("the value is a set") };
            let mut table = Table::new(recorder.new_incarnation(), recorder.hash_seed());
            set.lend().for_each(|member| drop(table.put(&member, &[], Expiry::Never)));
            Large::Set(Box::new(table))
        });
    }
    let (table, recorder) = table(editor);
    let is_new = !table.has(member);
    if is_new {
        recorder.record(Before::Table(table.put(member, &[], Expiry::Never)));
    }
    is_new
}

/// Removes a member. Returns whether it existed.
pub(crate) fn remove(editor: &mut Editor<'_>, member: &[u8]) -> bool {
    let Some((form, content)) = editor.packed() else {
        let (table, recorder) = table(editor);
        return table.remove(member).map(|before| recorder.record(Before::Table(before))).is_some();
    };
    let range = if form == Form::Integers {
        let integers = Integers::of(content);
        parse_integer(member)
            .and_then(|integer| integers.search(integer).ok())
            .map(|at| integers.offsets(at..at + 1))
    } else {
        Entries(content).locate(member).ok()
    };
    range.map(|range| editor.splice(form, range, &[])).is_some()
}
