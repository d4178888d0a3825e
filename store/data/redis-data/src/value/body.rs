//! The memory of one key: its name, its expiry and its value.
//!
//! **Problem.** Most values are small, and an allocation with its pointer needs more memory than
//! such a value.
//! **Idea.** One allocation holds everything about a small value. Every change of it replaces a
//! range of its bytes, so one kind of step undoes them all. Its content is also its row, and the
//! input of its digest. A value that outgrows these limits becomes [`Large`] for good.
//!
//! ```text
//! packed   form, +128 with an expiry | [expiry i64] | length of the name (varint) | name | content
//! ```
//!
//! **Invariant:** form and content follow from the effects alone, so they are the same on every
//! replica.

use super::chunks::Chunks;
use super::packed::{Entries, Varint, allocated_bytes, splice};
use super::sorted_set::Ranked;
use super::string::LongString;
use super::table::Table;
use super::{Parts, Stream, Value, digest, list, sorted_set, stream, string, table};
use crate::collections::hash_seed::HashSeed;
use crate::collections::incarnation::Incarnation;
use std::ops::Range;

/// The bit of the first byte that says that an expiry follows.
const EXPIRES: u8 = 0x80;
const CACHE_LINE_BYTES: usize = 64;

/// The type and the layout of packed content. A *loose* collection is one that Redis would store as
/// a hash table.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Form {
    AutoString = 1,
    TextString = 2,
    RawString = 3,
    Hash = 10,
    LooseHash = 11,
    /// A hash with a field that has, or had, an expiry.
    ExpiringHash = 13,
    LooseExpiringHash = 14,
    Integers = 20,
    Set = 21,
    LooseSet = 23,
    List = 30,
    SortedSet = 40,
}

impl Form {
    #[inline]
    pub(crate) fn of(number: u8) -> Option<Form> {
        Some(match number {
            1 => Form::AutoString,
            2 => Form::TextString,
            3 => Form::RawString,
            10 => Form::Hash,
            11 => Form::LooseHash,
            13 => Form::ExpiringHash,
            14 => Form::LooseExpiringHash,
            20 => Form::Integers,
            21 => Form::Set,
            23 => Form::LooseSet,
            30 => Form::List,
            40 => Form::SortedSet,
            _ => return None,
        })
    }
}

/// A value with allocations of its own.
#[derive(Clone, Debug)]
pub(crate) enum Large {
    String(LongString),
    Hash(Box<Table>),
    Set(Box<Table>),
    List(Box<Chunks>),
    SortedSet(Box<Ranked>),
    Stream(Box<Stream>),
}

/// A key with its value and its expiry.
#[derive(Clone, Debug)]
pub(crate) struct Body(Layout);

#[derive(Clone, Debug)]
enum Layout {
    Packed(Box<[u8]>),
    Large(Box<LargeBody>),
}

#[derive(Clone, Debug)]
struct LargeBody {
    name: Box<[u8]>,
    expires_at_ms: Option<i64>,
    value: Large,
}

/// How a value is stored.
#[derive(Clone, Copy)]
pub(crate) enum Content<'a> {
    Packed(Form, &'a [u8]),
    Large(&'a Large),
}

/// The name, the expiry and the value in a [`Body`].
#[derive(Clone, Copy)]
pub(crate) struct Opened<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) expires_at_ms: Option<i64>,
    pub(crate) content: Content<'a>,
}

impl Body {
    pub(crate) fn packed(
        name: &[u8],
        expires_at_ms: Option<i64>,
        form: Form,
        content: &[u8],
    ) -> Body {
        let expiry = expires_at_ms.map(i64::to_le_bytes);
        let name_len = Varint::len_of(name);
        let head_len_bytes = 1 + expiry.map_or(0, |bytes| bytes.len()) + name_len.len();

        let mut bytes = Vec::with_capacity(head_len_bytes + name.len() + content.len());
        bytes.push(form as u8 | if expiry.is_some() { EXPIRES } else { 0 });
        if let Some(expiry) = expiry {
            bytes.extend_from_slice(&expiry);
        }
        bytes.extend_from_slice(&name_len);
        bytes.extend_from_slice(name);
        bytes.extend_from_slice(content);
        Body(Layout::Packed(bytes.into()))
    }

    pub(crate) fn large(name: &[u8], expires_at_ms: Option<i64>, value: Large) -> Body {
        Body(Layout::Large(Box::new(LargeBody { name: name.into(), expires_at_ms, value })))
    }

