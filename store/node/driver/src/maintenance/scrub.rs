//! Reads all data of a node at a low rate, so that damage is found while other copies are good.
//!
//! The log and the small files are written again at once. [`crate::maintenance::healing`] handles
//! damaged tables.

use crate::replication::log_thread::{LogJob, LogSender};
use crate::runtime::handle::Handle;
use quorate_storage::{DataDir, Disk, WalError, WalReader, is_set_aside, mirrored};
use quorate_types::Lock;
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

/// The rate of a regular pass, unless it would then need more than half of its interval.
const SLOWEST_BYTES_PER_S: u64 = 1 << 20;
/// The limit for all passes, and the rate of a requested one.
const FASTEST_BYTES_PER_S: u64 = 64 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A regular pass does not begin this soon after a start, or after one that has failed.
const DELAY_S: u64 = 60;

pub struct Scrubber {
    pub node: Handle,
    pub disk: Arc<dyn Disk>,
    pub dir: PathBuf,
    pub log: LogSender,
    pub reader: WalReader,
    /// Writes the record of this run again.
    pub rewrite_gaps: Box<dyn Fn() + Send>,
    pub stopped: mpsc::Receiver<()>,
}

impl Scrubber {
    /// Runs until the node stops.
    pub fn run(&self) {
        let report = &self.node.inner.shared.integrity.report;
        let mut ended_at = Duration::ZERO;
        while self.sleep(POLL_INTERVAL).is_continue() {
            if !self.is_requested() && !self.is_due(ended_at) {
                continue;
            }
            let request = report.hold().requested;
            report.hold().error = None;
            report.hold().read_bytes = Some(0);
            if self.pass().is_break() {
                return;
            }
            ended_at = self.node.uptime();
            self.node.note_table_damage();
            let mut report = report.hold();
            let read_bytes = report.read_bytes.take().unwrap_or(0);
            report.finished = request;
            if report.error.is_none() {
                report.last = Some((self.node.unix_s(), read_bytes));
                drop(report);
                tracing::info!(read_bytes, "has read all data of this node");
                self.delete_quarantined_files();
            }
        }
    }

    fn is_requested(&self) -> bool {
        let report = self.node.inner.shared.integrity.report.hold();
        report.requested != report.finished
    }

    /// A pass also follows new damage: there may be more, and the files that were set aside wait
    /// for it.
    fn is_due(&self, ended_at: Duration) -> bool {
        let Some(interval) = self.node.inner.config.storage.scrub_interval else { return false };
        let report = self.node.inner.shared.integrity.report.hold();
        let last_s = report.last.map_or(0, |(unix_s, _)| unix_s);
        let is_old = self.node.unix_s().abs_diff(last_s) >= interval.as_secs();
        let follows_damage =
            ended_at.is_zero() && report.damage.last().is_some_and(|(unix_s, _)| *unix_s >= last_s);
        (is_old || follows_damage)
            && self.node.uptime() >= ended_at + interval.min(Duration::from_secs(DELAY_S))
    }

    /// Reads the small files, the log and the tables once, on the thread `scrub`. Damage and errors
    /// do not end the pass. It returns `Break` only if the node stops.
    fn pass(&self) -> ControlFlow<()> {
        // The shards of a keyspace share their tables, so one shard reports the size of all.
        let tables = self
            .node
            .hosted_keyspaces()
            .map(|keyspace| keyspace.first_shard().group.persist_handle().len_bytes());
        let segments = self.segments();
        let total_bytes: u64 = tables.chain(segments.iter().map(|(_, end)| *end)).sum();
        let interval_s = self
            .node
            .inner
            .config
            .storage
            .scrub_interval
            .map_or(1, |interval| interval.as_secs().max(1));
        // The pass aims at half of the interval. Without one, it is requested, and `pace` uses the
        // fastest rate.
        let bytes_per_s =
            (2 * total_bytes / interval_s).clamp(SLOWEST_BYTES_PER_S, FASTEST_BYTES_PER_S);
        self.check_small_files();
        for segment in segments {
            self.check_segment(segment);
            self.pace(segment.1, bytes_per_s)?;
        }
        let engine =
            self.node.inner.shared.integrity.engine.get().expect("the node has a data directory");
        if let Err(error) = engine.scrub(&mut |len_bytes| self.pace(len_bytes, bytes_per_s))? {
            self.on_error(&error);
        }
        ControlFlow::Continue(())
    }

