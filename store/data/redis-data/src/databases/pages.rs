//! Pages: the storage of rows. The module `rows` explains the format.

use crate::collections::incarnation::Incarnation;
use bytes::Bytes;
use quorate_table::{Batch, TableId};
use quorate_types::BUCKETS;
use quorate_types::codec::{Codec, DecodeError, Reader, Write};
use quorate_types::coverage_point::CoveragePoint;
use std::ops::Range;

/// The tables for even and odd generations. They are separate so that the tables can drop a
/// generation completely.
pub const TABLES: [TableId; 2] = [TableId(24), TableId(25)];

pub(crate) const GENERATION_COMPLETE: CoveragePoint =
    CoveragePoint("dataset: a generation of rows took the place of the one before");

/// A page is complete at this size.
const PAGE_LEN_BYTES: usize = 64 << 10;
/// This number of bytes can always be obsolete.
const OLD_MAX_BYTES: u64 = 4 << 10;
/// A disk is tight with less free space than this, or than a quarter of the pages. Then a
/// generation begins as soon as the pages divided by [`TIGHT_SHARE`] are obsolete.
const TIGHT_SPARE_BYTES: u64 = 256 << 20;
const TIGHT_SHARE: u64 = 8;
/// How many rows of the previous generation are written again with each call, plus one for each row
/// that changed in the last call. Their number is limited to about a millisecond of work, unless as
/// many have changed. Long rows count as several.
const CARRIED_MIN: usize = 1_024;
const CARRIED_FOR_EACH: usize = 2;
const CARRIED_MAX: usize = 16_384;
/// Without changes, no client waits, so a call writes this many.
const CARRIED_WHEN_IDLE: usize = 8_192;
/// How many obsolete pages are removed with each call, plus some for each written page, so that
/// none are left in the end.
const REMOVED_MIN: u64 = 256;
const REMOVED_FOR_EACH: u64 = 2;
/// The maximum length of a key's value if its parts have their own rows.
pub(crate) const PARTED_LEN_BYTES: usize = 32;

/// The existing pages. Their numbers increase over all generations.
#[derive(Clone, Default, Debug)]
pub(crate) struct Pages {
    generation: u64,
    /// The first possible page, in the generation before the newest.
    oldest: u64,
    /// The first page of the newest generation.
    first: u64,
    next: u64,
    /// Whether the generation before the newest is still needed.
    needs_older: bool,
    /// The size of the newest generation, and its size when it became complete.
    len_bytes: u64,
    complete_len_bytes: u64,
    /// The memory of the data when the newest generation became complete, or at the first call
    /// after loading.
    complete_memory_bytes: Option<u64>,
    /// The memory of the data when the newest generation began. `None` after rows were added to a
    /// complete one.
    began_with_memory_bytes: Option<u64>,
    /// The number of changed rows in the last call.
    rows: usize,
    /// The first page of this call.
    staged_from: u64,
    /// The size of an incomplete generation when it was loaded. All its rows must be written again.
    loaded_len_bytes: u64,
    /// How many of the oldest pages the next call removes, and whether the page after them must
    /// stay.
    swept: (u64, bool),
    /// The pages before this one are from before a split, and also have keys of other shards.
    shared_before: u64,
    /// The buckets whose rows count. `None`: there was no split.
    buckets: Option<(u16, u16)>,
    /// Whether pages can have keys that are no longer in memory. Then no generation may begin.
    keeps_all: bool,
}

/// The sizes that decide whether rows are written again.
#[derive(Clone, Copy)]
pub(crate) struct Sizes {
    /// The memory of the data.
    pub(crate) memory_bytes: u64,
    /// The free space on the disk.
    pub(crate) spare_bytes: u64,
}

/// The type of a row.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum Kind {
    KeyGone = 0,
    Key = 1,
    PartGone = 2,
    Part = 3,
}

impl Kind {
    pub(crate) fn of(number: u8) -> Result<Kind, DecodeError> {
        match number {
            0 => Ok(Kind::KeyGone),
            1 => Ok(Kind::Key),
            2 => Ok(Kind::PartGone),
            3 => Ok(Kind::Part),
            _ => Err(DecodeError::Invalid { field: "row" }),
        }
    }
}

/// A row after reading.
pub(crate) struct Row {
    pub(crate) kind: Kind,
    pub(crate) incarnation: Incarnation,
    pub(crate) name: Bytes,
    /// Empty for a deleted item.
    pub(crate) value: Bytes,
}

