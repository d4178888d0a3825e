//! Keys with their values, their order of expiry, and a hash over everything.
//!
//! The keys are in 256 *buckets* of 64 slots, each with its own table. So no table is large, and a
//! range of slots can be separated without reading its keys. Every change of a key goes through
//! this type, even when it is undone.
//!
//! **Invariant:** `deadlines` and `field_deadlines` contain exactly the keys with an expiry, and
//! with a field that has one. `hash` is equal to the hash of all rows, and `memory_bytes` to the
//! sum over all keys.

use crate::collections::hash_seed::HashSeed;
use crate::collections::incarnation::Incarnation;
use crate::collections::name_table::{self, NameTable, Named};
use crate::databases::deadlines::{DEADLINE_BYTES, Deadlines};
use crate::databases::entry::{Position, Record, UnixMs};
use crate::databases::slot::bucket as bucket_of;
use crate::databases::usage::Usage;
use crate::value::{Body, Opened, Value, digest};
use quorate_resp::SERVICE_KEY_PREFIX;
use quorate_types::StateHash;
use std::collections::BTreeMap;
use std::hint::black_box;

const BUCKETS: usize = quorate_types::BUCKETS as usize;
/// The bits of a cursor of `SCAN` from this one on are a bucket.
pub const CURSOR_BUCKET_SHIFT: u32 = 32;

/// The keys of a database.
#[derive(Clone, Debug)]
pub(crate) struct Keys {
    seed: HashSeed,
    incarnation: Incarnation,
    /// Empty until the first key is added. A bucket is allocated with its first key.
    buckets: Vec<Option<Box<Bucket>>>,
    /// The number of keys in each bucket, together so that a random key is found quickly.
    lens: Vec<u32>,
    len: usize,
    service: ServiceTotals,
    /// The same for each bucket that has any. Most datasets have none, so it is not a part of
    /// [`Bucket`].
    service_by_bucket: BTreeMap<u8, ServiceTotals>,
    deadlines: Deadlines,
    field_deadlines: Deadlines,
    hash: StateHash,
    memory_bytes: usize,
    /// The part of that for keys with an expiry.
    expiring_bytes: usize,
    /// The size of the strings whose rows must be written. Replaced ones may count, too.
    unwritten_len_bytes: usize,
}

/// The keys of a bucket, and its part of the sums.
#[derive(Clone, Debug)]
struct Bucket {
    table: NameTable<Record>,
    hash: u128,
    memory_bytes: usize,
    /// The part of that for keys with an expiry.
    expiring_bytes: usize,
}

/// Sums over the [service keys](is_service_key).
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct ServiceTotals {
    pub len: usize,
    /// How many of them have an expiry.
    pub expiring: usize,
    pub memory_bytes: usize,
}

impl ServiceTotals {
    fn of(share: &Share) -> ServiceTotals {
        if !share.is_service {
            return ServiceTotals::default();
        }
        let expiring = usize::from(share.expiries_ms[0].is_some());
        ServiceTotals { len: 1, expiring, memory_bytes: share.memory_bytes }
    }

    fn replace(&mut self, old: ServiceTotals, new: ServiceTotals) {
        self.len = self.len + new.len - old.len;
        self.expiring = self.expiring + new.expiring - old.expiring;
        self.memory_bytes = self.memory_bytes + new.memory_bytes - old.memory_bytes;
    }
}

/// Whether a key holds the state of a service. A flush or an eviction would make the service repeat
/// its work, or reset a limit. So both skip the key.
#[must_use]
pub fn is_service_key(name: &[u8]) -> bool {
    name.starts_with(SERVICE_KEY_PREFIX.as_bytes())
}

/// Where a missing key belongs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Absent(u8, name_table::Absent);

/// What a key adds to the sums and indexes. The default is that of no key.
#[derive(Clone, Copy, Default)]
struct Share {
    /// What replicas compare: the digest of the name, the digest and form of the value, and the
    /// expiry.
    row: Option<[u8; 32]>,
    memory_bytes: usize,
    /// The part of a string that must be written. Collections do not count.
    text_len_bytes: usize,
    expiries_ms: [Option<i64>; 2],
    is_service: bool,
}

