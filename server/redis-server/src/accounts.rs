//! What the clients of each user hold of the node's [`Pool`].
//!
//! **Problem:** a limit for each connection does not bound a client with many of them. With a limit
//! for the node, one user can take everything.
//!
//! **Idea:** each connection of any port is a [`Holder`], and belongs to the *account* of the user
//! that has last logged in on it. If the pool overflows, the largest account loses its largest
//! connection. Clients without a login share a small allowance of their own. An old connection of
//! their busiest address is closed, because a login takes only a moment. Idle connections are
//! limited when they open and log in, so no request competes with them.
//!
//! **Invariant:** an account holds the sum of its open connections. No connection is closed because
//! of a larger account.
//!
//! Source: ADR 56 and ADR 75.

use crate::busy_time::BusyTime;
use crate::pool::{Pool, Purpose, Tally};
use bytes::Bytes;
use quorate_types::Lock;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Clients without a login may hold the pool divided by this.
const ANONYMOUS_SHARE: usize = 4;
/// One of their connections may hold their allowance divided by this. So it cannot push out all
/// logins in progress.
const ANONYMOUS_CONNECTION_SHARE: usize = 8;
/// The memory of an idle connection, by the kind of port.
const IDLE_BYTES: [usize; 2] = [4 << 10, 40 << 10];
/// What TLS adds to that.
const TLS_BYTES: usize = 8 << 10;
/// One of this many oldest connections of anonymous clients is closed.
const OLDEST_MAX: usize = 64;

/// Whose account a connection belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Owner<'a> {
    /// Access control is disabled.
    Anybody,
    /// The client has not logged in.
    Anonymous,
    User(&'a str),
}

/// Each kind of port has its own limit on connections.
#[derive(Clone, Copy, Debug)]
pub enum PortKind {
    Redis,
    Http,
}

/// The limit that has refused a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ConnectionLimit {
    #[error("this user has its share of the {0} connections that the port allows: close some")]
    UserCount(usize),
    #[error(
        "this user has its share of the {} MiB of memory for connections: close some, or raise \
         memory-limit",
        .0 >> 20
    )]
    UserMemory(usize),
    #[error("connections use all {} MiB of their memory: close some, or raise memory-limit", .0 >> 20)]
    Memory(usize),
}

/// The accounts of a node.
pub struct Accounts {
    pool: Pool,
    next_id: AtomicU64,
    anybody: Arc<Account>,
    anonymous: Arc<Account>,
    users: Mutex<BTreeMap<String, Arc<Account>>>,
    /// Of all users, by the kind of port.
    user_connections: [AtomicUsize; 2],
}

pub(crate) struct Account {
    pub id: u64,
    /// `None` for the two accounts without a user.
    name: Option<String>,
    held: Tally,
    /// By the kind of port, and then by age.
    holders: Mutex<[BTreeMap<u64, Weak<Holder>>; 2]>,
    download: Arc<Semaphore>,
    pub busy_time: BusyTime,
}

/// What a user holds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AccountUsage {
    /// `None` for clients without a login.
    pub user: Option<String>,
    pub connections: usize,
    pub held_bytes: usize,
}

/// A connection. It leaves its account when it is dropped.
pub struct Holder {
    pub(crate) accounts: Arc<Accounts>,
    pub(crate) id: u64,
    kind: PortKind,
    close: Box<dyn Fn() + Send + Sync>,
    has_user: AtomicBool,
    is_closed: AtomicBool,
    address: OnceLock<IpAddr>,
    holding: Mutex<Holding>,
}

struct Holding {
    /// `None` once it is closed.
    account: Option<Arc<Account>>,
    /// By [`Purpose`].
    len_bytes: [usize; Purpose::ALL.len()],
}

/// Memory of a connection, which counts until this is dropped.
pub struct Charge {
    holder: Arc<Holder>,
    purpose: Purpose,
    len_bytes: usize,
}

impl Account {
    fn new(id: u64, name: Option<&str>) -> Arc<Account> {
        Arc::new(Account {
            id,
            name: name.map(str::to_owned),
            held: Tally::default(),
            holders: Mutex::default(),
            download: Arc::new(Semaphore::new(1)),
            busy_time: BusyTime::default(),
        })
    }

