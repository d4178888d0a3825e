//! Continues the history of one shard, for one term of its leader.
//!
//! **Invariant:** the history lists an object only after the bucket has stored it.

use crate::history::{History, Position, Snapshot, Span, Window};
use crate::interface::{Confirmed, Effect, Job, LogRead, Outcome, Policy, ShardState};
use crate::manifest::Manifest;
use crate::segment::{self, Segment};
use crate::upload::Upload;
use quorate_consensus::raft::Entry;
use quorate_node::{Split, last_entry, splits};
use quorate_table::TableError;
use quorate_types::codec::Codec;
use quorate_types::{Bytes, LogIndex, Rng, Term, bug, reach};

/// Data that changes gets a snapshot at least this often.
const SNAPSHOT_AGE_MAX_MS: i64 = 86_400_000;
/// It gets one earlier if its log since the last one is larger than that snapshot and than this, so
/// that a restore is fast.
const LOG_LEN_BYTES: u64 = 64 << 20;
/// The same holds after this many segments.
const SEGMENTS_MAX: u64 = 4096;
/// A shard keeps at most this many of those snapshots.
const SNAPSHOTS_MAX: i64 = 256;
/// If the clock is set back by more than this, a new span begins.
const CLOCK_STEP_MAX_MS: i64 = 60_000;
/// The same if most clocks show the new time. Then it is no error of one leader that will pass.
const AGREED_STEP_MAX_MS: i64 = 1_000;
/// A new leader stays out of at most this many manifests, while it catches up.
const SKIPPED_MANIFESTS_MAX: u32 = 16;

pub(crate) struct ShardWriter {
    /// When this leader was first confirmed, and how many more manifests it may skip.
    takeover: (i64, u32),
    history: History,
    /// The state that the backup should reach.
    target: Confirmed,
    log: LogState,
    /// Whether the local log is known to continue the history. It does not after a loss of
    /// acknowledged writes.
    is_checked: bool,
    upload: Option<Upload>,
    /// When an object was last found to be missing. A later snapshot does not need it.
    lost_ms: i64,
    /// The start of a gap that is reported if the next round confirms this leader. Otherwise, the
    /// log may lack the entries because a new leader has stored them, and its history counts.
    gap_since_ms: Option<i64>,
    rng: Rng,
}

enum LogState {
    Ready,
    /// With the entries that earlier reads have returned for the same segment.
    Reading(Vec<Entry>),
    /// A read ends with its file of the local log. The segment has room for more than these
    /// entries.
    Partial(Vec<Entry>),
    /// A segment waits for its upload. The span will be like this afterwards, except for its
    /// snapshots.
    Built(Bytes, Span),
    Storing(Span),
    /// Until the next round.
    Paused,
}

impl ShardWriter {
    /// Continues what earlier leaders have stored. It needs [`ShardWriter::on_confirmed`] next.
    pub fn new(history: History, target: Confirmed, rng: Rng) -> ShardWriter {
        let history =
            History { group: target.group, version: (target.term, history.version.1), ..history };
        let mut writer = ShardWriter {
            takeover: (target.began_ms, SKIPPED_MANIFESTS_MAX),
            history,
            target,
            log: LogState::Ready,
            is_checked: false,
            upload: None,
            lost_ms: 0,
            gap_since_ms: None,
            rng,
        };
        writer.renew_id();
        writer
    }

    pub fn term(&self) -> Term {
        self.target.term
    }

    pub fn history(&self) -> &History {
        &self.history
    }

    /// The next version of the history, for a manifest. `None` until it has the moment of the
    /// takeover: the former leader may have listed more than this one has read, and a version of
    /// this term hides that.
    pub fn publish(&mut self, slot: u64) -> Option<History> {
        let (began_ms, skips) = &mut self.takeover;
        // A span that begins anew will never have these moments, so it does not wait.
        let continued = self.history.spans.last().and_then(Span::window);
        let is_behind = continued.is_some_and(|window| window.until_ms < *began_ms);
        if is_behind && *skips > 0 {
            *skips -= 1;
            return None;
        }

        *skips = 0;
        self.history.slot = slot;
        self.history.version.1 += 1;
        Some(self.history.clone())
    }

    fn renew_id(&mut self) {
        let next = self.history.spans.last().map_or(0, |span| span.end);
        self.history.writers.insert(next, self.rng.next_u64());
    }

    fn span(&mut self) -> &mut Span {
        self.history.spans.last_mut().expect("the first round has begun one")
    }

