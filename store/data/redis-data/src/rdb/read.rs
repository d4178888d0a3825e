//! Reads a file as a sequence of items.

use super::layout::{BUCKETS_PROPERTY, RECEIPT_PROPERTY, SCRIPT_PROPERTY};
use crate::rdb::error::ReadError;
use crate::rdb::expiring_hash::{FieldExpiries, Layout};
use crate::rdb::format::Format;
use crate::rdb::input::{Input, SUM};
use crate::rdb::item::{Double, Item, Key, Kind, ModuleType, Part};
use crate::rdb::layout::{record, value};
use crate::rdb::packed::{integers, listpack, ziplist, zipmap};
use crate::rdb::{skip, stream};
use bytes::Bytes;
use quorate_resp::parse_integer;
use std::collections::{BTreeSet, VecDeque};
use std::io::Read;

/// In lists of listpacks, marks a node with a single element.
const PLAIN: u64 = 1;
const UNKNOWN_TYPE: &str = "a value of a type that is not known here";

/// The version and the checksum after a value of `DUMP`.
const FOOTER_LEN_BYTES: usize = 2 + 8;

/// Reads a file from its start. The source should be buffered.
pub struct Reader<R> {
    input: Input<R>,
    format: Format,
    database: u64,
    stream_database: u64,
    buckets: Option<BTreeSet<u8>>,
    /// The encoding of the current value, and the number of its remaining parts or packs.
    packing: u8,
    left: u64,
    /// The name of a stream, or of a hash whose fields expire.
    key: Bytes,
    /// The layout of the current value, if it is a large hash whose fields expire.
    hash_layout: Option<Layout>,
    expiries: FieldExpiries,
    /// Items from the same pack.
    parts: VecDeque<Item>,
    is_over: bool,
    /// Whether this is a single value.
    is_value: bool,
}

/// Checks what `DUMP` or `FUNCTION DUMP` returned. Returns its content, and its format.
fn content(dumped: &[u8]) -> Result<(&[u8], Format), ReadError> {
    let at = dumped.len().checked_sub(FOOTER_LEN_BYTES).ok_or(ReadError::Truncated)?;
    let (content, footer) = dumped.split_at(at);
    let format = Format::of_version(u16::from_le_bytes([footer[0], footer[1]]).into())?;
    let sum = SUM.checksum(&dumped[..at + 2]).to_le_bytes();
    if sum == footer[2..] { Ok((content, format)) } else { Err(ReadError::Foreign) }
}

/// The libraries of functions in what `FUNCTION DUMP` returned, if they are not longer than this.
///
/// # Errors
/// [`ReadError`] if its checksum is wrong, a newer Redis wrote it, or it contains anything else.
pub fn functions(dumped: &[u8], len_max_bytes: usize) -> Result<Vec<Bytes>, ReadError> {
    let (content, _) = content(dumped)?;
    let mut input = Input::with_limit(content, len_max_bytes);
    let mut libraries = Vec::new();
    loop {
        match input.u8() {
            Ok(record::FUNCTION) => libraries.push(input.string()?),
            Ok(_) => return Err(input.damaged("a library of functions")),
            Err(ReadError::Truncated) => return Ok(libraries),
            Err(error) => return Err(error),
        }
    }
}

impl<'a> Reader<&'a [u8]> {
    /// Reads a value that `DUMP` returned, as the only key of a file. It gets this name. Its
    /// strings can have `len_max_bytes` together.
    ///
    /// # Errors
    /// [`ReadError`] if its checksum is wrong, or a newer Redis wrote it.
    pub fn of_value(
        dumped: &'a [u8],
        name: &Bytes,
        len_max_bytes: usize,
    ) -> Result<Reader<&'a [u8]>, ReadError> {
        let (value, format) = content(dumped)?;
        let input = Input::with_limit(value, len_max_bytes);
        let mut reader = Reader { is_value: true, ..Reader::at_start(input, format) };
        let mut packing = reader.input.u8()?;
        if packing == record::METADATA && format != Format::Valkey {
            skip::metadata(&mut reader.input)?;
            packing = reader.input.u8()?;
        }
        let kind = reader.begin(packing, name)?;
        let key = Key { database: 0, name: name.clone(), expires_at_ms: None, kind };
        reader.parts.push_front(Item::Key(key));
        Ok(reader)
    }
}

