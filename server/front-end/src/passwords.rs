//! Passwords, which are expensive to check, so that guessing them is expensive, too.
//!
//! **Problem.** A client that sends wrong passwords must not delay other calls or correct logins,
//! not even those from its own address. **Idea.** Passwords are hashed on threads for blocking
//! work, [`HASHING`] at a time. Addresses take turns, and so do the queues of an address. Each user
//! name has two queues: one for the first attempt of a connection, and one for connections with an
//! attempt that has not succeeded. A name without a user waits as long as others, but uses no
//! thread that others wait for. So guesses for thousands of names delay nobody. A password that was
//! right from an address needs no turn there again, on any port. From another address it needs a
//! turn, but no hash, so many clients with one password cost little (ADR 86).
//!
//! **Invariants.** No request overtakes another one in its queue. A name without a user takes as
//! long as a wrong password. A guess from a new address is compared with nothing before its turn,
//! and keeps that turn for a whole hash. Passwords are neither logged nor stored. The caches have
//! an HMAC of the password and its bcrypt hash, with a random key of this process. So a new
//! password invalidates the old one.

use crate::access::{Identity, Principal, Proof};
use crate::budget::{Budget, Permit};
use crate::call_error::CallError;
use crate::client::{ClientId, Origin};
use crate::error;
use crate::password_hash::{self, PASSWORD_LEN_MAX_BYTES};
use quorate_driver::PasswordUses;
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
/// The maximum number of entries in a cache.
const REMEMBERED_MAX: usize = 16_384;
/// How long a cache entry is valid after its last use.
const REMEMBERED_TIME: Duration = Duration::from_secs(24 * 60 * 60);
/// The turn for setting passwords, which only authenticated users do.
const SETTING: ClientId = ClientId { origin: Origin::Certificate(0), number: 0 };

/// The caches of all ports.
static CACHES: LazyLock<Arc<Caches>> = LazyLock::new(Arc::default);