    pub fn on_confirmed(
        &mut self,
        target: Confirmed,
        run_ms: i64,
        policy: &Policy,
        published: &Manifest,
        out: &mut Vec<Effect>,
    ) -> Result<(), TableError> {
        if target.group == target.keyspace.id {
            self.history.declaration = serde_json::json!(*target.keyspace).to_string();
            self.history.lineage = target.keyspace.lineage();
        }
        if !(self.target.is_time_agreed && target.is_time_agreed) {
            reach!("backup: a leader knew no time that most clocks showed");
            let stored_ms = self.history.windows().last().map(|last| last.until_ms);
            self.history.doubt(stored_ms.unwrap_or(self.target.began_ms), target.ended_ms);
        }
        if let Some(since_ms) = self.gap_since_ms.take() {
            out.push(Effect::Gap { group: target.group, since_ms });
        }
        self.target = target;
        self.history.run_ms = run_ms;
        let now_ms = self.target.ended_ms;
        self.expire(policy, published);

        // A shard without a leader has no log, so its history consists of snapshots.
        let Some(state) = self.target.state.clone() else {
            let is_recent = |last: &Snapshot| {
                last.at_ms >= policy.requested_ms.max(self.lost_ms)
                    && (now_ms - last.at_ms).abs() < policy.interval_ms
            };
            if self.upload.is_none() && !self.history.snapshots().next_back().is_some_and(is_recent)
            {
                self.history.begin_span(Span::default());
                let snapshot = Snapshot {
                    number: self.span().end,
                    id: self.rng.next_u64(),
                    run_ms: self.history.run_ms,
                    ..Snapshot::default()
                };
                self.upload = Some(Upload::new(snapshot, None));
            }
            return Ok(());
        };

        self.note_splits(&state)?;
        if matches!(self.log, LogState::Ready | LogState::Paused) {
            self.log = LogState::Ready;
            let repeated_until_ms = self.repeated_until_ms(now_ms);
            if let Some(until_ms) = repeated_until_ms {
                // Only the times that the span covers occur twice.
                let from_ms = self.span().window().map_or(until_ms, |window| window.from_ms);
                self.history.doubt(now_ms.max(from_ms), until_ms);
            }
            if repeated_until_ms.is_some() || !self.can_continue(&state, now_ms) {
                return self.begin_span(&state, out);
            }
        }

        if self.upload.is_none()
            && state.stored.at.index >= self.span().last.index
            && self.needs_snapshot(policy)
        {
            self.begin_snapshot(&state)?;
        }
        Ok(())
    }

    /// If the clocks were set back: the last of the times that will occur a second time. The span
    /// would give all new entries that time, so no moment before it would have them.
    fn repeated_until_ms(&self, now_ms: i64) -> Option<i64> {
        let until_ms = self.history.spans.last()?.until_ms;
        let step_max_ms =
            if self.target.is_time_agreed { AGREED_STEP_MAX_MS } else { CLOCK_STEP_MAX_MS };
        (until_ms > now_ms + step_max_ms).then_some(until_ms)
    }

    /// Whether the last span can grow up to this state and time.
    fn can_continue(&self, state: &ShardState, now_ms: i64) -> bool {
        let Some((last, earlier)) = self.history.spans.split_last() else { return false };
        // A clock that was set back has been corrected. The span would claim the moments of an
        // earlier one.
        let skipped_ms = last.until_ms + CLOCK_STEP_MAX_MS..=now_ms + CLOCK_STEP_MAX_MS;
        let has_jumped = last.until_ms != 0 && now_ms > *skipped_ms.start();
        let would_cover =
            has_jumped && earlier.iter().any(|span| skipped_ms.contains(&span.until_ms));

        // An earlier leader had a faster clock, and left a snapshot without a moment. The first one
        // would have to wait until this clock has reached that snapshot.
        let is_ahead = |snapshot: &Snapshot| snapshot.parts > 0 && snapshot.at_ms > now_ms;
        if last.window().is_none() && last.snapshots.first().is_some_and(is_ahead) {
            reach!("backup: a snapshot without a moment was ahead of its new leader");
            return false;
        }

        last.last.index <= state.applied && !would_cover
    }

