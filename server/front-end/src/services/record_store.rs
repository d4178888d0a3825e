//! A keyspace of this node as the record store of services. Their records are ordinary keys.

use crate::error;
use quorate_driver::{Freshness, Keyspace, RequestOptions, counted_if, without_client};
use quorate_kv::{
    Command, Compare, CompareResult, CompareTarget, Cost, DeleteRequest, Envelope, KeyRange,
    KeyValue, Operation, OperationResponse, Outcome, PutRequest, RangeRequest, ReadError, Refusal,
    TxnRequest,
};
use quorate_record_store::{
    self as record_store, Commit, Committed, Condition, Entry, RecordStore, RecordStoreError, Write,
};
use quorate_types::{BoxFuture, Bytes, LeaseId, RequestFailure, Revision};
use std::time::Duration;

/// The same limit as that of clients by default.
const COMMIT_LEN_MAX_BYTES: usize = 3 << 19;
/// The maximum size of the entries of a scan, unless there is only one.
const PAGE_LEN_MAX_BYTES: u64 = 4 << 20;

/// A record store in a keyspace with etcd keys. Its scans and leases do not count as load: an idle
/// node needs them, too.
pub struct NodeRecordStore {
    keyspace: Keyspace,
}

impl NodeRecordStore {
    pub fn new(keyspace: Keyspace) -> NodeRecordStore {
        NodeRecordStore { keyspace }
    }

    /// Executes a command for the node itself, which needs no permission.
    async fn execute(&self, command: Command) -> Result<(Revision, Outcome), RecordStoreError> {
        quorate_kv::validate(&command).map_err(refused)?;
        let done =
            self.keyspace.execute(Envelope::by_node(command), RequestOptions::default()).await;
        let response = done.map_err(failure)?;
        let outcome = response.outcome.map_err(refused)?;
        Ok((response.revision, outcome))
    }

    async fn range(
        &self,
        mut request: RangeRequest,
        freshness: record_store::Freshness,
    ) -> Result<Vec<Entry>, RecordStoreError> {
        let freshness = match freshness {
            record_store::Freshness::Linearizable => Freshness::Linearizable,
            record_store::Freshness::Local => Freshness::Local,
        };
        let view =
            self.keyspace.view(freshness, RequestOptions::default()).await.map_err(failure)?;
        loop {
            let response_len_bytes = if request.limit > 1 { PAGE_LEN_MAX_BYTES } else { u64::MAX };
            match view.range_within(&request, Cost { response_len_bytes, ..Cost::ANY }) {
                Ok(response) => return Ok(response.kvs.into_iter().filter_map(entry).collect()),
                Err(ReadError::Refused(Refusal::NeedsLargerBudget)) => {
                    request.limit = (request.limit / 8).max(1);
                }
                Err(error) => {
                    return Err(RecordStoreError::Refused(
                        error::read(&error).message().to_owned(),
                    ));
                }
            }
        }
    }
}

fn failure(failure: RequestFailure) -> RecordStoreError {
    match failure.may_be_done() {
        true => RecordStoreError::Unknown(failure.to_string()),
        false => RecordStoreError::Unavailable(failure.to_string()),
    }
}

fn refused(refusal: Refusal) -> RecordStoreError {
    let text = error::refusal(refusal).message().to_owned();
    match refusal {
        // The next attempt has another lease, there can be space again, and replicas can be
        // repaired.
        Refusal::LeaseNotFound | Refusal::NoSpace | Refusal::Corrupt => {
            RecordStoreError::Unavailable(text)
        }
        _ => RecordStoreError::Refused(text),
    }
}

fn entry(found: KeyValue) -> Option<Entry> {
    let key = str::from_utf8(&found.key).ok()?.to_owned();
    Some(Entry { key, value: found.value, revision: found.mod_revision.0 })
}

fn range_of(key: &str) -> KeyRange {
    KeyRange::one(Bytes::copy_from_slice(key.as_bytes()))
}

fn compare(condition: &Condition) -> Compare {
    Compare {
        range: range_of(&condition.key),
        result: CompareResult::Equal,
        target: CompareTarget::Mod(condition.revision),
    }
}

