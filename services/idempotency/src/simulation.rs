//! Clients repeat one request, while the store loses requests, and attempts crash or stall.

use crate::bugs;
use crate::keys::{self, Keys};
use crate::{Attempt, Begun, Completed, Response};
use quorate_record_store::{FaultyRecordStore, RecordStoreError};
use quorate_testkit::seeds;
use quorate_types::Rng;
use quorate_types::bug::missed;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

const SEEDS: u64 = 100;
const CLIENTS: u64 = 5;

struct World {
    keys: Keys,
    record_store: Arc<FaultyRecordStore>,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    /// The epoch of the attempt that is running, unless its time is over.
    running: Option<i64>,
    /// Everything that was saved, or sent to a client.
    responses: BTreeSet<String>,
}

impl World {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().expect("no client panics with it")
    }

    /// The time of the running attempt is over. It may not know.
    fn expire(&self) {
        keys::expire(self.record_store.store(), "shop", "k");
        self.seen().running = None;
    }

    /// Sends the request until there is a response.
    async fn client(&self, mut rng: Rng) {
        loop {
            match self.keys.begin("shop", "k", "f").await {
                Ok(Begun::Run(attempt)) => self.attempt(&attempt, &mut rng).await,
                Ok(Begun::Repeated(response)) => {
                    self.seen().responses.insert(format!("{response:?}"));
                    return;
                }
                Ok(Begun::InProgress) if rng.chance(1, 20) => self.expire(),
                Ok(Begun::InProgress) | Err(_) => {}
                Ok(Begun::Mismatch) => panic!("there is only one request"),
            }
            tokio::task::yield_now().await;
        }
    }

    async fn attempt(&self, attempt: &Attempt, rng: &mut Rng) {
        let other = self.seen().running.replace(attempt.epoch);
        assert_eq!(other, None, "two attempts run at the same time");
        // It crashes.
        if rng.chance(1, 4) {
            return;
        }
        for _ in 0..rng.below(10) {
            tokio::task::yield_now().await;
        }
        let response = Response::text(200, rng.next_u64().to_string());
        let completed = loop {
            match self.keys.complete(attempt, response.clone()).await {
                Ok(completed) => break completed,
                Err(RecordStoreError::Refused(why)) => panic!("{why}"),
                Err(RecordStoreError::Unavailable(_) | RecordStoreError::Unknown(_)) => {
                    tokio::task::yield_now().await;
                }
            }
        };
        let mut seen = self.seen();
        if completed == Completed::Saved {
            seen.responses.insert(format!("{response:?}"));
        }
        if seen.running == Some(attempt.epoch) {
            seen.running = None;
        }
    }
}

fn simulate(seed: u64) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
    let record_store = Arc::new(FaultyRecordStore::new(seed));
    let world = Arc::new(World {
        keys: Keys::new(record_store.clone()),
        record_store,
        seen: Mutex::default(),
    });
    runtime.block_on(async {
        let client = |client| {
            let world = world.clone();
            let rng = Rng::new(seed * CLIENTS + client);
            tokio::spawn(async move { world.client(rng).await })
        };
        let clients: Vec<_> = (0..CLIENTS).map(client).collect();
        for client in clients {
            client.await.expect("a client panicked");
        }
    });
    let responses = &world.seen().responses;
    assert_eq!(responses.len(), 1, "seed {seed}: {responses:?}");
}

#[test]
fn everybody_gets_the_same_response() {
    seeds(SEEDS).for_each(simulate);
}

#[test]
fn every_injected_bug_is_found() {
    assert_eq!(missed(bugs::ALL, SEEDS, simulate), []);
}
