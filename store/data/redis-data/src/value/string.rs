//! Strings. A short one is packed with its key, and a long one can be shared with replies.

use super::packed::{Element, PACKED_LEN_MAX_BYTES, allocated_bytes};
use super::parts::{Parts, PutRow};
use super::string_rows::{SEGMENT_BYTES, SEGMENTED_MIN_BYTES, StringRows};
use super::{Body, Editor, Form, Large, digest};
use crate::VALUE_LEN_MAX_BYTES;
use crate::collections::incarnation::Incarnation;
use bytes::{Bytes, BytesMut};
use quorate_resp::parse_integer;
use quorate_types::codec::DecodeError;

/// The longest string that Redis stores together with its header.
const EMBEDDED_LEN_MAX_BYTES: usize = 44;

/// The digest is computed in blocks of this size.
const BLOCK_LEN_BYTES: usize = 4096;

/// Which encodings `OBJECT ENCODING` may report for a string. As in Redis, this depends on how it
/// was written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StringEncoding {
    /// `int`, `embstr` or `raw`, depending on the content, as after `SET`.
    Auto,
    /// Never `int`, as after `INCRBYFLOAT`.
    Text,
    /// Always `raw`, as after `APPEND` or `SETRANGE`.
    Raw,
}

impl StringEncoding {
    pub(super) fn form(self) -> Form {
        match self {
            StringEncoding::Auto => Form::AutoString,
            StringEncoding::Text => Form::TextString,
            StringEncoding::Raw => Form::RawString,
        }
    }

    /// `None` for the form of another type.
    #[inline]
    pub(super) fn of(form: Form) -> Option<StringEncoding> {
        match form {
            Form::AutoString => Some(StringEncoding::Auto),
            Form::TextString => Some(StringEncoding::Text),
            Form::RawString => Some(StringEncoding::Raw),
            _ => None,
        }
    }
}

/// A string and its encoding.
#[derive(Clone, Copy, Debug)]
pub struct StringValue<'a> {
    element: Element<'a>,
    encoding: StringEncoding,
}

impl<'a> StringValue<'a> {
    #[inline]
    pub(super) fn packed(form: Form, content: &'a [u8]) -> StringValue<'a> {
        let encoding = StringEncoding::of(form).expect("the form of a string");
        StringValue { element: Element::Packed(content), encoding }
    }

    /// The content.
    #[must_use]
    pub fn bytes(self) -> &'a [u8] {
        self.element.as_slice()
    }

    /// As [`Element::to_bytes`].
    #[must_use]
    pub fn to_bytes(self) -> Bytes {
        self.element.to_bytes()
    }

    pub(crate) fn element(self) -> Element<'a> {
        self.element
    }

    pub(super) fn memory_bytes(self) -> usize {
        match self.element {
            Element::Packed(_) | Element::Number(_) => self.element.len(),
            Element::Shared(bytes) => allocated_bytes(bytes.len()),
        }
    }

    pub(crate) fn string_encoding(self) -> StringEncoding {
        self.encoding
    }

    pub(crate) fn encoding(self) -> &'static str {
        match self.encoding {
            StringEncoding::Auto if parse_integer(self.bytes()).is_some() => "int",
            StringEncoding::Auto | StringEncoding::Text
                if self.bytes().len() <= EMBEDDED_LEN_MAX_BYTES =>
            {
                "embstr"
            }
            _ => "raw",
        }
    }
}

/// A key with a copy of this string.
pub(crate) fn body(
    name: &[u8],
    expires_at_ms: Option<i64>,
    bytes: &[u8],
    encoding: StringEncoding,
) -> Body {
    if bytes.len() <= PACKED_LEN_MAX_BYTES {
        return Body::packed(name, expires_at_ms, encoding.form(), bytes);
    }
    Body::large(name, expires_at_ms, Large::String(LongString::new(bytes, encoding)))
}

/// Writes `bytes` at `offset`. Zeros fill a gap.
pub(crate) fn overwrite(editor: &mut Editor<'_>, offset: usize, bytes: &[u8]) {
    if let Some((_, content)) = editor.packed() {
        let len = content.len();
        let end = offset + bytes.len();
        if end <= PACKED_LEN_MAX_BYTES {
            let gap = &[0; PACKED_LEN_MAX_BYTES][..offset.saturating_sub(len)];
            return editor.splice(Form::RawString, offset.min(len)..end.min(len), &[gap, bytes]);
        }
        let text = LongString::new(content, StringEncoding::Raw);
        editor.spread(|_, _| Large::String(text));
    }
    let (Large::String(text), recorder) = editor.large() else {
        unreachable!("the value is a string")
    };
    if recorder.is_recorded() {
        recorder.record(super::Before::String(Box::new(text.before(offset, bytes.len()))));
    }
    text.overwrite(offset, bytes);
    text.divide_if_long(|| recorder.new_incarnation());
}

