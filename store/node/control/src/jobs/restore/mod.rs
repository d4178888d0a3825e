//! Restores Redis keys in a keyspace that serves clients, by writing what differs.
//!
//! ```text
//! preview ─ (approval) ─ claim ─ announce ─ hold ─ compare ─┬─ lock ─ write ─┬─ release
//!                                                           └─ write parts ──┘
//! ```
//!
//! **Problem:** a node may have no memory for a second copy of the keys, and the job must be able
//! to end without its command.
//!
//! **Idea:** the pages of the command wait on disk (`staged`). The job compares them with the
//! present keys (`difference`). It tries the keys that differ (`rehearsal`), and later sends
//! them to their shards (`writer`).
//!
//! **Invariant:** from the comparison to the release, no client changes a key of an undo. So the
//! result is the backup. Without a leader nothing is held, and the last write of a key wins.
//!
//! Source: ADR 80.

mod difference;
mod rehearsal;
mod staged;
mod writer;

pub(super) use staged::{Staged, rows_of};

use super::runner::Context;
use super::stop::Stop;
use super::transfer::ANNOUNCE_MAX;
use crate::coverage_points;
use difference::{Difference, Found};
use quorate_membership::{KeyChanges, Merge, MergeMode, Phase, Preview};
use quorate_node::declaration::{DATABASES_MAX, Keyspace};
use quorate_redis_data::transfer::{Piece, TransferResponse};
use quorate_types::Time;
use rehearsal::Rehearsal;
use std::collections::BTreeMap;
use writer::Writer;

/// The sizes of the writes of a restore.
#[derive(Clone, Copy, Debug)]
pub struct RestoreLimits {
    /// A difference appears at once if its names and values have at most this size, and it has at
    /// most this many keys. Each of them needs a lock on each replica.
    pub at_once_len_bytes: u64,
    pub at_once_keys: u64,
    /// A write to a shard ends at this size.
    pub write_len_bytes: usize,
}

impl RestoreLimits {
    pub const DEFAULT: RestoreLimits = RestoreLimits {
        at_once_len_bytes: 16 << 20,
        at_once_keys: 1 << 19,
        write_len_bytes: 256 << 10,
    };
}

/// The size of a difference.
#[derive(Clone, Copy, Default)]
struct Size {
    len_bytes: u64,
    keys: u64,
}

impl Size {
    fn add(&mut self, piece: &Piece) {
        self.len_bytes += piece.content_len_bytes() as u64;
        self.keys += u64::from(matches!(piece, Piece::Check { .. }));
    }

    fn appears_at_once(self, limits: RestoreLimits) -> bool {
        self.len_bytes <= limits.at_once_len_bytes && self.keys <= limits.at_once_keys
    }
}

pub(super) struct Restore {
    into: Keyspace,
    merge: Merge,
    staged: Staged,
    limits: RestoreLimits,
    /// The quota when the job began.
    quota_bytes: Option<u64>,
    /// The keys that are written, if there is a quota. The preview skips those that are equal then.
    written: Option<Rehearsal>,
    step: Step,
}

enum Step {
    Begin,
    Preview(Box<Previewing>),
    /// Waits for the members that do not know of the merge. They would not repeat held writes.
    Announce {
        version: u64,
        until: Time,
    },
    Hold(Box<Writer>),
    Compare(Box<Writer>, Box<Difference>),
    Write(Box<Writer>),
}

struct Previewing {
    difference: Difference,
    preview: Preview,
    size: Size,
    rehearsal: Rehearsal,
}

impl Previewing {
    fn add(&mut self, found: Found) -> Result<(), Stop> {
        match found {
            Found::Key { database, key, existed, exists } if database < DATABASES_MAX => {
                self.preview.count(database, &key, existed, exists);
            }
            Found::Key { .. } => {}
            Found::Piece(piece) => {
                self.size.add(&piece);
                self.rehearsal.add(piece)?;
            }
        }
        Ok(())
    }
}

impl Restore {
    pub fn new(
        into: Keyspace,
        merge: Merge,
        staged: Staged,
        limits: RestoreLimits,
        quota_bytes: Option<u64>,
    ) -> Restore {
        Restore { into, merge, staged, limits, quota_bytes, written: None, step: Step::Begin }
    }

