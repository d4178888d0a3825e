//! Locks as etcd's users implement them: a key with a lease that exists while somebody holds the
//! lock; its revision is the fencing token.
//!
//! **Problem.** A holder loses its lock silently when the lease expires, and the checker must know
//! when that was possible; if it was always possible, two holders at a time would never be a
//! violation. **Idea.** The lease of each holder cannot expire before a known time: its TTL,
//! counted from before the request. From then on, if the lock was not released, the history
//! contains an `expire` that may take effect at any time, but never before. The resource is a key
//! with the newest accepted token; a transaction compares it with the holder's token before
//! writing. **Invariant.** Before a response is recorded, every `expire` that may have led to it is
//! recorded.

use super::scene::{Scene, certainly_did_nothing, failed};
use super::{join, mix};
use quorate_check::history::{self, Pending, Value};
use quorate_client::{Client, Compare, Error, Op, Txn, pb};
use quorate_types::Lock;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::time::sleep;

const CLIENTS: usize = 5;
const LOCKS: usize = 2;
/// The minimum in etcd.
const TTL_S: i64 = 2;
/// The pause of a holder that forgets to renew.
const LAPSE: Duration = Duration::from_millis(3200);
/// One in this many holders forgets to renew.
const LAPSE_EVERY: u64 = 12;
const HOLD: Duration = Duration::from_millis(10);

/// Leases of locks that may still be held.
#[derive(Default)]
struct Held(Mutex<Vec<Lease>>);

struct Lease {
    id: i64,
    lock: String,
    /// The lease cannot expire before.
    safe_until: Instant,
}

impl Held {
    fn add(&self, lease: Lease) {
        self.0.hold().push(lease);
    }

    /// The lock was certainly released, or never acquired.
    fn settle(&self, id: i64) {
        self.0.hold().retain(|lease| lease.id != id);
    }

    /// Records that leases may have expired.
    fn expire_due(&self, scene: &Scene) {
        let mut leases = self.0.hold();
        let now = Instant::now();
        for lease in leases.extract_if(.., |lease| lease.safe_until <= now) {
            scene.recorder().client("lease").invoke("expire", &*lease.lock, Value::Nil).info();
        }
    }
}

pub(super) async fn run(scene: &Arc<Scene>) -> Result<(), String> {
    let first = scene.client(0);
    for lock in 0..LOCKS {
        scene
            .insist("making a resource", async || first.put(resource(&name(lock)), token(0)).await)
            .await?;
    }
    let held = Arc::new(Held::default());
    let clients = (0..CLIENTS).map(|at| {
        let scene = Arc::clone(scene);
        let client = scene.client(at);
        let held = Arc::clone(&held);
        let recorded = scene.recorder().client(&format!("c{at}"));
        tokio::spawn(async move { Caller { scene, client, recorded, held, at }.go().await })
    });
    join(clients.collect()).await
}

struct Caller {
    scene: Arc<Scene>,
    client: Client,
    recorded: history::Client,
    held: Arc<Held>,
    at: usize,
}

impl Caller {
    async fn go(mut self) {
        for turn in 0.. {
            if self.scene.is_over() {
                return;
            }
            let bits = mix(self.at, turn);
            let lock = name(bits as usize % LOCKS);
            let is_well = self.turn(&lock, (bits >> 8).is_multiple_of(LAPSE_EVERY)).await;
            self.scene.pace(is_well.is_some()).await;
        }
    }

    /// Acquires the lock, uses the resource, and releases the lock. `None` if a request failed.
    async fn turn(&mut self, lock: &str, lapses: bool) -> Option<()> {
        let requested_at = Instant::now();
        let lease = self.client.lease_grant(TTL_S, 0).await.ok()?.id;
        let safe_until = requested_at + Duration::from_secs(TTL_S as u64) - self.scene.lease_slack;
        self.held.add(Lease { id: lease, lock: lock.to_owned(), safe_until });
        let Some(held) = self.acquire(lock, lease).await? else {
            // Without a lock; if this fails, the lease expires by itself.
            let _ = self.client.lease_revoke(lease).await;
            return Some(());
        };
        sleep(HOLD).await;
        let first = self.guarded(lock, held).await;
        if lapses {
            sleep(LAPSE).await;
        }
        let second = self.guarded(lock, held).await;
        self.release(lock, lease, held).await?;
        let _ = self.client.lease_revoke(lease).await;
        first.and(second)
    }