fn len_bytes(write: &Write) -> usize {
    match write {
        Write::Put { key, value, .. } => key.len() + value.len(),
        Write::Delete { key } => key.len(),
    }
}

fn operation(write: Write) -> Operation {
    match write {
        Write::Put { key, value, lease } => Operation::Put(PutRequest {
            key: key.into(),
            value,
            lease: lease.map(LeaseId),
            ..PutRequest::default()
        }),
        Write::Delete { key } => {
            Operation::Delete(DeleteRequest { range: range_of(&key), prev_kv: false })
        }
    }
}

/// The keys whose conditions do not hold, from the reads of a transaction that did not take effect.
fn conflicts(conditions: &[Condition], responses: &[OperationResponse]) -> Vec<String> {
    let has_changed = |(condition, response): &(&Condition, &OperationResponse)| {
        let OperationResponse::Range(found) = response else { return true };
        found.kvs.first().map_or(0, |found| found.mod_revision.0) != condition.revision
    };
    let changed = conditions.iter().zip(responses).filter(has_changed);
    changed.map(|(condition, _)| condition.key.clone()).collect()
}

impl RecordStore for NodeRecordStore {
    fn scan<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
        limit: usize,
        freshness: record_store::Freshness,
    ) -> BoxFuture<'a, Result<Vec<Entry>, RecordStoreError>> {
        Box::pin(async move {
            let mut range = KeyRange::prefix(prefix.as_bytes());
            if !after.is_empty() {
                range.key = [after.as_bytes(), &[0]].concat().into();
            }
            let limit = i64::try_from(limit).unwrap_or(i64::MAX);
            counted_if(
                false,
                self.range(RangeRequest { range, limit, ..RangeRequest::default() }, freshness),
            )
            .await
        })
    }

    fn get<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<Option<Entry>, RecordStoreError>> {
        Box::pin(async move {
            let request = RangeRequest { range: range_of(key), ..RangeRequest::default() };
            Ok(self.range(request, record_store::Freshness::Linearizable).await?.pop())
        })
    }

    fn commit(&self, commit: Commit) -> BoxFuture<'_, Result<Committed, RecordStoreError>> {
        Box::pin(async move {
            let Commit { conditions, writes } = commit;
            if writes.iter().map(len_bytes).sum::<usize>() > COMMIT_LEN_MAX_BYTES {
                return Err(refused(Refusal::TooLarge));
            }
            let read = |condition: &Condition| {
                let range = range_of(&condition.key);
                Operation::Range(RangeRequest { range, keys_only: true, ..RangeRequest::default() })
            };
            let request = TxnRequest {
                compare: conditions.iter().map(compare).collect(),
                success: writes.into_iter().map(operation).collect(),
                failure: conditions.iter().map(read).collect(),
            };
            let (revision, outcome) = self.execute(Command::Txn(request)).await?;
            let Outcome::Txn(response) = outcome else {
                unreachable!("a transaction has its own outcome")
            };
            match response.succeeded {
                true => Ok(Committed::At(revision.0)),
                false => Ok(Committed::Conflict(conflicts(&conditions, &response.responses))),
            }
        })
    }

    fn lease(&self, lifetime: Duration) -> BoxFuture<'_, Result<i64, RecordStoreError>> {
        Box::pin(async move {
            let random = getrandom::u64()
                .map_err(|error| RecordStoreError::Unavailable(error.to_string()))?;
            let id = LeaseId(((random >> 1) as i64).max(1));
            let ttl_s = i64::try_from(lifetime.as_secs()).unwrap_or(i64::MAX);
            without_client(self.execute(Command::LeaseGrant { id, ttl_s })).await?;
            Ok(id.0)
        })
    }

    fn renew(&self, lease: i64) -> BoxFuture<'_, Result<bool, RecordStoreError>> {
        Box::pin(async move {
            let (_, outcome) =
                without_client(self.execute(Command::LeaseRenew { ids: vec![LeaseId(lease)] }))
                    .await?;
            Ok(
                matches!(outcome, Outcome::LeaseRenewed { ttls_s } if ttls_s.first().copied().flatten().is_some()),
            )
        })
    }
}
