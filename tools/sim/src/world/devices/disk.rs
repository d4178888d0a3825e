//! The disk of a host, with the faults that are planned for it.
//!
//! A disk can have a capacity, which its log, its tables and another program share. A node that
//! fills its own disk has a bug, with [one exception](HostDisk::allow_overflow).
//!
//! **Invariant:** the log and the tables fail only because of a planned fault or damage. Anything
//! else is a violation, so the disk knows the reasons.

use crate::scenario::{DiskSettings, Wiped};
use crate::world::devices::damaged_tables::DamagedEngine;
use quorate_node::Room;
use quorate_storage::FaultyDisk;
use quorate_storage::disk::Survivors;
use quorate_table::LaggingEngine;
use quorate_types::Rng;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub const DATA_DIR: &str = "/data";
/// This many batches after a misdirected write, later data in the log proves that it is missing.
const ASTRAY_EVIDENCE: u64 = 3;
/// The alignment of the batches in the log, and the size of a small one.
const BLOCK_BYTES: usize = 4096;
const USED_BYTES: u64 = 100;
const RESERVE_BYTES: u64 = DiskSettings::RESERVE_KIB << 10;
/// What another program leaves free on a low disk.
const LOW_FREE_BYTES: u64 = RESERVE_BYTES / 32 * 25;
/// Simulated writes take no time for their size. A real disk takes about this much between two
/// measurements, at the simulated scale.
const UNMEASURED_MAX_BYTES: u64 = RESERVE_BYTES / 16;

pub struct HostDisk {
    /// Everything except the tables.
    files: FaultyDisk,
    tables: DamagedEngine,
    /// Whether the disk was damaged. Then the node may refuse to start.
    is_harmed: bool,
    /// Whether a fault makes the tables fail.
    tables_fail: bool,
    /// Whether a fault makes a sync of the log fail.
    sync_fails: bool,
    /// Extra duration of syncs, by fault.
    slow_sync_us: BTreeMap<usize, u64>,
    capacity_bytes: Option<u64>,
    /// The part of the capacity that another program holds, while any fault needs that.
    foreign_bytes: u64,
    /// What the node used at its last measurement.
    measured_bytes: u64,
    may_overflow: bool,
    /// Number of active faults that keep the disk full.
    full: u64,
    /// Number of active faults that leave only the reserve.
    low: u64,
    /// Set while a misdirected write is planned or has happened: the number of batches written
    /// since it was planned.
    astray: Option<u64>,
    /// The offset from [`HostDisk::set_last_batch`].
    last_batch: Option<u64>,
    /// Whether the last run has written that batch. Otherwise, its start has made the mark after it
    /// durable.
    is_last_batch_new: bool,
}

impl HostDisk {
    /// An empty disk.
    #[must_use]
    pub fn new(seed: u64) -> HostDisk {
        HostDisk {
            files: FaultyDisk::new(seed),
            tables: DamagedEngine::default(),
            is_harmed: false,
            tables_fail: false,
            sync_fails: false,
            slow_sync_us: BTreeMap::new(),
            capacity_bytes: None,
            foreign_bytes: 0,
            measured_bytes: 0,
            may_overflow: false,
            full: 0,
            low: 0,
            astray: None,
            last_batch: None,
            is_last_batch_new: false,
        }
    }

    /// An empty disk of this size, or without a limit.
    #[must_use]
    pub fn with_capacity(seed: u64, capacity_bytes: Option<u64>) -> HostDisk {
        HostDisk { capacity_bytes, ..HostDisk::new(seed) }
    }

    #[must_use]
    pub fn files(&self) -> &FaultyDisk {
        &self.files
    }

    #[must_use]
    pub fn tables(&self) -> &LaggingEngine {
        &self.tables.intact
    }

    /// The tables with their damage.
    #[must_use]
    pub fn engine(&self) -> &DamagedEngine {
        &self.tables
    }

