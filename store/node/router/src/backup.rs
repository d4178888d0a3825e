//! Reads the rows of all shards.
//!
//! With leaders, they show one moment (ADR 0031). First, each leader logs a *barrier* and pauses.
//! When all have done that, each one confirms that it has logged nothing since, and resumes. The
//! replicas keep their rows as they were at the barrier, until the router releases them.
//!
//! Without leaders, each shard is read from one state of one of its replicas.

use crate::context::Context;
use crate::coverage_points;
use crate::interface::{BackupFailure, BackupStep, Effect};
use quorate_redis_data::{BarrierRequest, Refusal, ShardRequest, ShardResponse};
use quorate_types::{LogIndex, RequestFailure};
use std::collections::BTreeSet;
use std::task::Poll;
use std::time::Duration;

/// The maximum number of attempts to pause the shards, and to read the rows of one shard from the
/// start.
const ATTEMPTS_MAX: u32 = 5;
/// The maximum time between two attempts. It is random, so that two backups do not disturb each
/// other again.
const RETRY_MAX_MS: u64 = 2_000;

pub(crate) struct Backup {
    /// The log index of each shard's barrier. Until the leader has confirmed it, it can be a later
    /// one.
    barriers: Vec<LogIndex>,
    /// The shards that are left out.
    skipped: BTreeSet<usize>,
    /// How many shards are still to be read. The last of them is the current one.
    left: usize,
    /// Identifies this attempt to read the current shard.
    reader: u64,
    /// The next chunk of the current shard.
    chunk: u64,
    /// The failed attempts at the barriers, or at the current shard.
    failures: u32,
    state: BackupRound,
}

/// What the current round is for.
#[derive(Clone, Copy)]
enum BackupRound {
    Begin,
    /// Checks that all shards have a leader, because one without it must not let the others pause.
    Probe,
    Pause,
    Resume,
    /// The next chunk can be requested.
    Ready,
    Read,
}

type End = Poll<Result<BackupStep, BackupFailure>>;

impl Backup {
    pub fn new(skipped: BTreeSet<usize>) -> Backup {
        Backup {
            barriers: Vec::new(),
            skipped,
            left: 0,
            reader: 0,
            chunk: 0,
            failures: 0,
            state: BackupRound::Begin,
        }
    }

    /// Emits the steps of the backup, and returns the last one.
    pub fn advance(&mut self, context: &mut Context<'_>) -> End {
        match self.state {
            BackupRound::Begin if context.shards().have_leaders => {
                context.refresh_shards();
                // The leader executes every transaction, whatever level the keyspace has.
                self.send_to_all(
                    context,
                    &ShardRequest::Transaction { watched: Vec::new(), commands: Vec::new() },
                );
                self.state = BackupRound::Probe;
            }
            BackupRound::Begin => {
                self.left = self.shards(context).len();
                self.state = BackupRound::Ready;
            }
            BackupRound::Probe => return self.on_probed(context),
            BackupRound::Pause => self.on_paused(context),
            BackupRound::Resume => return self.on_resumed(context),
            BackupRound::Ready if self.left == 0 => {
                coverage_points::BACKUP_READ.reach();
                return Poll::Ready(Ok(BackupStep::Done));
            }
            BackupRound::Ready => self.read(context),
            BackupRound::Read => return self.on_read(context),
        }
        Poll::Pending
    }

    fn shards(&self, context: &Context<'_>) -> Vec<usize> {
        context.shards().numbers.iter().filter(|shard| !self.skipped.contains(shard)).collect()
    }

    fn send_to_all(&self, context: &mut Context<'_>, body: &ShardRequest) {
        self.shards(context).into_iter().for_each(|shard| _ = context.send(shard, body.clone()));
    }

