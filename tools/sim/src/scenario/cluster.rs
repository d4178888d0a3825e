//! Validates settings and converts them to the configuration of a node.

use super::check::{Flaw, MAX_DRIFT_PPM, Mistake, PER_MILLE, field, keeps_to, within};
use super::{DiskSettings, Settings};
use quorate_consensus::raft::Config;
use quorate_kv::KvOptions;
use quorate_leaderless as leaderless;
use quorate_types::NodeId;
use std::time::Duration;

/// A run first applies all entries before the first index, which takes time.
const MAX_FIRST_INDEX: u64 = 1 << 20;
/// Far below the limit for one request.
const MAX_VALUE_BYTES: u64 = 1 << 16;
/// Far more than any run writes.
const MAX_DISK_KIB: u64 = 1 << 30;

impl Settings {
    /// The configuration of a node's Raft core.
    #[must_use]
    pub fn raft_config(&self, id: NodeId) -> Config {
        let bounds = &self.bounds;
        let size = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        Config {
            id,
            election_timeout_min: Duration::from_millis(self.election_min_ms),
            election_timeout_max: Duration::from_millis(self.election_max_ms),
            heartbeat_interval: Duration::from_millis(self.heartbeat_ms),
            max_append_bytes: size(bounds.append_bytes),
            max_inflight_appends: size(bounds.inflight_appends),
            max_inflight_bytes: size(bounds.inflight_bytes),
            max_uncommitted_bytes: size(bounds.uncommitted_bytes),
            max_pending_reads: size(bounds.pending_reads),
            max_apply_bytes: size(bounds.apply_bytes),
            max_apply_entries: size(bounds.apply_entries),
            max_unapplied_bytes: size(bounds.unapplied_bytes),
            max_log_tail_bytes: size(bounds.log_tail_bytes),
            max_log_tail_entries: size(bounds.log_tail_entries),
            log_tail_groups: 1,

            reads_log_from_disk: bounds.log_retention_kib > 0,
            snapshot_retry: Duration::from_millis(bounds.snapshot_retry_ms),
            lease_reads: self.lease_reads_ppm,
            ..Config::new(id)
        }
    }

    /// The configuration of a node's leaderless replicas. The limits are the same as for Raft.
    #[must_use]
    pub fn leaderless_config(&self, id: NodeId) -> leaderless::Config {
        let bounds = &self.bounds;
        let size = |number: u64| usize::try_from(number).unwrap_or(usize::MAX);
        leaderless::Config {
            max_message_bytes: size(bounds.append_bytes),
            max_recent_bytes: size(bounds.log_tail_bytes),
            max_waiting_bytes: size(bounds.inflight_bytes),
            max_unsynced_bytes: size(bounds.uncommitted_bytes),
            ..leaderless::Config::new(id)
        }
    }

    /// The options that must be equal on all replicas of a state machine.
    #[must_use]
    pub fn machine_options(&self) -> KvOptions {
        let sessions_max = usize::try_from(self.sessions_max).unwrap_or(usize::MAX);
        KvOptions { sessions_max, ..KvOptions::default() }
    }

    /// Validates the settings for a cluster of `nodes` nodes.
    pub(super) fn validate(&self, nodes: u64) -> Result<(), Flaw> {
        let config = self.raft_config(NodeId(1)).validate();
        config.map_err(|wrong| field("settings", Mistake::Config(wrong)))?;

        let network = &self.network;
        for (name, per_mille) in [
            ("tail_per_mille", network.tail_per_mille),
            ("loss_per_mille", network.loss_per_mille),
            ("duplicate_per_mille", network.duplicate_per_mille),
        ] {
            within(name, per_mille, 0, PER_MILLE)?;
        }

        let disk = &self.disk;
        for (name, number) in [
            ("segment_kib", disk.segment_kib),
            ("persist_every_ms", disk.persist_every_ms),
            ("max_batch", disk.max_batch),
            ("snapshot_chunk_bytes", self.snapshot_chunk_bytes),
            ("watch_window_bytes", self.watch_window_bytes),
            ("sessions_max", self.sessions_max),
        ] {
            within(name, number, 1, i64::MAX.cast_unsigned())?;
        }

        if !self.disk_kib.is_empty() {
            within("disk_kib", self.disk_kib.len() as u64, nodes, nodes)?;
            within("segment_kib", self.disk.segment_kib, 0, DiskSettings::SEGMENT_MAX_KIB)?;
        }
        for kib in &self.disk_kib {
            within("disk_kib", *kib, DiskSettings::RESERVE_KIB, MAX_DISK_KIB)?;
        }
        if !self.memory_kib.is_empty() {
            within("memory_kib", self.memory_kib.len() as u64, nodes, nodes)?;
        }
        for kib in &self.memory_kib {
            within("memory_kib", *kib, 1, MAX_DISK_KIB)?;
        }
        for id in &self.lost_nodes {
            within("lost_nodes", *id, 1, nodes)?;
        }
        within("value_bytes", self.value_bytes, 0, MAX_VALUE_BYTES)?;
        within("first_index", self.first_index, 0, MAX_FIRST_INDEX)?;

        if !network.regions.is_empty() {
            one_for_each("regions", network.regions.len(), nodes)?;
        }
        if !self.workers.is_empty() {
            one_for_each("workers", self.workers.len(), nodes)?;
        }
        for count in &self.workers {
            within("workers", *count, 1, quorate_node::WorkerId::COUNT_MAX as u64)?;
        }

        one_for_each("clocks", self.clocks.len(), nodes)?;
        for clock in &self.clocks {
            let drift_ppm = clock.drift_ppm.unsigned_abs();
            within("drift_ppm", drift_ppm, 0, MAX_DRIFT_PPM)?;
            if let Some(ppm) = self.lease_reads_ppm {
                keeps_to(drift_ppm, ppm).map_err(|what| field("clocks", what))?;
            }
        }
        Ok(())
    }

    /// Whether a cluster can elect a leader and serve requests when all nodes are up. This requires
    /// that messages and syncs are fast enough for the election timeout.
    #[must_use]
    pub fn can_serve(&self) -> bool {
        let network = &self.network;
        let regions = network.regions.iter();
        let distance = regions.clone().max().copied().unwrap_or_default()
            - regions.min().copied().unwrap_or_default();
        let slowest_us = network.base_us + network.jitter_us + network.region_us * distance * 3 / 2;
        let slow_us = if network.tail_per_mille == 0 { 0 } else { network.tail_ms * 1_000 };
        let election_us = self.election_min_ms * 1_000;
        let timeout_us = election_us * 3 / 5;
        slowest_us.max(slow_us) <= election_us / 4 && self.disk.sync_max_us <= timeout_us
    }
}

pub(super) fn one_for_each(name: &'static str, found: usize, nodes: u64) -> Result<(), Flaw> {
    let is_right = u64::try_from(found) == Ok(nodes);
    if is_right { Ok(()) } else { Err(field(name, Mistake::NotOneForEachNode { found, nodes })) }
}