    /// Another disk with the same content, all of it durable.
    #[must_use]
    pub fn copy(&self) -> HostDisk {
        HostDisk {
            files: self.files.copy(),
            tables: self.tables.copy(),
            is_harmed: true,
            last_batch: self.last_batch,
            is_last_batch_new: self.is_last_batch_new,
            ..HostDisk::new(0)
        }
    }

    /// Extra duration of a sync.
    #[must_use]
    pub fn slow_sync_us(&self) -> u64 {
        self.slow_sync_us.values().sum()
    }

    #[must_use]
    pub fn is_slow(&self) -> bool {
        !self.slow_sync_us.is_empty()
    }

    #[must_use]
    pub fn is_full(&self) -> bool {
        self.full > 0
    }

    /// Whether there is a known reason for a write that finds no space.
    #[must_use]
    pub fn may_lack_space(&self) -> bool {
        self.is_full() || self.may_overflow
    }

    /// A replica without a leader has missed a bulk load. If it is needed again, its rows may not
    /// fit (ADR 70). Their chunks are not scaled either, so each takes half of the reserve.
    pub fn allow_overflow(&mut self) {
        self.may_overflow = true;
    }

    #[must_use]
    pub fn has_capacity(&self) -> bool {
        self.capacity_bytes.is_some()
    }

    fn files_len_bytes(&self) -> u64 {
        self.files.files().iter().map(|(_, len_bytes)| len_bytes).sum()
    }

    fn used_bytes(&self) -> u64 {
        self.files_len_bytes() + self.tables.intact.len_bytes()
    }

    /// `None` while there is plenty.
    fn free_bytes(&self) -> Option<u64> {
        match self.capacity_bytes {
            Some(all) => Some(all.saturating_sub(self.foreign_bytes + self.used_bytes())),
            None if self.is_full() => Some(0),
            None => (self.low > 0).then_some(LOW_FREE_BYTES),
        }
    }

    /// The free space in the sizes of production, and the room that follows from it.
    pub fn measure(&mut self) -> (Option<u64>, Room) {
        if self.has_capacity() {
            self.measured_bytes = self.used_bytes();
        }
        let free_bytes = self.free_bytes();
        let room = free_bytes.map_or(Room::Ample, |free_bytes| Room::of(free_bytes, RESERVE_BYTES));
        (free_bytes.map(|free_bytes| free_bytes * DiskSettings::SCALE), room)
    }

    /// Limits the log and the tables to what the others leave. Call this after one of them has
    /// written. Returns whether a real node would have measured its disk by now.
    pub fn share_space(&mut self) -> bool {
        let Some(capacity_bytes) = self.capacity_bytes else { return false };
        let own_bytes = capacity_bytes - self.foreign_bytes;
        let files_bytes = self.files_len_bytes();
        let tables_bytes = self.tables.intact.len_bytes();

        self.files.set_capacity_bytes(Some(own_bytes.saturating_sub(tables_bytes)));
        self.tables.intact.set_capacity_bytes(Some(own_bytes.saturating_sub(files_bytes)));
        files_bytes + tables_bytes > self.measured_bytes + UNMEASURED_MAX_BYTES
    }

    /// Executes the merges that the free space calls for.
    pub fn reclaim(&mut self) {
        self.tables.intact.reclaim(RESERVE_BYTES);
        self.share_space();
    }

    /// Another program takes all free space beyond `left_bytes`.
    fn take_space(&mut self, left_bytes: u64) {
        if let Some(free_bytes) = self.free_bytes().filter(|_| self.has_capacity()) {
            self.foreign_bytes += free_bytes.saturating_sub(left_bytes);
            self.share_space();
        }
    }

    /// That program frees its space when its last fault has ended.
    fn return_space(&mut self) {
        if self.full + self.low == 0 {
            self.foreign_bytes = 0;
        }
        self.share_space();
    }

    #[must_use]
    pub fn is_harmed(&self) -> bool {
        self.is_harmed
    }