    fn on_probed(&mut self, context: &mut Context<'_>) -> End {
        for call in context.take_calls() {
            if let Ok(ShardResponse::Refused(Refusal::Moved { .. })) = call.outcome {
                self.state = BackupRound::Begin;
                return Poll::Pending;
            }
            // Otherwise, the leader is busy with a script.
            let ShardResponse::Replies(_) = call.outcome.map_err(BackupFailure::Request)? else {
                return Poll::Ready(Err(RequestFailure::NotApplied.into()));
            };
        }
        let backup = context.random();
        self.send_to_all(context, &ShardRequest::Barrier(BarrierRequest::Begin { backup }));
        // The barrier may be logged even if there is no response.
        for shard in self.shards(context) {
            context.release_later(shard, ShardRequest::Barrier(BarrierRequest::End { backup }));
        }
        self.state = BackupRound::Pause;
        Poll::Pending
    }

    fn on_paused(&mut self, context: &mut Context<'_>) {
        // Other shards may be paused for another backup.
        for call in
            context.take_calls().into_iter().filter(|call| call.outcome == Ok(ShardResponse::Done))
        {
            context.send(
                call.shard,
                ShardRequest::Barrier(BarrierRequest::Resume { upto: call.seen }),
            );
        }
        self.state = BackupRound::Resume;
    }

    fn on_resumed(&mut self, context: &mut Context<'_>) -> End {
        let barrier =
            |outcome| if let Ok(ShardResponse::Barrier(index)) = outcome { index } else { None };
        self.barriers =
            context.take_calls().into_iter().filter_map(|call| barrier(call.outcome)).collect();
        if self.barriers.len() == self.shards(context).len() {
            self.left = self.barriers.len();
            self.failures = 0;
            self.state = BackupRound::Ready;
            return Poll::Pending;
        }
        context.release_all();
        self.try_again(context, BackupRound::Begin, BackupFailure::NoMoment)
    }

    /// The number of the current shard.
    fn shard(&self, context: &Context<'_>) -> usize {
        self.shards(context)[self.left - 1]
    }

    fn read(&mut self, context: &mut Context<'_>) {
        if self.chunk == 0 {
            self.reader = context.random();
        }
        // A transaction is decided in its last shard, so the caller knows each decision before it
        // needs it.
        let shard = self.shard(context);
        let reader = self.reader;
        let chunk = self.chunk;
        let body = match self.barriers.get(self.left - 1) {
            Some(&barrier) => {
                ShardRequest::Barrier(BarrierRequest::Read { barrier, reader, chunk })
            }
            None => ShardRequest::ReadRows { backup: reader, chunk },
        };
        context.send(shard, body);
        self.state = BackupRound::Read;
    }

    fn on_read(&mut self, context: &mut Context<'_>) -> End {
        let failure = match context.take_outcome() {
            Ok(ShardResponse::Rows { rows, is_last }) => {
                let shard = self.shard(context);
                let is_first = self.chunk == 0;
                self.chunk += 1;
                self.state = BackupRound::Ready;
                if is_last {
                    self.left -= 1;
                    self.chunk = 0;
                    self.failures = 0;
                    context.release_last();
                }
                context.out.push(Effect::Backup(Ok(BackupStep::Rows {
                    shard,
                    rows,
                    is_first,
                    is_last,
                })));
                context.pause_for_caller();
                return Poll::Pending;
            }
            Ok(_) => BackupFailure::RowsGone,
            Err(failure) => failure.into(),
        };
        // The node that sent the chunks may be gone, and another one can have other rows.
        self.chunk = 0;
        self.try_again(context, BackupRound::Ready, failure)
    }

    fn try_again(
        &mut self,
        context: &mut Context<'_>,
        state: BackupRound,
        failure: BackupFailure,
    ) -> End {
        self.failures += 1;
        if self.failures == ATTEMPTS_MAX {
            return Poll::Ready(Err(failure));
        }
        context.pause(Duration::from_millis(context.random() % RETRY_MAX_MS));
        self.state = state;
        Poll::Pending
    }
}
