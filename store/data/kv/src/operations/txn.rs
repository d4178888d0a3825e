//! Transactions.
//!
//! First, all conditions are evaluated, also those of nested transactions. Like in etcd, they see
//! the state before the first write. The result is a single path of operations. All checks of this
//! path follow, and only then its writes. So a transaction is rejected or executed as a whole.

use crate::coverage_points;
use crate::operations::compare;
use crate::operations::measure::Measure;
use crate::operations::meter::Meter;
use crate::operations::range;
use crate::requests::request::{
    DeleteRequest, Operation, OperationResponse, PutRequest, RangeRequest, Refusal, TxnRequest,
    TxnResponse,
};
use crate::tables::lease;
use crate::tables::row;
use crate::tables::row::Stored;
use crate::tables::state::{ReadError, StoreState};
use quorate_table::TableError;

/// The selected branch of a transaction, with those of its nested transactions.
pub(crate) struct Path<'a> {
    pub(crate) succeeded: bool,
    pub(crate) steps: Vec<Step<'a>>,
}

pub(crate) enum Step<'a> {
    Range(&'a RangeRequest),
    /// With the pair that it replaces, once the path was measured.
    Put(&'a PutRequest, Option<Stored>),
    Delete(&'a DeleteRequest),
    Nested(Path<'a>),
}

/// Evaluates all conditions of `request` with `state`.
fn decide<'a>(
    state: &StoreState<'_>,
    request: &'a TxnRequest,
    meter: &Meter,
) -> Result<Path<'a>, TableError> {
    let succeeded = compare::all_hold(state, &request.compare, meter)?;
    if !succeeded {
        coverage_points::TXN_ELSE.reach();
    }
    let branch = if succeeded { &request.success } else { &request.failure };
    let mut steps = Vec::with_capacity(branch.len());
    for operation in branch {
        steps.push(match operation {
            Operation::Range(range) => Step::Range(range),
            Operation::Put(put) => Step::Put(put, None),
            Operation::Delete(delete) => Step::Delete(delete),
            Operation::Txn(nested) => Step::Nested(decide(state, nested, meter)?),
        });
    }
    Ok(Path { succeeded, steps })
}

/// The checks of a put that need the state.
pub(crate) fn check_put(state: &StoreState<'_>, request: &PutRequest) -> Result<(), ReadError> {
    if let Some(id) = request.lease
        && lease::find(state.rows, id)?.is_none()
    {
        return Err(Refusal::LeaseNotFound.into());
    }
    let needs_key = request.ignore_value || request.ignore_lease;
    if needs_key && state.rows.get(row::CURRENT, &request.key)?.is_none() {
        return Err(Refusal::KeyNotFound.into());
    }
    Ok(())
}

/// Does all checks that can reject the transaction, except for its budget.
fn check(state: &StoreState<'_>, path: &Path<'_>, meter: &Meter) -> Result<(), ReadError> {
    for step in &path.steps {
        meter.begin();
        match step {
            Step::Range(range) => {
                state.at(range.revision, true)?;
            }
            Step::Put(put, _) => check_put(state, put)?,
            Step::Delete(_) => {}
            Step::Nested(nested) => check(state, nested, meter)?,
        }
    }
    Ok(())
}

pub(crate) fn plan<'a>(
    state: &StoreState<'_>,
    request: &'a TxnRequest,
    meter: &Meter,
) -> Result<Path<'a>, ReadError> {
    let path = decide(state, request, meter)?;
    check(state, &path, meter)?;
    Ok(path)
}

impl<'r> Path<'r> {
    /// Charges all operations. With `keeps`, each put gets the pair that it replaces.
    pub(crate) fn measure<'a>(
        &mut self,
        state: &StoreState<'_>,
        measure: &mut Measure<'a>,
        keeps: bool,
    ) -> Result<(), ReadError>
    where
        'r: 'a,
    {
        for step in &mut self.steps {
            match step {
                Step::Range(range) => measure.range(range, state.at(range.revision, true)?)?,
                Step::Put(put, previous) => *previous = measure.put(put)?.filter(|_| keeps),
                Step::Delete(delete) => measure.delete(delete)?,
                Step::Nested(nested) => nested.measure(state, measure, keeps)?,
            }
        }
        Ok(())
    }
}

pub(crate) fn respond_to_range(
    state: &StoreState<'_>,
    request: &RangeRequest,
    meter: &Meter,
) -> Result<OperationResponse, TableError> {
    let at = state
        .at(request.revision, true)
        .expect("the revisions of the path were checked, and revisions only increase");
    Ok(OperationResponse::Range(range::range(state, request, at, meter)?))
}

/// Executes a path without writes.
///
/// # Panics
/// If the path contains a write.
pub(crate) fn read(
    state: &StoreState<'_>,
    path: &Path<'_>,
    meter: &Meter,
) -> Result<TxnResponse, TableError> {
    let mut responses = Vec::with_capacity(path.steps.len());
    for step in &path.steps {
        responses.push(match step {
            Step::Range(request) => respond_to_range(state, request, meter)?,
            Step::Nested(nested) => OperationResponse::Txn(read(state, nested, meter)?),
            Step::Put(..) | Step::Delete(_) => panic!("a read-only transaction has no write"),
        });
    }
    Ok(TxnResponse { succeeded: path.succeeded, responses })
}
