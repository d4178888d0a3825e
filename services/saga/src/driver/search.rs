//! When a driver reads the index, and which sagas it takes next.

use crate::coordinator::LATE_AFTER;
use crate::driver::sweep::Due;
use crate::index::{RESTORED, Turns, Verdict, id_of};
use quorate_record_store::Entry;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// Number of sweeps for orphaned sagas after a change of drivers. Several are needed, because drivers notice the change
/// at different moments.
const SWEEPS: u32 = 5;
/// Rounds of maintenance between sweeps while the drivers do not change.
const SWEEP_EVERY: u32 = 30;
/// The longest and the shortest pause between two searches for due sagas.
const PAUSE_MAX: Duration = Duration::from_secs(1);
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// How many records are read at once.
const READS_MAX: usize = 64;

pub(crate) struct Search {
    /// Rounds of maintenance until the next sweep, and how many sweeps follow each other from there.
    rounds_left: u32,
    sweeps: u32,
    /// What the last sweep has found for this driver, and the last search for due sagas.
    orphans: VecDeque<Entry>,
    due: VecDeque<Entry>,
    /// The sagas whose records are being read.
    reading: BTreeSet<String>,
    /// When to search for due sagas; `None` during a search.
    next_at: Option<Instant>,
    has_more: bool,
    /// Since when sweeps have found sagas without a driver, and how many of them were for this one.
    orphaned: Option<(Instant, usize)>,
    late_due: usize,
    /// The parked sagas that this driver reports.
    pub(crate) parked: usize,
    /// Those of them that a restore has parked.
    pub(crate) restored: usize,
}

impl Search {
    pub(crate) fn new() -> Search {
        Search {
            rounds_left: 0,
            sweeps: SWEEPS,
            orphans: VecDeque::new(),
            due: VecDeque::new(),
            reading: BTreeSet::new(),
            next_at: Some(Instant::now()),
            has_more: false,
            orphaned: None,
            late_due: 0,
            parked: 0,
            restored: 0,
        }
    }

    /// The drivers have changed, or something else that only a sweep shows.
    pub(crate) fn sweep_soon(&mut self) {
        self.sweeps = SWEEPS;
    }

    /// A round of maintenance begins. Returns whether it includes a sweep.
    pub(crate) fn begin_round(&mut self) -> bool {
        let is_sweep = self.sweeps > 0 || self.rounds_left == 0 || self.orphaned.is_some();
        self.rounds_left = if is_sweep { SWEEP_EVERY } else { self.rounds_left - 1 };
        self.sweeps = self.sweeps.saturating_sub(1);
        is_sweep
    }

    /// Sorts the entries of the sagas that do not wait. Returns those that name this driver.
    pub(crate) fn on_swept(
        &mut self,
        entries: Vec<Entry>,
        turns: &Turns,
        drives: impl Fn(&str) -> bool,
    ) -> BTreeSet<String> {
        let mut own = BTreeSet::new();
        let mut is_any = false;
        let mut taken = 0;
        self.orphans = VecDeque::new();
        self.parked = 0;
        self.restored = 0;
        for entry in entries {
            let verdict = turns.verdict(&entry);
            is_any |= matches!(verdict, Verdict::Take | Verdict::Leave);
            taken += usize::from(verdict == Verdict::Take);
            self.parked += usize::from(verdict == Verdict::Parked);
            self.restored += usize::from(verdict == Verdict::Parked && entry.value == RESTORED);
            own.extend((verdict == Verdict::Own).then(|| id_of(&entry).to_owned()));
            if matches!(verdict, Verdict::Own | Verdict::Take) && !drives(id_of(&entry)) {
                self.orphans.push_back(entry);
            }
        }
        self.orphaned = is_any.then(|| (self.orphaned.map_or_else(Instant::now, |(since, _)| since), taken));
        own
    }

    /// When to call [`Search::begin_search`].
    pub(crate) fn next_at(&self) -> Option<Instant> {
        self.next_at.map(|at| if self.has_more && self.due.is_empty() { Instant::now() } else { at })
    }

    pub(crate) fn begin_search(&mut self) {
        self.next_at = None;
    }

    pub(crate) fn on_searched(&mut self, due: Due, now_ms: u64, drives: impl Fn(&str) -> bool) {
        let next =
            due.next_ms.map_or(PAUSE_MAX, |next_ms| Duration::from_millis(next_ms.saturating_sub(now_ms)));
        // After a turn, the sagas of another driver can be those of this one.
        let pause = if due.is_any { next.min(PAUSE_MAX / 4) } else { next };
        self.next_at = Some(Instant::now() + pause.clamp(PAUSE_MIN, PAUSE_MAX));
        let found = due.entries.len();
        self.due = due.entries.into_iter().filter(|entry| !drives(id_of(entry))).collect();
        // Sagas that nobody can take must not keep this node busy.
        self.has_more = due.has_more && (self.due.len() < found || due.late < found);
        self.late_due = due.late;
    }

    /// The next entry whose record should be read. [`Search::on_read`] must follow.
    pub(crate) fn next_read(&mut self, drives: impl Fn(&str) -> bool) -> Option<Entry> {
        while self.reading.len() < READS_MAX {
            let entry = self.orphans.pop_front().or_else(|| self.due.pop_front())?;
            if !drives(id_of(&entry)) && self.reading.insert(id_of(&entry).to_owned()) {
                return Some(entry);
            }
        }
        None
    }

    pub(crate) fn on_read(&mut self, entry: &Entry) {
        self.reading.remove(id_of(entry));
    }

    /// How many sagas have needed a driver for long, as far as they were found.
    pub(crate) fn late(&self) -> usize {
        self.late_due
            + self.orphaned.filter(|(since, _)| since.elapsed() >= LATE_AFTER).map_or(0, |(_, count)| count)
    }
}
