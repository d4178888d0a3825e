//! Commands for streams.

mod add;
mod arguments;
mod claim;
mod delete;
mod group;
mod info;
mod pending;
mod read;
mod read_arguments;

pub(crate) use add::{remember, xadd, xdel, xidmprecord, xlen, xsetid, xtrim};
pub(crate) use claim::{xautoclaim, xclaim};
pub(crate) use delete::{xackdel, xdelex};
pub(crate) use group::xgroup;
pub(crate) use info::xinfo;
pub(crate) use pending::{xack, xpending};
pub(crate) use read::{return_new, xrange, xread, xreadgroup, xrevrange};
pub(crate) use read_arguments::{LAST, ReadArguments, only_stream};

use crate::argument::printed;
use crate::context::Edit;
use crate::databases::effect::Change;
use crate::failure::Failure;
use crate::limits::request_budget::{ELEMENT_LEN_BYTES, RequestBudget, STEP_LEN_BYTES};
use crate::spec::CommandResult;
use crate::value::{GroupChange, PendingEntry, StreamChange, StreamEntry, StreamGroup, StreamId};
use bytes::Bytes;
use quorate_resp::Reply;

/// The work to find an entry by its id.
const FIND_STEPS: usize = 100;
/// The work to put an entry into a reply.
const ENTRY_STEPS: usize = 20;

fn shown_id(id: StreamId) -> Reply {
    Reply::Bulk(id.to_string().into())
}

/// An entry's id and its fields.
fn shown(budget: &RequestBudget, entry: StreamEntry<'_>) -> CommandResult {
    let len_bytes =
        entry.pairs().map(|(name, value)| 2 * ELEMENT_LEN_BYTES + name.len() + value.len());
    budget.allocate(4 * ELEMENT_LEN_BYTES + len_bytes.sum::<usize>())?;
    budget.spend(ENTRY_STEPS)?;
    let text = |text| Reply::Bulk(Bytes::copy_from_slice(text));
    let fields = entry.pairs().flat_map(|(name, value)| [text(name), text(value)]).collect();
    Ok(Reply::Array(vec![shown_id(entry.id), Reply::Array(fields)]))
}

fn all_shown<'a>(
    budget: &RequestBudget,
    entries: impl Iterator<Item = StreamEntry<'a>>,
) -> Result<Vec<Reply>, Failure> {
    budget.spend(FIND_STEPS)?;
    entries.map(|entry| shown(budget, entry)).collect()
}

/// Charges the delivery of an entry to a consumer. Its name is part of the entry's digest and row.
fn charge_delivery(budget: &RequestBudget, consumer: &[u8]) -> Result<(), Failure> {
    budget.allocate(4 * ELEMENT_LEN_BYTES + consumer.len())?;
    budget.spend(FIND_STEPS)
}

/// The pending entries from `first` on. Stops early if the request runs out of steps to compare
/// their consumers.
fn pending_from<'a>(
    budget: &'a RequestBudget,
    group: &'a StreamGroup,
    first: StreamId,
) -> impl Iterator<Item = &'a PendingEntry> {
    budget.metered(group.pending_from(first), |entry| 1 + entry.consumer.len() / STEP_LEN_BYTES)
}

/// Changes a group of a stream. Returns how many entries that concerns.
fn change_group(edit: &mut Edit<'_>, key: &Bytes, group: &Bytes, change: GroupChange) -> usize {
    let change = StreamChange::Group { group: group.clone(), change };
    edit.make(Change::Stream { key: key.clone(), change }).count
}

/// An error that repeats names from the client as C prints them.
fn naming(parts: [&str; 3], names: [&[u8]; 2]) -> Failure {
    let [one, other] = names.map(|name| printed(name, usize::MAX));
    Failure::made(
        [parts[0].as_bytes(), one, parts[1].as_bytes(), other, parts[2].as_bytes()].concat(),
    )
}

fn no_group(key: &[u8], group: &[u8]) -> Failure {
    naming(["NOGROUP No such key '", "' or consumer group '", "'"], [key, group])
}
