//! The log on disk, for members that are behind.
//!
//! Problem: memory holds only the end of the log. A member that needs more would get a snapshot. If
//! the entries after the snapshot have left memory when it is installed, the member needs the next
//! one, and never catches up.
//!
//! Idea: the leader reads older entries from its disk. It computes which entries each member still
//! needs, and the disk keeps them, up to a limit of space. The leader sends this [`Retention`] to
//! the other members, so that the next leader has the entries, too.
//!
//! **Invariant:** the leader sends only committed entries from its disk, and only if their terms
//! are the known ones. Retention is advice: if entries are missing, the member gets a snapshot.

use super::Raft;
use super::catch_up::{CatchUp, Need, Retention};
use super::coverage_points;
use super::input::Effect;
use super::message::{Body, Entry};
use super::progress::{Progress, ProgressState};
use super::replication::Sender;
use quorate_types::{LogIndex, NodeId, bug, reach};

/// Stands for the continuous backup in a [`Need`].
const BACKUP: NodeId = NodeId(u64::MAX);
/// A member is stalled after this many times `snapshot_retry` without progress.
const STALLED_RETRIES: u32 = 30;
/// The progress of members that catch up is measured over this many times `snapshot_retry`.
const MEASURED_RETRIES: u32 = 5;

impl Sender<'_> {
    /// Requests the next entries of a member from the disk, unless a read is in progress.
    pub(super) fn read_from_disk(
        &self,
        to: NodeId,
        progress: &mut Progress,
        out: &mut Vec<Effect>,
    ) {
        // All groups of a node catch up at the same time, and share one connection.
        let window_bytes = (self.config.max_inflight_bytes / self.config.log_tail_groups).max(1);
        if progress.begin_read(window_bytes) {
            let first = progress.next();
            let last = self.log.snapshot().index;
            out.push(Effect::ReadLog {
                to,
                first,
                last,
                max_bytes: self.config.max_append_bytes.min(window_bytes),
            });
        }
    }
}

impl Raft {
    /// The entries that the log on disk should keep after [`Raft::droppable_index`].
    #[must_use]
    pub fn retention(&self) -> &Retention {
        &self.apply.retention
    }

    /// A continuous backup needs the entries after this index, as a member that is behind does. 0:
    /// this node does not know which ones. `None`: there is no such backup.
    pub fn set_archived(&mut self, upto: Option<LogIndex>) {
        self.apply.archived = upto;
        let need = self.backup_need();
        self.apply.retention.0.retain(|need| need.member != BACKUP);
        self.apply.retention.0.extend(need);
    }

    /// A new leader can know an older position of the backup. If the entries after it are gone
    /// here, the log would keep none for the backup.
    pub(super) fn on_retain(&mut self, mut retention: Retention) {
        if let Some(need) = retention.0.iter_mut().find(|need| need.member == BACKUP) {
            reach!(
                "raft: a leader knew an older position of the backup",
                if need.after < self.apply.retention.of(BACKUP).after
            );
            need.after = need.after.max(self.apply.retention.of(BACKUP).after);
        }
        self.apply.retention = retention;
    }

    fn backup_need(&self) -> Option<Need> {
        bug!(BACKUP_LOG_DROPPED, return None);
        let known = self.apply.retention.of(BACKUP);
        Some(Need { after: known.after.max(self.apply.archived?), ..known })
    }

    /// The members that respond and are catching up. Empty if this node is not the leader.
    #[must_use]
    pub fn catching_up(&self) -> Vec<CatchUp> {
        let active = self.progress().filter(|(id, _)| self.is_active(*id));
        active.filter_map(|(id, progress)| progress.catch_up(id, self.commit)).collect()
    }

    /// Computes the retention and sends it to the other members, if this member leads.
    pub(super) fn update_retention(&mut self, out: &mut Vec<Effect>) {
        let Some(leadership) = self.leadership.as_mut().filter(|_| self.config.reads_log_from_disk)
        else {
            return;
        };

        let now = self.now;
        let retry = self.config.snapshot_retry;
        let appended_bytes = leadership.on_retention_updated(now + retry);

        let mut needs = Vec::new();
        for (member, progress) in leadership.followers_mut() {
            progress.measure(now, retry * MEASURED_RETRIES, appended_bytes);
            bug!(
                LOG_DROPPED_DURING_SNAPSHOT,
                if progress.state() == ProgressState::Snapshot {
                    continue;
                }
            );

            // Until the member responds, the previous leader knows best.
            let need = match progress.state() {
                ProgressState::Probe if progress.matched() == LogIndex(0) => {
                    Some(self.apply.retention.of(member))
                }
                _ => {
                    progress.unneeded_up_to().map(|after| Need { member, after, is_stalled: false })
                }
            };
            let is_stalled = now.since(progress.progressed_at()) >= retry * STALLED_RETRIES;
            if let Some(need) = need {
                needs.push(Need { is_stalled: need.is_stalled || is_stalled, ..need });
            }
        }

        let followers: Vec<NodeId> = leadership.followers().map(|(id, _)| id).collect();
        // The next leader may have to send entries to this member, too.
        if !followers.is_empty() {
            let after = self.commit.min(self.disk.durable());
            needs.push(Need { member: self.config.id, after, is_stalled: false });
        }
        needs.extend(self.backup_need());

        self.apply.retention = Retention(needs);
        for to in followers {
            self.send(to, Body::Retain { retention: self.apply.retention.clone() }, out);
        }
    }

    /// Handles [`super::Input::LogRead`].
    pub(super) fn on_log_read(
        &mut self,
        to: NodeId,
        first: LogIndex,
        entries: Vec<Entry>,
        out: &mut Vec<Effect>,
    ) {
        let Some(progress) =
            self.leadership.as_mut().and_then(|leadership| leadership.progress_mut(to))
        else {
            return;
        };
        if !progress.end_read(first) {
            return;
        }

        let term = self.hard_state.term;
        let commit = self.commit;
        let mut sender =
            Sender { config: &self.config, log: &self.log, now: self.now, term, commit };

        let is_valid = |(entry, index): (&Entry, u64)| {
            entry.index == LogIndex(index)
                && self.log.compacted_term_at(entry.index) == Some(entry.term)
        };
        let are_valid = !entries.is_empty() && entries.iter().zip(first.0..).all(is_valid);
        let Some(previous_term) =
            self.log.compacted_term_at(first.previous()).filter(|_| are_valid)
        else {
            coverage_points::LOG_NOT_RETAINED.reach();
            return sender.start_snapshot(to, progress, out);
        };

        coverage_points::LOG_READ_FROM_DISK.reach();
        sender.append(to, progress, previous_term, entries, out);
        self.replicate_to(to, out);
    }
}
