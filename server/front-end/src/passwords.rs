//! Passwords, which are expensive to check, so that guessing them is expensive, too.
//!
//! **Problem.** A client that sends wrong passwords must not delay other calls or correct logins,
//! not even those from its own address. **Idea.** Passwords are hashed on threads for blocking
//! work, [`HASHING`] at a time. Addresses take turns, and so do the queues of an address. Each user
//! name has two queues: one for the first attempt of a connection, and one for connections with an
//! attempt that has not succeeded. A name without a user waits as long as others, but uses no
//! thread that others wait for. So guesses for thousands of names delay nobody. A password that was
//! right from an address needs no turn there again, on any port.
//!
//! **Invariants.** No request overtakes another one in its queue. A name without a user takes as
//! long as a wrong password. Passwords are neither logged nor stored. The cache has an HMAC of the
//! address, the password and its bcrypt hash, with a random key of this process. So a new password
//! invalidates the old one.

use crate::access::{Identity, Principal, Proof};
use crate::budget::{Budget, Permit};
use crate::call_error::CallError;
use crate::client::{ClientId, Origin};
use crate::error;
use quorate_kv::Auth;
use quorate_types::{Bytes, Lock};
use ring::hmac;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::hint::black_box;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, Weak};
use std::time::{Duration, Instant};

/// How long a password may wait for its turn, if its request has no deadline.
pub(crate) const PASSWORD_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of passwords that are hashed concurrently.
const HASHING: usize = 2;
/// bcrypt's limit.
pub(crate) const PASSWORD_LEN_MAX_BYTES: usize = 72;
/// The maximum number of entries in the cache.
const REMEMBERED_MAX: usize = 16_384;
/// How long a cache entry is valid after its last use.
const REMEMBERED_TIME: Duration = Duration::from_secs(24 * 60 * 60);
/// The turn for setting passwords, which only authenticated users do.
const SETTING: ClientId = ClientId { origin: Origin::Certificate(0), number: 0 };

/// The cache of all ports.
static CACHE: LazyLock<Arc<Cache>> = LazyLock::new(|| Arc::new(Cache::new()));

pub(crate) struct Passwords {
    cost: u32,
    turns: Budget,
    /// Numbers the queues.
    hasher: RandomState,
    /// The queues in use. Only the first request of each one waits for a turn.
    queues: Mutex<HashMap<u64, Weak<Queue>>>,
    /// How long the last check took, in nanoseconds.
    took_ns: Arc<AtomicU64>,
    cache: Arc<Cache>,
}

type Queue = tokio::sync::Mutex<()>;

/// An attempt to log in.
#[derive(Clone, Copy)]
pub(crate) struct Claim<'a> {
    pub user: &'a str,
    pub address: IpAddr,
    /// How many attempts on this connection have not succeeded, or not yet.
    pub(crate) attempts: &'a AtomicU64,
}

/// The results of recent checks.
struct Cache {
    key: hmac::Key,
    checked: Mutex<HashMap<Digest, Checked>>,
}

type Digest = [u8; 32];

#[derive(Clone, Copy)]
struct Checked {
    at: Instant,
    is_right: bool,
}

impl Checked {
    fn is_recent(&self) -> bool {
        self.at.elapsed() < REMEMBERED_TIME
    }
}

impl Passwords {
    /// Hashes with this cost, an exponent of two.
    pub fn new(cost: u32) -> Self {
        Passwords {
            cost,
            turns: Budget::new(HASHING),
            hasher: RandomState::new(),
            queues: Mutex::default(),
            took_ns: Arc::default(),
            cache: CACHE.clone(),
        }
    }

    /// Hashes a password that a client at `address` sets.
    ///
    /// # Errors
    /// If the password is too long or the member is overloaded.
    pub(crate) async fn hash(
        &self,
        password: String,
        address: IpAddr,
        timeout: Duration,
    ) -> Result<Bytes, CallError> {
        if password.len() > PASSWORD_LEN_MAX_BYTES {
            return Err(CallError::invalid_argument(format!(
                "etcdserver: a password must not be longer than {PASSWORD_LEN_MAX_BYTES} bytes"
            )));
        }
        let cost = self.cost;
        let turn = tokio::time::timeout(timeout, self.turns.take(SETTING, 1)).await;
        let turn = turn.map_err(|_| error::overloaded())?;
        let copy = password.clone();
        let hashed = work(turn, move || bcrypt::hash(copy.as_bytes(), cost)).await?;
        let hashed = hashed.map_err(|failure| {
            CallError::internal(format!("the password cannot be hashed: {failure}"))
        })?;
        self.cache.remember(self.cache.digest(address, &password, hashed.as_bytes()), true);
        Ok(hashed.into())
    }

