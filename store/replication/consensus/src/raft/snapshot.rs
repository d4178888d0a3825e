//! Snapshots for members whose next entry is no longer in the log.
//!
//! Problem: the state may be large. It must not be sent in one message or held in memory, and a
//! lost message must not restart the transmission.
//!
//! Idea: numbered chunks, with one unacknowledged chunk per member. The receiver requests the next
//! chunk, so both sides can resume. The state machines read and store the chunks; the core only
//! puts them in order.
//!
//! **Invariant:** a snapshot is installed only if it is ahead of the commit index, and nothing is
//! applied during the installation. If the log contains the last entry of the snapshot, the entries
//! after it are kept, because they may be acknowledged.
//!
//! Source: Raft §7, figure 13; dissertation §5.3.

mod incoming;

use super::Raft;
use super::coverage_points;
use super::input::Effect;
use super::message::{Body, SnapshotMeta};
use super::progress::{Progress, ProgressState};
use super::replication::Sender;
pub(super) use incoming::IncomingSnapshot;
use incoming::{Received, Stored};
use quorate_types::{Bytes, LogIndex, NodeId, bug, reach};
use std::time::Duration;

/// The value of `next` in [`Body::SnapshotProgress`] after the installation.
const INSTALLED: u64 = u64::MAX;
/// `next` in a [`Body::SnapshotProgress`] without an index: the member still needs a snapshot.
const REMINDER: u64 = 1;
/// The retry delay of a chunk grows by one second per this many bytes. Otherwise, repeated chunks
/// would fill a slow link.
const SLOWEST_BYTES_PER_S: usize = 256 << 10;

impl Sender<'_> {
    pub(super) fn start_snapshot(
        &mut self,
        to: NodeId,
        progress: &mut Progress,
        out: &mut Vec<Effect>,
    ) {
        coverage_points::SNAPSHOT_STARTED.reach();
        progress.become_snapshot(self.now);
        out.push(Effect::ReadSnapshot { to, index: None, sequence: 0 });
    }

    pub(super) fn repeat_snapshot(
        &mut self,
        to: NodeId,
        progress: &mut Progress,
        out: &mut Vec<Effect>,
    ) {
        let chunk = progress.snapshot().and_then(|snapshot| snapshot.unacknowledged());
        let transfer_s =
            chunk.as_ref().map_or(0, |(_, (_, data, _))| data.len() / SLOWEST_BYTES_PER_S);
        if !progress.is_overdue(
            self.now,
            self.config.snapshot_retry + Duration::from_secs(transfer_s as u64),
        ) {
            return;
        }
        progress.wait_again(self.now);
        let snapshot = progress.snapshot().expect("a snapshot is being sent in this state");
        if let Some((meta, (sequence, data, last))) = chunk {
            coverage_points::SNAPSHOT_CHUNK_REPEATED.reach();
            let body = Body::SnapshotChunk { meta, sequence, data, last };
            out.push(Effect::Send { to, message: super::Message { term: self.term, body } });
        } else {
            let index = snapshot.index();
            let sequence = snapshot.sequence();
            out.push(Effect::ReadSnapshot { to, index, sequence });
        }
    }
}

impl Raft {
    /// Whether the entries after `index` are in memory, or may be on the disk.
    pub(super) fn continues_after(&self, index: LogIndex) -> bool {
        let is_on_disk =
            self.config.reads_log_from_disk && self.log.compacted_term_at(index).is_some();
        index.next() >= self.log.first_index() || is_on_disk
    }

    pub(super) fn on_snapshot_read(
        &mut self,
        to: NodeId,
        meta: SnapshotMeta,
        sequence: u64,
        data: Bytes,
        last: bool,
        out: &mut Vec<Effect>,
    ) {
        assert!(!meta.configuration.voters().is_empty(), "a snapshot contains the members");
        let now = self.now;
        let is_continued = self.continues_after(meta.index) && !self.has_lost_state();
        let Some(progress) = self.progress_mut(to) else { return };
        let Some(snapshot) = progress.snapshot().filter(|snapshot| snapshot.wants(&meta, sequence))
        else {
            return;
        };
        if !is_continued {
            coverage_points::SNAPSHOT_OUTRUN.reach();
            // The log after this snapshot is already gone, so the snapshot would not help. The
            // timer requests a newer one.
            return progress.become_snapshot(now);
        }
        snapshot.keep(meta.clone(), data.clone(), last);
        progress.wait_again(now);
        self.send(to, Body::SnapshotChunk { meta, sequence, data, last }, out);
    }

