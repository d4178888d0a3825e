//! The rows of the member list in the table `meta`. [`ClusterMetadata`] defines them.
//!
//! **Invariant:** the list has exactly the content of the rows, and all of them are part of the
//! state hash.

use crate::requests::request::{Outcome, Refusal};
use crate::tables::row;
use crate::tables::staged_rows::StagedRows;
use quorate_membership::{ClusterMetadata, MemberCommand, ROW_PREFIX};
use quorate_table::{Direction, Read, TableError};
use std::ops::Bound;
use std::sync::Arc;

pub(crate) fn open(rows: &dyn Read) -> Result<Arc<ClusterMetadata>, TableError> {
    let rows =
        rows.range(row::META, (Bound::Included(ROW_PREFIX), Bound::Unbounded), Direction::Forward);
    let ours =
        rows.take_while(|item| item.as_ref().map_or(true, |(key, _)| key.starts_with(ROW_PREFIX)));
    let list = ClusterMetadata::from_rows(ours.collect::<Result<Vec<_>, _>>()?);
    list.map(Arc::new).map_err(|damaged| row::corrupt("member row", &damaged.key))
}

/// Changes the list and its rows.
pub(crate) fn apply(
    members: &mut Arc<ClusterMetadata>,
    rows: &mut StagedRows,
    command: &MemberCommand,
) -> Result<Outcome, Refusal> {
    let list = members.apply(command).map_err(Refusal::Members)?;
    replace(members, rows, list);
    Ok(Outcome::Members(members.clone()))
}

pub(crate) fn replace(
    members: &mut Arc<ClusterMetadata>,
    rows: &mut StagedRows,
    list: ClusterMetadata,
) {
    let mut before = members.rows_unlike(&list);
    for (key, row) in list.rows_unlike(members) {
        let old = before.remove(&key);
        rows.replace(row::META, key, old.as_deref(), Some(row));
    }
    for (key, old) in before {
        rows.replace(row::META, key, Some(&old), None);
    }
    *members = Arc::new(list);
}