    /// Checks whether `password` matches the hash. Without a hash, there is no such user, or it has
    /// no password.
    ///
    /// # Errors
    /// If the member is overloaded.
    pub async fn matches(
        &self,
        claim: Claim<'_>,
        password: String,
        hash: Option<Bytes>,
        timeout: Duration,
    ) -> Result<bool, CallError> {
        let is_first = claim.attempts.fetch_add(1, Ordering::Relaxed) == 0;
        if password.len() > PASSWORD_LEN_MAX_BYTES {
            return Ok(false);
        }
        // No hash begins with a zero.
        let digest = match &hash {
            Some(hash) => self.cache.digest(claim.address, &password, hash),
            None => self.cache.digest(
                claim.address,
                &password,
                &[b"\0", claim.user.as_bytes()].concat(),
            ),
        };
        let is_right = match self.cache.recall(&digest) {
            Some(is_right) => is_right,
            None => {
                let checked = self.check(self.client(claim, is_first), digest, password, hash);
                tokio::time::timeout(timeout, checked).await.map_err(|_| error::overloaded())??
            }
        };
        claim.attempts.fetch_sub(is_right.into(), Ordering::Relaxed);
        Ok(is_right)
    }

    /// Checks a password when it is its turn, and remembers the result.
    async fn check(
        &self,
        client: ClientId,
        digest: Digest,
        password: String,
        hash: Option<Bytes>,
    ) -> Result<bool, CallError> {
        let queue = self.queue(client.number);
        let _first = queue.lock().await;
        if let Some(is_right) = self.cache.recall(&digest) {
            // Another call has found the result while this one waited.
            return Ok(is_right);
        }
        let (turn, has_waited) = match self.turns.take_now(client, 1) {
            Some(turn) => (turn, false),
            None => (self.turns.take(client, 1).await, true),
        };
        if hash.is_none() && has_waited {
            drop(turn);
            tokio::time::sleep(Duration::from_nanos(self.took_ns.load(Ordering::Relaxed))).await;
            self.cache.remember(digest, false);
            return Ok(false);
        }
        let cost = self.cost;
        let took_ns = self.took_ns.clone();
        let cache = self.cache.clone();
        // The result is remembered even if the call has ended, so that its next attempt succeeds.
        work(turn, move || {
            let start = Instant::now();
            let is_right = verify(&password, hash.as_deref(), cost);
            took_ns.store(
                u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX),
                Ordering::Relaxed,
            );
            cache.remember(digest, is_right);
            is_right
        })
        .await
    }

    fn client(&self, claim: Claim<'_>, is_first: bool) -> ClientId {
        let origin: Origin = claim.address.into();
        ClientId { origin, number: self.hasher.hash_one((origin, claim.user, is_first)) }
    }

    /// The queue with this number. The limits on connections and calls bound the number of queues.
    fn queue(&self, number: u64) -> Arc<Queue> {
        let mut queues = self.queues.hold();
        if let Some(queue) = queues.get(&number).and_then(Weak::upgrade) {
            return queue;
        }
        if queues.len() == queues.capacity() {
            queues.retain(|_, queue| queue.strong_count() > 0);
            let count = queues.len();
            queues.reserve(count);
        }
        let queue = Arc::default();
        queues.insert(number, Arc::downgrade(&queue));
        queue
    }
}