/// The expiry of a key, and the earliest of its fields.
#[inline]
fn expiries_ms(Opened { expires_at_ms, content, .. }: Opened<'_>) -> [Option<i64>; 2] {
    [
        expires_at_ms,
        if let Value::Hash(hash) = content.value() { hash.first_expiry_ms() } else { None },
    ]
}

/// How much memory a key needs: its allocations, its place in the table, and its deadlines.
pub(crate) fn memory_bytes(body: &Body) -> usize {
    Share::memory_bytes(body, expiries_ms(body.open()))
}

impl Share {
    fn expiring_bytes(&self) -> usize {
        if self.expiries_ms[0].is_some() { self.memory_bytes } else { 0 }
    }

    fn of(body: &Body) -> Share {
        let opened @ Opened { name, expires_at_ms, content } = body.open();
        let kind = u64::from(content.row_kind()) << 1 | u64::from(expires_at_ms.is_some());
        let words = [digest::of(name), content.digest(), kind, expires_at_ms.unwrap_or(0) as u64];
        let mut row = [0; 32];
        row.copy_from_slice(words.map(u64::to_le_bytes).as_flattened());
        let text_len_bytes = content.copied_len_bytes();
        let expiries_ms = expiries_ms(opened);
        Share {
            row: Some(row),
            memory_bytes: Share::memory_bytes(body, expiries_ms),
            text_len_bytes,
            expiries_ms,
            is_service: is_service_key(name),
        }
    }

    fn memory_bytes(body: &Body, expiries_ms: [Option<i64>; 2]) -> usize {
        NameTable::<Record>::PLACE_BYTES
            + body.memory_bytes()
            + DEADLINE_BYTES * expiries_ms.iter().flatten().count()
    }
}

impl Keys {
    pub(crate) fn new(incarnation: Incarnation, seed: HashSeed) -> Keys {
        Keys {
            seed,
            incarnation,
            buckets: Vec::new(),
            lens: Vec::new(),
            len: 0,
            service: ServiceTotals::default(),
            service_by_bucket: BTreeMap::new(),
            deadlines: Deadlines::default(),
            field_deadlines: Deadlines::default(),
            hash: StateHash::default(),
            memory_bytes: 0,
            expiring_bytes: 0,
            unwritten_len_bytes: 0,
        }
    }

