//! Keys with leases that are renewed for a while: none may be deleted too early, and none may exist
//! for too long.
//!
//! **Idea.** A lease exists at least for its TTL, counted from before it was granted or last
//! renewed. If a reader misses the key later than that, it records a `delete` that may have
//! happened before. If it misses the key earlier, it does not, and then no register can have this
//! history. Whether a key exists for too long is not a question of order, so this workload checks
//! it itself. After the fault and the last renewal, a key may outlive its lease by one TTL, because
//! a new leader restarts every lease, plus some slack for a busy machine.

use super::scene::{Scene, failed};
use super::{join, mix};
use quorate_check::history::{self, Value};
use quorate_client::{Client, Error, pb};
use std::sync::Arc;
use std::time::{Duration, Instant};

const CLIENTS: usize = 3;
const TTL_S: i64 = 2;
const MAX_RENEWALS: u64 = 5;
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);
/// Time for the election of a leader after the fault, for the expiry of a lease, and for a busy
/// machine.
const SLACK: Duration = Duration::from_secs(4);

pub(super) async fn run(scene: &Arc<Scene>) -> Result<(), String> {
    let clients = (0..CLIENTS).map(|at| {
        let scene = Arc::clone(scene);
        let client = scene.client(at);
        let recorded = scene.recorder().client(&format!("c{at}"));
        let expiry = scene.recorder().client(&format!("expiry of c{at}'s"));
        tokio::spawn(async move { Caller { scene, client, recorded, expiry, at }.go().await })
    });
    join(clients.collect()).await
}

struct Caller {
    scene: Arc<Scene>,
    client: Client,
    recorded: history::Client,
    /// Records that leases may have expired.
    expiry: history::Client,
    at: usize,
}

/// A key and its lease.
struct Leased {
    key: String,
    lease: i64,
    /// The key must exist until then.
    alive_until: Instant,
    /// Whether the history already contains that the key may be deleted.
    may_be_gone: bool,
}

impl Leased {
    /// Called before recording that the key does not exist: records that it may be deleted, if that
    /// is allowed.
    fn is_missed(&mut self, expiry: &mut history::Client) {
        if !self.may_be_gone && Instant::now() >= self.alive_until {
            self.may_be_gone = true;
            expiry.invoke("delete", &*self.key, Value::Nil).info();
        }
    }
}

fn lifetime(ttl_s: i64) -> Duration {
    Duration::from_secs(ttl_s.unsigned_abs())
}

impl Caller {
    async fn go(mut self) {
        for turn in 0.. {
            if self.scene.is_over() {
                return;
            }
            let key = format!("leased/{}/{turn}", self.at);
            match self.make(key, turn as i64 + 1).await {
                Some(leased) => {
                    self.watch_over(leased, mix(self.at, turn) % (MAX_RENEWALS + 1)).await;
                }
                None => self.scene.pace(false).await,
            }
        }
    }

    /// Grants a lease and writes a key under it. `None` if one of them failed.
    async fn make(&mut self, key: String, value: i64) -> Option<Leased> {
        let requested_at = Instant::now();
        let granted = self.client.lease_grant(TTL_S, 0).await.ok()?;
        let alive_until = requested_at + lifetime(granted.ttl) - self.scene.lease_slack;
        let put = pb::PutRequest {
            key: key.clone().into(),
            value: value.to_string().into(),
            lease: granted.id,
            ..Default::default()
        };
        let call = self.recorded.invoke("write", &*key, value);
        match self.client.put_with(put).await {
            Ok(_) => {
                call.ok(Value::Nil);
                self.scene.wrote();
                Some(Leased { key, lease: granted.id, alive_until, may_be_gone: false })
            }
            Err(error) => {
                failed(call, &error);
                None
            }
        }
    }

