use crate::operations::meter::Meter;
use crate::requests::request::{Compare, CompareResult, CompareTarget, KeyValue};
use crate::tables::state::{ReadRevision, StoreState};
use quorate_table::TableError;
use std::cmp::Ordering;

/// Whether the current state satisfies all of `compares`.
pub(crate) fn all_hold(
    state: &StoreState<'_>,
    compares: &[Compare],
    meter: &Meter,
) -> Result<bool, TableError> {
    for compare in compares {
        meter.begin();
        if !holds(state, compare)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether every key in the range satisfies the comparison. A range without keys counts as one
/// missing key.
fn holds(state: &StoreState<'_>, compare: &Compare) -> Result<bool, TableError> {
    let mut any = false;
    for pair in state.pairs(&compare.range, ReadRevision::Now)? {
        if !satisfies(&pair?, compare) {
            return Ok(false);
        }
        any = true;
    }
    // A missing key has no value, and its numbers are 0.
    let of_missing = || {
        !matches!(compare.target, CompareTarget::Value(_))
            && satisfies(&KeyValue::default(), compare)
    };
    Ok(any || of_missing())
}

fn satisfies(pair: &KeyValue, compare: &Compare) -> bool {
    let order = match &compare.target {
        CompareTarget::Version(version) => pair.version.cmp(version),
        CompareTarget::Create(revision) => pair.create_revision.0.cmp(revision),
        CompareTarget::Mod(revision) => pair.mod_revision.0.cmp(revision),
        CompareTarget::Value(value) => pair.value.cmp(value),
        CompareTarget::Lease(lease) => pair.lease.map_or(0, |id| id.0).cmp(lease),
    };
    match compare.result {
        CompareResult::Equal => order == Ordering::Equal,
        CompareResult::NotEqual => order != Ordering::Equal,
        CompareResult::Greater => order == Ordering::Greater,
        CompareResult::Less => order == Ordering::Less,
    }
}