    #[inline]
    pub(crate) fn open(&self) -> Opened<'_> {
        let bytes = match &self.0 {
            Layout::Packed(bytes) => bytes,
            Layout::Large(large) => {
                let LargeBody { name, expires_at_ms, value } = &**large;
                return Opened {
                    name,
                    expires_at_ms: *expires_at_ms,
                    content: Content::Large(value),
                };
            }
        };
        let first = bytes[0];
        let rest = &bytes[1..];
        let (expires_at_ms, rest) = match rest.split_first_chunk().filter(|_| first & EXPIRES != 0)
        {
            Some((at_ms, rest)) => (Some(i64::from_le_bytes(*at_ms)), rest),
            None => (None, rest),
        };
        let mut entries = Entries(rest);
        let name = entries.next().expect("a body has a name");
        let form = Form::of(first & !EXPIRES).expect("a body has a form");
        Opened { name, expires_at_ms, content: Content::Packed(form, entries.0) }
    }

    #[inline]
    pub(crate) fn name(&self) -> &[u8] {
        self.open().name
    }

    #[inline]
    pub(crate) fn value(&self) -> Value<'_> {
        self.open().content.value()
    }

    /// The same value and expiry under another name.
    pub(crate) fn renamed(mut self, name: &[u8]) -> Body {
        if let Opened { expires_at_ms, content: Content::Packed(form, content), .. } = self.open() {
            return Body::packed(name, expires_at_ms, form, content);
        }
        if let Layout::Large(large) = &mut self.0 {
            large.name = name.into();
        }
        self
    }

    /// Sets or removes the expiry. Returns the old one.
    pub(crate) fn set_expiry(&mut self, at_ms: Option<i64>) -> Option<i64> {
        let old_ms = self.open().expires_at_ms;
        match &mut self.0 {
            Layout::Large(large) => large.expires_at_ms = at_ms,
            Layout::Packed(bytes) => {
                let form = bytes[0] & !EXPIRES;
                let old = 0..1 + old_ms.map_or(0, |_| size_of::<i64>());
                match at_ms {
                    Some(at_ms) => splice(bytes, old, &[&[form | EXPIRES], &at_ms.to_le_bytes()]),
                    None => splice(bytes, old, &[&[form]]),
                }
            }
        }
        old_ms
    }

    /// The memory that it has allocated. This is cheap.
    pub(crate) fn memory_bytes(&self) -> usize {
        match &self.0 {
            Layout::Packed(bytes) => allocated_bytes(bytes.len()),
            Layout::Large(large) => {
                let own_bytes =
                    allocated_bytes(size_of::<LargeBody>()) + allocated_bytes(large.name.len());
                own_bytes + self.value().memory_bytes()
            }
        }
    }

    /// Reads its first bytes, to get them into the cache.
    #[inline]
    pub(crate) fn touch(&self) -> u8 {
        match &self.0 {
            Layout::Packed(bytes) => bytes[0] ^ bytes[bytes.len().min(CACHE_LINE_BYTES) - 1],
            Layout::Large(large) => large.name.len() as u8,
        }
    }

    /// Takes another value, and returns the old one. If it can, it keeps its allocation. Then the
    /// one that is freed is still in the cache when it is used again, and keys do not scatter.
    pub(crate) fn replace(&mut self, mut other: Body) -> Body {
        match (&mut self.0, &mut other.0) {
            (Layout::Packed(own), Layout::Packed(new)) if own.len() == new.len() => {
                own.swap_with_slice(new);
            }
            _ => std::mem::swap(self, &mut other),
        }
        other
    }

    /// Moves it to new memory, without its parts. After deletes, few values are left in each page
    /// of the allocator, and only values of the same size could use the rest.
    pub(crate) fn reallocate(&mut self) {
        if let Some(Large::String(text)) = self.large_mut() {
            text.reallocate();
        }
        if self.open().content.parts().is_none() {
            *self = self.clone();
        }
    }

    pub(crate) fn is_large(&self) -> bool {
        matches!(self.0, Layout::Large(_))
    }

    pub(crate) fn large_mut(&mut self) -> Option<&mut Large> {
        if let Layout::Large(large) = &mut self.0 { Some(&mut large.value) } else { None }
    }

    /// The parts of the value, if they have their own rows.
    pub(crate) fn parts_mut(&mut self) -> Option<&mut dyn Parts> {
        Some(match self.large_mut()? {
            Large::String(text) => text.has_parts().then_some(text)?,
            Large::Hash(table) | Large::Set(table) => &mut **table,
            Large::List(chunks) => &mut **chunks,
            Large::SortedSet(ranked) => &mut **ranked,
            Large::Stream(stream) => &mut **stream,
        })
    }

    /// Sets the form, and replaces a range of the content, which must be packed.
    fn splice(&mut self, form: Form, range: Range<usize>, parts: &[&[u8]]) {
        let Content::Packed(_, content) = self.open().content else {
            unreachable!("the value is packed")
        };
        let content_len = content.len();
        let Layout::Packed(bytes) = &mut self.0 else { unreachable!("the value is packed") };
        let start = bytes.len() - content_len;
        bytes[0] = bytes[0] & EXPIRES | form as u8;
        splice(bytes, start + range.start..start + range.end, parts);
    }

    /// Undoes the last change.
    pub(crate) fn restore(&mut self, before: Before) {
        match (before, self.large_mut()) {
            (Before::Bytes { form, range, replaced }, None) => {
                self.splice(form, range.start as usize..range.end as usize, &[&replaced]);
            }
            (Before::Packed(body), Some(_)) => *self = body,
            (Before::String(before), Some(Large::String(text))) => text.restore(*before),
            (Before::Table(before), Some(Large::Hash(table) | Large::Set(table))) => {
                table.restore(before);
            }
            (Before::List(before), Some(Large::List(chunks))) => list::restore(chunks, before),
            (Before::SortedSet(before), Some(Large::SortedSet(ranked))) => ranked.restore(before),
            (Before::Stream(before), Some(Large::Stream(stream))) => stream.restore(*before),
            (before, _) => unreachable!("{before:?} was no {}", self.value().kind()),
        }
    }
}