impl<R: Read> Reader<R> {
    /// Reads the header.
    ///
    /// # Errors
    /// [`ReadError`] if it is not a Redis dump file, or a newer Redis wrote it.
    pub fn new(source: R) -> Result<Reader<R>, ReadError> {
        let mut input = Input::new(source);
        let header = input.array().map_err(|error| match error {
            ReadError::Truncated => ReadError::Foreign,
            other => other,
        })?;
        Ok(Reader::at_start(input, Format::of_file(&header)?))
    }

    fn at_start(input: Input<R>, format: Format) -> Reader<R> {
        Reader {
            input,
            format,
            database: 0,
            stream_database: 0,
            buckets: None,
            packing: 0,
            left: 0,
            key: Bytes::new(),
            hash_layout: None,
            expiries: FieldExpiries::default(),
            parts: VecDeque::new(),
            is_over: false,
            is_value: false,
        }
    }

    /// The next item; `None` after the last one, if the checksum is correct or missing.
    ///
    /// # Errors
    /// [`ReadError`]; do not continue.
    #[expect(clippy::should_implement_trait, reason = "an iterator goes on after an error")]
    pub fn next(&mut self) -> Result<Option<Item>, ReadError> {
        while !self.is_over {
            if let Some(part) = self.parts.pop_front() {
                return Ok(Some(part));
            }
            if self.left > 0 {
                self.left -= 1;
                self.read_parts()?;
            } else if self.is_value {
                self.is_over = true;
            } else if let Some(item) = self.next_record()? {
                return Ok(Some(item));
            }
        }
        Ok(None)
    }

    /// The database that is selected at the start of the replication stream after this file. It is
    /// known after the first call of [`Reader::next`].
    pub fn stream_database(&self) -> u64 {
        self.stream_database
    }

    /// The buckets of a file that says that it has only some. Known at its end.
    pub fn into_buckets(self) -> Option<BTreeSet<u8>> {
        self.buckets
    }

    /// Returns the command that restores it, if it is data.
    fn read_property(&mut self) -> Result<Option<Vec<Bytes>>, ReadError> {
        let name = self.input.string()?;
        let value = self.input.string()?;
        if name == "repl-stream-db" {
            let number = parse_integer(&value)
                .ok_or_else(|| self.input.damaged("the number of a database"))?;
            // A negative number means that the stream begins with `SELECT`.
            self.stream_database = number.max(0).unsigned_abs();
        } else if name == BUCKETS_PROPERTY {
            self.buckets.get_or_insert_default().extend(value);
        } else if name == SCRIPT_PROPERTY {
            return Ok(Some(vec!["SCRIPT".into(), "LOAD".into(), value]));
        } else if name == RECEIPT_PROPERTY {
            let receipt =
                listpack(value).ok_or_else(|| self.input.damaged("a message of a producer"))?;
            return Ok(Some([vec!["XIDMPRECORD".into(), self.key.clone()], receipt].concat()));
        }
        Ok(None)
    }

    /// Reads up to the next key or library of functions; `None` at the end.
    fn next_record(&mut self) -> Result<Option<Item>, ReadError> {
        let mut expires_at_ms = None;
        loop {
            match self.input.u8()? {
                record::AUX => {
                    if let Some(command) = self.read_property()? {
                        return Ok(Some(Item::Command(command)));
                    }
                }
                record::SELECT => self.database = self.input.length()?,
                record::SIZES => self.input.pass_lengths(2)?,
                record::FUNCTION => {
                    let args = ["FUNCTION", "LOAD", "REPLACE"]
                        .map(|word| Bytes::from_static(word.as_bytes()));
                    let args = args.into_iter().chain([self.input.string()?]).collect();
                    return Ok(Some(Item::Command(args)));
                }

                record::EXPIRY_MS => expires_at_ms = Some(i64::from_le_bytes(self.input.array()?)),
                record::EXPIRY_S => {
                    expires_at_ms = Some(i64::from(i32::from_le_bytes(self.input.array()?)) * 1000);
                }
                record::IDLE => self.input.pass_lengths(1)?,
                record::FREQUENCY => {
                    self.input.u8()?;
                }

                record::SLOT => self.input.pass_lengths(3)?,
                record::VALKEY_SLOT_IMPORT if self.format == Format::Valkey => {
                    return Err(ReadError::SlotsMoving);
                }
                record::METADATA => skip::metadata(&mut self.input)?,
                record::MODULE => {
                    // The module, and when Redis loads this data.
                    self.input.pass_lengths(3)?;
                    skip::module(&mut self.input)?;
                }
                record::FUNCTION_EARLY => {
                    return Err(ReadError::Unsupported {
                        what: "functions as a preview of Redis 7.0 wrote them",
                    });
                }

                record::END => return self.end().map(|()| None),
                // Any other byte is the type of a value, and begins a key.
                packing => {
                    let name = self.input.string()?;
                    let kind = self.begin(packing, &name)?;
                    return Ok(Some(Item::Key(Key {
                        database: self.database,
                        name,
                        expires_at_ms,
                        kind,
                    })));
                }
            }
        }
    }