    fn largest(&self) -> Option<Arc<Holder>> {
        // The last reference to a holder must not be dropped under the lock.
        let all: Vec<_> = self
            .holders
            .hold()
            .iter()
            .flat_map(BTreeMap::values)
            .filter_map(Weak::upgrade)
            .collect();
        all.into_iter().max_by_key(|holder| holder.holding.hold().active_bytes())
    }

    /// Among the oldest connections, the first one from the most frequent address. So a flood
    /// pushes out only itself.
    fn oldest(&self, kind: PortKind) -> Option<Arc<Holder>> {
        let oldest: Vec<_> = self.holders.hold()[kind as usize]
            .values()
            .filter_map(Weak::upgrade)
            .take(OLDEST_MAX)
            .collect();
        let mut counts: BTreeMap<_, usize> = BTreeMap::new();
        oldest
            .iter()
            .for_each(|holder| *counts.entry(holder.address.get().copied()).or_default() += 1);
        oldest.into_iter().rev().max_by_key(|holder| counts.get(&holder.address.get().copied()))
    }

    fn usage(&self) -> AccountUsage {
        let connections = self.holders.hold().iter().map(BTreeMap::len).sum();
        AccountUsage { user: self.name.clone(), connections, held_bytes: self.held.sum() }
    }
}

impl Holding {
    fn active_bytes(&self) -> usize {
        self.len_bytes[Purpose::Requests as usize] + self.len_bytes[Purpose::Messages as usize]
    }
}

impl Accounts {
    /// The accounts of a pool with this size in bytes.
    #[must_use]
    pub fn new(len_bytes: usize) -> Arc<Accounts> {
        Arc::new(Accounts {
            pool: Pool::new(len_bytes),
            next_id: AtomicU64::new(2),
            anybody: Account::new(0, None),
            anonymous: Account::new(1, None),
            users: Mutex::default(),
            user_connections: Default::default(),
        })
    }

    pub fn pool(&self) -> &Pool {
        &self.pool
    }

    /// Changes the size of the pool. This can close any connection.
    pub(crate) fn resize(&self, len_bytes: usize) {
        self.pool.resize(len_bytes);
        self.enforce();
    }

    /// The accounts that have connections.
    pub fn usage(&self) -> Vec<AccountUsage> {
        let all = [self.anybody.clone(), self.anonymous.clone()].into_iter().chain(self.users());
        all.map(|account| account.usage()).filter(|usage| usage.connections > 0).collect()
    }

    pub(crate) fn users(&self) -> Vec<Arc<Account>> {
        self.users.hold().values().cloned().collect()
    }

    /// Checks that the pool has memory for another connection. One without a login makes way.
    ///
    /// # Errors
    /// The limit, if it has none.
    pub fn make_room(&self, kind: PortKind) -> Result<(), ConnectionLimit> {
        let max_bytes = self.pool.connections_max_bytes();
        let fits = self.pool.held.of(Purpose::Connections) + IDLE_BYTES[kind as usize] <= max_bytes;
        if fits || self.close_anonymous(kind) || self.close_anonymous(self.most_anonymous()) {
            Ok(())
        } else {
            Err(ConnectionLimit::Memory(max_bytes))
        }
    }

    /// Adds a connection that has no user yet. `close` ends it, and must not wait for anything.
    pub fn open(
        self: &Arc<Self>,
        kind: PortKind,
        needs_login: bool,
        close: impl Fn() + Send + Sync + 'static,
    ) -> Arc<Holder> {
        let mut len_bytes = [0; Purpose::ALL.len()];
        len_bytes[Purpose::Connections as usize] = IDLE_BYTES[kind as usize];
        let holding = Mutex::new(Holding { account: None, len_bytes });

        let id = self.next_id.fetch_add(1, Relaxed);
        let holder = Arc::new(Holder {
            accounts: self.clone(),
            id,
            kind,
            close: Box::new(close),
            has_user: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            address: OnceLock::new(),
            holding,
        });
        holder.join(
            &mut holder.holding.hold(),
            self.account(if needs_login { Owner::Anonymous } else { Owner::Anybody }),
        );
        self.enforce();
        holder
    }

