//! Any etcd v3 endpoint as the store behind sagas, and behind other programs that need transactions
//! and leases.

use crate::reason::Reason;
use crate::{Client, Compare, Error, Keys, Op, Txn, pb};
use quorate_proto::mvccpb::KeyValue;
use quorate_record_store::{
    Commit, Committed, Condition, Entry, Freshness, RecordStore, RecordStoreError, Write,
};
use quorate_types::BoxFuture;
use std::time::Duration;
use tonic::Code;

fn failure(error: Error) -> RecordStoreError {
    match error {
        Error::OutcomeUnknown { .. } | Error::ResponseLost { .. } => {
            RecordStoreError::Unknown(error.to_string())
        }
        error if is_refusal(&error) => RecordStoreError::Refused(error.to_string()),
        error => RecordStoreError::Unavailable(error.to_string()),
    }
}

/// Whether the endpoint will return this error again for the same request.
fn is_refusal(error: &Error) -> bool {
    let Error::Refused { source, .. } = error else { return false };
    let reason = Reason::of(source);
    // These end when the user logs in again, or when the endpoint gets a vote.
    if matches!(reason, Some(Reason::AuthRevisionOld | Reason::UserNameEmpty | Reason::Learner)) {
        return false;
    }
    match source.code() {
        Code::InvalidArgument
        | Code::PermissionDenied
        | Code::FailedPrecondition
        | Code::OutOfRange
        | Code::Unimplemented => true,
        // The same code means that the disk is full, or that there are too many requests.
        Code::ResourceExhausted => reason == Some(Reason::MessageTooLarge),
        _ => false,
    }
}

fn entry(found: KeyValue) -> Option<Entry> {
    let key = String::from_utf8(found.key.into()).ok()?;
    Some(Entry { key, value: found.value, revision: found.mod_revision })
}

fn operation(write: Write) -> Op {
    match write {
        Write::Put { key, value, lease } => {
            let lease = lease.unwrap_or_default();
            pb::PutRequest { key: key.into(), value, lease, ..Default::default() }.into()
        }
        Write::Delete { key } => Op::delete(key),
    }
}

/// The keys whose conditions do not hold, from the reads of a transaction that did not take effect.
fn conflicts(conditions: Vec<Condition>, responses: Vec<pb::ResponseOp>) -> Vec<String> {
    use pb::response_op::Response;
    let has_changed = |(condition, response): &(Condition, pb::ResponseOp)| {
        let Some(Response::ResponseRange(found)) = &response.response else { return true };
        found.kvs.first().map_or(0, |found| found.mod_revision) != condition.revision
    };
    let changed = conditions.into_iter().zip(responses).filter(has_changed);
    changed.map(|(condition, _)| condition.key).collect()
}

impl RecordStore for Client {
    fn scan<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
        limit: usize,
        freshness: Freshness,
    ) -> BoxFuture<'a, Result<Vec<Entry>, RecordStoreError>> {
        Box::pin(async move {
            let Keys { mut key, range_end } = Keys::prefix(prefix.to_owned());
            if !after.is_empty() {
                key = [after.as_bytes(), &[0]].concat().into();
            }
            let request = pb::RangeRequest {
                key,
                range_end,
                limit: i64::try_from(limit).unwrap_or(i64::MAX),
                serializable: freshness == Freshness::Local,
                ..Default::default()
            };
            Ok(self
                .range(request)
                .await
                .map_err(failure)?
                .kvs
                .into_iter()
                .filter_map(entry)
                .collect())
        })
    }

    fn get<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<Option<Entry>, RecordStoreError>> {
        Box::pin(async move {
            Ok(Client::get(self, key.to_owned()).await.map_err(failure)?.and_then(entry))
        })
    }

    fn commit(&self, commit: Commit) -> BoxFuture<'_, Result<Committed, RecordStoreError>> {
        Box::pin(async move {
            let Commit { conditions, writes } = commit;
            let mut txn = Txn::new();
            for Condition { key, revision } in &conditions {
                let read = pb::RangeRequest {
                    key: key.clone().into(),
                    keys_only: true,
                    ..Default::default()
                };
                txn =
                    txn.when(Compare::mod_revision(key.clone()).eq(*revision)).or_else(read.into());
            }
            txn = writes.into_iter().fold(txn, |txn, write| txn.then(operation(write)));
            let response = self.txn(txn).await.map_err(failure)?;
            match response.succeeded {
                true => Ok(Committed::At(response.header.unwrap_or_default().revision)),
                false => Ok(Committed::Conflict(conflicts(conditions, response.responses))),
            }
        })
    }

    fn lease(&self, lifetime: Duration) -> BoxFuture<'_, Result<i64, RecordStoreError>> {
        Box::pin(async move {
            let ttl_s = i64::try_from(lifetime.as_secs()).unwrap_or(i64::MAX).max(1);
            Ok(self.lease_grant(ttl_s, 0).await.map_err(failure)?.id)
        })
    }

    fn renew(&self, lease: i64) -> BoxFuture<'_, Result<bool, RecordStoreError>> {
        Box::pin(async move {
            match self.keep_alive(lease).renew().await {
                Ok(_) => Ok(true),
                Err(Error::LeaseGone { .. }) => Ok(false),
                Err(error) => Err(failure(error)),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{Code, Error, RecordStoreError, failure};
    use tonic::Status;

    #[test]
    fn only_what_time_cannot_change_is_refused() {
        let check = |code: Code, text: &str, is_refused: bool| {
            let error = failure(Error::Refused { call: "txn", source: Status::new(code, text) });
            assert_eq!(matches!(error, RecordStoreError::Refused(_)), is_refused, "{error:?}");
        };
        check(Code::InvalidArgument, "etcdserver: request is too large", true);
        check(Code::ResourceExhausted, "grpc: received message larger than max (9 vs. 8)", true);
        check(Code::InvalidArgument, "etcdserver: revision of auth store is old", false);
        check(Code::FailedPrecondition, "etcdserver: rpc not supported for learner", false);
        check(Code::PermissionDenied, "etcdserver: permission denied", true);
        check(Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded", false);
        check(Code::NotFound, "etcdserver: requested lease not found", false);
        check(Code::Unauthenticated, "etcdserver: invalid auth token", false);
    }
}