pub(crate) struct Passwords {
    cost: u32,
    turns: Budget,
    /// Numbers the queues.
    hasher: RandomState,
    /// The queues in use. Only the first request of each one waits for a turn.
    queues: Mutex<HashMap<u64, Weak<Queue>>>,
    /// How long the last hash took, in nanoseconds.
    took_ns: Arc<AtomicU64>,
    caches: Arc<Caches>,
    uses: PasswordUses,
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

/// A password, and what it is compared with.
struct Attempt {
    address: IpAddr,
    password: String,
    /// Never empty: a name without a user has a placeholder, so that it is cached like a user.
    hashes: Vec<Bytes>,
    has_user: bool,
}

#[derive(Clone, Copy)]
enum Verdict {
    Right { position: usize },
    Wrong,
}

#[derive(Default)]
struct Caches {
    /// The results for each address. A client can try passwords against them without a turn.
    by_address: Cache,
    /// The right passwords of all addresses. Only a client that has its turn may try them.
    shared: Cache,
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
    pub fn new(cost: u32, uses: PasswordUses) -> Self {
        Passwords {
            cost,
            turns: Budget::new(HASHING),
            hasher: RandomState::new(),
            queues: Mutex::default(),
            took_ns: Arc::default(),
            caches: CACHES.clone(),
            uses,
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
        self.caches.remember(address, &password, hashed.as_bytes(), true);
        Ok(hashed.into())
    }

    /// The position of the hash that `password` matches, if any. Without hashes, there is no such
    /// user, or it has no password.
    ///
    /// # Errors
    /// If the member is overloaded.
    pub async fn find(
        &self,
        claim: Claim<'_>,
        password: String,
        hashes: &[Bytes],
        timeout: Duration,
    ) -> Result<Option<usize>, CallError> {
        let is_first = claim.attempts.fetch_add(1, Ordering::Relaxed) == 0;
        let attempt = Attempt::new(claim, password, hashes);
        let verdict = match self.caches.recall(&attempt) {
            Some(verdict) => verdict,
            None => {
                let checked = self.check(self.client(claim, is_first), attempt);
                tokio::time::timeout(timeout, checked).await.map_err(|_| error::overloaded())??
            }
        };

        let Verdict::Right { position } = verdict else { return Ok(None) };
        claim.attempts.fetch_sub(1, Ordering::Relaxed);
        Ok(Some(position))
    }

    /// Checks a password when it is its turn, and remembers the result.
    async fn check(&self, client: ClientId, attempt: Attempt) -> Result<Verdict, CallError> {
        let queue = self.queue(client.number);
        let _first = queue.lock().await;
        if let Some(verdict) = self.caches.recall(&attempt) {
            // Another call has found the result while this one waited.
            return Ok(verdict);
        }

        let (turn, has_waited) = match self.turns.take_now(client, 1) {
            Some(turn) => (turn, false),
            None => (self.turns.take(client, 1).await, true),
        };
        // From here to the hash, nothing waits. So a client that gives up cannot free its turn.
        if let Some(verdict) = self.caches.recall_shared(&attempt) {
            return Ok(verdict);
        }
        if !attempt.has_user && has_waited {
            drop(turn);
            tokio::time::sleep(Duration::from_nanos(self.took_ns.load(Ordering::Relaxed))).await;
            self.caches.remember(attempt.address, &attempt.password, &attempt.hashes[0], false);
            return Ok(Verdict::Wrong);
        }

        let cost = self.cost;
        let took_ns = self.took_ns.clone();
        let caches = self.caches.clone();
        // The result is remembered even if the call has ended, so that its next attempt succeeds.
        work(turn, move || {
            let is_right = |hash: &Bytes| {
                let start = Instant::now();
                let is_right = attempt.verify(hash, cost);
                let took = u64::try_from(start.elapsed().as_nanos()).unwrap_or(u64::MAX);
                took_ns.store(took, Ordering::Relaxed);
                caches.remember(attempt.address, &attempt.password, hash, is_right);
                is_right
            };
            let found = attempt.hashes.iter().rposition(is_right);
            found.map_or(Verdict::Wrong, |position| Verdict::Right { position })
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

impl Attempt {
    fn new(claim: Claim<'_>, password: String, hashes: &[Bytes]) -> Attempt {
        let has_user = !hashes.is_empty();
        // No hash begins with a zero.
        let placeholder = || vec![[b"\0", claim.user.as_bytes()].concat().into()];
        let hashes = if has_user { hashes.to_vec() } else { placeholder() };
        Attempt { address: claim.address, password, hashes, has_user }
    }

    /// Whether the password has this hash. Without a user, it takes as long.
    fn verify(&self, hash: &Bytes, cost: u32) -> bool {
        if !self.has_user {
            let _ = black_box(bcrypt::hash_with_salt(self.password.as_bytes(), cost, [0; 16]));
            return false;
        }
        password_hash::verify(&self.password, hash)
    }
}

impl Caches {
    /// The result, if the address has had it for the right hash, or for all.
    fn recall(&self, attempt: &Attempt) -> Option<Verdict> {
        let cache = &self.by_address;
        let mut verdict = Some(Verdict::Wrong);
        for (position, hash) in attempt.hashes.iter().enumerate().rev() {
            match cache.recall(&cache.digest(Some(attempt.address), &attempt.password, hash)) {
                Some(true) => return Some(Verdict::Right { position }),
                Some(false) => {}
                None => verdict = None,
            }
        }
        verdict
    }

    /// The result, if the password was right from any address. The caller must have a turn.
    fn recall_shared(&self, attempt: &Attempt) -> Option<Verdict> {
        let Attempt { address, password, hashes, .. } = attempt;
        let is_known =
            |hash: &Bytes| self.shared.recall(&self.shared.digest(None, password, hash)).is_some();
        let position = hashes.iter().rposition(is_known)?;
        self.remember(*address, password, &hashes[position], true);
        Some(Verdict::Right { position })
    }

    fn remember(&self, address: IpAddr, password: &str, hash: &[u8], is_right: bool) {
        self.by_address.remember(self.by_address.digest(Some(address), password, hash), is_right);
        if is_right {
            self.shared.remember(self.shared.digest(None, password, hash), true);
        }
    }
}

impl Default for Cache {
    fn default() -> Cache {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &ring::rand::SystemRandom::new());
        Cache {
            key: key.expect("the operating system provides random numbers"),
            checked: Mutex::default(),
        }
    }
}

impl Cache {
    fn digest(&self, address: Option<IpAddr>, password: &str, hash: &[u8]) -> Digest {
        let mut context = hmac::Context::with_key(&self.key);
        context.update(&match address {
            Some(IpAddr::V4(address)) => address.to_ipv6_mapped().octets(),
            Some(IpAddr::V6(address)) => address.octets(),
            None => [0; 16],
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
        let enabled = user.filter(|user| !user.is_disabled());
        let hashes = enabled.map_or(&[][..], |user| &user.password_hashes);
        let proof = match passwords.find(claim, password, hashes, timeout).await? {
            Some(position) => {
                let password = Some(passwords.uses.begin(password_hash::id(&hashes[position])));
                Proof::Password(Identity { password, ..Identity::of(auth, name) })
            }
            None => Proof::WrongPassword(user.map(|_| name.to_owned())),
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

    /// With empty caches of its own.
    fn restarted() -> Passwords {
        Passwords { caches: Arc::default(), ..Passwords::new(4, PasswordUses::default()) }
    }

    /// With caches of its own, and the hash of `secret`, which was set elsewhere.
    async fn passwords() -> (Passwords, Bytes) {
        let passwords = restarted();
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
        all.find(claim, text, hash.cloned().as_slice(), TIMEOUT).await.unwrap().is_some()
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
        assert!(password_hash::is_bcrypt(&hash) && !password_hash::is_bcrypt(b"secret"));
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
        let found = passwords.find(claim, "secret".into(), &[hash], TIMEOUT).now_or_never();
        assert_eq!(found.unwrap().unwrap(), Some(0));
        assert_eq!(attempts.into_inner(), 0, "the attempt has succeeded");
    }

    /// An attempt for `ann` from the address with this number.
    async fn find_from(
        all: &Passwords,
        number: u32,
        text: &str,
        hashes: &[Bytes],
    ) -> Option<usize> {
        let address = Ipv4Addr::from_bits(number).into();
        let claim = Claim { user: "ann", address, attempts: &AtomicU64::new(0) };
        all.find(claim, text.to_owned(), hashes, TIMEOUT).await.unwrap()
    }

    #[tokio::test]
    async fn each_of_two_passwords_is_found_with_and_without_the_caches() {
        let (passwords, old) = passwords().await;
        let hashes = [old, passwords.hash("next".into(), ELSEWHERE, TIMEOUT).await.unwrap()];
        let passwords = restarted();
        for number in [1, 1, 2] {
            for (text, expect) in [("wrong", None), ("secret", Some(0)), ("next", Some(1))] {
                assert_eq!(find_from(&passwords, number, text, &hashes).await, expect, "{text}");
            }
        }
        assert_eq!(find_from(&passwords, 1, "secret", &hashes[1..]).await, None, "it was removed");
    }

    #[tokio::test]
    async fn after_a_restart_one_hash_serves_all_addresses_with_the_password() {
        let hashes = [passwords().await.1];
        let passwords = restarted();
        assert_eq!(find_from(&passwords, 0, "secret", &hashes).await, Some(0));

        passwords.took_ns.store(0, Ordering::Relaxed);
        let logins = (1..=1_000).map(|number| find_from(&passwords, number, "secret", &hashes));
        assert_eq!(join_all(logins).await, [Some(0); 1_000]);
        assert_eq!(passwords.took_ns.load(Ordering::Relaxed), 0, "nothing was hashed");
    }

    #[tokio::test]
    async fn a_guess_from_a_new_address_needs_a_turn_and_a_hash() {
        let (passwords, hash) = passwords().await;
        let hashes = [hash];
        let busy = occupy(&passwords);
        for text in ["secret", "wrong"] {
            assert_eq!(find_from(&passwords, 1, text, &hashes).now_or_never(), None, "{text}");
        }
        drop(busy);

        for number in [1, 2] {
            passwords.took_ns.store(0, Ordering::Relaxed);
            assert_eq!(find_from(&passwords, number, "wrong", &hashes).await, None);
            assert_ne!(passwords.took_ns.load(Ordering::Relaxed), 0, "it was hashed");
        }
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
        let cache = Cache::default();
        let digest = |number: usize| cache.digest(Some(HERE), &number.to_string(), b"");
        cache.remember(digest(0), true);
        (1..=2 * REMEMBERED_MAX).for_each(|number| cache.remember(digest(number), false));
        assert_eq!(cache.recall(&digest(0)), Some(true));
        assert!(cache.checked.hold().len() <= REMEMBERED_MAX);
    }
}