    /// The token, or an inner `None` if the lock is held.
    async fn acquire(&mut self, lock: &str, lease: i64) -> Option<Option<i64>> {
        let key = pb::PutRequest { key: lock.to_owned().into(), lease, ..Default::default() };
        let txn = Txn::new().when(Compare::create_revision(lock.to_owned()).eq(0)).then(key.into());
        let call = self.recorded.invoke("acquire", lock, Value::Nil);
        let response = self.client.txn(txn).await;
        self.held.expire_due(&self.scene);
        match response {
            Ok(response) if response.succeeded => {
                let token = response.header.map_or(0, |header| header.revision);
                call.ok(token);
                self.scene.wrote();
                Some(Some(token))
            }
            Ok(_) => {
                call.ok(Value::Bool(false));
                self.held.settle(lease);
                Some(None)
            }
            Err(error) => {
                if certainly_did_nothing(&error) {
                    self.held.settle(lease);
                }
                failed(call, &error);
                None
            }
        }
    }

    /// Writes the resource, unless it has a newer token.
    async fn guarded(&mut self, lock: &str, held: i64) -> Option<()> {
        let txn = Txn::new()
            .when(Compare::value(resource(lock)).lt(token(held + 1)))
            .then(Op::put(resource(lock), token(held)));
        let call = self.recorded.invoke("guarded", lock, held);
        let response = self.client.txn(txn).await;
        self.held.expire_due(&self.scene);
        end(call, response)
    }

    async fn release(&mut self, lock: &str, lease: i64, held: i64) -> Option<()> {
        let txn = Txn::new()
            .when(Compare::create_revision(lock.to_owned()).eq(held))
            .then(Op::delete(lock.to_owned()));
        let call = self.recorded.invoke("release", lock, held);
        let response = self.client.txn(txn).await;
        self.held.expire_due(&self.scene);
        let is_settled = response.is_ok();
        let outcome = end(call, response);
        if is_settled {
            self.held.settle(lease);
        }
        outcome
    }
}

/// Records whether a transaction succeeded.
fn end(call: Pending<'_>, response: Result<pb::TxnResponse, Error>) -> Option<()> {
    match response {
        Ok(response) => {
            call.ok(Value::Bool(response.succeeded));
            Some(())
        }
        Err(error) => {
            failed(call, &error);
            None
        }
    }
}

fn name(lock: usize) -> String {
    format!("lock/{lock}")
}

fn resource(lock: &str) -> String {
    format!("resource/{lock}")
}

/// A text with the same order as the number.
fn token(number: i64) -> String {
    format!("{number:020}")
}

#[cfg(test)]
mod tests {
    use super::{Duration, Held, Instant, Lease, Scene, Value};
    use quorate_check::limits::{Budget, InTurn};
    use quorate_check::linear;
    use quorate_check::model::Kind;
    use quorate_check::verdict::VerdictKind;

    /// Two holders. The first has not released the lock, and its lease can expire after `lifetime`.
    fn two_holders(lifetime: Duration) -> VerdictKind {
        let scene = Scene::new(quorate_client::Config::new(["10.0.0.1:1"]), Duration::ZERO);
        let held = Held::default();
        held.add(Lease { id: 1, lock: "lock".to_owned(), safe_until: Instant::now() + lifetime });
        scene.recorder().client("a").invoke("acquire", "lock", Value::Nil).ok(7);
        let mut second = scene.recorder().client("b");
        let call = second.invoke("acquire", "lock", Value::Nil);
        held.expire_due(&scene);
        call.ok(8);
        let history = scene.recorder().snapshot();
        let calls = Kind::FencedLock.parse(&history).expect("operations of a lock");
        linear::decide(&calls, &Budget::unlimited(), &InTurn).kind()
    }

    #[test]
    fn a_second_holder_is_one_too_many_while_the_first_ones_lease_lives() {
        assert_eq!(two_holders(Duration::from_secs(60)), VerdictKind::Violated);
        assert_eq!(two_holders(Duration::ZERO), VerdictKind::Holds);
    }
}