    /// Compares all keys, and writes nothing. Then it sets the preview of the job, and returns by
    /// how much the data would grow in memory.
    ///
    /// # Errors
    /// [`Stop`] if the staged keys are invalid, or cannot be read.
    pub fn preview(&mut self, context: &mut Context<'_>) -> Result<Option<u64>, Stop> {
        if !self.staged.index()? {
            return Ok(None);
        }
        if matches!(self.step, Step::Begin) {
            let difference = Difference::new(&self.into, self.merge.clone(), BTreeMap::new());
            let (preview, size) = Default::default();
            self.step = Step::Preview(Box::new(Previewing {
                difference,
                preview,
                size,
                rehearsal: Rehearsal::new(&self.into, self.quota_bytes, context.attempt.runner),
            }));
        }
        let Step::Preview(previewing) = &mut self.step else { unreachable!("it is not approved") };

        while let Some((shard, response)) = context.take_response() {
            previewing.difference.on_response(context, &self.staged, shard, response);
        }
        let is_complete = previewing.difference.advance(context, &self.staged)?;
        for found in previewing.difference.take_found() {
            previewing.add(found)?;
        }
        if !is_complete {
            return Ok(None);
        }

        let is_at_once =
            self.into.level.has_leader() && previewing.size.appears_at_once(self.limits);
        let shows_parts = !is_at_once && previewing.size.keys > 0;
        context.attempt.progress.preview = Preview { shows_parts, ..previewing.preview.clone() };

        let freed_bytes = previewing.difference.freed_bytes();
        let growth_bytes = previewing.rehearsal.memory_bytes().saturating_sub(freed_bytes);
        self.step = Step::Begin;
        Ok(Some(growth_bytes))
    }

    /// Writes the difference. The job must have passed its commit point. Returns the changes once
    /// all keys are written, compared and released.
    ///
    /// # Errors
    /// [`Stop::Again`] if another runner must continue. After [`Stop::Fail`], the shards release
    /// the keys by themselves.
    pub fn advance(&mut self, context: &mut Context<'_>) -> Result<Option<KeyChanges>, Stop> {
        self.take_responses(context)?;
        loop {
            let before = std::mem::discriminant(&self.step);
            let step = std::mem::replace(&mut self.step, Step::Begin);
            self.step = self.take_step(context, step)?;
            if std::mem::discriminant(&self.step) == before {
                break;
            }
        }

        let Step::Write(writer) = &self.step else { return Ok(None) };
        writer.outcome(context)
    }

    fn take_responses(&mut self, context: &mut Context<'_>) -> Result<(), Stop> {
        while let Some((shard, response)) = context.take_response() {
            let is_read = matches!(
                response,
                TransferResponse::Summarized { .. } | TransferResponse::Matched { .. }
            );
            match &mut self.step {
                Step::Compare(_, difference) if is_read => {
                    difference.on_response(context, &self.staged, shard, response);
                }
                Step::Hold(writer) | Step::Compare(writer, _) | Step::Write(writer) => {
                    writer.on_response(context, shard, response)?;
                }
                _ => unreachable!("this step sends no request"),
            }
        }
        Ok(())
    }

    /// Returns the next step, or the same one if it must wait.
    fn take_step(&mut self, context: &mut Context<'_>, step: Step) -> Result<Step, Stop> {
        Ok(match step {
            Step::Begin if !self.staged.index()? => step,
            Step::Begin if context.job.runner != context.attempt.runner => {
                // Each claim raises the version of the catalog, so that version orders the runners.
                coverage_points::RESTORE_TAKEN_OVER.reach();
                context.enter(Phase::Finishing, None)?;
                step
            }
            Step::Begin => {
                let version = context.cluster.metadata.catalog.version;
                Step::Announce { version, until: context.now + ANNOUNCE_MAX }
            }
            Step::Preview(_) => unreachable!("the preview has ended"),

            Step::Announce { version, until }
                if context.now < until && !context.is_known(version) =>
            {
                step
            }
            Step::Announce { version, .. } => {
                // It may have split since the preview. From the commit point on, it cannot.
                self.into = context.cluster.serving(self.into.id)?;
                let into = self.into.clone();
                Step::Hold(Box::new(Writer::begin(
                    context,
                    into,
                    &self.merge,
                    version,
                    self.limits,
                )))
            }
            Step::Hold(writer) if !writer.is_idle() => Step::Hold(writer),
            Step::Hold(writer) => {
                // Clients may have consumed the missing keys that an earlier runner has created.
                let completed = writer.completed(self.merge.mode == MergeMode::Missing);
                let difference = Difference::new(&self.into, self.merge.clone(), completed);
                if self.quota_bytes.is_some() {
                    self.written =
                        Some(Rehearsal::new(&self.into, self.quota_bytes, context.attempt.runner));
                }
                Step::Compare(writer, Box::new(difference))
            }

            Step::Compare(mut writer, mut difference) => {
                let is_complete =
                    writer.has_capacity() && difference.advance(context, &self.staged)?;
                for found in difference.take_found() {
                    if let (Some(written), Found::Piece(piece)) = (&mut self.written, &found) {
                        written.add(piece.clone())?;
                    }
                    writer.add(found);
                }
                if is_complete {
                    writer.seal(context);
                    return Ok(Step::Write(writer));
                }
                writer.send(context);
                Step::Compare(writer, difference)
            }
            Step::Write(mut writer) => {
                writer.send(context);
                Step::Write(writer)
            }
        })
    }
}