    /// Closes the oldest connection without a login, for a port that has too many. False if there
    /// is none.
    pub fn close_anonymous(&self, kind: PortKind) -> bool {
        self.anonymous.oldest(kind).map(|oldest| oldest.evict()).is_some()
    }

    fn account(&self, owner: Owner<'_>) -> Arc<Account> {
        let name = match owner {
            Owner::Anybody => return self.anybody.clone(),
            Owner::Anonymous => return self.anonymous.clone(),
            Owner::User(name) => name,
        };
        let mut users = self.users.hold();
        if !users.contains_key(name) {
            users.retain(|_, account| {
                Arc::strong_count(account) > 1 || account.busy_time.is_active()
            });
            users.insert(
                name.to_owned(),
                Account::new(self.next_id.fetch_add(1, Relaxed), Some(name)),
            );
        }
        users[name].clone()
    }

    fn owner_of<'a>(&self, account: &'a Account) -> Owner<'a> {
        let nameless =
            if account.id == self.anonymous.id { Owner::Anonymous } else { Owner::Anybody };
        account.name.as_deref().map_or(nameless, Owner::User)
    }

    fn count(&self, account: &Account, purpose: Purpose, before: usize, after: usize) {
        account.held.change(purpose, before, after);
        self.pool.held.change(purpose, before, after);
    }

    /// A user gets three quarters of the connections that other users leave, and of their memory.
    fn check_share(
        &self,
        account: &Account,
        kind: PortKind,
        connections_max: usize,
    ) -> Result<(), ConnectionLimit> {
        let count = account.holders.hold()[kind as usize].len();
        if count == 0 {
            return Ok(());
        }

        let has_share =
            |part: usize, all: usize, max: usize| part >= max.saturating_sub(all).saturating_mul(3);
        if has_share(count, self.user_connections[kind as usize].load(Relaxed), connections_max) {
            return Err(ConnectionLimit::UserCount(connections_max));
        }

        let idle_bytes = |held: &Tally| held.of(Purpose::Connections);
        let of_users = idle_bytes(&self.pool.held).saturating_sub(idle_bytes(&self.anonymous.held));
        let max_bytes = self.pool.connections_max_bytes();
        if has_share(idle_bytes(&account.held), of_users, max_bytes) {
            return Err(ConnectionLimit::UserMemory(max_bytes));
        }
        Ok(())
    }

    /// The kind of port with the most connections without a login.
    fn most_anonymous(&self) -> PortKind {
        let [redis, http] = self.anonymous.holders.hold().each_ref().map(BTreeMap::len);
        if redis > http { PortKind::Redis } else { PortKind::Http }
    }

    /// Closes connections until the pool and the allowance of anonymous clients hold.
    fn enforce(&self) {
        let anonymous_max_bytes = self.pool.len_bytes() / ANONYMOUS_SHARE;
        while self.anonymous.held.sum() > anonymous_max_bytes && self.close_one_anonymous() {}

        while self.pool.held.active() > self.pool.active_max_bytes() && self.close_largest() {}
    }

    /// A flood of requests loses its own connection, and a flood of connections its oldest one.
    #[cold]
    fn close_one_anonymous(&self) -> bool {
        let held = &self.anonymous.held;
        let share_bytes = self.pool.len_bytes() / ANONYMOUS_SHARE / ANONYMOUS_CONNECTION_SHARE;
        let largest = (held.active() > share_bytes).then(|| self.anonymous.largest()).flatten();
        match largest.filter(|largest| largest.holding.hold().active_bytes() > share_bytes) {
            Some(largest) => {
                largest.evict();
                true
            }
            None => self.close_anonymous(self.most_anonymous()),
        }
    }

    /// Closes the largest connection of the largest account. False if there is none.
    #[cold]
    fn close_largest(&self) -> bool {
        let all = self.users().into_iter().chain([self.anybody.clone(), self.anonymous.clone()]);
        let account = all.max_by_key(|account| account.held.active()).expect("there is one");
        let Some(largest) = account.largest() else { return false };

        let held_bytes = account.held.sum();
        largest.evict();
        if account.busy_time.may_warn() {
            tracing::warn!(
                user = account.name,
                held_bytes,
                pool_bytes = self.pool.len_bytes(),
                "closing connections of a client: it holds too much memory, for example in responses that it does not read"
            );
        }
        true
    }
}

