//! When a driver reads the index, and which sagas it takes next.

use crate::coordinator::LATE_AFTER;
use crate::driver::sweep::{Census, Due};
use crate::index::{Turns, Verdict, id_of};
use quorate_record_store::Entry;
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// Number of sweeps for orphaned sagas after a change of drivers. Several are needed, because
/// drivers notice the change at different moments.
const SWEEPS: u32 = 5;
/// Rounds of maintenance between sweeps while the drivers do not change.
const SWEEP_EVERY: u32 = 30;
/// The longest and the shortest pause between two searches for due sagas.
const PAUSE_MAX: Duration = Duration::from_secs(1);
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// How many records are read at once.
const READS_MAX: usize = 64;
/// After a census, one round of maintenance is skipped for this many entries. So a backlog costs
/// little time.
const CENSUS_ENTRIES_PER_ROUND: usize = 10_000;

pub(crate) struct Search {
    /// Rounds of maintenance until the next sweep, and how many sweeps follow each other from
    /// there.
    rounds_left: u32,
    sweeps: u32,
    /// What the last sweep has found for this driver.
    orphans: VecDeque<Entry>,
    /// What the last search has found in each queue. The first queue has the next turn.
    due: VecDeque<VecDeque<Entry>>,
    /// The sagas whose records are being read.
    reading: BTreeSet<String>,
    /// When to search for due sagas; `None` during a search.
    next_at: Option<Instant>,
    has_more: bool,
    /// Whether the driver has taken a saga since the last search.
    has_taken: bool,
    /// Since when sweeps have found sagas without a driver, and how many of them were for this one.
    orphaned: Option<(Instant, usize)>,
    late_due: usize,
    /// The result of the last census, and the rounds until the next one; `None` during one.
    pub(crate) census: Census,
    census_rounds_left: Option<usize>,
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
            has_taken: false,
            orphaned: None,
            late_due: 0,
            census: Census::default(),
            census_rounds_left: Some(0),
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

    /// Whether this round includes a census. Then [`Search::on_census`] must follow.
    pub(crate) fn begin_census(&mut self) -> bool {
        let is_due = self.census_rounds_left == Some(0);
        self.census_rounds_left = self.census_rounds_left.and_then(|left| left.checked_sub(1));
        is_due
    }

    /// `census` is `None` if it has failed.
    pub(crate) fn on_census(&mut self, census: Option<Census>) {
        self.census = census.unwrap_or(self.census);
        self.census_rounds_left = Some(self.census.read / CENSUS_ENTRIES_PER_ROUND);
    }

    /// Sorts the entries of the sagas that do not wait.
    pub(crate) fn on_swept(
        &mut self,
        entries: Vec<Entry>,
        turns: &Turns,
        drives: impl Fn(&str) -> bool,
    ) {
        let mut is_any = false;
        let mut taken = 0;
        self.orphans = VecDeque::new();
        for entry in entries {
            let verdict = turns.verdict(&entry);
            is_any |= matches!(verdict, Verdict::Take | Verdict::Leave);
            taken += usize::from(verdict == Verdict::Take);
            if matches!(verdict, Verdict::Own | Verdict::Take) && !drives(id_of(&entry)) {
                self.orphans.push_back(entry);
            }
        }
        self.orphaned =
            is_any.then(|| (self.orphaned.map_or_else(Instant::now, |(since, _)| since), taken));
    }

    /// When to call [`Search::begin_search`].
    pub(crate) fn next_at(&self) -> Option<Instant> {
        // Sagas that nobody can take must not keep this node busy.
        let needs_more = self.has_more && self.has_taken && self.due.is_empty();
        self.next_at.map(|at| if needs_more { Instant::now() } else { at })
    }

    pub(crate) fn begin_search(&mut self) {
        self.next_at = None;
    }

    pub(crate) fn on_searched(&mut self, due: Due, now_ms: u64) {
        let next = due
            .next_ms
            .map_or(PAUSE_MAX, |next_ms| Duration::from_millis(next_ms.saturating_sub(now_ms)));
        // After a turn, the sagas of another driver can be those of this one.
        let pause = if due.is_any { next.min(PAUSE_MAX / 4) } else { next };
        self.next_at = Some(Instant::now() + pause.clamp(PAUSE_MIN, PAUSE_MAX));

        self.due =
            due.queues.into_iter().filter(|queue| !queue.is_empty()).map(VecDeque::from).collect();
        self.has_more = due.has_more;
        self.has_taken = false;
        self.late_due = due.late;
    }

    /// The next entry whose record should be read. [`Search::on_read`] must follow.
    pub(crate) fn next_read(&mut self, drives: impl Fn(&str) -> bool) -> Option<Entry> {
        while self.reading.len() < READS_MAX {
            let entry = self.orphans.pop_front().or_else(|| self.next_due())?;
            if !drives(id_of(&entry)) && self.reading.insert(id_of(&entry).to_owned()) {
                return Some(entry);
            }
        }
        None
    }

    /// The queues take turns.
    fn next_due(&mut self) -> Option<Entry> {
        let mut queue = self.due.pop_front()?;
        let entry = queue.pop_front();
        if !queue.is_empty() {
            self.due.push_back(queue);
        }
        entry
    }

    pub(crate) fn on_read(&mut self, entry: &Entry, is_taken: bool) {
        self.reading.remove(id_of(entry));
        self.has_taken |= is_taken;
    }

    /// How many sagas without a driver are late, as far as they were found.
    pub(crate) fn late(&self) -> usize {
        self.late_due
            + self.census.late
            + self
                .orphaned
                .filter(|(since, _)| since.elapsed() >= LATE_AFTER)
                .map_or(0, |(_, count)| count)
    }
}