    fn end(&mut self) -> Result<(), ReadError> {
        let sum = self.input.sum();
        if self.format.has_checksum() {
            let expected = u64::from_le_bytes(self.input.array()?);
            if expected != 0 && expected != sum {
                return Err(self.input.damaged("its checksum is not that of its content"));
            }
        }
        self.is_over = true;
        Ok(())
    }

    /// Begins to read a value.
    fn begin(&mut self, packing: u8, name: &Bytes) -> Result<Kind, ReadError> {
        self.hash_layout = None;
        let (kind, is_counted) = match packing {
            value::VALKEY_EXPIRING_HASH if self.format == Format::Valkey => {
                self.key = name.clone();
                self.hash_layout = Some(Layout::Valkey);
                (Kind::Hash, true)
            }
            value::FIRST_UNSHARED.. if self.format == Format::Valkey => {
                return Err(self.input.damaged(UNKNOWN_TYPE));
            }
            value::EXPIRING_HASH | value::EXPIRING_HASH_LISTPACK => {
                let first_ms = i64::from_le_bytes(self.input.array()?);
                let is_large = packing == value::EXPIRING_HASH;
                self.key = name.clone();
                self.hash_layout = is_large.then_some(Layout::Redis { first_ms });
                (Kind::Hash, is_large)
            }
            value::TEXT => (Kind::String, false),
            value::LIST | value::LIST_ZIPLISTS | value::LIST_LISTPACKS => (Kind::List, true),
            value::LIST_ZIPLIST => (Kind::List, false),
            value::SET => (Kind::Set, true),
            value::SET_INTEGERS | value::SET_LISTPACK => (Kind::Set, false),
            value::HASH => (Kind::Hash, true),
            value::HASH_ZIPMAP | value::HASH_ZIPLIST | value::HASH_LISTPACK => (Kind::Hash, false),
            value::SORTED_SET | value::SORTED_SET_IN_DIGITS => (Kind::SortedSet, true),
            value::SORTED_SET_ZIPLIST | value::SORTED_SET_LISTPACK => (Kind::SortedSet, false),
            value::STREAM
            | value::STREAM_2
            | value::STREAM_3
            | value::STREAM_4
            | value::STREAM_5 => {
                // The lists of entries, and everything else.
                self.left = self.input.length()?.saturating_add(1);
                self.packing = packing;
                self.key = name.clone();
                return Ok(Kind::Stream);
            }
            value::MODULE => {
                let id = self.input.length()?;
                return skip::module(&mut self.input).map(|()| Kind::Module(ModuleType::of_id(id)));
            }
            value::ARRAY => return skip::array(&mut self.input).map(|()| Kind::Array),
            value::MODULE_EARLY => {
                return Err(ReadError::Unsupported {
                    what: "a module's value as Redis 4.0 had them at first",
                });
            }
            value::EXPIRING_HASH_EARLY | value::EXPIRING_HASH_LISTPACK_EARLY => {
                return Err(ReadError::Unsupported {
                    what: "a hash as a preview of Redis 7.4 wrote it",
                });
            }
            _ => return Err(self.input.damaged(UNKNOWN_TYPE)),
        };

        self.left = if is_counted { self.input.length()? } else { 1 };
        self.packing = packing;
        Ok(kind)
    }

