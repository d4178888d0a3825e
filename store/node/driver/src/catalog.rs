//! Finds keyspaces, and changes the catalog.
//!
//! [`Change::plan`] decides which changes are allowed. This module proposes them, and waits for the members.
//!
//! **Problem:** a new keyspace can take a database number from the keyspace that has all others. A node that is away
//! does not know that, and must not acknowledge a write to the old database, where no client would find it.
//!
//! **Idea:** a node acknowledges a write to such a database only if its catalog is at most [`LEASE`] old. The number is
//! reserved first. When each member has confirmed that, or its lease is over, the database is checked to be empty.
//! Database 0 and keyspaces without a leader need no lease, so that they stay available. Their numbers change hands
//! only when all members have confirmed.

use crate::handle::Handle;
use crate::keyspace::{Freshness, Keyspace, RequestOptions};
use crate::leaderboard_search::unshardable_leaderboard;
use crate::redis::RedisOptions;
use quorate_kv::{Command, Envelope, Refusal};
use quorate_membership::{MemberCommand, MemberRefusal, Members};
use quorate_node::declaration::{
    self, Change, ChangeRefusal, DEFAULT_GROUP, Declarations, KeyspaceState, awaited_members,
};
use quorate_recovery::CatalogFollower;
use quorate_redis_data::{Request, Response};
use quorate_resp::Reply;
use quorate_types::{Bytes, GroupId, NodeId, RequestFailure};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

/// How old the catalog of a node may be when it acknowledges a write to a database that can change hands.
const LEASE: Duration = Duration::from_millis(500);
/// A reservation is given up after this many seconds, in case the node that has made it has stopped.
const RESERVATION_S: u64 = 60;
/// How often a change checks whether the members have confirmed it.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How often a node repeats its confirmation, and a leader looks for keyspaces to purge.
const UPKEEP_INTERVAL: Duration = Duration::from_millis(500);

/// A change that is in the catalog.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Changed {
    /// The keyspace that has the name now.
    pub id: GroupId,
    /// A version of the catalog that contains the change.
    pub version: u64,
    /// The names of the members that do not serve this version yet. They get it when they respond again.
    pub behind: Vec<String>,
    /// Those of them without which the change is not complete: see [`Handle::awaited_members_of`].
    pub awaited: Vec<String>,
}

/// Why the catalog was not changed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ChangeError {
    #[error(transparent)]
    Refused(#[from] ChangeRefusal),
    /// The failure says whether the change may have been made.
    #[error(transparent)]
    Failed(#[from] RequestFailure),
    #[error(
        "with `select = {number}`, the new keyspace would hide the keys that database {number} has in keyspace \
         {holder:?}: choose the number of an empty database, or first move these keys with `MOVE`"
    )]
    HidesKeys { holder: String, number: u16 },
    #[error(
        "with `replicas`, leaderboard \"{name}\" in database {number} would stop working, so nothing was changed: save \
         its scores, remove it with LB.DROP, and create it again with `SHARDS 16` or with a {{tag}} in its name"
    )]
    BreaksLeaderboard { name: String, number: u16 },
    #[error("a disk of the cluster is almost full, so no keyspace was created: free space, and try again")]
    DiskIsLow,
    #[error("the log refused the change: {0:?}")]
    Log(Refusal),
}

impl Handle {
    /// The declarations that are in force on this node.
    #[must_use]
    pub fn declarations(&self) -> Arc<Declarations> {
        self.inner.registry.load().declarations.clone()
    }

