//! Compares etcd keys with their revisions, and then the leases.

use super::{CompareError, CompareMode, ComparePosition, Step, bad_position};
use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;
use quorate_driver::{Freshness, Keyspace, RequestOptions};
use quorate_front_end::error;
use quorate_kv::{
    Command, Copied, Cost, Envelope, KeyRange, KeyValue, RangeRequest, RangeResponse, ReadError, Refusal,
    View,
};
use quorate_types::{Bytes, CollectMap, LeaseId, Revision};
use std::collections::{BTreeMap, BTreeSet};

const PAGE_KEYS: i64 = 512;
/// A page with large values has fewer keys.
const PAGE_LEN_MAX_BYTES: u64 = 1 << 20;

impl From<ReadError> for CompareError {
    fn from(failure: ReadError) -> Self {
        CompareError::Refused(error::read(&failure).message().to_owned())
    }
}

pub(super) async fn page(
    step: &mut Step<'_>,
    mode: CompareMode,
    at: &ComparePosition,
) -> Result<Option<ComparePosition>, CompareError> {
    let from = step.from.view(Freshness::Linearizable, RequestOptions::default()).await?;
    let to = step.to.view(Freshness::Linearizable, RequestOptions::default()).await?;
    match (mode, at.part) {
        (CompareMode::Prepare, _) => {
            // Each lease can still expire in the source, with a revision of its own.
            let revision = Revision(from.revision().0 + from.lease_count() as i64);
            execute(step.to, Command::Copy(Copied { revision, ..Copied::default() })).await?;
        }
        (CompareMode::Compare, 0) => {
            let first = BASE64.decode(&at.cursor).map_err(|_| bad_position())?;
            let last = differences(step, [&from, &to], &first.into())?;
            let cursor = last.map(|last| BASE64.encode([&last[..], &[0]].concat()));
            return Ok(Some(ComparePosition {
                part: cursor.is_none().into(),
                cursor: cursor.unwrap_or_default(),
            }));
        }
        (CompareMode::Compare, _) => {
            let [wanted, found] =
                [&from, &to].map(|view| view.leases().into_iter().collect::<BTreeSet<LeaseId>>());
            for id in wanted.symmetric_difference(&found) {
                step.note_difference(format!("lease {:x}", id.0).as_bytes());
            }
        }
    }
    Ok(None)
}

/// Notes the differences in one page. Returns its last key, unless it is the last page.
fn differences(
    step: &mut Step<'_>,
    [from, to]: [&View; 2],
    first: &Bytes,
) -> Result<Option<Bytes>, CompareError> {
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
        }
    }
    found.keys().for_each(|key| step.note_difference(key));
    Ok(last)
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

pub(super) async fn execute(to: &Keyspace, command: Command) -> Result<(), CompareError> {
    to.quota().admit(&to.local_view(), &command).map_err(ReadError::from)?;
    let result = to.execute(Envelope::by_node(command), RequestOptions::default()).await?;
    Ok(result.outcome.map(drop).map_err(ReadError::from)?)
}