impl Holder {
    /// Moves the connection to the account of `owner`.
    ///
    /// # Errors
    /// If that user has three quarters of the connections that the others leave of
    /// `connections_max`, or of the memory for them. Nothing was changed.
    pub fn assign(
        self: &Arc<Self>,
        owner: Owner<'_>,
        connections_max: usize,
    ) -> Result<(), ConnectionLimit> {
        let mut holding = self.holding.hold();
        if holding.account.as_ref().is_none_or(|account| self.accounts.owner_of(account) == owner) {
            return Ok(());
        }

        let account = self.accounts.account(owner);
        if account.name.is_some() {
            self.accounts.check_share(&account, self.kind, connections_max)?;
        }
        self.leave(&mut holding);
        self.join(&mut holding, account);

        drop(holding);
        self.accounts.enforce();
        Ok(())
    }

    pub fn pool(&self) -> &Pool {
        &self.accounts.pool
    }

    /// Whether it was closed to free memory.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Relaxed)
    }

    /// The account of its user, if it has one. Without a user, this takes no lock.
    #[inline]
    pub(crate) fn user(&self) -> Option<Arc<Account>> {
        if self.has_user.load(Relaxed) { self.holding.hold().account.clone() } else { None }
    }

    /// The same number for all connections of its user.
    pub fn user_id(&self) -> Option<u64> {
        self.user().map(|account| account.id)
    }

    /// Permits the download of a whole keyspace. `None` while its account has another one.
    pub fn begin_download(&self) -> Option<OwnedSemaphorePermit> {
        self.holding.hold().account.as_ref()?.download.clone().try_acquire_owned().ok()
    }

    /// Counts memory of [`Purpose::Requests`] that is in use already. This can close any
    /// connection.
    pub fn charge(self: &Arc<Self>, len_bytes: usize) -> Charge {
        self.charge_for(Purpose::Requests, len_bytes)
    }

    /// As [`Holder::charge`], for any purpose.
    pub fn charge_for(self: &Arc<Self>, purpose: Purpose, len_bytes: usize) -> Charge {
        let mut charge = Charge { holder: self.clone(), purpose, len_bytes: 0 };
        charge.set(len_bytes);
        charge
    }

    /// Counts memory for something new. `None` as for [`Charge::try_grow`].
    pub fn try_charge(self: &Arc<Self>, len_bytes: usize) -> Option<Charge> {
        let mut charge = self.charge(0);
        charge.try_grow(len_bytes).then_some(charge)
    }

    /// Counts the state of TLS until the connection ends.
    pub fn charge_tls(&self) {
        self.change(self.holding.hold(), Purpose::Connections, 0, TLS_BYTES);
    }

    /// Whether its client may begin something new of this size.
    fn allows(&self, holding: &Holding, len_bytes: usize) -> bool {
        let Some(account) = &holding.account else { return false };
        let pool = &self.accounts.pool;
        let (held_bytes, share_bytes) = match self.accounts.owner_of(account) {
            Owner::Anonymous => (
                holding.len_bytes[Purpose::Requests as usize],
                pool.len_bytes() / ANONYMOUS_SHARE / ANONYMOUS_CONNECTION_SHARE,
            ),
            Owner::User(_) => (account.held.of(Purpose::Requests), pool.active_max_bytes() / 2),
            // The rest is for the responses.
            Owner::Anybody => (account.held.of(Purpose::Requests), pool.active_max_bytes() / 4 * 3),
        };
        held_bytes + len_bytes <= share_bytes
    }

    /// Replaces a part of `before` bytes. This can close any connection.
    fn change(
        &self,
        mut holding: MutexGuard<'_, Holding>,
        purpose: Purpose,
        before: usize,
        after: usize,
    ) {
        self.count(&mut holding, purpose, before, after);
        drop(holding);
        if after > before {
            self.accounts.enforce();
        }
    }

    fn count(&self, holding: &mut Holding, purpose: Purpose, before: usize, after: usize) {
        let len_bytes = &mut holding.len_bytes[purpose as usize];
        *len_bytes = *len_bytes + after - before;
        if let Some(account) = &holding.account {
            self.accounts.count(account, purpose, before, after);
        }
    }

    /// Sets the address of its client.
    pub fn set_address(&self, address: IpAddr) {
        self.address.get_or_init(|| address);
    }

    fn join(self: &Arc<Self>, holding: &mut Holding, account: Arc<Account>) {
        account.holders.hold()[self.kind as usize].insert(self.id, Arc::downgrade(self));
        for (purpose, len_bytes) in Purpose::ALL.into_iter().zip(holding.len_bytes) {
            self.accounts.count(&account, purpose, 0, len_bytes);
        }
        self.accounts.user_connections[self.kind as usize]
            .fetch_add(account.name.is_some().into(), Relaxed);
        self.has_user.store(account.name.is_some(), Relaxed);
        holding.account = Some(account);
    }

    fn leave(&self, holding: &mut Holding) {
        let Some(account) = holding.account.take() else { return };
        for (purpose, len_bytes) in Purpose::ALL.into_iter().zip(holding.len_bytes) {
            self.accounts.count(&account, purpose, len_bytes, 0);
        }
        account.holders.hold()[self.kind as usize].remove(&self.id);
        self.accounts.user_connections[self.kind as usize]
            .fetch_sub(account.name.is_some().into(), Relaxed);
    }

    /// Its memory is freed a moment later.
    fn evict(&self) {
        self.leave(&mut self.holding.hold());
        self.is_closed.store(true, Relaxed);
        (self.close)();
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        self.leave(&mut self.holding.hold());
    }
}

