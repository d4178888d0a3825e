//! The encoding of a value in its key's row. The module `rows` describes the format.

use super::chunks::Chunks;
use super::parts::Parts;
use super::sorted_set::Ranked;
use super::string_rows::SEGMENTED_MIN_BYTES;
use super::table::Table;
use super::{Body, Content, Form, Large, Stream, hash, list, set, sorted_set, string};
use crate::collections::hash_seed::HashSeed;
use crate::collections::incarnation::Incarnation;
use quorate_types::codec::{DecodeError, Reader, Write};

/// More than a log entry can carry. A prepared transaction is a string, too.
const STRING_LEN_MAX_BYTES: usize = 64 << 20;

const STRING_IN_PARTS: u8 = 4;
const HASH_IN_PARTS: u8 = 12;
const SET_IN_PARTS: u8 = 22;
const LIST_IN_PARTS: u8 = 31;
const SORTED_SET_IN_PARTS: u8 = 41;
const STREAM_IN_PARTS: u8 = 50;

impl Content<'_> {
    /// The first byte of the row, or the form of a string in parts.
    pub(crate) fn row_kind(self) -> u8 {
        match self {
            Content::Packed(form, _) => form as u8,
            Content::Large(Large::String(text)) => text.view().string_encoding().form() as u8,
            Content::Large(Large::Hash(_)) => HASH_IN_PARTS,
            Content::Large(Large::Set(_)) => SET_IN_PARTS,
            Content::Large(Large::List(_)) => LIST_IN_PARTS,
            Content::Large(Large::SortedSet(_)) => SORTED_SET_IN_PARTS,
            Content::Large(Large::Stream(_)) => STREAM_IN_PARTS,
        }
    }

    /// Appends the value. For a value in parts, only their location.
    pub(crate) fn put_row(self, out: &mut Vec<u8>) {
        if let Content::Large(Large::String(text)) = self
            && text.has_parts()
        {
            out.put_u8(STRING_IN_PARTS);
            out.put_varint(text.incarnation().0);
            out.put_u8(self.row_kind());
            return out.put_varint(text.view().bytes().len() as u64);
        }
        out.put_u8(self.row_kind());
        match self {
            Content::Packed(_, content) => out.extend_from_slice(content),
            Content::Large(Large::String(text)) => out.extend_from_slice(text.view().bytes()),
            Content::Large(_) => {
                out.put_varint(self.parts().expect("a large collection has parts").incarnation().0);
            }
        }
    }
}

impl Form {
    /// Whether this is the content of a value that is not an empty collection.
    pub(super) fn accepts(self, content: &[u8]) -> bool {
        match self {
            Form::AutoString | Form::TextString | Form::RawString => true,
            _ if content.is_empty() => false,
            Form::Hash | Form::LooseHash | Form::ExpiringHash | Form::LooseExpiringHash => {
                hash::is_valid(self, content)
            }
            Form::Integers | Form::Set | Form::LooseSet => set::is_valid(self, content),
            Form::List => list::is_valid(content),
            Form::SortedSet => sorted_set::is_valid(content),
        }
    }
}

impl Body {
    /// Reads a value up to the end of `input`. A value in parts does not contain them yet.
    pub(crate) fn read_row(
        name: &[u8],
        expires_at_ms: Option<i64>,
        seed: HashSeed,
        mut input: Reader,
    ) -> Result<Body, DecodeError> {
        let kind = input.u8()?;
        if let Some(form) = Form::of(kind) {
            let content = input.rest();
            return match string::StringEncoding::of(form) {
                Some(encoding) => Ok(string::body(name, expires_at_ms, &content, encoding)),
                None if form.accepts(&content) => {
                    Ok(Body::packed(name, expires_at_ms, form, &content))
                }
                None => Err(DecodeError::Invalid { field: "content" }),
            };
        }
        let incarnation = Incarnation(input.varint()?);
        let value = match kind {
            STRING_IN_PARTS => {
                let encoding = Form::of(input.u8()?).and_then(string::StringEncoding::of);
                let len = usize::try_from(input.varint()?)
                    .ok()
                    .filter(|len| (SEGMENTED_MIN_BYTES..=STRING_LEN_MAX_BYTES).contains(len));
                let (encoding, len) =
                    encoding.zip(len).ok_or(DecodeError::Invalid { field: "string" })?;
                Large::String(string::LongString::unloaded(incarnation, len, encoding))
            }
            HASH_IN_PARTS => Large::Hash(Box::new(Table::new(incarnation, seed))),
            SET_IN_PARTS => Large::Set(Box::new(Table::new(incarnation, seed))),
            LIST_IN_PARTS => Large::List(Box::new(Chunks::new(incarnation))),
            SORTED_SET_IN_PARTS => Large::SortedSet(Box::new(Ranked::new(incarnation, seed))),
            STREAM_IN_PARTS => Large::Stream(Box::new(Stream::in_parts(incarnation))),
            _ => return Err(DecodeError::Invalid { field: "kind" }),
        };
        input.finish().map(|()| Body::large(name, expires_at_ms, value))
    }
}
