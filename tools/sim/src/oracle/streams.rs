//! Interprets a stream with a consumer group as a queue: each entry is an element, which one
//! consumer receives.

use quorate_redis_data::value::{GroupChange, Stream, StreamId, Value};
use quorate_redis_data::{Command, Dataset};
use quorate_types::Bytes;

/// The elements that a change affects.
pub(super) enum Moved {
    /// A consumer receives them.
    Taken(Vec<Bytes>),
    /// Their consumer disconnected before it received them.
    Returned(Vec<Bytes>),
}

fn stream<'a>(dataset: &'a Dataset, key: &[u8]) -> Option<&'a Stream> {
    match dataset.get(0, key)?.value {
        Value::Stream(stream) => Some(stream),
        _ => None,
    }
}

/// The elements that a change of a consumer group affects. Must be called before the change is
/// applied.
pub(super) fn moved(dataset: &Dataset, key: &[u8], change: &GroupChange) -> Moved {
    let element = |id: StreamId| {
        let (_, element) = stream(dataset, key)?.get(id)?.pairs().next()?;
        Some(Bytes::copy_from_slice(element))
    };
    match change {
        GroupChange::Deliver { entries, .. } => {
            let elements = entries.iter().filter_map(|(id, ..)| element(*id)).collect();
            let is_returned = entries.iter().any(|(_, _, deliveries)| *deliveries == 0);
            if is_returned { Moved::Returned(elements) } else { Moved::Taken(elements) }
        }
        GroupChange::Acknowledge { ids } => {
            Moved::Returned(ids.iter().copied().filter_map(element).collect())
        }
        _ => Moved::Taken(Vec::new()),
    }
}

/// Whether no consumer group of the stream has entries to deliver.
pub(super) fn is_empty(dataset: &Dataset, key: &[u8]) -> bool {
    stream(dataset, key).is_none_or(|stream| {
        let is_read =
            |last: StreamId| last.next().is_none_or(|next| stream.iter_from(next).next().is_none());
        stream.groups().all(|(_, group)| is_read(group.position().last))
    })
}

/// The stream from which a command reads an entry.
pub(super) fn taken_from(command: &Command) -> Option<&Bytes> {
    (command.spec().name == "xreadgroup").then(|| command.keys().next())?
}