    fn check_small_files(&self) {
        for file in DataDir::mirrored_files(&self.dir) {
            match mirrored::find_damage(self.disk.as_ref(), &file) {
                Ok(None) => {}
                // The new finding also makes the node write its identity.
                Ok(Some(copy)) => {
                    self.on_damage(&format!("{} is damaged or missing", copy.display()));
                    (self.rewrite_gaps)();
                    self.replace_segments();
                }
                Err(error) => self.on_error(&error),
            }
        }
    }

    fn check_segment(&self, segment: (u64, u64)) {
        match self.reader.verify(segment) {
            Ok(()) => {}
            // The log has deleted or reused the file meanwhile.
            Err(_) if self.segments().iter().all(|(sequence, _)| *sequence != segment.0) => {}
            Err(error @ WalError::Disk(quorate_storage::DiskError::Failed { .. })) => {
                self.on_error(&error);
            }
            Err(error) => {
                self.on_damage(&error.to_string());
                self.replace_segments();
            }
        }
    }

    fn replace_segments(&self) {
        self.log.send(LogJob::ReplaceSegments);
        // The log responds after it has begun.
        self.segments();
        if self.node.inner.shared.has_log_failed() && self.node.members().len() > 1 {
            self.node.restart("its log is damaged, and cannot be written again in place");
        }
    }

    /// The sequence number and the end offset of each segment of the log. Empty if the node stops.
    ///
    /// This waits for a hung disk, which has its own finding. An error would skip the log, and
    /// would be reported until the next pass, which can be days later.
    fn segments(&self) -> Vec<(u64, u64)> {
        let (found, response) = mpsc::sync_channel(1);
        self.log.send(LogJob::Segments { found });

        while self.sleep(Duration::ZERO).is_continue() {
            match response.recv_timeout(POLL_INTERVAL) {
                Ok(segments) => return segments,
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    self.on_error(&"the log has failed");
                    break;
                }
            }
        }
        Vec::new()
    }

    fn on_damage(&self, damage: &str) {
        self.node.inner.shared.integrity.on_damage(self.node.unix_s(), damage);
    }

    fn on_error(&self, error: &dyn std::fmt::Display) {
        tracing::warn!(%error, "cannot read all data of this node");
        self.node.inner.shared.integrity.report.hold().error = Some(error.to_string());
    }

    /// Waits as long as the rate demands for the bytes that were just read.
    fn pace(&self, len_bytes: u64, bytes_per_s: u64) -> ControlFlow<()> {
        *self.node.inner.shared.integrity.report.hold().read_bytes.get_or_insert(0) += len_bytes;
        let mut left_bytes = len_bytes;
        while left_bytes > 0 {
            let bytes_per_s = if self.is_requested() { FASTEST_BYTES_PER_S } else { bytes_per_s };
            let step_bytes = left_bytes.min(bytes_per_s);
            self.sleep(Duration::from_micros(1_000_000 * step_bytes / bytes_per_s))?;
            left_bytes -= step_bytes;
        }
        ControlFlow::Continue(())
    }

    fn sleep(&self, duration: Duration) -> ControlFlow<()> {
        match self.stopped.recv_timeout(duration) {
            Err(RecvTimeoutError::Timeout) => ControlFlow::Continue(()),
            _ => ControlFlow::Break(()),
        }
    }

    /// Deletes the files that were set aside, once no shard can need them.
    fn delete_quarantined_files(&self) {
        let mut paths = Vec::new();
        for dir in DataDir::parts(&self.dir).iter().chain([&self.dir]) {
            let names = self.disk.list(dir).unwrap_or_default();
            paths.extend(names.iter().filter(|name| is_set_aside(name)).map(|name| dir.join(name)));
        }
        if paths.is_empty() {
            return;
        }

        // The survey needs timers, and this thread has no runtime.
        let runtime = match tokio::runtime::Builder::new_current_thread().enable_time().build() {
            Ok(runtime) => runtime,
            Err(error) => return tracing::warn!(%error, "cannot ask whether old data is needed"),
        };
        if let Some(need) = runtime.block_on(self.node.need_for(quorate_control::Disk::Quarantined))
        {
            return tracing::info!(%need, "kept data that was set aside, because it may be needed");
        }

        for path in paths {
            let deleted = if path.is_dir() {
                std::fs::remove_dir_all(&path)
            } else {
                std::fs::remove_file(&path)
            };
            match deleted {
                Ok(()) => tracing::info!(
                    ?path,
                    "deleted data that was set aside, because this node is repaired"
                ),
                Err(error) => {
                    tracing::warn!(?path, %error, "cannot delete data that was set aside");
                }
            }
        }
    }
}
