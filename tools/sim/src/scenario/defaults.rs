//! The default settings: scenario files omit them, and minimizing a scenario moves towards them.
//!
//! **Invariant:** these numbers are part of the file format. A saved scenario relies on the
//! defaults of its time, so a change needs a new [`FORMAT`](super::FORMAT).

use super::{Bounds, ClockSettings, DiskSettings, NetworkSettings, Settings};
use quorate_kv::SESSIONS_MAX;
use std::iter;

/// A cluster with a fast network and fast disks, which lose nothing. `clocks` is empty: in a file,
/// this means that no clock drifts. See [`Settings::plain`].
impl Default for Settings {
    fn default() -> Self {
        Settings {
            heartbeat_ms: 50,
            election_min_ms: 150,
            election_max_ms: 300,
            lease_reads_ppm: None,
            network: NetworkSettings::default(),
            disk: DiskSettings::default(),
            apply_max_us: 500,
            overload: false,
            bounds: Bounds::default(),
            clocks: Vec::new(),
            first_index: 0,
            snapshot_chunk_bytes: 65_536,
            watch_window_bytes: 1_048_576,
            sessions_max: SESSIONS_MAX as u64,
            value_bytes: 0,
            stalls: false,
            failure_detector: false,
            detours: false,
            early_messages: false,
            inline_steps: 0,
            workers: Vec::new(),
            backup: false,
            healing: false,
            repair_after_ms: 0,
            full_nodes: Vec::new(),
            lost_nodes: Vec::new(),
            size_factor: 0,
            disk_kib: Vec::new(),
            memory_kib: Vec::new(),
            bulk_load: None,
        }
    }
}

impl Settings {
    /// The defaults, with a clock without drift for each of `nodes` nodes.
    #[must_use]
    pub fn plain(nodes: u64) -> Self {
        Settings { clocks: true_clocks(nodes), ..Settings::default() }
    }
}

/// A clock without drift. Its offset leaves room for many jumps back.
impl Default for ClockSettings {
    fn default() -> Self {
        ClockSettings { offset_ms: 20_000, drift_ppm: 0 }
    }
}

pub(super) fn true_clocks(nodes: u64) -> Vec<ClockSettings> {
    iter::repeat_n(ClockSettings::default(), usize::try_from(nodes).unwrap_or_default()).collect()
}

impl Default for NetworkSettings {
    fn default() -> Self {
        NetworkSettings {
            base_us: 500,
            jitter_us: 0,
            tail_per_mille: 0,
            tail_ms: 0,
            loss_per_mille: 0,
            duplicate_per_mille: 0,
            regions: Vec::new(),
            region_us: 0,
        }
    }
}

impl Default for DiskSettings {
    fn default() -> Self {
        DiskSettings {
            sync_max_us: 1_000,
            segment_kib: 1_024,
            persist_every_ms: 200,
            max_batch: 16,
        }
    }
}

/// The limits of production. With them, the whole log of a run stays in memory.
impl Default for Bounds {
    fn default() -> Self {
        Bounds {
            append_bytes: 1 << 20,
            inflight_appends: 64,
            inflight_bytes: 16 << 20,
            uncommitted_bytes: 64 << 20,
            pending_reads: 16 << 10,
            apply_bytes: 1 << 20,
            apply_entries: 4_096,
            unapplied_bytes: 32 << 20,
            log_tail_bytes: 32 << 20,
            log_tail_entries: 100_000,
            log_retention_kib: 0,
            snapshot_retry_ms: 2_000,
        }
    }
}
