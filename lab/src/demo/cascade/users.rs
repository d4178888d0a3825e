//! Users of the shop. They arrive at a steady rate, whether the shop responds or not.

use super::shop::{SERVICES, Shop};
use super::{Phases, Second};
use quorate_resilience::Outcome;
use quorate_types::{Lock, Rng};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// How long a user waits for a page.
const TIMEOUT: Duration = Duration::from_secs(1);

/// What happened in a shop, by second.
pub(super) struct Log {
    seconds: Mutex<Vec<Second>>,
}

impl Log {
    pub(super) fn new(phases: &Phases) -> Arc<Log> {
        Arc::new(Log { seconds: Mutex::new(vec![Second::default(); phases.end as usize]) })
    }

    pub(super) fn seconds(&self) -> Vec<Second> {
        self.seconds.hold().clone()
    }

    fn change(&self, second: u64, change: impl FnOnce(&mut Second)) {
        let mut seconds = self.seconds.hold();
        if let Some(second) = seconds.get_mut(second as usize) {
            change(second);
        }
    }
}

/// Sends the requests of all users, and makes the query slow for a while. Returns when all have a
/// response or have left.
pub(super) async fn visit(shop: Arc<Shop>, log: Arc<Log>, phases: Phases) {
    let start = Instant::now();
    let mut tasks = JoinSet::new();
    for service in 0..SERVICES.len() {
        tasks.spawn(arrive(shop.clone(), log.clone(), service, phases));
    }
    tasks.spawn(watch(shop.clone(), log, phases));
    sleep_until(start + shop.slowdown.stretch(Duration::from_secs(phases.slow))).await;
    shop.is_slow.store(true, Ordering::Relaxed);
    sleep_until(start + shop.slowdown.stretch(Duration::from_secs(phases.repaired))).await;
    shop.is_slow.store(false, Ordering::Relaxed);
    while tasks.join_next().await.is_some() {}
}

async fn arrive(shop: Arc<Shop>, log: Arc<Log>, service: usize, phases: Phases) {
    let start = Instant::now();
    let mut rng = Rng::new(service as u64);
    let mut users = JoinSet::new();
    let mut at = Duration::ZERO;
    let mean_gap_us = 1_000_000 / SERVICES[service].1;
    while at < Duration::from_secs(phases.end) {
        sleep_until(start + shop.slowdown.stretch(at)).await;
        let second = at.as_secs();
        log.change(second, |second| second.requests += 1);
        let shop = shop.clone();
        let log = log.clone();
        users.spawn(async move {
            let deadline = Instant::now() + shop.slowdown.stretch(TIMEOUT);
            if timeout_at(deadline, shop.handle(service, deadline)).await == Ok(Outcome::Succeeded)
            {
                log.change(second, |second| second.served += 1);
            }
        });
        while users.try_join_next().is_some() {}
        at += Duration::from_micros(rng.below(2 * mean_gap_us));
    }
    while users.join_next().await.is_some() {}
}

/// Notes each second what the database did.
async fn watch(shop: Arc<Shop>, log: Arc<Log>, phases: Phases) {
    let newly = |counter: &AtomicU64, before: &mut u64| {
        let now = counter.load(Ordering::Relaxed);
        now - std::mem::replace(before, now)
    };
    let mut queries = 0;
    let mut wasted = 0;
    for second in 0..phases.end {
        sleep(shop.slowdown.stretch(Duration::from_secs(1))).await;
        log.change(second, |second| {
            second.queries = newly(&shop.database.received, &mut queries);
            second.wasted = newly(&shop.database.wasted, &mut wasted);
        });
    }
}
