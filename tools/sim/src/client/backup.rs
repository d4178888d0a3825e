//! Reads keys from a backup of all parts. So the checks of histories prove that a backup shows one moment.

use super::course::{End, Knowledge, Next, Request, Why};
use quorate_node::Parts;
use quorate_node::declaration::SELECT_END;
use quorate_redis_data::{Command, CutRequest, Dataset, Request as RedisRequest, Response, UnixMs};
use quorate_resp::Reply;
use quorate_table::{MemoryTables, SnapshotWriter};
use quorate_types::LogIndex;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// 1 of this many calls that could use a backup does.
const BACKUP_ONE_OF: u64 = 3;
/// Each part gets these steps, one part after the other.
const CUT: usize = 0;
const RESUME: usize = 1;
const READ: usize = 2;
const END: usize = 3;

/// A backup that is in progress.
#[derive(Debug)]
pub(super) struct Backup {
    /// Commands that read one key each.
    reads: Vec<Command>,
    /// Backups of different clients sometimes have the same number. Then one of them may fail.
    backup: u64,
    count: usize,
    /// How many responses have arrived.
    responses: usize,
    cuts: Vec<LogIndex>,
    parts: Vec<Dataset>,
}

impl Backup {
    /// Begins a backup for some of the calls that only read several parts. `reads` are their commands.
    pub(super) fn instead_of(reads: &[Command], knows: &Knowledge) -> Option<(Backup, Next)> {
        let count = knows.parts.filter(|_| knows.position.0 % BACKUP_ONE_OF == 1)?;
        let reads = reads.to_vec();
        let backup = knows.position.0;
        let next = Next::Send(Request::Part(0, RedisRequest::Cut(CutRequest::Begin { backup })));
        Some((Backup { reads, backup, count, responses: 0, cuts: Vec::new(), parts: Vec::new() }, next))
    }

    /// The next step and its part.
    fn step(&self) -> (usize, usize) {
        (self.responses / self.count, self.responses % self.count)
    }

    /// Continues with the next action, or ends with the replies to the reads.
    pub(super) fn on_response(
        &mut self,
        response: Response,
        seen: LogIndex,
    ) -> ControlFlow<Vec<Reply>, Next> {
        match (self.step(), response) {
            ((CUT, _), _) => self.cuts.push(seen),
            ((RESUME, part), Response::Replies(replies)) if let [Reply::Integer(cut)] = replies[..] => {
                self.cuts[part] = LogIndex(cut.cast_unsigned());
            }
            // The other parts must resume, too.
            ((RESUME, part), _) => self.cuts[part] = LogIndex(0),
            ((READ, _), Response::Rows { rows, is_last: true }) => {
                let mut tables = SnapshotWriter::new(Box::new(MemoryTables::new()));
                tables.store(&rows).expect("the rows are intact");
                let tables = tables.finish().expect("it was the last piece");
                self.parts.push(Dataset::load(&*tables, SELECT_END).expect("the rows are valid"));
            }
            ((END, _), _) => {}
            _ => return ControlFlow::Continue(Next::End(End::failed(Why::Said("the backup has failed")))),
        }
        self.responses += 1;
        let (step, part) = self.step();
        let request = match step {
            CUT => CutRequest::Begin { backup: self.backup },
            RESUME => CutRequest::Resume { upto: self.cuts[part] },
            READ => CutRequest::Read { cut: self.cuts[part], reader: 1, piece: 0 },
            END => CutRequest::End { backup: self.backup },
            _ => return ControlFlow::Break(self.replies()),
        };
        ControlFlow::Continue(Next::Send(Request::Part(part, RedisRequest::Cut(request))))
    }

    fn replies(&mut self) -> Vec<Reply> {
        let mut decided = BTreeSet::new();
        self.parts.iter_mut().rev().for_each(|part| part.finish_all(&mut decided));
        let parts = Parts { count: self.count, have_leaders: true };
        let read =
            |read: &Command| self.parts[parts.of(&read.arguments()[1])].read(UnixMs(i64::MIN), 0, read);
        vec![Reply::Array(self.reads.iter().map(read).collect())]
    }
}
