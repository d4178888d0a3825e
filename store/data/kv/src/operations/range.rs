//! Executes range requests: scan, filter, sort, limit and count.
//!
//! A range in key order without filters stops at its limit, and the page counts give the total
//! count. Other orders and filters need to scan the whole range, but keep only a multiple of the
//! limit.

use crate::operations::meter::{HISTORY_STEPS, Meter, pair_len_bytes};
use crate::requests::request::{KeyValue, RangeRequest, RangeResponse, SortOrder, SortTarget};
use crate::tables::state::{Pairs, ReadRevision, StoreState};
use quorate_table::{Direction, TableError};
use quorate_types::Bytes;

/// A sort keeps at most this many times its limit.
pub(crate) const KEPT_FACTOR: usize = 2;

impl RangeRequest {
    /// Whether it has a bound for the revisions of pairs.
    #[must_use]
    pub fn has_filter(&self) -> bool {
        [
            self.min_mod_revision,
            self.max_mod_revision,
            self.min_create_revision,
            self.max_create_revision,
        ] != [0; 4]
    }

    /// Whether the pair matches the filters.
    pub(crate) fn passes(&self, pair: &KeyValue) -> bool {
        let inside = |revision: i64, min: i64, max: i64| {
            (min == 0 || revision >= min) && (max == 0 || revision <= max)
        };
        inside(pair.mod_revision.0, self.min_mod_revision, self.max_mod_revision)
            && inside(pair.create_revision.0, self.min_create_revision, self.max_create_revision)
    }

    pub(crate) fn pairs_max(&self) -> usize {
        usize::try_from(self.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX)
    }

    /// Whether the pairs can be read in the order of the response.
    pub(crate) fn stops_at_limit(&self, is_newest: bool) -> bool {
        self.sort_target == SortTarget::Key
            && !self.has_filter()
            && (is_newest || self.sort_order != SortOrder::Descend)
    }

    pub(crate) fn needs_values(&self) -> bool {
        !self.keys_only || self.sort_target == SortTarget::Value
    }

    /// The memory for keeping `pair`.
    pub(crate) fn kept_len_bytes(&self, pair: &KeyValue) -> u64 {
        pair_len_bytes(pair) - if self.needs_values() { 0 } else { pair.value.len() as u64 }
    }

    /// A copy of what is needed of `pair`. The pair itself shares the memory of its neighbors in
    /// the table.
    fn copy(&self, pair: &KeyValue) -> KeyValue {
        let value =
            if self.needs_values() { Bytes::copy_from_slice(&pair.value) } else { Bytes::new() };
        KeyValue { key: Bytes::copy_from_slice(&pair.key), value, ..*pair }
    }
}

/// Starts charging `request`.
pub(crate) fn begin(request: &RangeRequest, meter: &Meter) -> Result<(), TableError> {
    meter.begin();
    if request.revision > 0 && !request.range.is_one_key() {
        meter.step(HISTORY_STEPS)
    } else {
        Ok(())
    }
}

/// Executes `request`. `at` is its revision, which was already checked.
pub(crate) fn range(
    state: &StoreState<'_>,
    request: &RangeRequest,
    at: ReadRevision,
    meter: &Meter,
) -> Result<RangeResponse, TableError> {
    begin(request, meter)?;
    if request.count_only {
        let count = state.count(&request.range, at)? as i64;
        return Ok(RangeResponse { count, ..RangeResponse::default() });
    }
    if !request.stops_at_limit(at == ReadRevision::Now) {
        return whole(state, request, at, meter);
    }
    let page = page(state, request, at, meter)?;
    if request.sort_order != SortOrder::Descend {
        cache_count(state, request, at, &page);
    }
    Ok(page)
}

/// Remembers how many keys follow `page`.
fn cache_count(
    state: &StoreState<'_>,
    request: &RangeRequest,
    at: ReadRevision,
    page: &RangeResponse,
) {
    if let Some((count_cache, last)) = state.count_cache.zip(page.kvs.last()).filter(|_| page.more)
    {
        let revision =
            if let ReadRevision::Past(revision) = at { revision } else { state.revision };
        count_cache.add(
            revision,
            &request.range,
            &last.key,
            page.count as u64 - page.kvs.len() as u64,
        );
    }
}

/// The pairs of a request that stops at its limit.
pub(crate) fn in_key_order<'a>(
    state: &StoreState<'a>,
    request: &RangeRequest,
    at: ReadRevision,
) -> Result<Pairs<'a>, TableError> {
    if request.sort_order != SortOrder::Descend {
        return state.first_pairs(&request.range, at, request.pairs_max() as u64);
    }
    Ok(Box::new(
        state
            .stored(&request.range, Direction::Backward)
            .map(|item| item.map(|stored| stored.pair)),
    ))
}

/// Reads the first pairs and counts the others without reading them.
fn page(
    state: &StoreState<'_>,
    request: &RangeRequest,
    at: ReadRevision,
    meter: &Meter,
) -> Result<RangeResponse, TableError> {
    let mut pairs = in_key_order(state, request, at)?;
    let mut kvs = Vec::new();
    for pair in pairs.by_ref().take(request.pairs_max()) {
        let pair = pair?;
        meter.respond(request.kept_len_bytes(&pair))?;
        kvs.push(if request.keys_only { request.copy(&pair) } else { pair });
    }
    let more = pairs.next().transpose()?.is_some();
    let count = if more { state.count(&request.range, at)? as i64 } else { kvs.len() as i64 };
    Ok(RangeResponse { kvs, more, count })
}

/// Scans the whole range, and keeps the first pairs in the requested order that match the filters.
fn whole(
    state: &StoreState<'_>,
    request: &RangeRequest,
    at: ReadRevision,
    meter: &Meter,
) -> Result<RangeResponse, TableError> {
    let mut response = RangeResponse::default();
    let mut kept = 0;
    let mut charged = 0;
    for pair in state.pairs(&request.range, at)? {
        let pair = pair?;
        response.count += 1;
        if !request.passes(&pair) {
            continue;
        }
        if response.kvs.len() == request.pairs_max().saturating_mul(KEPT_FACTOR) {
            sort_and_truncate(request, &mut response);
            kept = response.kvs.iter().map(pair_len_bytes).sum();
        }
        kept += request.kept_len_bytes(&pair);
        if kept > charged {
            meter.respond(kept - std::mem::replace(&mut charged, kept))?;
        }
        response.kvs.push(request.copy(&pair));
    }
    sort_and_truncate(request, &mut response);
    if request.keys_only {
        response.kvs.iter_mut().for_each(|pair| pair.value = Bytes::new());
    }
    Ok(response)
}

/// The key decides between pairs with equal targets.
fn sort_and_truncate(request: &RangeRequest, response: &mut RangeResponse) {
    response.kvs.sort_unstable_by(|a, b| {
        let order = match request.sort_target {
            SortTarget::Key => std::cmp::Ordering::Equal,
            SortTarget::Version => a.version.cmp(&b.version),
            SortTarget::Create => a.create_revision.cmp(&b.create_revision),
            SortTarget::Mod => a.mod_revision.cmp(&b.mod_revision),
            SortTarget::Value => a.value.cmp(&b.value),
        };
        let order = order.then_with(|| a.key.cmp(&b.key));
        if request.sort_order == SortOrder::Descend { order.reverse() } else { order }
    });
    response.more |= response.kvs.len() > request.pairs_max();
    response.kvs.truncate(request.pairs_max());
}
