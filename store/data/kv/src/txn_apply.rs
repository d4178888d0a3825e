//! Executes transactions that write.

use crate::kv::Kv;
use crate::request::{OperationResponse, TxnRequest, TxnResponse};
use crate::state::ReadError;
use crate::store::Writing;
use crate::txn::{Path, Step, answer_range, plan};
use quorate_table::TableError;

impl Kv {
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
}