impl Cache {
    fn new() -> Cache {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &ring::rand::SystemRandom::new());
        Cache {
            key: key.expect("the operating system provides random numbers"),
            checked: Mutex::default(),
        }
    }

    /// It includes the address, because a client can try passwords against the cache without
    /// waiting for turns.
    fn digest(&self, address: IpAddr, password: &str, hash: &[u8]) -> Digest {
        let mut context = hmac::Context::with_key(&self.key);
        context.update(&match address {
            IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
            IpAddr::V6(address) => address.octets(),
        });
        context.update(&(hash.len() as u64).to_le_bytes());
        context.update(hash);
        context.update(password.as_bytes());
        let mut digest = Digest::default();
        digest.copy_from_slice(context.sign().as_ref());
        digest
    }

    fn recall(&self, digest: &Digest) -> Option<bool> {
        let mut all = self.checked.hold();
        let checked = all.get_mut(digest).filter(|checked| checked.is_recent())?;
        checked.at = Instant::now();
        Some(checked.is_right)
    }

    fn remember(&self, digest: Digest, is_right: bool) {
        let mut checked = self.checked.hold();
        if checked.len() >= REMEMBERED_MAX {
            // Guesses must not evict correct passwords.
            checked.retain(|_, checked| checked.is_right && checked.is_recent());
        }
        if checked.len() < REMEMBERED_MAX {
            checked.insert(digest, Checked { at: Instant::now(), is_right });
        }
    }
}

/// Whether the password has this hash. Without a hash, it takes as long.
fn verify(password: &str, hash: Option<&[u8]>, cost: u32) -> bool {
    let Some(hash) = hash else {
        let _ = black_box(bcrypt::hash_with_salt(password.as_bytes(), cost, [0; 16]));
        return false;
    };
    bcrypt::verify(password.as_bytes(), str::from_utf8(hash).unwrap_or_default()).unwrap_or(false)
}

/// Runs the work on a thread for blocking work. It keeps the turn until the work is done, even if
/// its call has ended.
async fn work<T: Send + 'static>(
    turn: Permit,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, CallError> {
    let done = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        work()
    });
    done.await.map_err(|_| CallError::internal("hashing the password failed on this member"))
}

/// Whether this looks like the result of [`Passwords::hash`].
pub(crate) fn is_hash(text: &[u8]) -> bool {
    str::from_utf8(text).is_ok_and(|text| text.parse::<bcrypt::HashParts>().is_ok())
}