    /// Whether a fault can be the reason that the log fails.
    #[must_use]
    pub fn may_log_fail(&self) -> bool {
        self.sync_fails || self.may_lack_space() || self.is_harmed
    }

    /// Whether a fault can be the reason that the tables fail.
    #[must_use]
    pub fn may_tables_fail(&self) -> bool {
        self.tables_fail || self.may_lack_space() && self.has_capacity()
    }

    pub fn slow_down(&mut self, fault: usize, extra_us: u64) {
        self.slow_sync_us.insert(fault, extra_us);
    }

    pub fn end_slow(&mut self, fault: usize) {
        self.slow_sync_us.remove(&fault);
    }

    pub fn fail_next_sync(&mut self) {
        self.files.fail_next_sync();
        self.sync_fails = true;
    }

    pub fn fail_tables(&mut self) {
        self.tables.intact.fail_next_commit();
        self.tables_fail = true;
    }

    /// A fault fills the disk.
    pub fn fill(&mut self) {
        self.files.set_capacity_bytes(Some(self.files_len_bytes()));
        self.take_space(0);
        self.full += 1;
    }

    /// A fault that filled the disk ends.
    pub fn free(&mut self) {
        self.full = self.full.saturating_sub(1);
        if self.full == 0 {
            self.files.set_capacity_bytes(None);
        }
        self.return_space();
    }

    pub fn begin_low(&mut self) {
        self.take_space(LOW_FREE_BYTES);
        self.low += 1;
    }

    pub fn end_low(&mut self) {
        self.low = self.low.saturating_sub(1);
        self.return_space();
    }

    pub fn misdirect_next_write(&mut self, at: u64) {
        self.files.misdirect_next_write(at);
        self.astray = Some(0);
    }

    /// The log has written a batch. Returns true when later data proves that a misdirected write is
    /// missing.
    pub fn on_batch(&mut self) -> bool {
        self.astray.as_mut().is_some_and(|batches| {
            *batches += 1;
            *batches >= ASTRAY_EVIDENCE
        })
    }

    /// A planned failure that has not happened by now is cancelled, but not a misdirected write.
    pub fn cancel_failures(&mut self) {
        if self.astray.is_none() {
            self.forget_plans();
        }
    }

    fn forget_plans(&mut self) {
        self.files.forget_plans();
        self.tables.intact.forget_plans();
        self.tables_fail = false;
        self.sync_fails = false;
        self.astray = None;
    }

    /// Ends all faults, and lifts the capacity. Damage remains.
    pub fn heal(&mut self) {
        self.forget_plans();
        self.files.set_capacity_bytes(None);
        self.tables.intact.set_capacity_bytes(None);
        self.capacity_bytes = None;
        self.foreign_bytes = 0;
        self.may_overflow = false;
        self.full = 0;
        self.low = 0;
        self.slow_sync_us.clear();
    }

    /// The power will fail during this operation, counted from now on.
    pub fn cut_power_at(&self, operation: u64) {
        self.files.crash_at(self.files.operations() + operation);
    }

    /// The node has stopped, which ends planned failures. Returns false if it must not return: no
    /// later data proves that a misdirected write is missing, so the node could not detect the
    /// loss.
    pub fn on_stopped(&mut self) -> bool {
        self.tables_fail = false;
        self.sync_fails = false;
        self.astray.take().is_none_or(|batches| batches >= ASTRAY_EVIDENCE)
    }

    /// The processes on the host are killed. Nothing on the disk is lost.
    pub fn kill_processes(&self) {
        self.files.kill_processes();
        self.tables.intact.restart();
    }

    /// The power fails. Any part of the unsynced data can be lost.
    pub fn lose_power(&self, rng: &mut Rng) {
        let survivors = match rng.below(4) {
            0 => Survivors::Nothing,
            1 => Survivors::Everything,
            _ => Survivors::Random,
        };
        self.files.power_cycle(survivors);
        self.tables.intact.lose_power(|unsynced| {
            if rng.chance(1, 2) { unsynced } else { rng.below(unsynced as u64 + 1) as usize }
        });
    }