    /// The incarnation of the database.
    pub(crate) fn incarnation(&self) -> Incarnation {
        self.incarnation
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn service(&self) -> ServiceTotals {
        self.service
    }

    /// The [service keys](is_service_key). This reads only the buckets that have any.
    pub(crate) fn service_keys(&self) -> impl Iterator<Item = &Record> {
        let tables = self.service_by_bucket.keys().filter_map(|bucket| self.table(*bucket));
        tables.flat_map(NameTable::iter).filter(|record| is_service_key(record.name()))
    }

    /// The hash of all keys.
    pub(crate) fn hash(&self) -> StateHash {
        self.hash
    }

    /// How much memory all keys need.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// The part of that for keys with an expiry.
    pub(crate) fn expiring_bytes(&self) -> usize {
        self.expiring_bytes
    }

    /// The part of the memory that is in the buckets from `at` on.
    pub(crate) fn memory_bytes_from(&self, at: u8) -> usize {
        self.buckets.iter().skip(at.into()).flatten().map(|bucket| bucket.memory_bytes).sum()
    }

    pub(crate) fn unwritten_len_bytes(&self) -> usize {
        self.unwritten_len_bytes
    }

    fn table(&self, bucket: u8) -> Option<&NameTable<Record>> {
        Some(&self.buckets.get(usize::from(bucket))?.as_ref()?.table)
    }

    fn table_mut(&mut self, bucket: u8) -> &mut NameTable<Record> {
        &mut self.bucket_mut(bucket).table
    }

    fn bucket_mut(&mut self, bucket: u8) -> &mut Bucket {
        if self.buckets.is_empty() {
            self.buckets = vec![None; BUCKETS];
            self.lens = vec![0; BUCKETS];
        }
        let empty = || {
            Box::new(Bucket {
                table: NameTable::new(self.seed),
                hash: 0,
                memory_bytes: 0,
                expiring_bytes: 0,
            })
        };
        self.buckets[usize::from(bucket)].get_or_insert_with(empty)
    }

    /// The buckets that are allocated, with their numbers.
    fn tables(&self) -> impl Iterator<Item = (u8, &NameTable<Record>)> {
        let mut rest = &self.buckets[..];
        // Without optimization, this loop skips empty buckets many times faster than `filter_map`.
        std::iter::from_fn(move || {
            while let [bucket, later @ ..] = rest {
                rest = later;
                if let Some(bucket) = bucket {
                    let number = self.buckets.len() - later.len() - 1;
                    return Some((number as u8, &bucket.table));
                }
            }
            None
        })
    }

    fn tables_mut(&mut self) -> impl Iterator<Item = &mut NameTable<Record>> {
        self.buckets.iter_mut().flatten().map(|bucket| &mut bucket.table)
    }

    #[inline]
    pub(crate) fn find(&self, name: &[u8]) -> Result<Position, Absent> {
        let bucket = bucket_of(name);
        let found = self
            .table(bucket)
            .map_or_else(|| Err(name_table::Absent::of(self.seed, name)), |table| table.find(name));
        found
            .map(|index| Position { bucket, index: index as u32 })
            .map_err(|absent| Absent(bucket, absent))
    }

    /// Gets these keys into the cache. Each loop is so short that the processor runs its reads at
    /// the same time.
    pub(crate) fn read_ahead<const N: usize>(&self, names: &[Option<&[u8]>; N]) {
        let tables = names.map(|name| {
            Some((self.table(bucket_of(name?))?, name_table::Absent::of(self.seed, name?)))
        });
        black_box(tables.iter().flatten().fold(0, |sum, (table, name)| sum ^ table.touch(*name)));
        let records = tables.map(|found| found.and_then(|(table, name)| table.guess(name)));
        black_box(records.iter().flatten().fold(0, |sum, record| sum ^ record.hash));
        black_box(records.iter().flatten().fold(0, |sum, record| sum ^ record.body.touch()));
    }

    /// The key at `position`, which must exist.
    #[inline]
    pub(crate) fn at(&self, position: Position) -> &Record {
        self.table(position.bucket)
            .expect("there is a key at this place")
            .at(position.index as usize)
    }

    /// The key with this number, in arbitrary order.
    pub(crate) fn nth(&self, mut number: usize) -> Option<&Record> {
        const GROUP: usize = 16;
        let mut passes = |len: usize| number.checked_sub(len).map(|rest| number = rest).is_some();
        let sum = |lens: &[u32]| lens.iter().map(|len| *len as usize).sum();
        let first = GROUP * self.lens.chunks(GROUP).position(|lens| !passes(sum(lens)))?;
        let bucket = first + self.lens[first..].iter().position(|len| !passes(*len as usize))?;
        Some(self.at(Position { bucket: bucket as u8, index: number as u32 }))
    }

    /// All keys, in arbitrary order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Position, &Record)> {
        self.tables().flat_map(|(bucket, table)| {
            (0..).zip(table.iter()).map(move |(index, record)| (Position { bucket, index }, record))
        })
    }

    /// As [`NameTable::walk`]. A cursor is a bucket, and a cursor in it.
    pub(crate) fn walk<'a>(
        &'a self,
        cursor: u64,
        count: usize,
        mut each: impl FnMut(&'a Record),
    ) -> u64 {
        let first = (cursor >> CURSOR_BUCKET_SHIFT) as u8;
        let mut seen = 0;
        for (bucket, table) in
            self.tables().filter(|(bucket, table)| *bucket >= first && table.len() > 0)
        {
            let start = u64::from(bucket) << CURSOR_BUCKET_SHIFT;
            let from = if bucket == first { cursor as u32 } else { 0 };
            if seen >= count.max(1) {
                return start;
            }
            let next = table.walk(from, count.saturating_sub(seen), |record| {
                seen += 1;
                each(record);
            });
            if next > 0 {
                return start | u64::from(next);
            }
        }
        0
    }

