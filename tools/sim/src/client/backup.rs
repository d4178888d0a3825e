//! Reads keys from a backup of all shards, so that the history checks prove that a backup is a consistent snapshot.
//!
//! A backup writes a *barrier* into the log of each shard. A shard executes no requests from its barrier until all
//! shards have one. Cross-shard transactions that are prepared at that moment are then resolved from the saved
//! decisions.

use super::state::{ClientMemory, End, Next, Request, Why};
use quorate_node::ShardMap;
use quorate_node::declaration::DATABASES_MAX;
use quorate_redis_data::{BarrierRequest, Command, Dataset, Request as RedisRequest, Response, UnixMs};
use quorate_resp::Reply;
use quorate_table::{MemoryTables, SnapshotWriter};
use quorate_types::LogIndex;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

/// One in this many eligible calls reads from a backup.
const BACKUP_ONE_OF: u64 = 3;
/// Each shard gets these steps, one shard after the other.
const BEGIN: usize = 0;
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
    barriers: Vec<LogIndex>,
    shards: Vec<Dataset>,
}

impl Backup {
    /// Begins a backup for some of the calls that only read several shards. `reads` are their commands.
    pub(super) fn instead_of(reads: &[Command], knows: &ClientMemory) -> Option<(Backup, Next)> {
        let count = knows.shards.filter(|_| knows.position.0 % BACKUP_ONE_OF == 1)?;
        let reads = reads.to_vec();
        let backup = knows.position.0;
        let next = Next::Send(Request::Shard(0, RedisRequest::Barrier(BarrierRequest::Begin { backup })));
        Some((Backup { reads, backup, count, responses: 0, barriers: Vec::new(), shards: Vec::new() }, next))
    }

    /// The next step and its shard.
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
            ((BEGIN, _), _) => self.barriers.push(seen),
            ((RESUME, shard), Response::Replies(replies)) if let [Reply::Integer(barrier)] = replies[..] => {
                self.barriers[shard] = LogIndex(barrier.cast_unsigned());
            }
            // The other shards must resume, too.
            ((RESUME, shard), _) => self.barriers[shard] = LogIndex(0),
            ((READ, _), Response::Rows { rows, is_last: true }) => {
                let mut tables = SnapshotWriter::new(Box::new(MemoryTables::new()));
                tables.store(&rows).expect("the rows are intact");
                let tables = tables.finish().expect("it was the last chunk");
                self.shards.push(Dataset::load(&*tables, DATABASES_MAX).expect("the rows are valid"));
            }
            ((END, _), _) => {}
            _ => return ControlFlow::Continue(Next::End(End::failed(Why::Message("the backup has failed")))),
        }
        self.responses += 1;
        let (step, shard) = self.step();
        let request = match step {
            BEGIN => BarrierRequest::Begin { backup: self.backup },
            RESUME => BarrierRequest::Resume { upto: self.barriers[shard] },
            READ => BarrierRequest::Read { barrier: self.barriers[shard], reader: 1, chunk: 0 },
            END => BarrierRequest::End { backup: self.backup },
            _ => return ControlFlow::Break(self.replies()),
        };
        ControlFlow::Continue(Next::Send(Request::Shard(shard, RedisRequest::Barrier(request))))
    }

    fn replies(&mut self) -> Vec<Reply> {
        let mut decided = BTreeSet::new();
        self.shards.iter_mut().rev().for_each(|shard| shard.finish_all(&mut decided));
        let shards = ShardMap { count: self.count, have_leaders: true };
        let read =
            |read: &Command| self.shards[shards.of(&read.arguments()[1])].read(UnixMs(i64::MIN), 0, read);
        vec![Reply::Array(self.reads.iter().map(read).collect())]
    }
}