impl Principal {
    /// Checks a password.
    ///
    /// # Errors
    /// Too many checks wait.
    pub(crate) async fn by_password(
        passwords: &Passwords,
        auth: &Auth,
        claim: Claim<'_>,
        password: String,
        timeout: Duration,
    ) -> Result<Principal, CallError> {
        let Claim { user: name, address, .. } = claim;
        let user = auth.user(name);
        let hash =
            user.filter(|user| !user.is_disabled()).and_then(|user| user.password_hash.clone());
        let proof = match passwords.matches(claim, password, hash, timeout).await? {
            true => Proof::Password(Identity::of(auth, name)),
            false => Proof::WrongPassword(user.map(|_| name.to_owned())),
        };
        Ok(Principal { address, proof })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use futures_util::future::{join_all, select_all};
    use std::net::Ipv4Addr;

    const TIMEOUT: Duration = Duration::from_secs(600);
    const HERE: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    const ELSEWHERE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));
    const GUESSES: usize = 100;

    /// With a cache of its own, and the hash of `secret`, which was set elsewhere.
    async fn passwords() -> (Passwords, Bytes) {
        let passwords = Passwords { cache: Arc::new(Cache::new()), ..Passwords::new(4) };
        let hash = passwords.hash("secret".into(), ELSEWHERE, TIMEOUT).await.unwrap();
        (passwords, hash)
    }

    /// An attempt from this address, on a connection with `failed` failed attempts.
    async fn attempt(
        all: &Passwords,
        user: String,
        failed: u64,
        text: String,
        hash: Option<&Bytes>,
    ) -> bool {
        let claim = Claim { user: &user, address: HERE, attempts: &AtomicU64::new(failed) };
        all.matches(claim, text, hash.cloned(), TIMEOUT).await.unwrap()
    }

    async fn login(passwords: &Passwords, password: &str, hash: &Bytes) -> bool {
        attempt(passwords, "ann".to_owned(), 0, password.to_owned(), Some(hash)).await
    }

    /// Takes all threads.
    fn occupy(passwords: &Passwords) -> Permit {
        passwords.turns.charge(SETTING, HASHING as u64)
    }

    #[tokio::test]
    async fn a_password_matches_its_own_hash_only() {
        let (passwords, hash) = passwords().await;
        assert!(is_hash(&hash) && !is_hash(b"secret"));
        for (password, expect) in
            [("secret", true), ("Secret", false), ("", false), ("secret", true)]
        {
            assert_eq!(login(&passwords, password, &hash).await, expect);
        }
        let other = passwords.hash("other".into(), HERE, TIMEOUT).await.unwrap();
        assert!(!login(&passwords, "secret", &other).await, "it was right for another hash");
        assert!(!login(&passwords, "secret", &"nonsense".into()).await);
        assert!(passwords.hash("x".repeat(73), HERE, TIMEOUT).await.is_err());
    }

    #[tokio::test]
    async fn a_password_needs_no_turn_where_it_was_right_before() {
        let (passwords, hash) = passwords().await;
        let busy = occupy(&passwords);
        assert_eq!(
            login(&passwords, "secret", &hash).now_or_never(),
            None,
            "it is known only elsewhere"
        );
        drop(busy);
        assert!(login(&passwords, "secret", &hash).await);
        let _busy = occupy(&passwords);
        assert_eq!(login(&passwords, "secret", &hash).now_or_never(), Some(true));
        let attempts = AtomicU64::new(0);
        let claim = Claim { user: "ann", address: ELSEWHERE, attempts: &attempts };
        assert!(
            passwords
                .matches(claim, "secret".into(), Some(hash), TIMEOUT)
                .now_or_never()
                .unwrap()
                .unwrap()
        );
        assert_eq!(attempts.into_inner(), 0, "the attempt has succeeded");
    }

    /// The guesses make no progress after they have arrived, so a login behind one of them would
    /// wait for ever.
    #[tokio::test]
    async fn a_login_overtakes_guesses_for_other_users_and_those_of_connections_that_have_failed() {
        for (user, failed) in [("bob", 0), ("ann", 1)] {
            let (passwords, hash) = passwords().await;
            let busy = occupy(&passwords);
            let guess = |number: usize| {
                attempt(&passwords, user.into(), failed, number.to_string(), Some(&hash))
            };
            let mut guesses: Vec<_> = (0..=GUESSES).map(guess).map(Box::pin).collect();
            let mut login = Box::pin(login(&passwords, "secret", &hash));
            let (earlier, later) = guesses.split_at_mut(GUESSES / 2);
            assert!(
                select_all(earlier).now_or_never().is_none()
                    && (&mut login).now_or_never().is_none()
            );
            assert!(select_all(later).now_or_never().is_none());
            drop(busy);
            assert!(login.await);
        }
    }

    #[tokio::test]
    async fn later_guesses_for_the_same_user_do_not_overtake_a_login() {
        let (passwords, hash) = passwords().await;
        let busy = occupy(&passwords);
        let mut first = Box::pin(login(&passwords, "secret", &hash));
        let mut guesses: Vec<_> =
            ["a", "b"].map(|guess| Box::pin(login(&passwords, guess, &hash))).into();
        assert!(
            (&mut first).now_or_never().is_none()
                && select_all(&mut guesses).now_or_never().is_none()
        );
        drop(busy);
        assert!(first.await);
    }

    #[tokio::test(start_paused = true)]
    async fn unknown_users_wait_like_others_but_use_no_thread_that_others_wait_for() {
        let (passwords, _) = passwords().await;
        let took = Duration::from_secs(7);
        passwords.took_ns.store(took.as_secs() * 1_000_000_000, Ordering::Relaxed);
        let busy = occupy(&passwords);
        let start = tokio::time::Instant::now();
        let guess =
            |number: usize| attempt(&passwords, number.to_string(), 0, "guess".into(), None);
        let mut guesses: Vec<_> = (0..GUESSES).map(guess).map(Box::pin).collect();
        assert!(select_all(&mut guesses).now_or_never().is_none());
        drop(busy);
        assert_eq!(join_all(guesses).await, [false; GUESSES]);
        // The clock is paused, and moves only when all wait for it.
        assert_eq!(start.elapsed().as_secs(), took.as_secs());
        assert_eq!(passwords.took_ns.load(Ordering::Relaxed), 7_000_000_000, "nothing was hashed");
    }

    #[test]
    fn guesses_do_not_push_out_what_is_right() {
        let cache = Cache::new();
        let digest = |number: usize| cache.digest(HERE, &number.to_string(), b"");
        cache.remember(digest(0), true);
        (1..=2 * REMEMBERED_MAX).for_each(|number| cache.remember(digest(number), false));
        assert_eq!(cache.recall(&digest(0)), Some(true));
        assert!(cache.checked.hold().len() <= REMEMBERED_MAX);
    }
}