/// A string that is not packed.
#[derive(Clone, Debug)]
pub(crate) struct LongString {
    bytes: Bytes,
    encoding: StringEncoding,
    /// The sum over all blocks, so that a change only recomputes the blocks that it touches.
    digest: u64,
    /// `None`: it is in the row of its key.
    rows: Option<Box<StringRows>>,
}

/// The digest of a text's blocks from number `first` on, up to the one with the byte before `end`.
fn count_digest(bytes: &[u8], first: usize, end: usize) -> u64 {
    let end = end.min(bytes.len());
    let blocks = bytes.get(first * BLOCK_LEN_BYTES..).unwrap_or_default().chunks(BLOCK_LEN_BYTES);
    let last = end.div_ceil(BLOCK_LEN_BYTES);
    let all = (first..last).zip(blocks).map(|(number, block)| digest::under(number as u64, block));
    all.fold(0, u64::wrapping_add)
}

/// The data that a change of a [`LongString`] replaced.
#[derive(Clone, Debug)]
pub(crate) struct Before {
    offset: usize,
    replaced: Bytes,
    /// The length of the whole text.
    len: usize,
    encoding: StringEncoding,
}

impl LongString {
    fn new(bytes: &[u8], encoding: StringEncoding) -> LongString {
        LongString {
            bytes: Bytes::copy_from_slice(bytes),
            encoding,
            digest: count_digest(bytes, 0, usize::MAX),
            rows: None,
        }
    }

    /// Zeros, until its segments are loaded. Each one that is loaded counts as changed.
    pub(super) fn unloaded(
        incarnation: Incarnation,
        len: usize,
        encoding: StringEncoding,
    ) -> LongString {
        let mut rows = StringRows::new(incarnation, len);
        rows.settle(0, false);
        LongString { bytes: vec![0; len].into(), encoding, digest: 0, rows: Some(Box::new(rows)) }
    }

    /// Gives a long string a row for each segment, unless it has them.
    pub(crate) fn divide_if_long(&mut self, incarnation: impl FnOnce() -> Incarnation) {
        if self.rows.is_none() && self.bytes.len() >= SEGMENTED_MIN_BYTES {
            self.rows = Some(Box::new(StringRows::new(incarnation(), self.bytes.len())));
        }
    }

    pub(super) fn has_parts(&self) -> bool {
        self.rows.is_some()
    }

    pub(super) fn copied_len_bytes(&self) -> usize {
        self.rows.as_ref().map_or(self.bytes.len(), |rows| rows.unwritten_len_bytes())
    }

    /// As [`Body::reallocate`].
    pub(super) fn reallocate(&mut self) {
        if !self.has_parts() {
            self.bytes = Bytes::copy_from_slice(&self.bytes);
        }
    }

    pub(super) fn view(&self) -> StringValue<'_> {
        StringValue { element: Element::Shared(&self.bytes), encoding: self.encoding }
    }

    /// The digest, computed from the whole content.
    pub(super) fn count_digest(&self) -> u64 {
        count_digest(&self.bytes, 0, usize::MAX)
    }

    /// The data that writing `len` bytes at `offset` will replace.
    fn before(&self, offset: usize, len: usize) -> Before {
        let start = offset.min(self.bytes.len());
        let end = (offset + len).min(self.bytes.len());
        let replaced = Bytes::copy_from_slice(&self.bytes[start..end]);
        Before { offset: start, replaced, len: self.bytes.len(), encoding: self.encoding }
    }

    /// Undoes the last change.
    pub(crate) fn restore(&mut self, before: Before) {
        let Before { offset, replaced, len, encoding } = before;
        self.overwrite(offset, &replaced);
        if len < self.bytes.len() {
            // A copy frees the rest, which no quota counts.
            self.change(len, usize::MAX, |bytes| {
                if len < bytes.len() / 2 {
                    *bytes = Bytes::copy_from_slice(&bytes[..len]);
                } else {
                    bytes.truncate(len);
                }
            });
        }
        // Its incarnation is undone, too.
        self.rows.take_if(|_| len < SEGMENTED_MIN_BYTES);
        self.encoding = encoding;
    }

    /// Changes the bytes from `start` to `end` with `work`. If this includes the last byte, the
    /// length can change.
    fn change(&mut self, start: usize, end: usize, work: impl FnOnce(&mut Bytes)) {
        let first = start / BLOCK_LEN_BYTES;
        self.digest = self.digest.wrapping_sub(count_digest(&self.bytes, first, end));
        work(&mut self.bytes);
        if let Some(rows) = &mut self.rows {
            rows.on_changed(start..end, self.bytes.len());
        }
        self.digest = self.digest.wrapping_add(count_digest(&self.bytes, first, end));
    }

    /// The digest of the content.
    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    /// Writes `bytes` at `offset`. Zeros fill a gap. Copies the content only if it is shared.
    fn overwrite(&mut self, offset: usize, bytes: &[u8]) {
        let end = offset + bytes.len();
        assert!(
            end <= VALUE_LEN_MAX_BYTES,
            "a string's length was checked when the change was made"
        );
        let len = self.bytes.len();
        let changed = if end > len { usize::MAX } else { end };
        self.change(offset.min(len), changed, |content| {
            let old = std::mem::take(content);
            let mut edited =
                old.try_into_mut().unwrap_or_else(|shared| BytesMut::from(&shared[..]));
            if len < end {
                edited.resize(end, 0);
            }
            edited[offset..end].copy_from_slice(bytes);
            *content = edited.freeze();
        });
        self.encoding = StringEncoding::Raw;
    }
}