impl Charge {
    #[must_use]
    pub fn len_bytes(&self) -> usize {
        self.len_bytes
    }

    /// As [`Holder::charge`].
    pub fn set(&mut self, len_bytes: usize) {
        let before = std::mem::replace(&mut self.len_bytes, len_bytes);
        if len_bytes != before {
            self.holder.change(self.holder.holding.hold(), self.purpose, before, len_bytes);
        }
    }

    /// Adds memory for something new, and counts all of it as [`Purpose::Requests`]. Returns false,
    /// and changes nothing, if the requests of its client have their share: for a user, half of
    /// what connections leave of the pool.
    #[must_use]
    pub fn try_grow(&mut self, len_bytes: usize) -> bool {
        let mut holding = self.holder.holding.hold();
        if !self.holder.allows(&holding, self.len_bytes + len_bytes) {
            return false;
        }

        self.holder.count(&mut holding, self.purpose, self.len_bytes, 0);
        self.purpose = Purpose::Requests;
        self.len_bytes += len_bytes;
        self.holder.change(holding, self.purpose, 0, self.len_bytes);
        true
    }

    /// The connection that pays.
    #[must_use]
    pub fn holder(&self) -> &Arc<Holder> {
        &self.holder
    }

    /// Attaches the charge to `bytes`. It ends with the last slice of them.
    #[must_use]
    pub fn attach(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Charged { bytes, _charge: self })
    }
}

struct Charged {
    bytes: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for Charged {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl fmt::Debug for Accounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.usage()).finish()
    }
}