    /// Whether the key at `position` differs from its row, or may differ.
    pub(crate) fn is_changed(&self, position: Position) -> bool {
        self.table(position.bucket).is_some_and(|table| table.is_changed(position.index as usize))
    }

    /// The key at `position` has another share.
    fn count(&mut self, position: Position, old: &Share, new: &Share) {
        let mut difference = StateHash::default();
        old.row.iter().for_each(|row| difference.remove_item(row));
        new.row.iter().for_each(|row| difference.add_item(row));
        let bucket = self.bucket_mut(position.bucket);
        bucket.hash = bucket.hash.wrapping_add(difference.0);
        bucket.expiring_bytes = bucket.expiring_bytes + new.expiring_bytes() - old.expiring_bytes();
        bucket.memory_bytes = bucket.memory_bytes + new.memory_bytes - old.memory_bytes;
        self.hash.0 = self.hash.0.wrapping_add(difference.0);
        self.expiring_bytes = self.expiring_bytes + new.expiring_bytes() - old.expiring_bytes();
        self.memory_bytes = self.memory_bytes + new.memory_bytes - old.memory_bytes;
        if old.is_service || new.is_service {
            let before = ServiceTotals::of(old);
            let after = ServiceTotals::of(new);
            let in_bucket = self.service_by_bucket.entry(position.bucket).or_default();
            in_bucket.replace(before, after);
            if in_bucket.len == 0 {
                self.service_by_bucket.remove(&position.bucket);
            }
            self.service.replace(before, after);
        }
        self.reindex(position, old.expiries_ms, new.expiries_ms);
    }

    fn reindex(&mut self, position: Position, old_ms: [Option<i64>; 2], new_ms: [Option<i64>; 2]) {
        self.deadlines.replace(position, old_ms[0], new_ms[0]);
        self.field_deadlines.replace(position, old_ms[1], new_ms[1]);
    }

    /// Changes the key at `position` with `work`, which must keep its name.
    pub(crate) fn change<T>(
        &mut self,
        position: Position,
        work: impl FnOnce(&mut Record) -> T,
    ) -> T {
        let was_changed = self.is_changed(position);
        let record = self.table_mut(position.bucket).at_mut(position.index as usize);
        let old = Share::of(&record.body);
        let done = work(record);
        let new = Share::of(&record.body);
        self.count(position, &old, &new);
        self.unwritten_len_bytes +=
            new.text_len_bytes.saturating_sub(usize::from(was_changed) * old.text_len_bytes);
        done
    }

    /// Adds a key at the end of its bucket. Returns its position.
    pub(crate) fn push(
        &mut self,
        Absent(bucket, absent): Absent,
        body: Body,
        version: u64,
        usage: Usage,
    ) -> Position {
        let record = Record { body, version, usage, hash: absent.hash() };
        let position =
            Position { bucket, index: self.table_mut(bucket).push(absent, record) as u32 };
        self.begin(position);
        position
    }

    /// As [`NameTable::put_back`].
    pub(crate) fn put_back(&mut self, position: Position, body: Body, version: u64, usage: Usage) {
        let record = Record {
            hash: name_table::Absent::of(self.seed, body.name()).hash(),
            body,
            version,
            usage,
        };
        let table = self.table_mut(position.bucket);
        let last = Position { index: table.len() as u32, ..position };
        table.put_back(position.index as usize, record);
        self.moved(position, last);
        self.begin(position);
    }

    /// A key was added at `position`.
    fn begin(&mut self, position: Position) {
        let share = Share::of(&self.at(position).body);
        self.count(position, &Share::default(), &share);
        self.unwritten_len_bytes += share.text_len_bytes;
        self.lens[usize::from(position.bucket)] += 1;
        self.len += 1;
    }

    /// The key that was at `from` is now at `to`.
    fn moved(&mut self, from: Position, to: Position) {
        if from != to && self.deadlines.len() + self.field_deadlines.len() > 0 {
            let expiries_ms = expiries_ms(self.at(to).body.open());
            self.reindex(from, expiries_ms, [None; 2]);
            self.reindex(to, [None; 2], expiries_ms);
        }
    }

