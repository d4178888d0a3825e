//! Lets the groups of a worker replicate together.
//!
//! **Problem:** a sync or a packet costs far more than its content. If each shard proposes whenever
//! it has work, more shards mean more of both.
//!
//! **Idea:** while a *round* is in flight, the entries of all groups wait for the next one. So they
//! share a write to the log, a packet for each peer, and its acknowledgment. Confirmations of reads
//! have rounds of their own.
//!
//! **Invariant:** a round only delays inputs, by at most [`ROUND_MAX`]. It ends with its first
//! group. A group whose last work took longer, because of a long link or a slow member, neither
//! waits nor makes others wait.

use crate::coverage_points;
use crate::input::Input;
use crate::messages::redis_messages::ToGroup;
use crate::messages::worker::ROUND_MAX;
use crate::workers::pace::Pace;
use quorate_consensus::raft::{Raft, Role};
use quorate_types::Time;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Work {
    Writes,
    Reads,
}

impl Work {
    pub const ALL: [Work; 2] = [Work::Writes, Work::Reads];

    /// The kind of round that an input of this group belongs to.
    pub fn of(input: &Input, raft: &Raft) -> Option<Work> {
        let work = match input {
            Input::FromMachine { message: ToGroup::Propose { .. }, .. } => Work::Writes,
            Input::FromMachine { message: ToGroup::ConfirmRead { term: Some(_), .. }, .. } => {
                Work::Reads
            }
            Input::Requests { writes, reads, .. }
                if writes.is_empty() && reads.iter().all(|read| read.max_staleness.is_zero()) =>
            {
                Work::Reads
            }
            _ => return None,
        };

        // Reads under a lease need no messages, so they have nothing to share.
        (work == Work::Writes || raft.config().lease_reads.is_none()).then_some(work)
    }

    /// On a leader: the number of the newest work, and up to which number it is done.
    pub fn progress(self, raft: &Raft) -> Option<(u64, u64)> {
        match self {
            // The machine proposes its next entry before it reports the last one as applied.
            Work::Writes => {
                (raft.role() == Role::Leader).then(|| (raft.last_index().0, raft.applied().0))
            }
            Work::Reads => raft.read_rounds(),
        }
    }
}

/// The part of one group in the rounds of one kind.
#[derive(Default)]
pub(crate) struct Share {
    pub pace: Pace,
    /// Where its last input is in [`Rounds::waiting`].
    waits_at: Option<usize>,
    /// The last round that it was in, and the number of its work there.
    joined: Option<(u64, u64)>,
}

impl Share {
    pub fn is_waiting(&self) -> bool {
        self.waits_at.is_some()
    }
}

#[derive(Default)]
pub(crate) struct Rounds {
    number: u64,
    /// Until when the round in flight is awaited, if there is one.
    ends_at: Option<Time>,
    waiting: Vec<Input>,
}

impl Rounds {
    /// Keeps an input for the next round.
    pub fn hold(&mut self, input: Input, share: &mut Share) {
        match (share.waits_at.map(|at| &mut self.waiting[at]), input) {
            // A confirmation counts for all earlier rounds of the machine.
            (
                Some(earlier @ Input::FromMachine { .. }),
                input @ Input::FromMachine { message: ToGroup::ConfirmRead { .. }, .. },
            ) => *earlier = input,
            (Some(Input::Requests { reads: earlier, .. }), Input::Requests { reads, .. }) => {
                earlier.extend(reads);
            }
            (_, input) => {
                share.waits_at = Some(self.waiting.len());
                self.waiting.push(input);
            }
        }
    }

    pub fn next_deadline(&self) -> Option<Time> {
        (!self.waiting.is_empty()).then(|| self.ends_at.unwrap_or_default())
    }

    /// The inputs of the next round, if it can begin. Call [`Rounds::on_joined`] after each of
    /// them.
    pub fn begin(&mut self, now: Time) -> Option<Vec<Input>> {
        self.next_deadline().filter(|due| *due <= now)?;
        if self.waiting.len() > 1 {
            coverage_points::ROUND_SHARED.reach();
        }

        self.number += 1;
        self.ends_at = None;
        Some(std::mem::take(&mut self.waiting))
    }

    pub fn on_joined(&mut self, now: Time, share: &mut Share, progress: Option<(u64, u64)>) {
        share.waits_at = None;

        // The round waits only for work that is in flight, and will probably be quick.
        if let Some((newest, _)) =
            progress.filter(|(newest, done)| done < newest && share.pace.is_quick(now))
        {
            share.joined = Some((self.number, newest));
            self.ends_at = Some(now + ROUND_MAX);
        }
    }

    /// A group has taken a step.
    pub fn on_progress(&mut self, now: Time, share: &mut Share, progress: Option<(u64, u64)>) {
        let Some((newest, done)) = progress else {
            share.pace = Pace::default();
            return;
        };

        share.pace.on_done(now, done);
        if done < newest {
            share.pace.on_begun(now, newest);
        }

        // The first group that is done ends the round.
        let ended = share.joined.take_if(|(_, number)| *number <= done);
        if ended.is_some_and(|(round, _)| round == self.number) {
            self.ends_at = None;
        }
    }
}