impl fmt::Debug for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Holder").field(&self.id).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    const HTTP_BYTES: usize = IDLE_BYTES[PortKind::Http as usize];

    fn accounts() -> Arc<Accounts> {
        Accounts::new(100 * MIB)
    }

    fn connect(accounts: &Arc<Accounts>, owner: Owner<'_>) -> (Arc<Holder>, Arc<AtomicBool>) {
        let is_closed = Arc::new(AtomicBool::new(false));
        let flag = is_closed.clone();
        let holder = accounts.open(PortKind::Http, true, move || flag.store(true, Relaxed));
        holder.assign(owner, usize::MAX).unwrap();
        (holder, is_closed)
    }

    #[test]
    fn the_largest_account_pays_although_its_connections_are_smaller() {
        let accounts = accounts();
        let many: Vec<_> = (0..90).map(|_| connect(&accounts, Owner::User("a"))).collect();
        let charges: Vec<_> =
            many.iter().map(|(holder, _)| holder.charge(MIB - HTTP_BYTES)).collect();
        assert!(many[0].0.try_charge(1).is_none());
        let (other, is_closed) = connect(&accounts, Owner::User("b"));
        let charge = other.try_charge(30 * MIB - HTTP_BYTES).expect("it is below its share");
        assert!(!is_closed.load(Relaxed));
        assert_eq!(many.iter().filter(|(_, is_closed)| is_closed.load(Relaxed)).count(), 20);
        drop((many, charges, other, charge));
        assert_eq!((accounts.pool.held.sum(), accounts.usage()), (0, Vec::new()));
    }

    #[test]
    fn anonymous_clients_push_out_only_older_ones() {
        let accounts = accounts();
        let (_user, is_user_closed) = connect(&accounts, Owner::User("a"));
        let anonymous: Vec<_> = (0..1000).map(|_| connect(&accounts, Owner::Anonymous)).collect();
        assert!(
            anonymous.iter().enumerate().all(|(age, (_, is_closed))| is_closed.load(Relaxed)
                == (age < 1000 - 25 * MIB / HTTP_BYTES))
        );
        assert!(anonymous[999].0.try_charge(4 * MIB).is_none());
        assert!(!is_user_closed.load(Relaxed));
    }

    #[test]
    fn each_user_leaves_connections_to_the_next() {
        let accounts = accounts();
        let log_in = |user| {
            Some(connect(&accounts, Owner::Anonymous).0)
                .filter(|new| new.assign(Owner::User(user), 64).is_ok())
        };
        let taken =
            ["a", "b", "c"].map(|user| std::iter::from_fn(|| log_in(user)).collect::<Vec<_>>());
        assert_eq!(taken.map(|connections| connections.len()), [48, 12, 3]);
    }

    #[test]
    fn idle_connections_neither_block_requests_nor_pay_for_those_of_others() {
        let accounts = accounts();
        let count = (75 * MIB / 4 * 3).div_ceil(HTTP_BYTES);
        let idle: Vec<_> = (0..count).map(|_| connect(&accounts, Owner::User("b"))).collect();
        let refused = connect(&accounts, Owner::Anonymous).0.assign(Owner::User("b"), usize::MAX);
        assert_eq!(refused, Err(ConnectionLimit::UserMemory(75 * MIB)));

        let (other, is_closed) = connect(&accounts, Owner::User("a"));
        let _charge = other.charge(50 * MIB);
        assert!(is_closed.load(Relaxed), "it has used more than the pool had left");
        assert!(
            idle[0].0.try_charge(MIB).is_some()
                && idle.iter().all(|(_, is_closed)| !is_closed.load(Relaxed))
        );
    }

    #[test]
    fn connections_leave_a_quarter_of_the_pool_even_if_it_shrinks() {
        let accounts = accounts();
        let open =
            || accounts.make_room(PortKind::Http).ok().map(|()| connect(&accounts, Owner::Anybody));
        let idle: Vec<_> = std::iter::from_fn(open).collect();
        assert_eq!(idle.len(), 75 * MIB / HTTP_BYTES);

        accounts.resize(40 * MIB);
        assert!(idle[0].0.try_charge(7 * MIB).is_some());
        assert!(idle.iter().all(|(_, is_closed)| !is_closed.load(Relaxed)));
    }

    #[test]
    fn a_slice_keeps_the_charge_of_its_whole_message() {
        let accounts = accounts();
        let (holder, _) = connect(&accounts, Owner::Anybody);
        let key = holder.charge(MIB).attach(vec![0; MIB].into()).slice(..1);
        assert_eq!(accounts.pool.held_bytes(Purpose::Requests), MIB);
        drop(key);
        assert_eq!(accounts.pool.held_bytes(Purpose::Requests), 0);
    }

    #[test]
    fn a_flood_of_anonymous_clients_spares_a_slow_login_from_another_address() {
        let accounts = accounts();
        let (slow, is_closed) = connect(&accounts, Owner::Anonymous);
        slow.set_address([10, 0, 0, 1].into());
        let _flood: Vec<_> = (0..1000).map(|_| connect(&accounts, Owner::Anonymous)).collect();
        assert!(!is_closed.load(Relaxed));
    }
}