    /// The state machine no longer has the snapshot. The timer starts another one, so that a
    /// permanent failure causes no busy loop.
    pub(super) fn on_snapshot_read_failed(&mut self, to: NodeId) {
        let now = self.now;
        if let Some(progress) = self.progress_mut(to)
            && progress.state() == ProgressState::Snapshot
        {
            coverage_points::SNAPSHOT_LOST.reach();
            progress.become_snapshot(now);
        }
    }

    pub(super) fn on_snapshot_progress(
        &mut self,
        from: NodeId,
        index: LogIndex,
        next: u64,
        out: &mut Vec<Effect>,
    ) {
        let now = self.now;
        if next == INSTALLED {
            return self.on_append_accepted(from, index, out);
        }
        let Some(progress) = self.progress_mut(from) else { return };
        progress.on_contact(now);
        if index == LogIndex(0) {
            if next == REMINDER && progress.state() == ProgressState::Snapshot {
                return;
            }
            if progress.is_damaged(now) && progress.state() == ProgressState::Snapshot {
                // The state machine may need this member for a commit, before it can store a newer
                // state.
                progress.become_replicate();
                return self.replicate_to(from, out);
            }
            // The timer starts a snapshot. Until then, the state machine has stored a state that is
            // new enough.
            return progress.become_snapshot(now);
        }
        if let Some(len_bytes) =
            progress.snapshot().and_then(|snapshot| snapshot.advance(index, next))
        {
            progress.on_received(len_bytes, now);
            progress.wait_again(now);
            out.push(Effect::ReadSnapshot { to: from, index: Some(index), sequence: next });
        }
    }

    /// Handles [`super::Input::DataDeleted`].
    pub(super) fn on_data_deleted(&mut self) {
        let is_member = self.possible_members().contains(&self.config.id);
        assert!(
            !is_member && self.applied() == self.commit,
            "only former members delete their data"
        );
        coverage_points::DATA_DELETED.reach();
        self.incoming.abort();
        self.apply.lacks_data = true;
    }

    /// Whether the state machine cannot apply entries, because it has no data.
    pub(super) fn needs_snapshot(&self) -> bool {
        bug!(ENTRIES_WITHOUT_DATA, return false);
        self.apply.lacks_data
    }

    /// The state machine has no data, so it cannot apply entries.
    pub(super) fn request_snapshot(&self, leader: NodeId, out: &mut Vec<Effect>) {
        self.send(leader, Body::SnapshotProgress { index: LogIndex(0), next: 0 }, out);
    }

    /// Requests a snapshot from a leader that sends no entries, because it believes that this
    /// member has all of them. Unlike [`Raft::request_snapshot`], this does not restart a transfer.
    pub(super) fn remind_of_snapshot(&self, leader: NodeId, out: &mut Vec<Effect>) {
        if self.needs_snapshot()
            && !self.is_installing()
            && self.log.configuration().is_voter(self.config.id)
        {
            self.send(leader, Body::SnapshotProgress { index: LogIndex(0), next: REMINDER }, out);
        }
    }

    /// Whether the state machine has deleted its data, and has not received a snapshot since.
    #[must_use]
    pub fn lacks_data(&self) -> bool {
        self.apply.lacks_data
    }

    /// Whether a snapshot is replacing the state machine now.
    #[must_use]
    pub fn is_installing(&self) -> bool {
        self.incoming.is_installing()
    }

