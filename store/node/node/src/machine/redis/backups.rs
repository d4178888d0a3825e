//! Keeps the rows of a part as they were at the cut of a backup, and sends them to the node that writes the backup.
//!
//! Kept rows take space on disk, because the tables cannot drop what has changed since. So the end of a backup is in
//! the log, too. If its node dies before that, the rows are dropped after an hour.

use crate::input::{PieceRequest, SnapshotPiece};
use crate::machine::snapshot::SnapshotReader;
use crate::machine::tables::StoredState;
use crate::marks;
use crate::redis_messages::RedisResponse;
use quorate_redis_data::{CutRequest, Request, Response};
use quorate_types::{NodeId, RequestFailure, Time};
use std::collections::VecDeque;
use std::time::Duration;

/// How long a backup can take.
const KEPT_FOR: Duration = Duration::from_secs(3_600);
/// How many cuts are kept. A further one replaces the oldest.
const CUTS_MAX: usize = 4;

struct Cut {
    backup: u64,
    state: StoredState,
    until: Time,
    reader: SnapshotReader,
}

/// The cuts of this replica, oldest first.
#[derive(Default)]
pub(super) struct Backups {
    cuts: VecDeque<Cut>,
}

impl Backups {
    /// Keeps the rows after the entry of a cut.
    pub fn keep(&mut self, now: Time, backup: u64, state: StoredState) {
        if self.cuts.len() == CUTS_MAX {
            self.cuts.pop_front();
        }
        self.cuts.push_back(Cut { backup, state, until: now + KEPT_FOR, reader: SnapshotReader::default() });
    }

    /// Drops the cuts of a backup. It has several if its request was repeated.
    pub fn end(&mut self, backup: u64) {
        self.cuts.retain(|cut| cut.backup != backup);
    }

    /// When [`Backups::drop_old`] is due.
    pub fn next_deadline(&self) -> Option<Time> {
        self.cuts.front().map(|cut| cut.until)
    }

    pub fn drop_old(&mut self, now: Time) {
        self.cuts.retain(|cut| cut.until > now);
    }

    /// The response, if the request reads a cut that is kept here. Otherwise, it is left to the leader.
    pub fn read(&mut self, request: &Request) -> Option<Result<RedisResponse, RequestFailure>> {
        let &Request::Cut(CutRequest::Read { cut: index, reader, piece }) = request else { return None };
        let cut = self.cuts.iter_mut().find(|cut| cut.state.at.index == index)?;
        marks::CUT_READ.reach();
        if piece == 0 {
            // An earlier attempt was given up.
            cut.reader = SnapshotReader::default();
        }
        let members = cut.state.at.configuration.clone();
        let request = PieceRequest { to: NodeId(reader), index: None, sequence: piece, members };
        let Ok(Some(SnapshotPiece { data, last, .. })) = cut.reader.read(&cut.state, &request) else {
            return Some(Err(RequestFailure::Loading));
        };
        Some(Ok(RedisResponse { body: Response::Rows { rows: data, is_last: last }, seen: index }))
    }
}

#[cfg(test)]
mod tests {
    use super::{Backups, CUTS_MAX, CutRequest, KEPT_FOR, Request, StoredState};
    use quorate_consensus::raft::SnapshotMeta;
    use quorate_table::{MemoryTables, Tables};
    use quorate_types::{LogIndex, Time};

    #[test]
    fn a_few_cuts_are_kept_until_their_backups_end() {
        let mut backups = Backups::default();
        let kept = |backups: &mut Backups| {
            let read = |cut| Request::Cut(CutRequest::Read { cut: LogIndex(cut), reader: 1, piece: 0 });
            (0..100)
                .filter(|cut| backups.read(&read(*cut)).is_some_and(|read| read.is_ok()))
                .collect::<Vec<_>>()
        };
        for number in 1..=CUTS_MAX as u64 + 1 {
            let at = SnapshotMeta { index: LogIndex(10 * number), ..SnapshotMeta::default() };
            backups.keep(Time(number), number, StoredState { at, rows: MemoryTables::new().snapshot() });
        }
        assert_eq!(kept(&mut backups), [20, 30, 40, 50]);
        (0..2).for_each(|_| backups.end(4));
        assert_eq!(kept(&mut backups), [20, 30, 50]);
        assert_eq!(backups.next_deadline(), Some(Time(2) + KEPT_FOR));
        backups.drop_old(Time(3) + KEPT_FOR);
        assert_eq!(kept(&mut backups), [50]);
    }
}