    /// Reads the next part of the value, or the next pack of them.
    fn read_parts(&mut self) -> Result<(), ReadError> {
        let input = &mut self.input;
        if let Some(layout) = self.hash_layout {
            self.parts.push_back(self.expiries.read_field(input, layout)?);
            if self.left == 0 || self.expiries.is_full() {
                self.parts.extend(self.expiries.take_commands(&self.key));
            }
            return Ok(());
        }

        let part = match self.packing {
            value::TEXT => Part::String(input.string()?),
            value::LIST | value::SET => Part::Element(input.string()?),
            value::HASH => Part::Field(input.string()?, input.string()?),
            value::SORTED_SET => {
                let member = input.string()?;
                let score = Double::from_le_bytes(input.array()?);
                Part::Scored(member, self.number(score)?)
            }
            value::SORTED_SET_IN_DIGITS => {
                let member = input.string()?;
                let score = match input.u8()? {
                    254 => Double::INFINITY,
                    255 => Double::NEG_INFINITY,
                    length => {
                        let digits =
                            (0..length).map(|_| input.u8()).collect::<Result<Vec<u8>, _>>()?;
                        return self.scored(member, &digits);
                    }
                };
                Part::Scored(member, score)
            }
            value::EXPIRING_HASH_LISTPACK => {
                self.parts.extend(self.expiries.read_pack(input, &self.key)?);
                return Ok(());
            }
            value::STREAM
            | value::STREAM_2
            | value::STREAM_3
            | value::STREAM_4
            | value::STREAM_5 => {
                let commands = if self.left > 0 {
                    stream::entries(input, &self.key)?
                } else {
                    stream::rest(input, self.packing, &self.key)?
                };
                self.parts.extend(commands.into_iter().map(Item::Command));
                return Ok(());
            }
            value::LIST_LISTPACKS if input.length()? == PLAIN => Part::Element(input.string()?),
            _ => return self.read_pack(),
        };

        self.parts.push_back(Item::Part(part));
        Ok(())
    }

    fn read_pack(&mut self) -> Result<(), ReadError> {
        let pack = self.input.string()?;
        let elements = match self.packing {
            value::SET_INTEGERS => integers(pack),
            value::LIST_ZIPLIST
            | value::LIST_ZIPLISTS
            | value::HASH_ZIPLIST
            | value::SORTED_SET_ZIPLIST => ziplist(pack),
            value::HASH_ZIPMAP => zipmap(pack),
            _ => listpack(pack),
        };
        let elements = elements.ok_or_else(|| self.input.damaged("a packed value"))?;
        let is_hash =
            matches!(self.packing, value::HASH_ZIPMAP | value::HASH_ZIPLIST | value::HASH_LISTPACK);
        let is_sorted =
            matches!(self.packing, value::SORTED_SET_ZIPLIST | value::SORTED_SET_LISTPACK);
        if !is_hash && !is_sorted {
            self.parts
                .extend(elements.into_iter().map(|element| Item::Part(Part::Element(element))));
            return Ok(());
        }
        let mut elements = elements.into_iter();
        while let Some(name) = elements.next() {
            let beside =
                elements.next().ok_or_else(|| self.input.damaged("a name without a value"))?;
            if is_hash {
                self.parts.push_back(Item::Part(Part::Field(name, beside)));
            } else {
                self.scored(name, &beside)?;
            }
        }
        Ok(())
    }

    fn scored(&mut self, member: Bytes, digits: &[u8]) -> Result<(), ReadError> {
        let score = str::from_utf8(digits)
            .ok()
            .and_then(|digits| digits.parse().ok())
            .unwrap_or(Double::NAN);
        let score = self.number(score)?;
        self.parts.push_back(Item::Part(Part::Scored(member, score)));
        Ok(())
    }

    fn number(&self, score: Double) -> Result<Double, ReadError> {
        if score.is_nan() {
            Err(self.input.damaged("a score that is no number"))
        } else {
            Ok(score)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Item, Kind, Part, ReadError, Reader, SUM, value};
    use bytes::Bytes;

    /// The dump of a string of zeros, in which each copy of 264 bytes needs three.
    fn zeros(copies: usize) -> (Vec<u8>, usize) {
        let packed = [&[0, 0][..], &[0xe0, 255, 0].repeat(copies)].concat();
        let length = 1 + 264 * copies;
        let mut dumped = vec![value::TEXT, 0xc3];
        for number in [packed.len(), length] {
            dumped.push(0x80);
            dumped.extend_from_slice(&u32::try_from(number).expect("short").to_be_bytes());
        }
        dumped.extend_from_slice(&packed);
        dumped.extend_from_slice(&10u16.to_le_bytes());
        let sum = SUM.checksum(&dumped);
        dumped.extend_from_slice(&sum.to_le_bytes());
        (dumped, length)
    }

    #[test]
    fn the_length_is_checked_before_a_string_is_expanded() {
        let (dumped, length) = zeros(4_000);
        let read = |len_max_bytes| {
            let mut reader =
                Reader::of_value(&dumped, &Bytes::new(), len_max_bytes).expect("a dump");
            let Ok(Some(Item::Key(key))) = reader.next() else { panic!("the key is first") };
            assert_eq!(key.kind, Kind::String);
            reader.next()
        };
        let whole = Item::Part(Part::String(vec![0; length].into()));
        assert_eq!(read(length).expect("it fits"), Some(whole));
        assert!(matches!(read(length - 1), Err(ReadError::TooLong)));
    }
}