    /// As [`NameTable::take`].
    pub(crate) fn take(&mut self, position: Position) -> Record {
        let table = self.table_mut(position.bucket);
        let record = table.take(position.index as usize);
        let last = Position { index: table.len() as u32, ..position };
        self.count(position, &Share::of(&record.body), &Share::default());
        self.moved(last, position);
        self.lens[usize::from(position.bucket)] -= 1;
        self.len -= 1;
        // Without a leader, no `save` frees the buckets. A few are kept for the next keys.
        if self.len == 0 && self.tables().count() > BUCKETS / 4 {
            self.buckets
                .iter_mut()
                .for_each(|bucket| drop(bucket.take_if(|bucket| !bucket.table.has_gone())));
        }
        record
    }

    /// Removes the buckets from `at` on, and returns them. It reads no key.
    pub(crate) fn split_off(&mut self, at: u8) -> Keys {
        let mut upper = Keys::new(self.incarnation, self.seed);
        for (number, place) in (0..=u8::MAX).zip(&mut self.buckets).skip(at.into()) {
            let Some(bucket) = place.take() else { continue };
            upper.len += bucket.table.len();
            upper.hash.0 = upper.hash.0.wrapping_add(bucket.hash);
            upper.memory_bytes += bucket.memory_bytes;
            upper.expiring_bytes += bucket.expiring_bytes;
            *upper.bucket_mut(number) = *bucket;
            upper.lens[usize::from(number)] = std::mem::take(&mut self.lens[usize::from(number)]);
        }
        self.len -= upper.len;
        upper.service_by_bucket = self.service_by_bucket.split_off(&at);
        for totals in upper.service_by_bucket.values() {
            upper.service.replace(ServiceTotals::default(), *totals);
        }
        self.service.replace(upper.service, ServiceTotals::default());
        self.hash.0 = self.hash.0.wrapping_sub(upper.hash.0);
        self.memory_bytes -= upper.memory_bytes;
        self.expiring_bytes -= upper.expiring_bytes;
        Keys {
            deadlines: self.deadlines.split_off(at),
            field_deadlines: self.field_deadlines.split_off(at),
            ..upper
        }
    }

    /// The same as [`NameTable::carry`], including the parts of values.
    pub(crate) fn carry(&mut self, generation: u64, capacity: &mut usize) {
        for table in self.tables_mut() {
            table.carry(generation, capacity, |record, capacity| {
                *capacity = capacity.saturating_sub(record.body.open().content.weight());
                record
                    .body
                    .parts_mut()
                    .into_iter()
                    .for_each(|parts| parts.carry(generation, capacity));
            });
        }
    }

    /// How many keys [`Keys::carry`] still has to include.
    pub(crate) fn left(&self) -> usize {
        self.tables().map(|(_, table)| table.left()).sum()
    }

    /// Includes the key at `position` in the next [`Keys::save`], if its row is in the previous
    /// generation.
    pub(crate) fn carry_key(&mut self, position: Position) {
        let table = self.table_mut(position.bucket);
        let index = position.index as usize;
        if table.is_left(index) {
            table.at_mut(index);
        }
    }

    /// Includes parts of the value at `position` in the next [`Keys::save`], as long as `capacity`
    /// lasts. Returns how many are left in the previous generation.
    pub(crate) fn carry_parts(
        &mut self,
        position: Position,
        generation: u64,
        capacity: &mut usize,
    ) -> usize {
        let table = self.table_mut(position.bucket);
        let index = position.index as usize;
        if !table.is_left(index) && !table.is_changed(index) {
            return 0;
        }
        table.at_mut(index).body.parts_mut().map_or(0, |parts| {
            parts.carry(generation, capacity);
            parts.left()
        })
    }

    /// As [`NameTable::take_gone`].
    pub(crate) fn take_gone(&mut self) -> impl Iterator<Item = Box<[u8]>> {
        self.tables_mut().flat_map(NameTable::take_gone)
    }