impl Row {
    /// Appends it to a page.
    pub(crate) fn put(&self, page: &mut Vec<u8>) {
        page.put_u8(self.kind as u8);
        page.put_varint(self.incarnation.0);
        page.put_bytes(&self.name);
        if !self.is_gone() {
            page.put_bytes(&self.value);
        }
    }

    pub(crate) fn is_part(&self) -> bool {
        matches!(self.kind, Kind::Part | Kind::PartGone)
    }

    pub(crate) fn is_gone(&self) -> bool {
        matches!(self.kind, Kind::KeyGone | Kind::PartGone)
    }
}

impl Pages {
    /// From now on, pages are only added.
    pub(crate) fn keep_all(&mut self) {
        assert!(!self.needs_older, "the older pages would be removed");
        self.keeps_all = true;
    }

    pub(crate) fn keeps_all(&self) -> bool {
        self.keeps_all
    }

    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    pub(crate) fn buckets(&self) -> Range<u16> {
        self.buckets.map_or(0..BUCKETS, |(start, end)| start..end)
    }

    /// The numbers of the pages that are not deleted.
    pub(crate) fn numbers(&self) -> Range<u64> {
        self.oldest..self.next
    }

    pub(crate) fn are_shared(&self) -> bool {
        self.oldest < self.shared_before
    }

    /// The same pages for the buckets from `at` on. The data of both halves needs `memory_bytes`.
    pub(crate) fn split_off(&mut self, at: u8, memory_bytes: u64) -> Pages {
        let Range { start, end } = self.buckets();
        self.complete_memory_bytes.get_or_insert(memory_bytes);
        self.shared_before = self.next;
        self.buckets = Some((start, at.into()));
        Pages { buckets: Some((at.into(), end)), ..self.clone() }
    }

    /// Whether the generation before the newest may contain current rows.
    pub(crate) fn needs_older(&self) -> bool {
        self.needs_older
    }

    /// How many pages are newer than the one in this row. `None` if the row is no current page.
    pub(crate) fn age(&self, row_table: TableId, key: &[u8]) -> Option<u64> {
        let number = u64::from_be_bytes(key.try_into().ok()?);
        let is_older = number < self.first;
        let oldest = if self.needs_older { self.oldest } else { self.first };
        let is_current = (oldest..self.next).contains(&number)
            && row_table == table(self.generation + u64::from(is_older));
        is_current.then(|| self.next - 1 - number)
    }

    /// The size of all current pages, including rows that are replaced. The older generation is
    /// about as large as when it was complete.
    pub(crate) fn len_bytes(&self) -> u64 {
        self.len_bytes + if self.needs_older { self.complete_len_bytes } else { 0 }
    }

    /// The tables and numbers of all current pages, the newest first.
    pub(crate) fn counting(&self) -> impl Iterator<Item = (TableId, u64)> {
        let newest = table(self.generation);
        let older = table(self.generation + 1);
        let oldest = if self.needs_older { self.oldest } else { self.first };
        let of_newest = (self.first..self.next).rev().map(move |number| (newest, number));
        of_newest.chain((oldest..self.first).rev().map(move |number| (older, number)))
    }

    /// About the size of a new generation, if the data needs `memory_bytes` now. It is less after
    /// deletes.
    fn live_len_bytes(&self, memory_bytes: u64) -> u64 {
        let before = self.complete_memory_bytes.unwrap_or(memory_bytes).max(1);
        let scaled =
            u128::from(self.complete_len_bytes) * u128::from(memory_bytes) / u128::from(before);
        u64::try_from(scaled).unwrap_or(u64::MAX).min(memory_bytes)
    }

    /// Whether a generation should begin: half of the pages are obsolete, or they are much larger
    /// than the memory.
    fn is_due(&self, Sizes { memory_bytes, spare_bytes }: Sizes) -> bool {
        let live = self.live_len_bytes(memory_bytes);
        let mut limit =
            (2 * live.min(self.complete_len_bytes)).min(memory_bytes + memory_bytes / 2);
        if spare_bytes < TIGHT_SPARE_BYTES.max(self.len_bytes / 4) {
            limit = live + self.len_bytes / TIGHT_SHARE;
        }
        let is_complete = !self.needs_older && self.oldest == self.first;
        // Without a change, another generation would be no smaller.
        let has_changed = self.began_with_memory_bytes != Some(memory_bytes);
        is_complete && (self.len_bytes > limit + OLD_MAX_BYTES && has_changed || self.are_shared())
    }

