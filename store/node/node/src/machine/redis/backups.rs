//! Keeps the rows of a shard as they were at the barrier of a backup, and sends them to the node
//! that writes the backup.
//!
//! Kept rows take space on disk, because the tables cannot drop what has changed since. So the end
//! of a backup is in the log, too. If its node dies before that, the rows are dropped after an
//! hour.

use crate::coverage_points;
use crate::input::{ChunkRequest, SnapshotChunk};
use crate::machine::snapshot::SnapshotReader;
use crate::machine::tables::StoredState;
use crate::messages::redis_messages::RedisResponse;
use quorate_redis_data::{BarrierRequest, ShardRequest, ShardResponse};
use quorate_types::{NodeId, RequestFailure, Time};
use std::collections::VecDeque;
use std::time::Duration;

/// How long a backup can take.
const KEPT_FOR: Duration = Duration::from_secs(3_600);
/// Maximum number of barriers that are kept. A further one replaces the oldest.
const BARRIERS_MAX: usize = 4;

struct Barrier {
    backup: u64,
    state: StoredState,
    until: Time,
    reader: SnapshotReader,
}

/// The barriers of this replica, oldest first.
#[derive(Default)]
pub(super) struct Backups {
    barriers: VecDeque<Barrier>,
}

impl Backups {
    /// Keeps the rows as they are after a barrier entry.
    pub fn keep(&mut self, now: Time, backup: u64, state: StoredState) {
        if self.barriers.len() == BARRIERS_MAX {
            self.barriers.pop_front();
        }
        self.barriers.push_back(Barrier {
            backup,
            state,
            until: now + KEPT_FOR,
            reader: SnapshotReader::default(),
        });
    }

    /// Drops the barriers of a backup. It has several if its request was repeated.
    pub fn end(&mut self, backup: u64) {
        self.barriers.retain(|barrier| barrier.backup != backup);
    }

    /// When [`Backups::drop_old`] is due.
    pub fn next_deadline(&self) -> Option<Time> {
        self.barriers.front().map(|barrier| barrier.until)
    }

    pub fn drop_old(&mut self, now: Time) {
        self.barriers.retain(|barrier| barrier.until > now);
    }

    /// The response, if the request reads at a barrier that is kept here. Otherwise, it is left to
    /// the leader.
    pub fn read(
        &mut self,
        request: &ShardRequest,
    ) -> Option<Result<RedisResponse, RequestFailure>> {
        let &ShardRequest::Barrier(BarrierRequest::Read { barrier: index, reader, chunk }) =
            request
        else {
            return None;
        };
        let barrier = self.barriers.iter_mut().find(|barrier| barrier.state.at.index == index)?;
        coverage_points::BARRIER_READ.reach();
        if chunk == 0 {
            // An earlier attempt was given up.
            barrier.reader = SnapshotReader::default();
        }
        let members = barrier.state.at.configuration.clone();
        let request = ChunkRequest { to: NodeId(reader), index: None, sequence: chunk, members };
        let Ok(Some(SnapshotChunk { data, last, .. })) =
            barrier.reader.read(&barrier.state, &request)
        else {
            return Some(Err(RequestFailure::Loading));
        };
        Some(Ok(RedisResponse::new(ShardResponse::Rows { rows: data, is_last: last }, index)))
    }
}

#[cfg(test)]
mod tests {
    use super::{BARRIERS_MAX, Backups, BarrierRequest, KEPT_FOR, ShardRequest, StoredState};
    use quorate_consensus::raft::SnapshotMeta;
    use quorate_table::{MemoryTables, Tables};
    use quorate_types::{LogIndex, Time};

    #[test]
    fn a_few_barriers_are_kept_until_their_backups_end() {
        let mut backups = Backups::default();
        let kept = |backups: &mut Backups| {
            let read = |barrier| {
                ShardRequest::Barrier(BarrierRequest::Read {
                    barrier: LogIndex(barrier),
                    reader: 1,
                    chunk: 0,
                })
            };
            (0..100)
                .filter(|barrier| backups.read(&read(*barrier)).is_some_and(|read| read.is_ok()))
                .collect::<Vec<_>>()
        };
        for number in 1..=BARRIERS_MAX as u64 + 1 {
            let at = SnapshotMeta { index: LogIndex(10 * number), ..SnapshotMeta::default() };
            backups.keep(
                Time(number),
                number,
                StoredState { at, rows: MemoryTables::new().snapshot() },
            );
        }
        assert_eq!(kept(&mut backups), [20, 30, 40, 50]);
        (0..2).for_each(|_| backups.end(4));
        assert_eq!(kept(&mut backups), [20, 30, 50]);
        assert_eq!(backups.next_deadline(), Some(Time(2) + KEPT_FOR));
        backups.drop_old(Time(3) + KEPT_FOR);
        assert_eq!(kept(&mut backups), [50]);
    }
}