    /// A child is restored from this history until its first own snapshot. So the way to its split
    /// is kept until those moments have expired. For a child that has none within the retention, it
    /// is kept for at most one more retention period.
    fn expire(&mut self, policy: &Policy, published: &Manifest) {
        // The margin lets a restore to the oldest moment finish.
        let horizon_ms = self.target.ended_ms - policy.keep_ms - policy.keep_ms / 16;
        let group = self.history.group;
        let is_needed = |split: &&Split| {
            let child = published.shards.get(&group.keyspace().shard(split.child));
            let is_recent = |window: &Window| window.until_ms > horizon_ms;
            let has_moments = child.is_some_and(|child| child.windows().iter().any(is_recent));
            split.parent == group.number()
                && (has_moments || split.at_ms > horizon_ms - policy.keep_ms)
                && child.is_none_or(|child| child.snapshots().any(|snapshot| snapshot.parts == 0))
        };
        let needed = self.history.splits.values().filter(is_needed).map(|split| split.index).min();
        self.history.expire(horizon_ms, policy.keep_ms, needed);
    }

    /// The history of a new shard begins at its split, so that no moment is missing until its first
    /// snapshot.
    fn note_splits(&mut self, state: &ShardState) -> Result<(), TableError> {
        for split in splits(&*state.stored.rows)? {
            // A split is committed after its time. The moments until then may have been listed, and
            // must not need the new shard.
            let before = self.history.spans.last().filter(|span| span.last.index < split.index);
            let at_ms = before.map_or(split.at_ms, |span| span.until_ms.max(split.at_ms));
            self.history.splits.entry(split.child).or_insert(Split { at_ms, ..split });
        }
        if let Some(&origin) = self.history.splits.get(&self.history.group.number())
            && self.history.spans.is_empty()
        {
            let snapshots = vec![Snapshot {
                at_ms: origin.at_ms,
                run_ms: self.history.run_ms,
                index: origin.index,
                ..Snapshot::default()
            }];
            let last = Position { index: origin.index, term: origin.term };
            self.history.begin_span(Span { snapshots, last, ..Span::default() });
            self.is_checked = true;
        }
        Ok(())
    }

    fn needs_snapshot(&mut self, policy: &Policy) -> bool {
        let requested_ms = policy.requested_ms.max(self.lost_ms);
        let now_ms = self.target.ended_ms;
        let span = self.span();
        let Some(last) = span.snapshots.last() else { return span.until_ms > 0 };
        let is_long = span.logged_bytes - last.logged_bytes >= last.len_bytes.max(LOG_LEN_BYTES)
            || span.end - last.number >= SEGMENTS_MAX;
        let age_max_ms =
            (policy.keep_ms / if is_long { SNAPSHOTS_MAX } else { 2 }).min(SNAPSHOT_AGE_MAX_MS);
        let is_requested = (last.at_ms + 1..=now_ms).contains(&requested_ms);
        is_requested
            || last.parts == 0
            || span.last.index > last.index && now_ms - last.at_ms >= age_max_ms
    }

    /// Continues with the content of the tables, at the start or after a gap.
    fn begin_span(&mut self, state: &ShardState, out: &mut Vec<Effect>) -> Result<(), TableError> {
        let group = self.history.group;
        let (_, causes) = last_entry(&*state.stored.rows)?;
        let before = self.history.spans.last().and_then(Span::window);
        let is_repeated = before.is_none() && !self.history.spans.is_empty();
        self.gap_since_ms = self.gap_since_ms.or(before.map(|window| window.until_ms));
        out.push(Effect::Archived { group, upto: state.stored.at.index });
        self.history.begin_span(Span { last: state.stored_at(), causes, ..Span::default() });
        self.is_checked = true;
        self.upload = None;
        // If the log is too short for even one round, snapshots would only fill the bucket. So the
        // log comes first.
        if is_repeated { Ok(()) } else { self.begin_snapshot(state) }
    }

    fn begin_snapshot(&mut self, state: &ShardState) -> Result<(), TableError> {
        let snapshot = Snapshot {
            number: self.span().end,
            id: self.rng.next_u64(),
            run_ms: self.history.run_ms,
            at_ms: self.target.ended_ms,
            index: state.stored.at.index,
            revision: state.revision,
            causes: last_entry(&*state.stored.rows)?.1,
            logged_bytes: self.span().logged_bytes,
            ..Snapshot::default()
        };
        self.upload = Some(Upload::new(snapshot, Some(state.stored.rows.clone())));
        Ok(())
    }

    /// Whether a segment waits in memory.
    pub fn has_segment(&self) -> bool {
        matches!(self.log, LogState::Partial(_) | LogState::Built(..))
    }

