//! Executes puts, deletes and transactions that write. Each creates at most one revision.

use crate::request::{
    DeleteRequest, KeyValue, OperationResponse, Outcome, PutRequest, TxnRequest, TxnResponse,
};
use crate::row::Stored;
use crate::state::ReadError;
use crate::store::{Store, Writing};
use crate::txn::{Path, Step, answer_range, check_put, plan};
use quorate_table::{Direction, TableError};

impl Store {
    pub(crate) fn apply_put(&mut self, request: &PutRequest) -> Result<Outcome, ReadError> {
        self.read(self.meta.revision, |state| check_put(state, request))?;
        let mut writing = self.begin();
        let prev_kv = self.write_put(&mut writing, request)?;
        self.end(&writing);
        Ok(Outcome::Put { prev_kv })
    }

    pub(crate) fn apply_delete(&mut self, request: &DeleteRequest) -> Result<Outcome, ReadError> {
        let mut writing = self.begin();
        let (deleted, prev_kvs) = self.write_delete(&mut writing, request)?;
        self.end(&writing);
        Ok(Outcome::Delete { deleted, prev_kvs })
    }

    /// Executes a transaction that was already validated.
    pub(crate) fn apply_txn(&mut self, request: &TxnRequest) -> Result<TxnResponse, ReadError> {
        let path = self.read(self.meta.revision, |state| plan(state, request))?;
        let mut writing = self.begin();
        let response = self.execute(&mut writing, &path)?;
        self.end(&writing);
        Ok(response)
    }

    fn execute(&mut self, writing: &mut Writing, path: &Path<'_>) -> Result<TxnResponse, TableError> {
        let mut responses = Vec::with_capacity(path.steps.len());
        for step in &path.steps {
            responses.push(match step {
                Step::Range(request) => {
                    self.read(writing.readable(), |state| answer_range(state, request))?
                }
                Step::Put(request) => OperationResponse::Put { prev_kv: self.write_put(writing, request)? },
                Step::Delete(request) => {
                    let (deleted, prev_kvs) = self.write_delete(writing, request)?;
                    OperationResponse::Delete { deleted, prev_kvs }
                }
                Step::Nested(nested) => OperationResponse::Txn(self.execute(writing, nested)?),
            });
        }
        Ok(TxnResponse { succeeded: path.succeeded, responses })
    }

    /// Executes a put that passed [`check_put`]. Returns the old pair if the request asks for it.
    fn write_put(
        &mut self,
        writing: &mut Writing,
        request: &PutRequest,
    ) -> Result<Option<KeyValue>, TableError> {
        let previous = self.read(writing.readable(), |state| state.get(&request.key))?;
        let before = previous.as_ref().map(|stored| &stored.pair);
        let prev_kv = before.filter(|_| request.prev_kv).cloned();
        let value =
            before.filter(|_| request.ignore_value).map_or(&request.value, |pair| &pair.value).clone();
        let lease = if request.ignore_lease { before.and_then(|pair| pair.lease) } else { request.lease };
        self.stage_put(writing, &request.key, value, lease, previous)?;
        Ok(prev_kv)
    }

    /// Executes a delete. Returns the number of deleted keys, and their pairs if the request asks for them.
    fn write_delete(
        &mut self,
        writing: &mut Writing,
        request: &DeleteRequest,
    ) -> Result<(i64, Vec<KeyValue>), TableError> {
        let doomed: Vec<Stored> = self.read(writing.readable(), |state| {
            if request.range.is_one_key() {
                return Ok(state.get(&request.range.key)?.into_iter().collect());
            }
            state.stored(&request.range, Direction::Forward).collect::<Result<_, TableError>>()
        })?;
        let deleted = doomed.len() as i64;
        let prev_kvs =
            if request.prev_kv { doomed.iter().map(|s| s.pair.clone()).collect() } else { Vec::new() };
        for stored in doomed {
            self.stage_delete(writing, stored);
        }
        Ok((deleted, prev_kvs))
    }
}
