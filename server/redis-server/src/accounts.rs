//! What the clients of each user hold on a node: connections, and the memory of everything that
//! outlives a request.
//!
//! **Problem:** a limit for each connection does not bound a client with many of them. With a limit
//! for the node, one user can take everything.
//!
//! **Idea:** each connection of any port is a [`Holder`], and belongs to the *account* of the user
//! that has last logged in on it. If the accounts hold too much, the largest one loses its largest
//! connection. Clients without a login share a small allowance of their own. An old connection of
//! their busiest address is closed, because a login takes only a moment. The idle connections of
//! users are limited when they log in, so no request competes with them.
//!
//! **Invariant:** an account holds the sum of its open connections. No connection is closed because
//! of a larger account.
//!
//! Source: ADR 56.

use crate::busy_time::BusyTime;
use quorate_types::Lock;
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// All accounts may hold the memory limit divided by this, within these bounds. The upper one
/// applies without a limit.
const USERS_SHARE: u64 = 4;
const USERS_MIN_BYTES: usize = 16 << 20;
const UNLIMITED_BYTES: usize = 1 << 30;
/// Clients without a login may hold that amount divided by this.
const ANONYMOUS_SHARE: usize = 4;
/// One of their connections may hold their allowance divided by this. So it cannot push out all
/// logins in progress.
const ANONYMOUS_CONNECTION_SHARE: usize = 8;
/// The memory of an idle connection, by the kind of port.
const IDLE_BYTES: [usize; 2] = [24 << 10, 64 << 10];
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

/// The accounts of a node.
pub struct Accounts {
    max_bytes: AtomicUsize,
    /// Without those of anonymous.
    held_bytes: AtomicUsize,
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
    held_bytes: AtomicUsize,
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
    address: OnceLock<IpAddr>,
    holding: Mutex<Holding>,
}

struct Holding {
    /// `None` once it is closed.
    account: Option<Arc<Account>>,
    len_bytes: usize,
}

/// Memory of a connection, which counts until this is dropped.
pub struct Charge {
    holder: Arc<Holder>,
    len_bytes: usize,
}

