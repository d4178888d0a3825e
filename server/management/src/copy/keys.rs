//! Copies etcd keys with their revisions, and then the leases. [`Copied`] says what the destination does with them.

use super::{CopyError, CopyMode, CopyPosition, Step, bad_position};
use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;
use quorate_driver::{Freshness, Keyspace, RequestOptions};
use quorate_front_end::error;
use quorate_kv::{
    Command, Copied, Cost, Envelope, KeyRange, KeyValue, RangeRequest, RangeResponse, ReadError, Refusal,
    View,
};
use quorate_types::{Bytes, CollectMap, LeaseId, Revision};
use std::collections::BTreeMap;

const PAGE_KEYS: i64 = 512;
/// A page with large values has fewer keys.
const PAGE_LEN_MAX_BYTES: u64 = 1 << 20;
/// A copied lease is renewed if it has less than this beyond its time to live. It differs if it has less than a third.
const LEASE_MARGIN_S: i64 = 45;

impl From<ReadError> for CopyError {
    fn from(failure: ReadError) -> Self {
        CopyError::Refused(error::read(&failure).message().to_owned())
    }
}

pub(super) async fn page(
    step: &mut Step<'_>,
    mode: CopyMode,
    at: &CopyPosition,
) -> Result<Option<CopyPosition>, CopyError> {
    let from = step.from.view(Freshness::Linearizable, RequestOptions::default()).await?;
    let to = step.to.view(Freshness::Linearizable, RequestOptions::default()).await?;
    let empty = Copied { revision: from.revision(), ..Copied::default() };
    match (mode, at.part) {
        (CopyMode::Count, _) => step.result.keys = to.key_count(),
        (CopyMode::Prepare, _) => {
            // Each lease can still expire in the source, with a revision of its own.
            let revision = Revision(from.revision().0 + from.lease_count() as i64);
            execute(step.to, Command::Copy(Copied { revision, ..empty })).await?;
        }
        (_, 0) => {
            let first = BASE64.decode(&at.cursor).map_err(|_| bad_position())?;
            let (copied, last) = differences(step, [&from, &to], &first.into(), empty)?;
            if step.writes && !(copied.pairs.is_empty() && copied.deleted.is_empty()) {
                execute(step.to, Command::Copy(copied)).await?;
            }
            let cursor = last.map(|last| BASE64.encode([&last[..], &[0]].concat()));
            return Ok(Some(CopyPosition {
                part: cursor.is_none().into(),
                cursor: cursor.unwrap_or_default(),
            }));
        }
        _ => leases(step, [&from, &to], &empty).await?,
    }
    Ok(None)
}

/// Adds the differences in one page to `copied`. Also returns the last key of the page, unless it is the last page.
fn differences(
    step: &mut Step<'_>,
    [from, to]: [&View; 2],
    first: &Bytes,
    mut copied: Copied,
) -> Result<(Copied, Option<Bytes>), CopyError> {
    let pages = [read(from, first)?, read(to, first)?];
    let last =
        pages.iter().filter(|page| page.more).filter_map(|page| Some(page.kvs.last()?.key.clone())).min();
    let [wanted, found] = pages
        .map(|page| page.kvs.into_iter().filter(|pair| last.as_ref().is_none_or(|last| pair.key <= last)));
    let mut found: BTreeMap<Bytes, KeyValue> = found.map(|pair| (pair.key.clone(), pair)).collect_map();
    for pair in wanted {
        step.result.keys += 1;
        if found.remove(&pair.key).as_ref() != Some(&pair) {
            step.note_difference(&pair.key);
            if let Some(id) = pair.lease.filter(|id| copied.leases.iter().all(|(known, _)| known != id)) {
                copied.leases.push((id, granted_ttl_s(from, id)?));
            }
            copied.pairs.push(pair);
        }
    }
    found.keys().for_each(|key| step.note_difference(key));
    copied.deleted.extend(found.into_keys());
    Ok((copied, last))
}

fn read(view: &View, first: &Bytes) -> Result<RangeResponse, ReadError> {
    let range = KeyRange { key: first.clone().max(KeyRange::all().key), ..KeyRange::all() };
    let mut request = RangeRequest { range, limit: PAGE_KEYS, ..RangeRequest::default() };
    while request.limit > 1 {
        match view.range_within(&request, Cost { response_len_bytes: PAGE_LEN_MAX_BYTES, ..Cost::ANY }) {
            Err(ReadError::Refused(Refusal::NeedsLargerBudget)) => request.limit /= 8,
            page => return page,
        }
    }
    view.range(&request)
}

/// A lease that is expiring has none.
fn granted_ttl_s(view: &View, id: LeaseId) -> Result<i64, ReadError> {
    Ok(view.lease(id, false, 0)?.map_or(1, |lease| lease.granted_ttl_s.max(1)))
}

async fn leases(step: &mut Step<'_>, [from, to]: [&View; 2], empty: &Copied) -> Result<(), CopyError> {
    let mut due = Vec::new();
    for id in from.leases() {
        let ttl_s = granted_ttl_s(from, id)?;
        let found = to.lease(id, false, step.to.log_time_ns()).map_err(ReadError::from)?;
        let margin_s = found
            .filter(|found| found.granted_ttl_s == ttl_s)
            .map_or(0, |found| found.remaining_ttl_s - ttl_s);
        due.extend((margin_s < LEASE_MARGIN_S).then_some((id, ttl_s)));
        if margin_s < LEASE_MARGIN_S / 3 {
            step.note_difference(format!("lease {:x}", id.0).as_bytes());
        }
    }
    for leases in due.chunks(PAGE_KEYS as usize).filter(|_| step.writes) {
        execute(step.to, Command::Copy(Copied { leases: leases.to_vec(), ..empty.clone() })).await?;
    }
    // The source can end a lease while it is read-only. Without keys, its copy does no harm until it expires.
    Ok(())
}

pub(super) async fn execute(to: &Keyspace, command: Command) -> Result<(), CopyError> {
    to.quota().admit(&to.local_view(), &command).map_err(ReadError::from)?;
    let result = to.execute(Envelope::by_node(command), RequestOptions::default()).await?;
    Ok(result.outcome.map(drop).map_err(ReadError::from)?)
}
