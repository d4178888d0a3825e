//! A store that loses requests and responses, for tests.

use crate::{
    Commit, Committed, Entry, Freshness, MemoryRecordStore, RecordStore, RecordStoreError,
};
use quorate_types::{BoxFuture, Lock, Rng};
use std::future::poll_fn;
use std::sync::Mutex;
use std::task::Poll;
use std::time::Duration;

/// A store in memory. Until it is healed, requests are refused, and commits are lost, or take
/// effect without a response, some of them later. A seed decides everything that is random.
#[derive(Debug)]
pub struct FaultyRecordStore {
    store: MemoryRecordStore,
    faults: Mutex<Faults>,
}

#[derive(Debug)]
struct Faults {
    rng: Rng,
    is_healed: bool,
    /// Commits whose outcome is unknown, and which have not taken effect yet.
    late: Vec<Commit>,
}

impl Faults {
    fn happen(&mut self, one_in: u64) -> bool {
        !self.is_healed && self.rng.chance(1, one_in)
    }
}

impl FaultyRecordStore {
    #[must_use]
    pub fn new(seed: u64) -> FaultyRecordStore {
        let faults = Faults { rng: Rng::new(seed), is_healed: false, late: Vec::new() };
        FaultyRecordStore { store: MemoryRecordStore::default(), faults: Mutex::new(faults) }
    }

    /// What it contains.
    #[must_use]
    pub fn store(&self) -> &MemoryRecordStore {
        &self.store
    }

    /// From now on, nothing fails.
    pub fn heal(&self) {
        let mut faults = self.faults.hold();
        faults.is_healed = true;
        faults.late.drain(..).for_each(|commit| drop(self.store.apply(commit)));
    }

    /// Runs an operation after other tasks had their turn, or refuses the request.
    fn later<'a, T>(
        &'a self,
        act: impl FnOnce() -> Result<T, RecordStoreError> + Send + 'a,
    ) -> impl Future<Output = Result<T, RecordStoreError>> + Send + 'a {
        let mut turns = self.faults.hold().rng.below(4);
        let mut act = Some(act);
        poll_fn(move |context| {
            if turns > 0 {
                turns -= 1;
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            let act = act.take().expect("a future that is ready is not polled again");
            // It takes the lock again.
            let is_refused = self.faults.hold().happen(12);
            Poll::Ready(match is_refused {
                true => Err(RecordStoreError::Unavailable("there is no leader".to_owned())),
                false => act(),
            })
        })
    }

    fn apply(&self, commit: Commit) -> Result<Committed, RecordStoreError> {
        let mut faults = self.faults.hold();
        if faults.happen(4) {
            faults.late.drain(..).for_each(|commit| drop(self.store.apply(commit)));
        }
        if !faults.happen(8) {
            return Ok(self.store.apply(commit));
        }
        match faults.rng.below(3) {
            0 => drop(self.store.apply(commit)),
            1 => faults.late.push(commit),
            _ => {}
        }
        Err(RecordStoreError::Unknown("the response was lost".to_owned()))
    }
}

impl RecordStore for FaultyRecordStore {
    fn scan<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
        limit: usize,
        _: Freshness,
    ) -> BoxFuture<'a, Result<Vec<Entry>, RecordStoreError>> {
        Box::pin(self.later(move || Ok(self.store.entries(prefix, after, limit))))
    }

    fn get<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<Option<Entry>, RecordStoreError>> {
        Box::pin(self.later(move || Ok(self.store.entry(key))))
    }

    fn commit(&self, commit: Commit) -> BoxFuture<'_, Result<Committed, RecordStoreError>> {
        Box::pin(self.later(move || self.apply(commit)))
    }

    fn lease(&self, _: Duration) -> BoxFuture<'_, Result<i64, RecordStoreError>> {
        Box::pin(self.later(|| Ok(self.store.grant())))
    }

    fn renew(&self, lease: i64) -> BoxFuture<'_, Result<bool, RecordStoreError>> {
        Box::pin(self.later(move || Ok(self.store.has_lease(lease))))
    }
}