impl Account {
    fn new(id: u64, name: Option<&str>) -> Arc<Account> {
        Arc::new(Account {
            id,
            name: name.map(str::to_owned),
            held_bytes: AtomicUsize::new(0),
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
        all.into_iter().max_by_key(|holder| holder.holding.hold().len_bytes)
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
        AccountUsage {
            user: self.name.clone(),
            connections,
            held_bytes: self.held_bytes.load(Relaxed),
        }
    }
}

impl Accounts {
    /// For a node with this memory limit in bytes; 0 means no limit.
    #[must_use]
    pub fn new(memory_bytes: u64) -> Arc<Accounts> {
        let accounts = Accounts {
            max_bytes: AtomicUsize::new(0),
            held_bytes: AtomicUsize::new(0),
            next_id: AtomicU64::new(2),
            anybody: Account::new(0, None),
            anonymous: Account::new(1, None),
            users: Mutex::default(),
            user_connections: Default::default(),
        };
        accounts.set_memory_limit(memory_bytes);
        Arc::new(accounts)
    }

    pub(crate) fn set_memory_limit(&self, memory_bytes: u64) {
        let share = usize::try_from(memory_bytes / USERS_SHARE).unwrap_or(usize::MAX);
        self.max_bytes.store(
            if memory_bytes == 0 { UNLIMITED_BYTES } else { share.max(USERS_MIN_BYTES) },
            Relaxed,
        );
    }

    /// What all users together may hold.
    pub fn max_bytes(&self) -> usize {
        self.max_bytes.load(Relaxed)
    }

    /// The accounts that have connections.
    pub fn usage(&self) -> Vec<AccountUsage> {
        let all = [self.anybody.clone(), self.anonymous.clone()].into_iter().chain(self.users());
        all.map(|account| account.usage()).filter(|usage| usage.connections > 0).collect()
    }

    pub(crate) fn users(&self) -> Vec<Arc<Account>> {
        self.users.hold().values().cloned().collect()
    }

    /// Adds a connection that has no user yet. `close` ends it, and must not wait for anything.
    pub fn open(
        self: &Arc<Self>,
        kind: PortKind,
        needs_login: bool,
        close: impl Fn() + Send + Sync + 'static,
    ) -> Arc<Holder> {
        let holding = Mutex::new(Holding { account: None, len_bytes: 0 });
        let id = self.next_id.fetch_add(1, Relaxed);
        let holder = Arc::new(Holder {
            accounts: self.clone(),
            id,
            kind,
            close: Box::new(close),
            has_user: AtomicBool::new(false),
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

    fn count(&self, account: &Account, before: usize, after: usize) {
        // Atomic sums wrap, so this also subtracts.
        let change = after.wrapping_sub(before);
        account.held_bytes.fetch_add(change, Relaxed);
        if account.id != self.anonymous.id {
            self.held_bytes.fetch_add(change, Relaxed);
        }
    }

    fn has_its_connections(
        &self,
        account: &Account,
        kind: PortKind,
        connections_max: usize,
    ) -> bool {
        let own = account.holders.hold().each_ref().map(BTreeMap::len);
        let all = self.user_connections.each_ref().map(|count| count.load(Relaxed));
        let memory = |counts: [usize; 2]| {
            counts.iter().zip(IDLE_BYTES).map(|(count, each)| count * each).sum::<usize>()
        };
        let has_share =
            |own: usize, all: usize, max: usize| own >= max.saturating_sub(all).saturating_mul(3);
        own[kind as usize] > 0
            && (has_share(own[kind as usize], all[kind as usize], connections_max)
                || has_share(memory(own), memory(all), self.max_bytes()))
    }

    /// Closes connections until both limits hold.
    fn enforce(&self) {
        let max_bytes = self.max_bytes();
        while self.anonymous.held_bytes.load(Relaxed) > max_bytes / ANONYMOUS_SHARE {
            let [redis, http] = self.anonymous.holders.hold().each_ref().map(BTreeMap::len);
            let Some(oldest) =
                self.anonymous.oldest(if redis > http { PortKind::Redis } else { PortKind::Http })
            else {
                break;
            };
            oldest.evict();
        }
        while self.held_bytes.load(Relaxed) > max_bytes {
            let all = self.users().into_iter().chain([self.anybody.clone()]);
            let account =
                all.max_by_key(|account| account.held_bytes.load(Relaxed)).expect("there is one");
            let Some(largest) = account.largest() else { break };
            let held_bytes = account.held_bytes.load(Relaxed);
            largest.evict();
            if account.busy_time.may_warn() {
                tracing::warn!(
                    user = account.name,
                    held_bytes,
                    max_bytes,
                    "closing connections of a client: it holds too much memory, for example in responses that it does not read"
                );
            }
        }
    }
}

impl Holder {
    /// Moves the connection to the account of `owner`. Returns false and changes nothing if that
    /// user has three quarters of the connections that the others leave of `connections_max`, or of
    /// the memory for them.
    pub fn assign(self: &Arc<Self>, owner: Owner<'_>, connections_max: usize) -> bool {
        let mut holding = self.holding.hold();
        if holding.account.as_ref().is_none_or(|account| self.accounts.owner_of(account) == owner) {
            return true;
        }
        let account = self.accounts.account(owner);
        if account.name.is_some()
            && self.accounts.has_its_connections(&account, self.kind, connections_max)
        {
            return false;
        }
        self.leave(&mut holding);
        self.join(&mut holding, account);
        drop(holding);
        self.accounts.enforce();
        true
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

    /// Counts memory that is in use already. This can close any connection.
    pub fn charge(self: &Arc<Self>, len_bytes: usize) -> Charge {
        let mut charge = Charge { holder: self.clone(), len_bytes: 0 };
        charge.set(len_bytes);
        charge
    }

    /// Counts memory for something new. `None` if the client has its share already: for a user,
    /// half of the limit.
    pub fn try_charge(self: &Arc<Self>, len_bytes: usize) -> Option<Charge> {
        let max_bytes = self.accounts.max_bytes();
        let holding = self.holding.hold();
        let account = holding.account.as_ref()?;
        let (held_bytes, share_bytes) = match self.accounts.owner_of(account) {
            Owner::Anonymous => {
                (holding.len_bytes, max_bytes / ANONYMOUS_SHARE / ANONYMOUS_CONNECTION_SHARE)
            }
            Owner::User(_) => (account.held_bytes.load(Relaxed), max_bytes / 2),
            // The rest is for the responses.
            Owner::Anybody => (account.held_bytes.load(Relaxed), max_bytes / 8 * 7),
        };
        drop(holding);
        (held_bytes + len_bytes <= share_bytes).then(|| self.charge(len_bytes))
    }

    /// The memory of the idle connection of an anonymous client. For others, the number of
    /// connections is limited.
    fn idle_bytes(&self, account: &Account) -> usize {
        if account.id == self.accounts.anonymous.id { IDLE_BYTES[self.kind as usize] } else { 0 }
    }

    /// Sets the address of its client.
    pub fn set_address(&self, address: IpAddr) {
        self.address.get_or_init(|| address);
    }

    fn join(self: &Arc<Self>, holding: &mut Holding, account: Arc<Account>) {
        account.holders.hold()[self.kind as usize].insert(self.id, Arc::downgrade(self));
        self.accounts.count(&account, 0, holding.len_bytes + self.idle_bytes(&account));
        self.accounts.user_connections[self.kind as usize]
            .fetch_add(account.name.is_some().into(), Relaxed);
        self.has_user.store(account.name.is_some(), Relaxed);
        holding.account = Some(account);
    }

    fn leave(&self, holding: &mut Holding) {
        let Some(account) = holding.account.take() else { return };
        self.accounts.count(&account, holding.len_bytes + self.idle_bytes(&account), 0);
        account.holders.hold()[self.kind as usize].remove(&self.id);
        self.accounts.user_connections[self.kind as usize]
            .fetch_sub(account.name.is_some().into(), Relaxed);
    }

    /// Its memory is freed a moment later.
    fn evict(&self) {
        self.leave(&mut self.holding.hold());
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
        let mut holding = self.holder.holding.hold();
        holding.len_bytes = holding.len_bytes + len_bytes - before;
        holding
            .account
            .iter()
            .for_each(|account| self.holder.accounts.count(account, before, len_bytes));
        drop(holding);
        if len_bytes > before {
            self.holder.accounts.enforce();
        }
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

    /// Users may hold 100 MiB.
    fn accounts() -> Arc<Accounts> {
        Accounts::new(400 << 20)
    }

    fn connect(accounts: &Arc<Accounts>, owner: Owner<'_>) -> (Arc<Holder>, Arc<AtomicBool>) {
        let is_closed = Arc::new(AtomicBool::new(false));
        let flag = is_closed.clone();
        let holder = accounts.open(PortKind::Http, true, move || flag.store(true, Relaxed));
        assert!(holder.assign(owner, usize::MAX));
        (holder, is_closed)
    }

    #[test]
    fn the_largest_account_pays_although_its_connections_are_smaller() {
        let accounts = accounts();
        let many: Vec<_> = (0..90).map(|_| connect(&accounts, Owner::User("a"))).collect();
        let charges: Vec<_> = many.iter().map(|(holder, _)| holder.charge(MIB)).collect();
        assert!(many[0].0.try_charge(1).is_none());
        let (other, is_closed) = connect(&accounts, Owner::User("b"));
        let charge = other.try_charge(30 * MIB).expect("it is below its share");
        assert!(!is_closed.load(Relaxed));
        assert_eq!(many.iter().filter(|(_, is_closed)| is_closed.load(Relaxed)).count(), 20);
        drop((many, charges, other, charge));
        assert_eq!((accounts.held_bytes.load(Relaxed), accounts.usage()), (0, Vec::new()));
    }

    #[test]
    fn anonymous_clients_push_out_only_older_ones() {
        let accounts = accounts();
        let (_user, is_user_closed) = connect(&accounts, Owner::User("a"));
        let anonymous: Vec<_> = (0..1000).map(|_| connect(&accounts, Owner::Anonymous)).collect();
        assert!(
            anonymous
                .iter()
                .enumerate()
                .all(|(age, (_, is_closed))| is_closed.load(Relaxed) == (age < 600))
        );
        assert!(anonymous[999].0.try_charge(4 * MIB).is_none());
        assert!(!is_user_closed.load(Relaxed));
    }

    #[test]
    fn each_user_leaves_connections_to_the_next() {
        let accounts = accounts();
        let log_in = |user| {
            Some(connect(&accounts, Owner::Anonymous).0)
                .filter(|new| new.assign(Owner::User(user), 64))
        };
        let taken =
            ["a", "b", "c"].map(|user| std::iter::from_fn(|| log_in(user)).collect::<Vec<_>>());
        assert_eq!(taken.map(|connections| connections.len()), [48, 12, 3]);
    }

    #[test]
    fn idle_connections_neither_block_requests_nor_pay_for_those_of_others() {
        let accounts = accounts();
        let idle: Vec<_> = (0..1200).map(|_| connect(&accounts, Owner::User("b"))).collect();
        assert!(!connect(&accounts, Owner::Anonymous).0.assign(Owner::User("b"), usize::MAX));
        let (other, _) = connect(&accounts, Owner::User("a"));
        let _charge = other.charge(60 * MIB);
        assert!(
            idle[0].0.try_charge(MIB).is_some()
                && idle.iter().all(|(_, is_closed)| !is_closed.load(Relaxed))
        );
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