    /// The next job for the log, if there is one. Its result goes to [`ShardWriter::on_log_done`].
    pub fn log_job(&mut self, policy: &Policy) -> Option<Job> {
        let state = self.target.state.as_ref()?;
        let span = self.history.spans.last_mut()?;

        match &mut self.log {
            // The bucket has all entries, so the span also covers the time since the last one.
            LogState::Ready if self.is_checked && span.last.index >= state.applied => {
                span.until_ms = span.until_ms.max(self.target.began_ms);
                span.hash = Some(state.hash);
                let uploading = self.upload.as_mut().map(|upload| &mut upload.snapshot);
                for snapshot in span.snapshots.last_mut().into_iter().chain(uploading) {
                    if snapshot.index == span.last.index {
                        snapshot.complete_ms = span.until_ms;
                    }
                }
                self.log = LogState::Paused;
                None
            }
            LogState::Ready => {
                self.log = LogState::Reading(Vec::new());
                let first = if self.is_checked { span.last.index.next() } else { span.last.index };
                let group = self.target.group;
                let max_bytes = policy.object_len_bytes;
                Some(Job::ReadLog { group, first, last: state.applied, max_bytes })
            }
            LogState::Partial(entries) => {
                let first = entries.last()?.index.next();
                let max_bytes = room_bytes(entries, policy);
                self.log = LogState::Reading(std::mem::take(entries));
                Some(Job::ReadLog {
                    group: self.target.group,
                    first,
                    last: state.applied,
                    max_bytes,
                })
            }
            LogState::Built(content, next) => {
                let content = std::mem::take(content);
                let number = span.end;
                self.log = LogState::Storing(std::mem::take(next));
                Some(Job::Put { name: self.history.segment_name(number), content })
            }
            LogState::Reading(_) | LogState::Storing(_) | LogState::Paused => None,
        }
    }

    /// The last stored entry, if this outcome of a job shows that the local log lacks the next one,
    /// and the history would get a gap.
    pub fn gap_after(&self, outcome: Option<&Outcome>) -> Option<LogIndex> {
        let is_first_read = matches!(&self.log, LogState::Reading(earlier) if earlier.is_empty());
        let is_empty =
            matches!(outcome, Some(Outcome::Log(LogRead::Entries(entries))) if entries.is_empty());
        let span = self.history.spans.last().filter(|span| span.window().is_some())?;
        (self.is_checked && is_first_read && is_empty).then_some(span.last.index)
    }

    /// `None`: the job has failed.
    pub fn on_log_done(
        &mut self,
        mut outcome: Option<Outcome>,
        policy: &Policy,
        out: &mut Vec<Effect>,
    ) -> Result<(), TableError> {
        bug!(BACKUP_BEFORE_STORED, outcome = outcome.or(Some(Outcome::Done)));

        match (std::mem::replace(&mut self.log, LogState::Paused), outcome) {
            (LogState::Reading(mut earlier), outcome) if !earlier.is_empty() => {
                self.log = match outcome {
                    Some(Outcome::Log(LogRead::Entries(entries))) if !entries.is_empty() => {
                        earlier.extend(entries);
                        self.gather(earlier, policy)
                    }
                    _ => self.build(earlier),
                };
            }
            (LogState::Reading(_), Some(Outcome::Log(LogRead::Entries(entries)))) => {
                self.on_entries(entries, policy, out)?;
            }
            (LogState::Storing(next), Some(_)) => {
                let span = self.span();
                assert_eq!(
                    next.end,
                    span.end + 1,
                    "the history grows only by the segment that was stored"
                );
                assert!(next.until_ms >= span.until_ms, "a moment that was stored stays covered");
                *span = Span { snapshots: std::mem::take(&mut span.snapshots), ..next };
                self.log = LogState::Ready;
            }
            // The object may have been stored nevertheless, so its name is not used again.
            (LogState::Storing(_), None) => {
                bug!(BACKUP_NAME_REUSED, return Ok(()));
                let number = self.span().end;
                let failed_name = self.history.segment_name(number);
                self.renew_id();
                assert_ne!(
                    self.history.segment_name(number),
                    failed_name,
                    "a name never gets two contents"
                );
            }
            _ => {}
        }
        Ok(())
    }