const HAS_PARTS: &str = "only a divided string lends its parts";

/// The bytes of a segment in a string of this length. Empty beyond its end.
fn segment_range(segment: usize, len: usize) -> std::ops::Range<usize> {
    (segment * SEGMENT_BYTES).min(len)..((segment + 1) * SEGMENT_BYTES).min(len)
}

fn segment_named(name: &[u8]) -> Option<usize> {
    Some(u16::from_be_bytes(name.try_into().ok()?).into())
}

impl Parts for LongString {
    fn incarnation(&self) -> Incarnation {
        self.rows.as_ref().expect(HAS_PARTS).incarnation
    }

    fn renew(&mut self, incarnation: Incarnation) {
        self.rows = Some(Box::new(StringRows::new(incarnation, self.bytes.len())));
    }

    fn left(&self) -> usize {
        self.rows.as_ref().expect(HAS_PARTS).left()
    }

    fn carry(&mut self, generation: u64, capacity: &mut usize) {
        self.rows.as_mut().expect(HAS_PARTS).carry(generation, capacity);
    }

    fn save(&mut self, generation: u64, row: &mut PutRow<'_>) {
        self.rows.as_mut().expect(HAS_PARTS).save(generation, |segment| {
            let name =
                u16::try_from(segment).expect("a string is shorter than 1 GiB").to_be_bytes();
            row(&name, Some(&self.bytes[segment_range(segment, self.bytes.len())]));
        });
    }

    fn has(&self, name: &[u8]) -> bool {
        segment_named(name)
            .is_some_and(|segment| self.rows.as_ref().expect(HAS_PARTS).is_changed(segment))
    }

    fn load(&mut self, rows: &[(&Bytes, &Bytes)]) -> Result<(), DecodeError> {
        let invalid = DecodeError::Invalid { field: "segment" };
        for (name, row) in rows {
            let range = segment_range(segment_named(name).ok_or(invalid)?, self.bytes.len());
            if range.is_empty() || self.has(name) {
                continue;
            } else if row.len() != range.len() {
                return Err(invalid);
            }
            let mut content = BytesMut::from(std::mem::take(&mut self.bytes));
            content[range.clone()].copy_from_slice(row);
            self.bytes = content.freeze();
            self.rows.as_mut().expect(HAS_PARTS).on_changed(range, self.bytes.len());
        }
        Ok(())
    }

    fn end_load(&mut self, generation: u64, are_old: bool) -> Result<(), DecodeError> {
        if !self.rows.as_mut().expect(HAS_PARTS).settle(generation, are_old) {
            return Err(DecodeError::Truncated);
        }
        self.digest = self.count_digest();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{LongString, StringEncoding};

    #[test]
    fn encodings() {
        let check = |bytes: &[u8], encoding, expect| {
            assert_eq!(super::body(b"k", None, bytes, encoding).value().encoding(), expect);
        };
        check(b"12", StringEncoding::Auto, "int");
        check(b"012", StringEncoding::Auto, "embstr");
        check(b"12", StringEncoding::Text, "embstr");
        check(&[b'a'; 44], StringEncoding::Auto, "embstr");
        check(&[b'a'; 45], StringEncoding::Auto, "raw");
        check(b"1", StringEncoding::Raw, "raw");
    }

    #[test]
    fn the_digest_follows_every_change() {
        let mut text = LongString::new(b"abc", StringEncoding::Auto);
        let mut steps = Vec::new();
        for (offset, len) in
            [(1, 1), (3, 4092), (4095, 2), (20_000, 0), (12_288, 5000), (0, 1), (30_000, 9000)]
        {
            let bytes = vec![b'x'; len];
            steps.push((text.digest(), text.before(offset, len)));
            text.overwrite(offset, &bytes);
            assert_eq!(text.digest(), text.count_digest(), "{offset}, {len}");
        }
        for (digest, before) in steps.into_iter().rev() {
            text.restore(before);
            assert_eq!(text.digest(), digest);
        }
        assert_eq!(text.bytes, "abc");
    }

    #[test]
    fn overwriting_leaves_what_readers_hold() {
        let mut text = LongString::new(b"abc", StringEncoding::Auto);
        let held = text.view().to_bytes();
        text.overwrite(5, b"x");
        text.overwrite(1, b"B");
        assert_eq!((&held[..], &text.bytes[..]), (&b"abc"[..], &b"aBc\0\0x"[..]));
    }
}