    /// Renews the lease this number of times, then waits until the key is deleted.
    async fn watch_over(&mut self, mut leased: Leased, renewals: u64) {
        let mut keep_alive = self.client.keep_alive(leased.lease);
        for _ in 0..renewals {
            let requested_at = Instant::now();
            match keep_alive.renew().await {
                Ok(ttl_s) => {
                    leased.alive_until = leased
                        .alive_until
                        .max(requested_at + lifetime(ttl_s) - self.scene.lease_slack);
                    self.scene.wrote();
                }
                Err(Error::LeaseGone { .. }) => {
                    let early = leased.alive_until.saturating_duration_since(Instant::now());
                    if !early.is_zero() {
                        let lease = leased.lease;
                        self.scene.find(format!(
                            "lease {lease:x} was reported as expired {early:?} too early"
                        ));
                    }
                    break;
                }
                Err(_) => {}
            }
            while requested_at.elapsed() < RENEWAL_INTERVAL {
                if self.read(&mut leased).await == Some(false) {
                    return;
                }
                self.scene.pace(true).await;
            }
        }
        self.wait_until_gone(leased).await;
    }

    async fn wait_until_gone(&mut self, mut leased: Leased) {
        let renewed_last = Instant::now();
        loop {
            let requested_at = Instant::now();
            let is_there = self.read(&mut leased).await;
            let well_since = self.scene.ended_at().map(|ended_at| ended_at.max(renewed_last));
            let limit = well_since.map(|since| since + 2 * lifetime(TTL_S) + SLACK);
            match is_there {
                Some(false) => return,
                Some(true) if limit.is_some_and(|limit| requested_at > limit) => {
                    let over = requested_at - renewed_last;
                    self.scene.find(format!(
                        "{} still existed {over:?} after its lease was last renewed",
                        leased.key
                    ));
                    return;
                }
                None if limit.is_some_and(|limit| requested_at > limit + lifetime(TTL_S)) => {
                    self.scene.find(format!("{} could not be read after the fault", leased.key));
                    return;
                }
                _ => self.scene.pace(true).await,
            }
        }
    }

    /// Returns whether the key exists, if the read succeeds.
    async fn read(&mut self, leased: &mut Leased) -> Option<bool> {
        let call = self.recorded.invoke("read", &*leased.key, Value::Nil);
        match self.client.get(leased.key.clone()).await {
            Ok(Some(pair)) => {
                let text = String::from_utf8_lossy(&pair.value).into_owned();
                call.ok(text.parse::<i64>().map_or_else(|_| Value::text(&text), Value::Int));
                Some(true)
            }
            Ok(None) => {
                leased.is_missed(&mut self.expiry);
                call.ok(Value::Nil);
                Some(false)
            }
            Err(_) => {
                call.fail(Value::Nil);
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Duration, Instant, Leased, Value};
    use quorate_check::history::Recorder;
    use quorate_check::limits::{Budget, InTurn};
    use quorate_check::linear;
    use quorate_check::model::Kind;
    use quorate_check::verdict::VerdictKind;

    /// A key is written, and is missing although its lease has `lifetime` left. With `comes_back`,
    /// it exists again later.
    fn missed(lifetime: Duration, comes_back: bool) -> VerdictKind {
        let recorder = Recorder::new(10);
        let mut client = recorder.client("c");
        let mut expiry = recorder.client("expiry");
        let alive_until = Instant::now() + lifetime;
        let mut leased = Leased { key: "k".to_owned(), lease: 1, alive_until, may_be_gone: false };
        client.invoke("write", "k", 1).ok(Value::Nil);
        let call = client.invoke("read", "k", Value::Nil);
        leased.is_missed(&mut expiry);
        call.ok(Value::Nil);
        if comes_back {
            client.invoke("read", "k", Value::Nil).ok(1);
        }
        let calls = Kind::Register.parse(&recorder.finish()).expect("operations of a register");
        linear::decide(&calls, &Budget::unlimited(), &InTurn).kind()
    }

    #[test]
    fn a_key_that_dies_early_or_comes_back_is_found() {
        assert_eq!(missed(Duration::ZERO, false), VerdictKind::Holds);
        assert_eq!(missed(Duration::from_secs(60), false), VerdictKind::Violated);
        assert_eq!(missed(Duration::ZERO, true), VerdictKind::Violated);
    }
}