    fn on_entries(
        &mut self,
        mut entries: Vec<Entry>,
        policy: &Policy,
        out: &mut Vec<Effect>,
    ) -> Result<(), TableError> {
        let continues = match (std::mem::replace(&mut self.is_checked, true), entries.is_empty()) {
            (true, is_empty) => !is_empty,
            // The log keeps only the later entries for the backup.
            (false, true) => true,
            (false, false) => entries.remove(0).term == self.span().last.term,
        };
        if !continues {
            // The log may lack the entries after these tables, too. So reading continues in the
            // next round.
            return self.begin_span(&self.state().clone(), out);
        }
        self.log = if entries.is_empty() { LogState::Ready } else { self.gather(entries, policy) };
        Ok(())
    }

    fn state(&self) -> &ShardState {
        self.target.state.as_ref().expect("only shards with a leader have a log")
    }

    /// Reading continues until the segment is half full, or has all entries.
    fn gather(&mut self, entries: Vec<Entry>, policy: &Policy) -> LogState {
        let has_more = entries.last().is_some_and(|last| last.index < self.state().applied);
        if has_more && room_bytes(&entries, policy) > policy.object_len_bytes / 2 {
            reach!("backup: an object was filled from several files of the log");
            LogState::Partial(entries)
        } else {
            self.build(entries)
        }
    }

    fn build(&mut self, entries: Vec<Entry>) -> LogState {
        let ShardState { applied, hash, .. } = *self.state();
        let ended_ms = self.target.ended_ms;
        let span = self.span();
        let expected = (span.last.index.0 + 1..).take(entries.len());
        assert!(entries.iter().map(|entry| entry.index.0).eq(expected), "a segment has no hole");

        let mut next =
            Span { snapshots: Vec::new(), end: span.end + 1, causes: span.causes.clone(), ..*span };
        let stamp = |mut entry: Entry| {
            let mut at_ms = segment::prepare(&mut entry, &mut next.causes).unwrap_or_default();
            bug!(BACKUP_TIME_OF_UPLOAD, at_ms = ended_ms);
            // An entry was committed between the last round without it and this one, whatever its
            // clock has shown.
            next.until_ms = at_ms.min(ended_ms).max(next.until_ms);
            next.last = Position { index: entry.index, term: entry.term };
            (next.until_ms, entry)
        };
        let entries = entries.into_iter().map(stamp).collect();
        next.hash = (next.last.index == applied).then_some(hash);
        if next.hash.is_some() {
            next.until_ms = next.until_ms.max(self.target.began_ms);
        }
        let until_ms = next.until_ms;
        let hash = next.hash;
        let span = self.span();
        let content = Segment {
            after: span.last.index,
            causes: span.causes.clone(),
            entries,
            until_ms,
            hash,
        }
        .encoded();
        next.logged_bytes += content.len() as u64;
        LogState::Built(content.into(), next)
    }

    /// The number and the name of a random object that the newest moment needs, unless a new
    /// snapshot will replace it.
    pub fn sample(&mut self) -> Option<(u64, String)> {
        let span = self.history.spans.last().filter(|_| self.upload.is_none())?;
        let snapshot = span.snapshots.last().filter(|last| last.parts > 0)?;
        let drawn = self.rng.below((snapshot.parts + span.end - snapshot.number).max(1));
        Some(match drawn.checked_sub(snapshot.parts) {
            Some(later) => {
                (snapshot.number + later, self.history.segment_name(snapshot.number + later))
            }
            None => (snapshot.number, snapshot.part_name(self.history.group, drawn)),
        })
    }

    pub fn on_lost(&mut self, number: u64, name: String) {
        self.history.lost.insert(number, name);
        self.lost_ms = self.target.ended_ms + 1;
    }

    /// The snapshot that is being stored.
    pub fn upload(&mut self) -> &mut Option<Upload> {
        &mut self.upload
    }

    /// Lists a snapshot once its parts and the log up to it are stored.
    pub fn finish_snapshot(&mut self, now_ms: i64) {
        let (Some(span), has_log) = (self.history.spans.last_mut(), self.target.state.is_some())
        else {
            return;
        };
        let is_logged = |upload: &Upload| {
            !has_log || self.is_checked && upload.snapshot.index <= span.last.index
        };
        let Some(upload) = self.upload.take_if(|upload| upload.is_complete() && is_logged(upload))
        else {
            return;
        };
        let mut snapshot = upload.snapshot;
        if !has_log {
            snapshot.at_ms = now_ms;
            span.until_ms = now_ms;
        }
        span.snapshots.push(snapshot);
    }
}

/// How much more fits into a segment with these entries.
fn room_bytes(entries: &[Entry], policy: &Policy) -> usize {
    policy.object_len_bytes.saturating_sub(entries.iter().map(Entry::len_bytes).sum())
}