    pub(super) fn on_snapshot_chunk(
        &mut self,
        leader: NodeId,
        meta: SnapshotMeta,
        sequence: u64,
        data: Bytes,
        last: bool,
        out: &mut Vec<Effect>,
    ) {
        // A member without a disk cannot acknowledge a snapshot, and an installation must finish
        // first.
        if self.disk.has_failed() || self.is_installing() {
            return;
        }

        // A state machine that needs a snapshot does not get the committed entries from the log.
        let mut is_old =
            meta.index <= if self.needs_snapshot() { self.applied() } else { self.commit };
        // A damaged member also accepts a snapshot below its commit index, if that covers the
        // damage.
        if let Some(needed) = self.needed_index() {
            is_old = meta.index < needed.min(self.commit.next());
        }
        bug!(SNAPSHOT_OVER_NEWER, is_old = false);
        if is_old {
            coverage_points::SNAPSHOT_REFUSED.reach();
            self.incoming.abort();
            if self.needs_snapshot() {
                return self.request_snapshot(leader, out);
            }
            self.acknowledge(leader, out);
            if self.is_damaged() {
                self.repair.backlog_bytes = 0;
                self.request_snapshot(leader, out);
            }
            return;
        }

        if meta.index <= self.apply.emitted() {
            coverage_points::SNAPSHOT_FOR_LOG_ONLY.reach();
            // After a crash, the state machine is ahead of its log. So only the log needs the
            // snapshot.
            self.incoming.abort();
            return self.install(meta, out);
        }

        match self.incoming.on_chunk(&meta, self.hard_state.term, sequence, last) {
            Received::Store => {
                // This can be the first message of a later term. The state machine must stop
                // leading first.
                if self.announced.0 == super::Role::Leader {
                    reach!("raft: a leader learned of its successor by a snapshot");
                    self.announce(out);
                }
                out.push(Effect::StoreSnapshot { meta, sequence, data, last });
            }
            Received::Repeated => {}
            Received::Wanted(next) => {
                self.send(leader, Body::SnapshotProgress { index: meta.index, next }, out);
            }
        }
    }

    /// The state machine stores a snapshot that comes from no leader.
    pub(super) fn expect_own_snapshot(&mut self, meta: &SnapshotMeta) {
        let _ = self.incoming.on_chunk(meta, self.hard_state.term, 0, true);
    }

    pub(super) fn on_snapshot_stored(
        &mut self,
        index: LogIndex,
        sequence: u64,
        out: &mut Vec<Effect>,
    ) {
        match self.incoming.on_stored(index, sequence) {
            Some(Stored::Complete(meta)) => {
                self.apply.reset(index);
                if self.leader.is_none() && meta.configuration.members().eq([self.config.id]) {
                    self.election.hurry(self.now);
                }
                self.install(meta, out);
            }
            Some(Stored::Wanted(next)) => {
                if let Some(leader) = self.leader.filter(|leader| *leader != self.config.id) {
                    self.send(leader, Body::SnapshotProgress { index, next }, out);
                }
            }
            None => {}
        }
    }

    /// Handles [`super::Input::FirstState`]. The member keeps a later term, and its vote in it.
    pub(super) fn on_first_state(
        &mut self,
        meta: SnapshotMeta,
        campaigns: bool,
        out: &mut Vec<Effect>,
    ) {
        // The snapshot of a leader is about to replace that state.
        if self.is_installing() {
            return;
        }
        self.incoming.abort();
        let is_first = self.hard_state.term < meta.term;
        if is_first {
            self.become_follower(meta.term);
        }
        self.apply.reset(meta.index);
        self.install(meta, out);
        self.role = self.passive_role();
        self.restart_election_timer();
        if campaigns && is_first {
            self.campaign_at_once();
        }
    }

    /// The state machine has the state of the snapshot or a later one. Now the log must match it.
    fn install(&mut self, meta: SnapshotMeta, out: &mut Vec<Effect>) {
        let index = meta.index;
        // A heartbeat may have moved the commit index beyond the snapshot in the meantime.
        let mut is_held = index <= self.commit || self.log.term_at(index) == Some(meta.term);
        bug!(SNAPSHOT_OVER_NEWER, is_held = false);
        if is_held {
            coverage_points::SNAPSHOT_KEPT_LOG.reach();
            self.following.verify(index);
        } else {
            coverage_points::SNAPSHOT_INSTALLED.reach();
            self.log.reset(meta.clone());
            self.disk.stage_reset(meta);
            self.commit = index;
            self.following.reset(index);
        }
        self.commit_to(index, out);
        self.emit_committed(out);
        self.serve_applied_reads(out);
        let Some(leader) = self.leader.filter(|leader| *leader != self.config.id) else { return };
        if self.disk.has_staged() {
            let body = Body::SnapshotProgress { index, next: INSTALLED };
            let message = super::Message { term: self.hard_state.term, body };
            self.disk.stage_then(leader, message);
        } else {
            self.acknowledge(leader, out);
        }
    }
}