    /// As [`NameTable::save`], after [`Keys::take_gone`]. Frees the buckets that are empty.
    pub(crate) fn save(&mut self, generation: u64, mut each: impl FnMut(&mut Body) -> bool) {
        self.unwritten_len_bytes = 0;
        for table in self.tables_mut() {
            // As in `read_ahead`.
            table.for_each_changed(|record| _ = black_box(record.hash));
            table.for_each_changed(|record| _ = black_box(record.body.touch()));
            table.save(generation, |record| each(&mut record.body));
        }
        self.buckets
            .iter_mut()
            .for_each(|bucket| drop(bucket.take_if(|bucket| bucket.table.len() == 0)));
    }

    /// As [`NameTable::settle`].
    pub(crate) fn settle(&mut self, generation: u64, are_old: bool) {
        self.tables_mut().for_each(|table| table.settle(generation, are_old));
        self.unwritten_len_bytes = 0;
    }

    /// The keys with an expiry.
    pub(crate) fn deadlines(&self) -> &Deadlines {
        &self.deadlines
    }

    /// The hashes that have a field with an expiry, each with the earliest one.
    pub(crate) fn field_deadlines(&self) -> &Deadlines {
        &self.field_deadlines
    }

    /// When the next key or field expires.
    pub(crate) fn next_deadline_ms(&self) -> Option<i64> {
        // A leader asks each database after each step, and most are empty.
        if self.len == 0 {
            return None;
        }
        self.deadlines.first_ms().into_iter().chain(self.field_deadlines.first_ms()).min()
    }

    /// For each hash with a field that is due, whether it is gone at `now` only because all of its
    /// fields are.
    pub(crate) fn are_emptied(&self, now: UnixMs) -> impl Iterator<Item = bool> {
        let hashes = self.field_deadlines.before(now.0).map(|position| self.at(position).entry());
        hashes.map(move |entry| !entry.is_due(now) && entry.is_expired(now))
    }

    /// Also adds the incarnations of the database and its values to `alive`. The simulator calls
    /// this after each step, so it passes over the buckets only once.
    pub(crate) fn check_invariants(&self, alive: &mut Vec<Incarnation>) {
        alive.push(self.incarnation);
        let mut hash = StateHash::default();
        let mut memory_bytes = 0;
        let mut expiring_bytes = 0;
        let mut len = 0;
        let mut service = ServiceTotals::default();
        let mut deadlines = Vec::new();
        let mut field_deadlines = Vec::new();

        for (bucket, table) in self.tables() {
            table.check_invariants();
            assert_eq!(self.lens[usize::from(bucket)] as usize, table.len());
            for (index, record) in (0..).zip(table.iter()) {
                let share = Share::of(&record.body);
                let Opened { name, content, .. } = record.body.open();
                share.row.iter().for_each(|row| hash.add_item(row));
                memory_bytes += share.memory_bytes;
                expiring_bytes += share.expiring_bytes();
                len += 1;
                service.replace(ServiceTotals::default(), ServiceTotals::of(&share));

                assert_eq!(bucket_of(record.name()), bucket, "a key is in the bucket of its slot");
                assert!(!content.value().is_empty(), "an empty collection goes with its key");
                assert_eq!(
                    content.count_digest(),
                    content.digest(),
                    "the digest is that of {name:?}"
                );

                if let Some(parts) = content.parts() {
                    alive.push(parts.incarnation());
                }
                let [key_expiry_ms, field_expiry_ms] = expiries_ms(record.body.open());
                if let Some(at_ms) = key_expiry_ms {
                    deadlines.push((at_ms, Position { bucket, index }));
                }
                if let Some(at_ms) = field_expiry_ms {
                    field_deadlines.push((at_ms, Position { bucket, index }));
                }
            }
        }

        assert_eq!(
            (hash, memory_bytes, len),
            (self.hash, self.memory_bytes, self.len),
            "sums over the keys"
        );
        assert_eq!(expiring_bytes, self.expiring_bytes, "the sum over the keys with an expiry");
        assert_eq!(service, self.service, "all service keys are counted");
        if service.len > 0 {
            assert_eq!(
                self.service_keys().count(),
                service.len,
                "each bucket knows its service keys"
            );
        }
        self.deadlines.check(&deadlines);
        self.field_deadlines.check(&field_deadlines);
    }
}
