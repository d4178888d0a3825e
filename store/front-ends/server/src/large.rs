//! Decides which reads are large: they run on separate threads and use the memory budget.

use quorate_kv::{DeleteRequest, KeyRange, RangeRequest, SortTarget, View};

/// A read of at most this number of rows is small,
pub(crate) const SMALL_ROWS: u64 = 1000;
/// if its response is not longer than this.
const SMALL_LEN_BYTES: u64 = 1 << 20;
/// The approximate memory of a response relative to its key-value pairs: they are kept and copied into the message.
const COPIES: u64 = 2;

/// The approximate memory of a response with this number of rows from `view`.
pub(crate) fn answer_len_bytes(view: &View, rows: u64) -> u64 {
    let row_len_bytes = view.live_len_bytes() / view.key_count().max(1);
    rows.saturating_mul(row_len_bytes).saturating_mul(COPIES)
}

/// The approximate number of rows that a large range returns; `None` if the range is small.
pub(crate) fn large_rows(view: &View, request: &RangeRequest) -> Option<u64> {
    if request.range.is_one_key() {
        return None;
    }
    let is_now = request.revision <= 0 || request.revision == view.revision().0;
    let limit = u64::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(u64::MAX);
    let is_little = |rows| rows <= SMALL_ROWS && answer_len_bytes(view, rows) <= SMALL_LEN_BYTES;
    if is_now && (request.count_only || is_little(limit) && stops_at_limit(request)) {
        return None;
    }
    let rows = count(view, &request.range);
    // Reading the past also costs what has changed since, so it is never small.
    let is_large = !is_now || !is_little(rows);
    let answered = if request.count_only { 0 } else { rows.min(limit) };
    is_large.then_some(answered)
}

/// The number of rows in the response of a deletion; `None` if there are few.
pub(crate) fn large_rows_deleted(view: &View, deletion: &DeleteRequest) -> Option<u64> {
    let old = RangeRequest { range: deletion.range.clone(), ..RangeRequest::default() };
    if deletion.prev_kv { large_rows(view, &old) } else { None }
}

/// Whether the read stops at its limit.
fn stops_at_limit(request: &RangeRequest) -> bool {
    request.sort_target == SortTarget::Key && !request.has_filter()
}

fn count(view: &View, range: &KeyRange) -> u64 {
    let request = RangeRequest { range: range.clone(), count_only: true, ..RangeRequest::default() };
    view.range(&request).map_or(0, |response| u64::try_from(response.count).unwrap_or(0))
}
