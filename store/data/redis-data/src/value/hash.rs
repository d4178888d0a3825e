//! Hashes: fields with values, and optionally with an expiry.
//!
//! A small hash is packed in the order of insertion, which Redis shows. A large one is a [`Table`].
//!
//! ```text
//! field   2 × length of the name, +1 with an expiry (varint) | name | length (varint) | `compact` value | [expiry i64]
//! ```
//!
//! As with keys, only an effect removes an expired field. Until then, [`Hash::at_time`] hides it.

use super::compact::{compact, expand};
use super::field::Expiry;
use super::field::{Field, Fields};
use super::packed::{Element, PACKED_LEN_MAX_BYTES, Walk, are_distinct, is_same};
use super::table::Table;
use super::{Before, Editor, Form, Large, Recorder, Value};
use std::ops::Range;

/// Redis keeps the order of this many fields,
const ORDERED_MAX: usize = 512;
/// if no name or value is longer than this.
pub(super) const ORDERED_LEN_MAX_BYTES: usize = 64;
/// Other hashes and sets stay packed up to this number of elements.
pub(super) const LOOSE_MAX: usize = 64;

/// The first field for which `is_it` holds, with its bytes. Else the number of fields.
fn locate(
    content: &[u8],
    is_it: impl Fn(Field<'_>) -> bool,
) -> Result<(Range<usize>, Field<'_>), usize> {
    let mut fields = Fields(content);
    let mut count = 0usize;
    loop {
        let start = content.len() - fields.0.len();
        let field = fields.next().ok_or(count)?;
        if is_it(field) {
            return Ok((start..content.len() - fields.0.len(), field));
        }
        count += 1;
    }
}

/// A packed field with the value that clients see.
#[inline]
fn expanded(field: Field<'_>) -> Field<'_> {
    Field { value: expand(field.value.as_slice()), ..field }
}

impl Form {
    fn of_hash(is_loose: bool, expires: bool) -> Form {
        match (is_loose, expires) {
            (false, false) => Form::Hash,
            (true, false) => Form::LooseHash,
            (false, true) => Form::ExpiringHash,
            (true, true) => Form::LooseExpiringHash,
        }
    }

    fn is_loose_hash(self) -> bool {
        matches!(self, Form::LooseHash | Form::LooseExpiringHash)
    }

    fn is_expiring_hash(self) -> bool {
        matches!(self, Form::ExpiringHash | Form::LooseExpiringHash)
    }
}

pub(super) fn is_valid(form: Form, content: &[u8]) -> bool {
    let mut fields = Fields(content);
    let fits = |field: Field<'_>| {
        field.name.len().max(expand(&field.value).len()) <= PACKED_LEN_MAX_BYTES
            && (form.is_expiring_hash() || field.expires_at_ms.is_none())
    };
    fields.clone().take(ORDERED_MAX + 1).count() <= ORDERED_MAX
        && fields.clone().all(fits)
        && are_distinct(fields.by_ref().map(|field| field.name.as_slice()))
        && fields.0.is_empty()
}

/// Fields with values.
#[derive(Clone, Copy, Debug)]
pub struct Hash<'a> {
    layout: Layout<'a>,
    /// Fields that have expired at this time are hidden.
    now_ms: i64,
}