    /// The power returns after it has failed during a start.
    pub fn restore_power(&self) {
        self.files.power_cycle(Survivors::Random);
        self.tables.intact.lose_power(|unsynced| unsynced);
    }

    /// The power does not fail as planned, because the node has started.
    pub fn keep_power(&self) {
        self.files.forget_plans();
    }

    /// The disk was damaged, or will be.
    pub fn harm(&mut self) {
        self.is_harmed = true;
    }

    /// `space` is that of a [`Wiped::Row`].
    pub fn wipe(&mut self, what: Wiped, space: &str, rng: &mut Rng) {
        match what {
            Wiped::All => {
                self.files.wipe(Path::new(DATA_DIR));
                self.tables.intact.wipe();
            }
            Wiped::Log => self.files.wipe(&Path::new(DATA_DIR).join("log")),
            Wiped::Tables => self.tables.intact.wipe(),
            Wiped::Row => self.tables.damage(space, rng),
            Wiped::Segment => {
                let Some((path, len_bytes)) = self.segment(rng.next_u64()) else { return };
                let content = self.files.content(&path).expect("it is listed");
                self.files.install(&path, &content[..rng.below(len_bytes) as usize]);
                // Only this file shows that whole batches are missing. The model lets no power
                // failure revert it, too.
                let progress = path.with_file_name("progress");
                self.files
                    .content(&progress)
                    .iter()
                    .for_each(|content| self.files.install(&progress, content));
            }
            Wiped::LastBatch => self.damage_last_batch(rng),
        }
    }

    /// In the newest segment of the log, the last batch does not begin before this offset, so
    /// damage before it is always detected. `None` if the segment has only its first batch: the
    /// segment is named only after that batch is durable.
    pub fn set_last_batch(&mut self, offset: Option<u64>) {
        self.is_last_batch_new = offset != self.last_batch;
        self.last_batch = offset;
    }

    #[must_use]
    pub fn last_batch(&self) -> Option<u64> {
        self.last_batch
    }

    fn damage_last_batch(&self, rng: &mut Rng) {
        let Some(((path, _), offset)) =
            self.segments().pop().zip(self.last_batch.filter(|_| self.is_last_batch_new))
        else {
            return;
        };
        let mut content = self.files.content(&path).expect("it is listed");
        // A mark has an empty outline.
        let is_mark =
            |block: &&mut [u8]| block.starts_with(b"BTCH") && block.get(24..28) == Some(&[0; 4]);
        let blocks = content.chunks_mut(BLOCK_BYTES).skip(offset as usize / BLOCK_BYTES + 1);
        blocks
            .take_while(|block| block[0] != 0)
            .last()
            .filter(is_mark)
            .into_iter()
            .for_each(|mark| mark.fill(0));
        content
            .get_mut((offset + rng.below(USED_BYTES)) as usize)
            .into_iter()
            .for_each(|byte| *byte ^= 1 << rng.below(8));
        self.files.install(&path, &content);
        self.files.install(&path.with_file_name("progress"), &[]);
    }

    fn segments(&self) -> Vec<(PathBuf, u64)> {
        let is_segment = |path: &Path| path.extension().is_some_and(|extension| extension == "wal");
        self.files.files().into_iter().filter(|(path, _)| is_segment(path)).collect()
    }

    /// Flips a bit of the log. Returns false if there is nothing to damage.
    pub fn flip_bit(&mut self, place: u64, rng: &mut Rng) -> bool {
        let Some((path, len_bytes)) = self.segment(place) else { return false };
        // Most of a block is padding, and only the last batches have entries that are not applied.
        let anywhere = rng.below(len_bytes);
        let block = if rng.chance(1, 2) {
            anywhere
        } else {
            len_bytes.saturating_sub(1 + rng.below(8 * BLOCK_BYTES as u64))
        };
        let used = (block - block % BLOCK_BYTES as u64 + rng.below(USED_BYTES)).min(len_bytes - 1);
        self.files.flip_bit(
            &path,
            if rng.chance(1, 4) { anywhere } else { used } as usize,
            rng.below(8) as u8,
        );
        true
    }

