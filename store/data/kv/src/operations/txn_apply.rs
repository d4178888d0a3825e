//! Executes puts, deletes and transactions that write. Each creates at most one revision.
//!
//! **Invariant:** a request is measured before its first write, whether or not this replica builds
//! the response.

use crate::operations::measure::Measure;
use crate::operations::meter::{Cost, Meter, pair_len_bytes};
use crate::operations::session::KEPT_COST_MAX_BYTES;
use crate::operations::txn::{Path, Step, check_put, plan, respond_to_range};
use crate::requests::request::{
    DeleteRequest, KeyRange, KeyValue, OperationResponse, Outcome, PutRequest, TxnRequest,
    TxnResponse,
};
use crate::tables::row::Stored;
use crate::tables::state::ReadError;
use crate::tables::store::{Store, Writing};
use quorate_table::{Direction, TableError};

/// Maximum number of pairs that a delete reads before it stages them.
const DELETED_AT_ONCE: usize = 256;
/// Maximum size of the rows that a delete reads before it stages them.
const DELETED_AT_ONCE_LEN_BYTES: usize = 1 << 20;

/// The budget of a log entry, and who needs its response.
pub(crate) struct Execution {
    pub(crate) meter: Meter,
    /// Whether a client of this node waits for the response.
    pub(crate) is_awaited: bool,
    pub(crate) is_in_session: bool,
}

impl Execution {
    /// Whether a session may keep the response. Valid after the measurement, and equal on all
    /// replicas.
    pub(crate) fn may_be_kept(&self) -> bool {
        self.is_in_session && self.meter.used().response_len_bytes <= KEPT_COST_MAX_BYTES
    }

    fn responds(&self) -> bool {
        self.is_awaited || self.may_be_kept()
    }
}

impl Store {
    pub(crate) fn apply_put(
        &mut self,
        request: &PutRequest,
        execution: &Execution,
    ) -> Result<Outcome, ReadError> {
        let meter = &execution.meter;
        let previous = self.read(self.meta.revision, |state| {
            check_put(state, request)?;
            let previous = state.get(&request.key)?;
            // The rest of a single put is limited by the size of a pair.
            if request.prev_kv
                && let Some(stored) = &previous
            {
                meter.read(state, |_| Ok(meter.respond(pair_len_bytes(&stored.pair))?))?;
            }
            Ok::<_, ReadError>(previous)
        })?;

        let mut writing = self.begin();
        let prev_kv = self.write_put(&mut writing, request, previous)?;
        self.end(&writing);
        Ok(Outcome::Put { prev_kv })
    }

    pub(crate) fn apply_delete(
        &mut self,
        request: &DeleteRequest,
        execution: &Execution,
    ) -> Result<Outcome, ReadError> {
        let meter = &execution.meter;
        self.read(self.meta.revision, |state| {
            meter.read(state, |state| Ok(Measure::new(state, meter).delete(request)?))
        })?;

        let mut writing = self.begin();
        let (deleted, prev_kvs) = self.write_delete(&mut writing, request, execution.responds())?;
        self.end(&writing);
        Ok(if execution.responds() { Outcome::Delete { deleted, prev_kvs } } else { Outcome::Done })
    }

    /// Executes a transaction that was already validated.
    pub(crate) fn apply_txn(
        &mut self,
        request: &TxnRequest,
        execution: &Execution,
    ) -> Result<Outcome, ReadError> {
        let meter = &execution.meter;
        let path = self.read(self.meta.revision, |state| {
            meter.read(state, |state| {
                let mut path = plan(state, request, meter)?;
                path.measure(state, &mut Measure::new(state, meter), true)?;
                Ok(path)
            })
        })?;

        let mut writing = self.begin();
        let response = self.execute(&mut writing, path, execution.responds())?;
        self.end(&writing);
        Ok(if execution.responds() { Outcome::Txn(response) } else { Outcome::Done })
    }

    /// Without `responds`, ranges are not read, and the response is incomplete.
    fn execute(
        &mut self,
        writing: &mut Writing,
        path: Path<'_>,
        responds: bool,
    ) -> Result<TxnResponse, TableError> {
        let mut responses = Vec::with_capacity(path.steps.len());
        for step in path.steps {
            responses.push(match step {
                Step::Range(_) if !responds => continue,
                // It was charged already. One operation alone never exceeds the budget of a read.
                Step::Range(request) => self.read(writing.readable(), |state| {
                    respond_to_range(state, request, &Meter::new(Cost::ANY))
                })?,
                Step::Put(request, previous) => {
                    OperationResponse::Put { prev_kv: self.write_put(writing, request, previous)? }
                }
                Step::Delete(request) => {
                    let (deleted, prev_kvs) = self.write_delete(writing, request, responds)?;
                    OperationResponse::Delete { deleted, prev_kvs }
                }
                Step::Nested(nested) => {
                    OperationResponse::Txn(self.execute(writing, nested, responds)?)
                }
            });
        }
        Ok(TxnResponse { succeeded: path.succeeded, responses })
    }

    /// Executes a put that passed [`check_put`]. Returns the old pair if the request asks for it.
    fn write_put(
        &mut self,
        writing: &mut Writing,
        request: &PutRequest,
        previous: Option<Stored>,
    ) -> Result<Option<KeyValue>, TableError> {
        let before = previous.as_ref().map(|stored| &stored.pair);
        let prev_kv = before.filter(|_| request.prev_kv).cloned();
        let value = match before {
            Some(pair) if request.ignore_value => pair.value.clone(),
            _ => request.value.clone(),
        };
        let lease =
            if request.ignore_lease { before.and_then(|pair| pair.lease) } else { request.lease };

        self.stage_put(writing, &request.key, value, lease, previous)?;
        Ok(prev_kv)
    }

    /// Executes a delete. Returns the number of deleted keys, and their pairs if the response needs
    /// them.
    fn write_delete(
        &mut self,
        writing: &mut Writing,
        request: &DeleteRequest,
        responds: bool,
    ) -> Result<(i64, Vec<KeyValue>), TableError> {
        let mut deleted = 0;
        let mut prev_kvs = Vec::new();
        let mut rest = Some(request.range.clone());
        // The range is deleted in batches, so that a large one is never in memory as a whole.
        while let Some(range) = rest {
            let batch;
            (batch, rest) = self.first_stored(range)?;
            for stored in batch {
                deleted += 1;
                let pair = self.stage_delete(writing, &stored);
                if request.prev_kv && responds {
                    prev_kvs.push(pair);
                }
            }
        }
        Ok((deleted, prev_kvs))
    }

    /// The first pairs in `range`, and the range of the others.
    fn first_stored(&self, range: KeyRange) -> Result<(Vec<Stored>, Option<KeyRange>), TableError> {
        self.read(self.meta.revision, |state| {
            if range.is_one_key() {
                return Ok((state.get(&range.key)?.into_iter().collect(), None));
            }

            let mut first = Vec::new();
            let mut len_bytes = 0;
            for stored in state.stored(&range, Direction::Forward) {
                let stored = stored?;
                if first.len() == DELETED_AT_ONCE || len_bytes >= DELETED_AT_ONCE_LEN_BYTES {
                    return Ok((first, Some(KeyRange { key: stored.pair.key, ..range })));
                }
                len_bytes += stored.row.len();
                first.push(stored);
            }
            Ok((first, None))
        })
    }
}
