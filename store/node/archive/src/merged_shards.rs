//! Reads the snapshot of a keyspace without a leader, slice by slice.

use crate::history::Snapshot;
use crate::slices::{Blocks, Queue, SliceSink, Slicing};
use crate::source::{Objects, ReadError};
use quorate_crdt::{MergedData, divide_chunk};
use quorate_node::declaration::{DATABASES_MAX, Data};

/// Passes all keys to `sink`, also those that have expired.
pub(crate) fn read(
    objects: Objects<'_>,
    snapshot: &Snapshot,
    sink: SliceSink<'_>,
) -> Result<(), ReadError> {
    let limits = objects.source.memory_limits();
    let slicing = Slicing::new(snapshot.len_bytes, limits);
    let mut blocks = Blocks::new(objects.source.tables(Data::Redis)?);
    let mut queues = vec![Queue::default(); slicing.count.into()];

    for part in objects.parts(snapshot) {
        let part = part?;
        if part.is_first {
            queues.fill(Queue::default());
        }
        for (slice, rows) in divide_chunk(&part.rows, slicing.count, &|key| slicing.slice_of(key))?
        {
            queues[usize::from(slice)].push(&mut blocks, &rows)?;
        }
        if !part.is_last {
            continue;
        }

        for queue in queues.iter_mut().map(std::mem::take).filter(|queue| queue.len_bytes > 0) {
            let seed = objects.source.hash_seed();
            let mut slice = MergedData::with_seed(DATABASES_MAX, "causal", seed);
            for rows in queue.records(&blocks) {
                slice.restore_rows(&rows?, i64::MIN)?;
                // The sink gets a copy.
                limits.check(2 * slice.memory_bytes())?;
            }
            sink(slice.dataset().clone())?;
        }
    }
    Ok(())
}