    /// Makes a sector of the log unreadable. Returns false if there is nothing to damage.
    pub fn break_sector(&mut self, place: u64, rng: &mut Rng) -> bool {
        let Some((path, len_bytes)) = self.segment(place) else { return false };
        self.files.break_sector(&path, rng.below(len_bytes));
        true
    }

    /// A segment of the log, with the number of bytes in which damage is always detected. Damage to
    /// the last batch looks like a write that a power failure has interrupted.
    fn segment(&self, place: u64) -> Option<(PathBuf, u64)> {
        let mut segments = self.segments();
        if let (Some((_, len_bytes)), Some(last_batch)) = (segments.last_mut(), self.last_batch) {
            *len_bytes = (*len_bytes).min(last_batch);
        }
        segments.retain(|(_, len_bytes)| *len_bytes > 0);
        let at = place.checked_rem(segments.len() as u64)?;
        Some(segments.swap_remove(at as usize))
    }
}

#[cfg(test)]
mod tests {
    use super::{ASTRAY_EVIDENCE, HostDisk, RESERVE_BYTES, Room};
    use quorate_storage::{Disk, DiskError};
    use quorate_table::{Batch, Engine, TableError, TableId};
    use std::path::Path;

    #[test]
    fn the_log_the_tables_and_another_program_share_the_capacity() {
        let half = RESERVE_BYTES as usize / 2;
        let mut disk = HostDisk::with_capacity(1, Some(2 * RESERVE_BYTES));
        disk.files().create_dir(Path::new("/log")).unwrap();
        let file = disk.files().create(Path::new("/log/1")).unwrap();
        let mut tables = disk.tables().open("one").unwrap();
        let mut batch = Batch::new();
        batch.put(TableId(1), "key".into(), vec![0; half].into());

        disk.begin_low();
        assert_eq!(disk.measure().1, Room::Full);
        disk.end_low();
        file.write_at(0, &vec![0; half]).unwrap();
        assert_eq!(disk.measure().1, Room::Ample);
        tables.commit(batch.clone()).unwrap();
        assert!(disk.share_space() && !disk.may_log_fail() && !disk.may_tables_fail());
        assert_eq!(disk.measure().1, Room::Full);

        disk.fill();
        assert_eq!(disk.measure(), (Some(0), Room::Exhausted));
        assert!(matches!(file.write_at(half as u64, &[0]), Err(DiskError::Full { .. })));
        assert!(matches!(tables.commit(batch), Err(TableError::Full)));
    }

    #[test]
    fn a_failure_is_explained_only_while_its_fault_is_active() {
        let mut disk = HostDisk::new(1);
        assert!(!disk.may_log_fail() && !disk.may_tables_fail());
        disk.fail_next_sync();
        disk.fail_tables();
        assert!(disk.may_log_fail() && disk.may_tables_fail());
        assert!(disk.on_stopped());
        assert!(!disk.may_log_fail() && !disk.may_tables_fail());
        disk.fill();
        disk.fill();
        disk.free();
        assert!(disk.may_log_fail(), "another fault keeps it full");
        disk.free();
        assert!(!disk.may_log_fail());
    }

    #[test]
    fn a_node_returns_after_a_misdirected_write_only_if_it_can_detect_the_loss() {
        for batches in 0..=ASTRAY_EVIDENCE {
            let mut disk = HostDisk::new(1);
            disk.misdirect_next_write(0);
            disk.cancel_failures();
            let is_proved = (0..batches).fold(false, |_, _| disk.on_batch());
            assert_eq!(is_proved, batches == ASTRAY_EVIDENCE);
            assert_eq!(disk.on_stopped(), is_proved);
            assert!(!disk.on_batch());
        }
    }
}