#[derive(Clone, Copy, Debug)]
enum Layout<'a> {
    Packed(Form, &'a [u8]),
    Large(&'a Table),
}

impl<'a> Hash<'a> {
    pub(super) fn packed(form: Form, content: &'a [u8]) -> Hash<'a> {
        Hash { layout: Layout::Packed(form, content), now_ms: i64::MIN }
    }

    pub(super) fn large(table: &'a Table) -> Hash<'a> {
        Hash { layout: Layout::Large(table), now_ms: i64::MIN }
    }

    /// The same hash without the fields that have expired by then.
    pub(crate) fn at_time(self, now_ms: i64) -> Hash<'a> {
        Hash { now_ms, ..self }
    }

    /// The expiries of packed fields, in the order of the fields.
    fn packed_expiries(form: Form, content: &[u8]) -> impl Iterator<Item = i64> {
        Fields(if form.is_expiring_hash() { content } else { &[] })
            .filter_map(|field| field.expires_at_ms)
    }

    /// The earliest expiry of a field, even of a hidden one.
    #[must_use]
    pub fn first_expiry_ms(self) -> Option<i64> {
        match self.layout {
            Layout::Packed(form, content) => Hash::packed_expiries(form, content).min(),
            Layout::Large(table) => table.expiries().next().map(|(at_ms, _)| at_ms),
        }
    }

    /// The fields that [`remove_expired`] would remove.
    pub(crate) fn expired_names(self, now_ms: i64, count_max: usize) -> Vec<Vec<u8>> {
        match self.layout {
            Layout::Packed(..) => {
                let due = self
                    .fields()
                    .filter(|field| field.expires_at_ms.is_some_and(|at_ms| now_ms > at_ms));
                due.take(count_max).map(|field| field.name.to_vec()).collect()
            }
            Layout::Large(table) => {
                let due = table.expiries().take_while(|(at_ms, _)| now_ms > *at_ms);
                due.take(count_max).map(|(_, name)| name.to_vec()).collect()
            }
        }
    }

    /// The number of hidden fields.
    pub(crate) fn expired(self) -> usize {
        let is_due = |at_ms: &i64| self.now_ms > *at_ms;
        match self.layout {
            Layout::Packed(form, content) => {
                Hash::packed_expiries(form, content).filter(is_due).count()
            }
            Layout::Large(table) => {
                table.expiries().map(|(at_ms, _)| at_ms).take_while(is_due).count()
            }
        }
    }

    #[must_use]
    pub fn len(self) -> usize {
        match self.layout {
            Layout::Packed(_, content) => {
                Fields(content).filter(|field| !field.is_expired(self.now_ms)).count()
            }
            Layout::Large(table) => table.len() - self.expired(),
        }
    }

    /// Whether it has no field that is visible. Then its key does not exist. This is cheap.
    #[must_use]
    pub fn is_empty(self) -> bool {
        match self.layout {
            Layout::Packed(_, content) => {
                Fields(content).all(|field| field.is_expired(self.now_ms))
            }
            Layout::Large(table) => {
                let mut expiries = table.expiries();
                expiries.len() == table.len()
                    && expiries.next_back().is_none_or(|(at_ms, _)| self.now_ms > at_ms)
            }
        }
    }

    pub(super) fn memory_bytes(self) -> usize {
        match self.layout {
            Layout::Packed(_, content) => content.len(),
            Layout::Large(table) => table.memory_bytes(),
        }
    }

    /// The field with this name.
    #[must_use]
    pub fn field(self, name: &[u8]) -> Option<Field<'a>> {
        let field = match self.layout {
            Layout::Packed(_, content) => {
                Fields(content).find(|field| is_same(&field.name, name)).map(expanded)
            }
            Layout::Large(table) => table.get(name),
        };
        field.filter(|field| !field.is_expired(self.now_ms))
    }

    /// The value of a field.
    #[must_use]
    pub fn get(self, name: &[u8]) -> Option<Element<'a>> {
        self.field(name).map(|field| field.value)
    }

    /// All fields; in arbitrary order, unless the hash is small.
    pub fn fields(self) -> impl Iterator<Item = Field<'a>> + use<'a> {
        let all = match self.layout {
            Layout::Packed(_, content) => Walk::Packed(Fields(content).map(expanded)),
            Layout::Large(table) => Walk::Large(table.iter()),
        };
        all.filter(move |field| !field.is_expired(self.now_ms))
    }

    /// The names and values of [`Hash::fields`].
    pub fn iter(self) -> impl Iterator<Item = (Element<'a>, Element<'a>)> + use<'a> {
        self.fields().map(|field| (field.name, field.value))
    }

    /// The fields at these positions, which are below [`Hash::len`].
    pub(crate) fn pick(self, positions: Vec<usize>) -> impl Iterator<Item = Field<'a>> + use<'a> {
        let table = match self.layout {
            Layout::Large(table) if self.expired() == 0 => Some(table),
            _ => None,
        };
        let listed: Vec<_> = if table.is_none() { self.fields().collect() } else { Vec::new() };
        positions.into_iter().map(move |at| table.map_or_else(|| listed[at], |table| table.at(at)))
    }

    /// Calls `each` for `count` fields from `cursor` on, or for all if there are few. Returns the
    /// next cursor, 0 at the end.
    pub fn walk(self, cursor: u64, count: usize, mut each: impl FnMut(Field<'a>)) -> u64 {
        let Layout::Large(table) = self.layout else {
            self.fields().for_each(each);
            return 0;
        };
        table.walk(cursor, count, |field| {
            if !field.is_expired(self.now_ms) {
                each(field);
            }
        })
    }

    pub(super) fn encoding(self) -> &'static str {
        match self.layout {
            Layout::Packed(Form::Hash, _) => "listpack",
            Layout::Packed(Form::ExpiringHash, _) => "listpackex",
            _ => "hashtable",
        }
    }
}