impl<'a> Content<'a> {
    /// The parts of the value, if they have their own rows.
    pub(crate) fn parts(self) -> Option<&'a dyn Parts> {
        let Content::Large(large) = self else { return None };
        Some(match large {
            Large::String(text) => text.has_parts().then_some(text)?,
            Large::Hash(table) | Large::Set(table) => &**table,
            Large::List(chunks) => &**chunks,
            Large::SortedSet(ranked) => &**ranked,
            Large::Stream(stream) => &**stream,
        })
    }

    /// The digest of the value. A large one updates it with each change.
    pub(crate) fn digest(self) -> u64 {
        match self {
            Content::Packed(_, content) => digest::of(content),
            Content::Large(Large::String(text)) => text.digest(),
            Content::Large(Large::Hash(table) | Large::Set(table)) => table.digest(),
            Content::Large(Large::List(chunks)) => chunks.sequence().digest(),
            Content::Large(Large::SortedSet(ranked)) => ranked.digest(),
            Content::Large(Large::Stream(stream)) => stream.digest(),
        }
    }

    /// The digest, computed from the whole value.
    pub(crate) fn count_digest(self) -> u64 {
        match self {
            Content::Packed(form, content) => {
                assert!(form.accepts(content), "{content:?} is of the form {form:?}");
                digest::of(content)
            }
            Content::Large(Large::String(text)) => text.count_digest(),
            Content::Large(Large::Hash(table) | Large::Set(table)) => table.count_digest(),
            Content::Large(Large::List(chunks)) => chunks.count_sequence().digest(),
            Content::Large(Large::SortedSet(ranked)) => ranked.count_digest(),
            Content::Large(Large::Stream(stream)) => stream.count_digest(),
        }
    }
}

/// The data that a change of a part replaced.
#[derive(Clone, Debug)]
pub(crate) enum Before {
    /// Packed content had this form, and other bytes in the place of this range.
    Bytes {
        form: Form,
        range: Range<u32>,
        replaced: Box<[u8]>,
    },
    /// The value was packed.
    Packed(Body),
    String(Box<string::Before>),
    Table(table::Before),
    List(list::Before),
    SortedSet(sorted_set::Before),
    Stream(Box<stream::Before>),
}

/// Keeps what changes replace, as long as they may have to be undone.
pub(crate) trait Recorder {
    fn is_recorded(&self) -> bool;

    fn record(&mut self, before: Before);

    /// The identity of a collection that gets rows for its parts.
    fn new_incarnation(&mut self) -> Incarnation;

    fn hash_seed(&self) -> HashSeed;
}

/// Changes a value, and records each step.
pub(crate) struct Editor<'a> {
    body: &'a mut Body,
    pub(crate) recorder: &'a mut dyn Recorder,
}

impl<'a> Editor<'a> {
    pub(crate) fn new(body: &'a mut Body, recorder: &'a mut dyn Recorder) -> Editor<'a> {
        Editor { body, recorder }
    }

    pub(crate) fn value(&self) -> Value<'_> {
        self.body.value()
    }

    /// The form and the content, unless the value is large.
    pub(super) fn packed(&self) -> Option<(Form, &[u8])> {
        if let Content::Packed(form, content) = self.body.open().content {
            Some((form, content))
        } else {
            None
        }
    }

    /// The value, which must be large. The caller records its changes.
    pub(crate) fn large(&mut self) -> (&mut Large, &mut dyn Recorder) {
        (self.body.large_mut().expect("the value is large"), self.recorder)
    }

    /// Sets the form, and replaces a range of packed content with the concatenation of `parts`.
    pub(super) fn splice(&mut self, form: Form, range: Range<usize>, parts: &[&[u8]]) {
        if self.recorder.is_recorded() {
            let (form, content) = self.packed().expect("the value is packed");
            let end = range.start + parts.iter().map(|part| part.len()).sum::<usize>();
            let replaced = content[range.clone()].into();
            self.recorder.record(Before::Bytes {
                form,
                range: range.start as u32..end as u32,
                replaced,
            });
        }
        self.body.splice(form, range, parts);
    }

    /// Replaces a packed value with the large one that `convert` makes of it.
    pub(super) fn spread(&mut self, convert: impl FnOnce(Value<'_>, &mut dyn Recorder) -> Large) {
        let Opened { name, expires_at_ms, content } = self.body.open();
        let large = Body::large(name, expires_at_ms, convert(content.value(), self.recorder));
        self.recorder.record(Before::Packed(std::mem::replace(self.body, large)));
    }
}