    /// Whether old rows wait to be written again, and the disk has space for all of them.
    fn may_carry(&self, Sizes { memory_bytes, spare_bytes }: Sizes) -> bool {
        let written = self.len_bytes.saturating_sub(self.loaded_len_bytes);
        // This needs an upper bound. `live_len_bytes` is far too low if the values have grown.
        self.needs_older && memory_bytes.saturating_sub(written) <= spare_bytes
    }

    /// The tables and numbers of the older pages, the oldest first, if they must be freed one by
    /// one.
    pub(crate) fn to_sweep(&self, sizes: Sizes) -> impl Iterator<Item = (TableId, u64)> + use<> {
        let end = if self.needs_older && !self.may_carry(sizes) { self.first } else { self.oldest };
        let older = table(self.generation + 1);
        (self.oldest..end).map(move |number| (older, number))
    }

    /// After the next call, nothing needs the `free` oldest pages.
    pub(crate) fn on_swept(&mut self, free: u64, is_blocked: bool) {
        self.swept = (free, is_blocked);
    }

    /// Whether another call would free space, even if nothing changes.
    pub(crate) fn has_work(&self, sizes: Sizes) -> bool {
        self.is_due(sizes) || self.may_carry(sizes) || (self.oldest < self.first && !self.swept.1)
    }

    /// Starts a generation if it is time. Returns how many old rows to write again now.
    pub(crate) fn begin(&mut self, sizes: Sizes) -> usize {
        self.complete_memory_bytes.get_or_insert(sizes.memory_bytes);
        if self.is_due(sizes) && !self.keeps_all {
            self.generation += 1;
            self.first = self.next;
            self.needs_older = true;
            self.len_bytes = 0;
            self.loaded_len_bytes = 0;
            self.began_with_memory_bytes = Some(sizes.memory_bytes);
        }
        self.staged_from = self.next;
        match std::mem::take(&mut self.rows) {
            _ if !self.may_carry(sizes) => 0,
            0 => CARRIED_WHEN_IDLE,
            changed => (CARRIED_MIN + CARRIED_FOR_EACH * changed).min(CARRIED_MAX.max(changed)),
        }
    }

    /// Ends a call after all changes and `carried` old rows were written. If the newest generation
    /// `is_complete`, removes some of the older pages.
    pub(crate) fn end(
        &mut self,
        is_complete: bool,
        carried: usize,
        memory_bytes: u64,
        batch: &mut Batch,
    ) {
        self.rows = self.rows.saturating_sub(carried);
        if !self.needs_older && self.next > self.staged_from {
            self.began_with_memory_bytes = None;
        }
        if self.needs_older && is_complete {
            self.complete_memory_bytes = Some(memory_bytes);
            GENERATION_COMPLETE.reach();
            self.needs_older = false;
            self.complete_len_bytes = self.len_bytes;
        }
        if self.keeps_all {
            // Otherwise, the next owner would take most pages for obsolete, and write them again.
            self.complete_len_bytes = self.len_bytes;
        }
        let mut removed = std::mem::take(&mut self.swept.0);
        if !self.needs_older {
            removed = REMOVED_MIN + REMOVED_FOR_EACH * (self.next - self.staged_from);
            self.swept.1 = false;
        }
        let end = self.first.min(self.oldest + removed);
        (self.oldest..end).for_each(|number| batch.delete(table(self.generation + 1), key(number)));
        self.oldest = end;
    }

    /// Appends the information that is needed to read the pages.
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        let numbers = [
            self.generation,
            self.oldest,
            self.first,
            self.next,
            self.len_bytes,
            self.complete_len_bytes,
        ];
        numbers.into_iter().for_each(|number| out.put_varint(number));
        out.put_bool(self.needs_older);
        (self.shared_before, self.buckets).encode(out);
    }

    /// Reads what [`Pages::put`] wrote.
    pub(crate) fn read(input: &mut Reader) -> Result<Pages, DecodeError> {
        let pages = Pages {
            generation: input.varint()?,
            oldest: input.varint()?,
            first: input.varint()?,
            next: input.varint()?,
            len_bytes: input.varint()?,
            complete_len_bytes: input.varint()?,
            needs_older: input.bool()?,
            shared_before: input.varint()?,
            buckets: input.read()?,
            ..Pages::default()
        };
        let is_sane = pages.oldest <= pages.first
            && pages.first <= pages.next
            && pages.len_bytes < u64::MAX / 4
            && pages.shared_before <= pages.next
            && !pages.buckets().is_empty();
        let pages = Pages { loaded_len_bytes: pages.len_bytes, ..pages };
        if is_sane { Ok(pages) } else { Err(DecodeError::Invalid { field: "pages" }) }
    }
}

