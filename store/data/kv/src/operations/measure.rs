//! Charges the operations of a request before any of them is executed, without keeping what they
//! read.
//!
//! **Invariant:** the response of the execution is no larger than what was charged. A range sees
//! the earlier writes of its transaction, so it is charged for their puts, too, and for one more
//! pair for each deleted key.

use crate::operations::meter::{Meter, PAIR_LEN_BYTES, change_len_bytes, pair_len_bytes};
use crate::operations::range::{self, KEPT_FACTOR};
use crate::requests::request::{DeleteRequest, PutRequest, RangeRequest};
use crate::tables::lease;
use crate::tables::row::{self, Stored};
use crate::tables::state::{ReadRevision, StoreState};
use quorate_table::TableError;
use quorate_types::LeaseId;

/// The measurement of one request.
pub(crate) struct Measure<'a> {
    state: &'a StoreState<'a>,
    meter: &'a Meter,
    /// The earlier puts, with the lengths of their values.
    puts: Vec<(&'a [u8], usize)>,
    /// How many keys the earlier operations delete at most.
    deleted: usize,
}

impl<'a> Measure<'a> {
    /// `meter` must charge the rows of `state`.
    pub(crate) fn new(state: &'a StoreState<'a>, meter: &'a Meter) -> Self {
        Measure { state, meter, puts: Vec::new(), deleted: 0 }
    }

    /// Returns the pair that the put replaces. No other operation of a valid transaction writes
    /// that key.
    pub(crate) fn put(&mut self, request: &'a PutRequest) -> Result<Option<Stored>, TableError> {
        self.meter.begin();
        let previous = self.state.get(&request.key)?;
        let mut value_len_bytes = request.value.len();
        if let Some(Stored { pair, .. }) = &previous {
            let copied_len_bytes = if request.ignore_value { pair.value.len() } else { 0 };
            value_len_bytes += copied_len_bytes;
            self.meter.write(change_len_bytes(pair) + copied_len_bytes as u64)?;
            if request.prev_kv {
                self.meter.respond(pair_len_bytes(pair))?;
            }
        }
        self.puts.push((&request.key, value_len_bytes));
        Ok(previous)
    }

    pub(crate) fn delete(&mut self, request: &DeleteRequest) -> Result<(), TableError> {
        self.meter.begin();
        for pair in self.state.current_pairs(&request.range)? {
            let pair = pair?;
            self.deleted += 1;
            self.meter.write(change_len_bytes(&pair))?;
            if request.prev_kv {
                self.meter.respond(pair_len_bytes(&pair))?;
            }
        }
        Ok(())
    }

    pub(crate) fn revoke(&self, id: LeaseId) -> Result<(), TableError> {
        for key in lease::keys(self.state.rows, id) {
            let key = key?;
            let stored =
                self.state.get(&key)?.ok_or_else(|| row::corrupt("lease without its key", &key))?;
            self.meter.write(change_len_bytes(&stored.pair))?;
        }
        Ok(())
    }

    /// `at` is the revision of the request, which was already checked.
    pub(crate) fn range(&self, request: &RangeRequest, at: ReadRevision) -> Result<(), TableError> {
        range::begin(request, self.meter)?;
        // It passes over the earlier changes of its transaction.
        self.meter.step((self.deleted + self.puts.len() / 16) as u64)?;
        if request.count_only {
            return self.state.count(&request.range, at).map(drop);
        }
        // After a write of its transaction, a revision that is the newest one now is an old one.
        let stays_newest = at == ReadRevision::Now
            && (request.revision <= 0 || self.puts.len() + self.deleted == 0);
        if request.stops_at_limit(stays_newest) {
            self.page(request, at)?;
        } else {
            self.whole(request, at)?;
        }
        for (key, value_len_bytes) in
            self.puts.iter().filter(|(key, _)| request.range.contains(key))
        {
            let value_len_bytes = if request.needs_values() { *value_len_bytes } else { 0 };
            self.meter.respond(PAIR_LEN_BYTES + (key.len() + value_len_bytes) as u64)?;
        }
        Ok(())
    }

    fn page(&self, request: &RangeRequest, at: ReadRevision) -> Result<(), TableError> {
        let limit = request.pairs_max().saturating_add(self.deleted);
        let mut pairs = range::in_key_order(self.state, request, at)?;
        for pair in pairs.by_ref().take(limit) {
            self.meter.respond(request.kept_len_bytes(&pair?))?;
        }
        if pairs.next().transpose()?.is_some() {
            self.state.count(&request.range, at)?;
        }
        Ok(())
    }

    /// Which pairs are kept is unknown, so each counts as the largest one.
    fn whole(&self, request: &RangeRequest, at: ReadRevision) -> Result<(), TableError> {
        let kept_max = request.pairs_max().saturating_mul(KEPT_FACTOR) as u64;
        let mut all = 0;
        let mut largest = 0;
        let mut charged = 0;
        for pair in self.state.pairs(&request.range, at)? {
            let pair = pair?;
            if request.passes(&pair) {
                let len_bytes = request.kept_len_bytes(&pair);
                all += len_bytes;
                largest = len_bytes.max(largest);
                let kept = all.min(kept_max.saturating_mul(largest));
                self.meter.respond(kept - std::mem::replace(&mut charged, kept))?;
            }
        }
        Ok(())
    }
}