    /// Grows whenever the declarations on this node change. Reading it costs next to nothing, so a caller can keep what
    /// it has derived from them, and compare this for each request. Read it before the declarations.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.inner.generation.load(Ordering::SeqCst)
    }

    /// The changes of [`Handle::generation`].
    #[must_use]
    pub fn generations(&self) -> watch::Receiver<u64> {
        self.inner.generations.subscribe()
    }

    /// The keyspace `name`, if it serves clients on this node.
    #[must_use]
    pub fn keyspace(&self, name: &str) -> Option<Keyspace> {
        let registry = self.inner.registry.load();
        Some(Keyspace::new(&self.inner, registry.keyspaces.get(&registry.declarations.get(name)?.id)?))
    }

    /// The keyspace with the members and the users.
    #[must_use]
    pub fn default_keyspace(&self) -> Keyspace {
        Keyspace::new(&self.inner, &self.inner.registry.load().keyspaces[&DEFAULT_GROUP])
    }

    /// The keyspace with the Redis database `number`. Writes need [`Handle::is_still_selected`].
    #[must_use]
    pub fn selected(&self, number: u16) -> Option<Keyspace> {
        let registry = self.inner.registry.load();
        Some(Keyspace::new(&self.inner, registry.keyspaces.get(&registry.declarations.selected(number)?.id)?))
    }

    /// The keyspaces that serve clients, sorted by name.
    pub fn keyspaces(&self) -> impl Iterator<Item = Keyspace> + use<> {
        let registry = self.inner.registry.load();
        let hosted = registry.declarations.iter().filter_map(|keyspace| registry.keyspaces.get(&keyspace.id));
        hosted.map(|hosted| Keyspace::new(&self.inner, hosted)).collect::<Vec<_>>().into_iter()
    }

    /// One of [`Handle::hosted_keyspaces`].
    #[must_use]
    pub fn hosted_keyspace(&self, id: GroupId) -> Option<Keyspace> {
        Some(Keyspace::new(&self.inner, self.inner.registry.load().keyspaces.get(&id)?))
    }

    /// All keyspaces that have shards on this node, by id. Reserved and dropped ones refuse requests.
    pub fn hosted_keyspaces(&self) -> impl Iterator<Item = Keyspace> + use<> {
        let registry = self.inner.registry.load();
        registry
            .keyspaces
            .values()
            .map(|hosted| Keyspace::new(&self.inner, hosted))
            .collect::<Vec<_>>()
            .into_iter()
    }

    /// Like [`Handle::keyspace`], but returns `None` only after [`Handle::sync_catalog`].
    ///
    /// # Errors
    /// [`RequestFailure`] if this node does not have the keyspace, and cannot find out whether the cluster has it.
    pub async fn find_keyspace(&self, name: &str) -> Result<Option<Keyspace>, RequestFailure> {
        if let Some(keyspace) = self.keyspace(name) {
            return Ok(Some(keyspace));
        }
        self.sync_catalog().await.map(|_| self.keyspace(name))
    }

    /// Waits until this node serves all changes of the catalog that were made before, at least the first keyspaces of a
    /// new cluster. Returns the list with that catalog.
    ///
    /// # Errors
    /// [`RequestFailure`], at the latest after the time limit of a request.
    pub async fn sync_catalog(&self) -> Result<Arc<Members>, RequestFailure> {
        self.catalog_within(Freshness::Linearizable).await
    }

    async fn catalog_within(&self, freshness: Freshness) -> Result<Arc<Members>, RequestFailure> {
        let default = self.default_keyspace();
        let deadline = Instant::now() + self.timing().request_timeout();
        let wanted =
            default.fresh_view(freshness, RequestOptions::default()).await?.members().catalog.version.max(1);
        if self.declarations().version() < wanted {
            let mut generations = self.generations();
            let is_served = generations.wait_for(|_| self.declarations().version() >= wanted);
            timeout_at(deadline, is_served).await.map(drop).map_err(|_| RequestFailure::NotApplied)?;
        }
        Ok(default.local_view().members().clone())
    }

    /// Whether the Redis database `number` belongs to `keyspace`. A front end that has found the keyspace by this
    /// number checks that before and after a write, and reports an unknown outcome unless it is true.
    ///
    /// # Errors
    /// [`RequestFailure`] if the catalog of this node is too old to know.
    pub async fn is_still_selected(&self, number: u16, keyspace: &Keyspace) -> Result<bool, RequestFailure> {
        if has_lease(number, &keyspace.declaration()) {
            self.catalog_within(Freshness::Within(LEASE)).await?;
        }
        Ok(self.declarations().selected(number).is_some_and(|selected| selected.id == keyspace.id()))
    }

    /// The names of the members that have not confirmed a change of keyspace `id` that needs all of them: a stronger
    /// guarantee, a drop or a swap. They may still act as before it.
    #[must_use]
    pub fn awaited_members_of(&self, id: GroupId) -> Vec<String> {
        awaited_members(self.default_keyspace().local_view().members(), id)
    }

    /// Creates a keyspace. Returns when the members that respond serve it, and its shards have leaders, or after the
    /// time limit of a request for each of these. It can be repeated.
    ///
    /// # Errors
    /// [`ChangeError`]. Only with [`ChangeError::Failed`], the keyspace may exist or be reserved for a minute.
    pub async fn create_keyspace(&self, keyspace: &declaration::Keyspace) -> Result<Changed, ChangeError> {
        let create = Change::Create { keyspace: keyspace.clone(), until_s: self.unix_s() + RESERVATION_S };
        let list = self.sync_catalog().await?;
        let is_new = create.plan(&list, self.inner.me)?.change.is_some();
        if is_new && self.disk_is_low() {
            return Err(ChangeError::DiskIsLow);
        } else if is_new {
            // A reservation would interrupt the clients of these keys.
            self.check_empty(keyspace.select).await?;
        }
        let (id, version) = self.propose(|_| Ok(create.clone())).await?;
        let lease_end = Instant::now() + LEASE + LEASE / 4;
        let mut changed = self.await_responding(id, version).await;
        let state = self
            .default_keyspace()
            .local_view()
            .members()
            .catalog
            .keyspaces
            .get(&id)
            .map(|entry| entry.state);
        if matches!(state, Some(KeyspaceState::Creating { .. })) {
            if let Err(error) = self.take_database(keyspace.select, changed.behind, lease_end).await {
                // If this fails, the reservation expires.
                let _ = self.change_keyspace(|_| Ok(Change::Purge { id })).await;
                return Err(error);
            }
            changed = self.change_keyspace(|_| Ok(Change::Activate { id })).await?;
        }
        let deadline = Instant::now() + self.timing().request_timeout();
        for shard in self.keyspace(&keyspace.name).iter().flat_map(Keyspace::shards) {
            let mut status = shard.status();
            let _ = timeout_at(
                deadline,
                status.wait_for(|status| status.role.is_none() || status.leader.is_some()),
            )
            .await;
        }
        Ok(changed)
    }

    /// Makes the change that `change` derives from the newest declarations. It is called again if they have changed
    /// meanwhile. Returns when the members that respond serve the result, or after the time limit of a request. New
    /// keyspaces need [`Handle::create_keyspace`].
    ///
    /// # Errors
    /// [`ChangeError`].
    pub async fn change_keyspace(
        &self,
        change: impl Fn(&Declarations) -> Result<Change, ChangeRefusal>,
    ) -> Result<Changed, ChangeError> {
        if let Ok(Change::Alter { keyspace }) = change(&self.declarations())
            && let Some(was) =
                self.keyspace(&keyspace.name).filter(|was| keyspace.is_sharded() && !was.is_sharded())
            && keyspace.replacing(&was.declaration()).is_ok()
            && let Some((number, name)) = unshardable_leaderboard(&was).await?
        {
            return Err(ChangeError::BreaksLeaderboard { name: name.escape_ascii().to_string(), number });
        }
        let (id, version) = self.propose(change).await?;
        Ok(self.await_responding(id, version).await)
    }

    /// Returns the id of the keyspace, and a version that contains the change.
    async fn propose(
        &self,
        change: impl Fn(&Declarations) -> Result<Change, ChangeRefusal>,
    ) -> Result<(GroupId, u64), ChangeError> {
        let default = self.default_keyspace();
        let deadline = Instant::now() + self.timing().request_timeout();
        // Concurrent changes would refuse each other.
        let turn = timeout_at(deadline, self.inner.changing.lock()).await;
        let _turn = turn.map_err(|_| RequestFailure::Overloaded)?;
        loop {
            let list = default
                .fresh_view(Freshness::Linearizable, RequestOptions::default())
                .await?
                .members()
                .clone();
            let declarations = Declarations::of_catalog(&list.catalog).map_err(ChangeRefusal::from)?;
            let planned = change(&declarations)?.plan(&list, self.first_candidate(&list))?;
            let Some(change) = planned.change else { return Ok((planned.id, list.catalog.version)) };
            match default.execute_own(MemberCommand::Keyspaces(change)).await? {
                Ok(()) => return Ok((planned.id, list.catalog.version + 1)),
                Err(Refusal::Members(MemberRefusal::CatalogChanged | MemberRefusal::NotBootstrapped)) => {}
                Err(refusal) => return Err(ChangeError::Log(refusal)),
            }
            if Instant::now() >= deadline {
                return Err(RequestFailure::NotApplied.into());
            }
        }
    }

    /// The voters that respond lead new keyspaces in turn.
    fn first_candidate(&self, list: &Members) -> NodeId {
        let voters: Vec<NodeId> = list.voters().filter(|id| self.responds(*id)).collect();
        let turn = (list.catalog.keyspaces.len()).checked_rem(voters.len());
        turn.map_or(self.inner.me, |turn| voters[turn])
    }

    pub(crate) fn responds(&self, id: NodeId) -> bool {
        let directory = &self.inner.peer_directory;
        id == self.inner.me || directory.connected().contains(&id) && !directory.suspected().contains(&id)
    }

    async fn await_responding(&self, id: GroupId, version: u64) -> Changed {
        let default = self.default_keyspace();
        let deadline = Instant::now() + self.timing().request_timeout();
        loop {
            let list = default.local_view().members().clone();
            if Instant::now() >= deadline || !list.unconfirmed(version).any(|member| self.responds(member)) {
                let behind =
                    list.unconfirmed(version).map(|member| list.present[&member].name.clone()).collect();
                return Changed { id, version, behind, awaited: awaited_members(&list, id) };
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Checks that a reserved database is empty, and stays so. The members `behind` do not know of the reservation.
    async fn take_database(
        &self,
        number: Option<u16>,
        behind: Vec<String>,
        lease_end: Instant,
    ) -> Result<(), ChangeError> {
        let declarations = self.declarations();
        if let Some((number, holder)) =
            number.zip(declarations.holder_of_other_databases()).filter(|_| !behind.is_empty())
        {
            if !has_lease(number, holder) {
                return Err(ChangeRefusal::Unconfirmed { name: holder.name.clone(), members: behind }.into());
            }
            sleep_until(lease_end).await;
        }
        self.check_empty(number).await
    }

    /// Checks that database `number` of the keyspace with all other databases has no keys.
    async fn check_empty(&self, number: Option<u16>) -> Result<(), ChangeError> {
        let holder =
            self.declarations().holder_of_other_databases().and_then(|holder| self.keyspace(&holder.name));
        let Some((number, holder)) = number.zip(holder) else { return Ok(()) };
        let count = quorate_redis_data::Command::parse(vec![Bytes::from_static(b"DBSIZE")], number);
        let request = Request::Commands(vec![count.expect("it is a command")]);
        let options = RedisOptions { max_staleness: Some(Duration::ZERO), ..RedisOptions::default() };
        match crate::counted_if(false, holder.execute_redis(request, options)).await?.body {
            Response::Replies(replies) if replies == [Reply::Integer(0)] => Ok(()),
            Response::Replies(replies) if matches!(replies[..], [Reply::Integer(_)]) => {
                Err(ChangeError::HidesKeys { holder: holder.name().to_owned(), number })
            }
            _ => Err(RequestFailure::NotApplied.into()),
        }
    }
}

/// Whether writes to database `number` of `keyspace` need a recent catalog.
fn has_lease(number: u16, keyspace: &declaration::Keyspace) -> bool {
    number > 0 && keyspace.other_databases && keyspace.level.has_leader()
}

impl Keyspace {
    /// Executes a change of the list that the node makes itself. It does not count as a request of a client.
    ///
    /// # Errors
    /// [`RequestFailure`].
    pub async fn execute_own(&self, command: MemberCommand) -> Result<Result<(), Refusal>, RequestFailure> {
        let envelope = Envelope::by_node(Command::Members(command));
        Ok(self.execute_traced(envelope, RequestOptions::default()).await?.outcome.map(drop))
    }
}

/// Confirms each version of the catalog that this node has put in force. The leader also purges expired keyspaces.
pub async fn keep_up(node: Handle) {
    let default = node.default_keyspace();
    let mut in_force = node.inner.in_force.subscribe();
    loop {
        let list = default.local_view().members().clone();
        let version = *in_force.borrow_and_update();
        // The list shows whether these have worked.
        if let Some(confirmation) = CatalogFollower::confirmation(&list, node.inner.me, version) {
            let _ = default.execute_own(confirmation).await;
        } else if default.shard().group.status.borrow().is_leader()
            && Change::due(&list, node.unix_s()).is_some()
        {
            // Plan the purge against this version of the catalog, so that a concurrent undrop wins.
            let planned =
                Change::due(&list, node.unix_s()).and_then(|due| due.plan(&list, node.inner.me).ok());
            if let Some(change) = planned.and_then(|planned| planned.change) {
                let _ = default.execute_own(MemberCommand::Keyspaces(change)).await;
            }
        }
        let _ = timeout(UPKEEP_INTERVAL, in_force.changed()).await;
    }
}