fn table(generation: u64) -> TableId {
    TABLES[(generation % 2) as usize]
}

/// The key of a page.
pub(crate) fn key(number: u64) -> Bytes {
    Bytes::copy_from_slice(&number.to_be_bytes())
}

/// The rows of a page, in order.
pub(crate) fn read(page: Bytes) -> Result<Vec<Row>, DecodeError> {
    let mut input = Reader::new(page);
    let mut rows = Vec::new();
    while input.remaining() > 0 {
        let kind = Kind::of(input.u8()?)?;
        let incarnation = Incarnation(input.varint()?);
        let name = input.bytes()?;
        let is_gone = matches!(kind, Kind::KeyGone | Kind::PartGone);
        let value = if is_gone { Bytes::new() } else { input.bytes()? };
        rows.push(Row { kind, incarnation, name, value });
    }
    Ok(rows)
}

/// Puts rows into pages of the newest generation.
pub(crate) struct Writer<'a> {
    pages: &'a mut Pages,
    batch: &'a mut Batch,
    page: Vec<u8>,
    /// The row of the last key. It is repeated in further pages with its parts.
    key: Vec<u8>,
    value: Vec<u8>,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(pages: &'a mut Pages, batch: &'a mut Batch) -> Writer<'a> {
        Writer { pages, batch, page: Vec::new(), key: Vec::new(), value: Vec::new() }
    }

    pub(crate) fn put(
        &mut self,
        kind: Kind,
        Incarnation(incarnation): Incarnation,
        name: &[u8],
        value: Option<&[u8]>,
    ) {
        self.page.put_u8(kind as u8);
        self.page.put_varint(incarnation);
        self.page.put_bytes(name);
        value.into_iter().for_each(|value| self.page.put_bytes(value));
        self.pages.rows += 1;
    }

    /// Adds a key. `put` encodes its value.
    pub(crate) fn put_key(
        &mut self,
        incarnation: Incarnation,
        key: &[u8],
        put: impl FnOnce(&mut Vec<u8>),
    ) {
        self.end_if_full(0);
        let start = self.page.len();
        let mut value = std::mem::take(&mut self.value);
        value.clear();
        put(&mut value);
        self.put(Kind::Key, incarnation, key, Some(&value));
        self.key.clear();
        if value.len() <= PARTED_LEN_BYTES {
            self.key.extend_from_slice(&self.page[start..]);
        }
        self.value = value;
    }

    /// Adds a part of the last key's value.
    pub(crate) fn put_part(&mut self, incarnation: Incarnation, name: &[u8], value: Option<&[u8]>) {
        // The name alone may be longer than a page.
        if self.end_if_full(self.key.len()) {
            self.page.extend_from_slice(&self.key);
        }
        self.put(
            if value.is_some() { Kind::Part } else { Kind::PartGone },
            incarnation,
            name,
            value,
        );
    }

    fn end_if_full(&mut self, more: usize) -> bool {
        let is_full = self.page.len() >= PAGE_LEN_BYTES + more;
        if is_full {
            self.end_page();
        }
        is_full
    }

    fn end_page(&mut self) {
        // The tables keep the page in memory for a while, so it must have no spare capacity.
        let page = if self.page.len() > 4 * PAGE_LEN_BYTES {
            Bytes::from(std::mem::take(&mut self.page))
        } else {
            Bytes::copy_from_slice(&self.page)
        };
        self.page.clear();
        self.pages.len_bytes += page.len() as u64;
        self.batch.put(table(self.pages.generation), key(self.pages.next), page);
        self.pages.next += 1;
    }

    /// Closes the last page, if there is anything in it.
    pub(crate) fn end(mut self) {
        if !self.page.is_empty() {
            self.end_page();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Pages, Sizes};

    #[test]
    fn values_that_have_grown_are_carried_only_if_the_disk_has_space_for_them() {
        // The last generation had small values, whose rows took a tenth of their memory.
        let pages = Pages {
            needs_older: true,
            complete_len_bytes: 100,
            complete_memory_bytes: Some(1_000),
            ..Pages::default()
        };
        let may_carry = |spare_bytes| pages.may_carry(Sizes { memory_bytes: 500_000, spare_bytes });
        assert_eq!([100_000, 500_000].map(may_carry), [false, true]);
    }
}