fn table<'a>(editor: &'a mut Editor<'_>) -> (&'a mut Table, &'a mut dyn Recorder) {
    let (Large::Hash(table), recorder) = editor.large() else {
        unreachable!("the value is a hash")
    };
    (table, recorder)
}

/// Adds or replaces a field. Returns whether it is new.
pub(crate) fn put(editor: &mut Editor<'_>, name: &[u8], value: &[u8], expiry: Expiry) -> bool {
    if let Some((form, content)) = editor.packed() {
        let found = locate(content, |field| is_same(&field.name, name));
        let longest = name.len().max(value.len());
        let is_loose = form.is_loose_hash() || longest > ORDERED_LEN_MAX_BYTES;
        let count = match found {
            Ok(_) if is_loose && !form.is_loose_hash() => Fields(content).count(),
            Ok(_) => 0,
            Err(count) => count + 1,
        };
        if count <= if is_loose { LOOSE_MAX } else { ORDERED_MAX }
            && longest <= PACKED_LEN_MAX_BYTES
        {
            let is_new = found.is_err();
            let end = content.len();
            let (range, old_ms) =
                found.map_or((end..end, None), |(range, old)| (range, old.expires_at_ms));
            let at_ms = expiry.after(old_ms);
            let form = Form::of_hash(is_loose, form.is_expiring_hash() || at_ms.is_some());
            compact(value, |stored| {
                Field::new(name, stored, at_ms).encode(|parts| editor.splice(form, range, parts));
            });
            return is_new;
        }
        editor.spread(|old, recorder| {
            let Value::Hash(hash) = old else { unreachable!("the value is a hash") };
            let mut table = Table::new(recorder.new_incarnation(), recorder.hash_seed());
            hash.fields().for_each(|field| {
                drop(table.put(&field.name, &field.value, Expiry::of(field.expires_at_ms)));
            });
            Large::Hash(Box::new(table))
        });
    }
    let (table, recorder) = table(editor);
    let before = table.put(name, value, expiry);
    let is_new = before.was_absent();
    recorder.record(Before::Table(before));
    is_new
}

/// Removes a field. Returns whether it existed.
pub(crate) fn remove(editor: &mut Editor<'_>, name: &[u8]) -> bool {
    let Some((form, content)) = editor.packed() else {
        let (table, recorder) = table(editor);
        return table.remove(name).map(|before| recorder.record(Before::Table(before))).is_some();
    };
    let Ok((range, _)) = locate(content, |field| is_same(&field.name, name)) else { return false };
    editor.splice(form, range, &[]);
    true
}

/// Sets or removes the expiry of a field. Returns whether it exists, and had another one.
pub(crate) fn set_expiry(editor: &mut Editor<'_>, name: &[u8], at_ms: Option<i64>) -> bool {
    let Some((_, content)) = editor.packed() else {
        let (table, recorder) = table(editor);
        return table
            .set_expiry(name, at_ms)
            .map(|before| recorder.record(Before::Table(before)))
            .is_some();
    };
    let old =
        Fields(content).find(|field| is_same(&field.name, name) && field.expires_at_ms != at_ms);
    old.map(|old| expand(&old.value).to_vec())
        .map(|value| put(editor, name, &value, Expiry::of(at_ms)))
        .is_some()
}

/// Removes up to `count_max` fields that have expired at `now_ms`. Every replica removes the same
/// ones. Returns their number.
pub(crate) fn remove_expired(editor: &mut Editor<'_>, now_ms: i64, count_max: usize) -> usize {
    let mut remove_one = || {
        let Some((form, content)) = editor.packed() else {
            let (table, recorder) = table(editor);
            let name = table.expiries().next().filter(|(at_ms, _)| now_ms > *at_ms)?.1.to_vec();
            return table.remove(&name).map(|before| recorder.record(Before::Table(before)));
        };
        let (range, _) = locate(content, |field| field.is_expired(now_ms)).ok()?;
        editor.splice(form, range, &[]);
        Some(())
    };
    (0..count_max).map_while(|_| remove_one()).count()
}
