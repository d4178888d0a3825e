//! Finds keyspaces, and changes the catalog.
//!
//! [`Change::plan`] decides which changes are allowed. This module proposes them, and waits for the
//! members.

use crate::requests::keyspace::{Freshness, Keyspace, RequestOptions};
use crate::runtime::handle::Handle;
use quorate_control::jobs::JobRefusal;
use quorate_control::{Cluster, NoRoom};
use quorate_kv::{Command, Envelope, Refusal};
use quorate_membership::{
    CatalogChange, ClusterMetadata, JobId, MemberCommand, MemberRefusal, Phase, Task,
};
use quorate_node::declaration::{
    self, Change, ChangeRefusal, DEFAULT_GROUP, Declarations, awaited_members,
};
use quorate_types::{GroupId, RequestFailure};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

/// How often a change checks whether the members have confirmed it.
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long the creation of a keyspace waits for its job.
const CREATION_TIMEOUT: Duration = Duration::from_secs(20);

/// A change that is in the catalog.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Changed {
    /// The keyspace that has the name now.
    pub id: GroupId,
    /// A version of the catalog that contains the change.
    pub version: u64,
    /// The names of the members that do not serve this version yet. They get it when they respond
    /// again.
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
    #[error(transparent)]
    JobRefused(#[from] JobRefusal),
    /// The job was undone, for this reason.
    #[error("{0}")]
    JobFailed(String),
    #[error(
        "job {0} has not ended yet, and continues: `quorate job show {0}` shows what it waits for"
    )]
    JobRunning(JobId),
    #[error(
        "with `replicas`, leaderboard \"{name}\" in database {number} would stop working, so nothing was changed: \
         RENAME it, so that its name has no braces or a whole {{tag}}"
    )]
    BreaksLeaderboard { name: String, number: u16 },
    #[error("no keyspace was created, because {0}")]
    NoRoom(NoRoom),
    #[error("the log refused the change: {0}")]
    Log(Refusal),
}

impl Handle {
    /// The declarations that are in force on this node.
    #[must_use]
    pub fn declarations(&self) -> Arc<Declarations> {
        self.inner.registry.load().declarations.clone()
    }

    /// A counter that grows whenever the declarations on this node change. It is cheap to read, so
    /// a caller can cache what it derives from them, and compare the counter for each request. Read
    /// it before the declarations.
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
        Some(Keyspace::new(
            &self.inner,
            registry.keyspaces.get(&registry.declarations.get(name)?.id)?,
        ))
    }

    /// The keyspace with the members and the users.
    #[must_use]
    pub fn default_keyspace(&self) -> Keyspace {
        Keyspace::new(&self.inner, &self.inner.registry.load().keyspaces[&DEFAULT_GROUP])
    }

    /// The keyspace with the Redis database `number`.
    #[must_use]
    pub fn selected(&self, number: u16) -> Option<Keyspace> {
        let registry = self.inner.registry.load();
        Some(Keyspace::new(
            &self.inner,
            registry.keyspaces.get(&registry.declarations.selected(number)?.id)?,
        ))
    }

    /// The keyspaces that serve clients, sorted by name.
    pub fn keyspaces(&self) -> impl Iterator<Item = Keyspace> + use<> {
        let registry = self.inner.registry.load();
        let hosted = registry
            .declarations
            .iter()
            .filter_map(|keyspace| registry.keyspaces.get(&keyspace.id));
        hosted.map(|hosted| Keyspace::new(&self.inner, hosted)).collect::<Vec<_>>().into_iter()
    }

    /// The keyspace with this id, even if it serves no clients.
    #[must_use]
    pub fn hosted_keyspace(&self, id: GroupId) -> Option<Keyspace> {
        Some(Keyspace::new(&self.inner, self.inner.registry.load().keyspaces.get(&id)?))
    }

    /// All keyspaces that have shards on this node, by id. Reserved and deleted ones refuse
    /// requests.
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
    /// [`RequestFailure`] if this node does not have the keyspace, and cannot find out whether the
    /// cluster has it.
    pub async fn find_keyspace(&self, name: &str) -> Result<Option<Keyspace>, RequestFailure> {
        if let Some(keyspace) = self.keyspace(name) {
            return Ok(Some(keyspace));
        }
        self.sync_catalog().await.map(|_| self.keyspace(name))
    }

    /// Waits until this node serves all changes of the catalog that were made before, at least the
    /// first keyspaces of a new cluster. Returns the cluster metadata with that catalog.
    ///
    /// # Errors
    /// [`RequestFailure`], at the latest after the time limit of a request.
    pub async fn sync_catalog(&self) -> Result<Arc<ClusterMetadata>, RequestFailure> {
        let default = self.default_keyspace();
        let deadline = Instant::now() + self.timing().request_timeout();
        let view = default.view(Freshness::Linearizable, RequestOptions::default()).await?;
        // Version 0 is the catalog of a new cluster, before it has its first keyspaces.
        let wanted = view.members().catalog.version.max(1);
        drop(view);

        if self.declarations().version() < wanted {
            let mut generations = self.generations();
            let is_served = generations.wait_for(|_| self.declarations().version() >= wanted);
            if timeout_at(deadline, is_served).await.is_err() {
                return Err(RequestFailure::NotApplied);
            }
        }
        Ok(default.local_view().members().clone())
    }

    /// The names of the members that have not confirmed a change of keyspace `id` that needs all of
    /// them: a stronger guarantee or a deletion. They may still act as before it.
    #[must_use]
    pub fn awaited_members_of(&self, id: GroupId) -> Vec<String> {
        awaited_members(self.default_keyspace().local_view().members(), id)
    }

    /// Creates a keyspace. Returns when the members that respond serve it, and its shards have
    /// leaders, or after the time limit of a request for each of these. It can be repeated.
    ///
    /// # Errors
    /// [`ChangeError`]. Only with [`ChangeError::Failed`] and [`ChangeError::JobRunning`], the
    /// keyspace may exist soon.
    pub async fn create_keyspace(
        &self,
        keyspace: &declaration::Keyspace,
    ) -> Result<Changed, ChangeError> {
        self.create_keyspace_as(keyspace, "").await
    }

    /// As [`Handle::create_keyspace`]. If that needs a job, its record names this user.
    ///
    /// # Errors
    /// As [`Handle::create_keyspace`].
    pub async fn create_keyspace_as(
        &self,
        keyspace: &declaration::Keyspace,
        user: &str,
    ) -> Result<Changed, ChangeError> {
        let metadata = self.sync_catalog().await?;
        // Repeating the creation of an existing keyspace needs no space.
        if self.keyspace(&keyspace.name).is_none() {
            self.with_cluster(metadata, |cluster| cluster.check_room_for(keyspace))
                .map_err(ChangeError::NoRoom)?;
        }

        let create = || self.change_keyspace(|_| Ok(Change::Create { keyspace: keyspace.clone() }));
        let changed = match create().await {
            // If a job is already creating it with the same declaration, this call joins that job.
            Err(ChangeError::Refused(
                ChangeRefusal::NeedsJob { .. } | ChangeRefusal::BeingCreated { .. },
            )) => {
                self.create_with_job(keyspace, user).await?;
                // The keyspace exists now, so this only waits for the members and reports them.
                create().await?
            }
            other => other?,
        };

        self.await_leaders(&keyspace.name).await;
        Ok(changed)
    }

    /// Starts or finds the job that creates a keyspace, and waits until it is done.
    async fn create_with_job(
        &self,
        keyspace: &declaration::Keyspace,
        user: &str,
    ) -> Result<(), ChangeError> {
        let id = self.start_job(Task::Create { declaration: keyspace.encoded() }, user).await?;
        tracing::debug!(keyspace = keyspace.name, job = %id, "a creation waits for its job");

        let job =
            self.wait_for_job(id, CREATION_TIMEOUT).await.ok_or(ChangeError::JobRunning(id))?;
        match job.phase {
            Phase::Done => Ok(()),
            Phase::Failed => Err(ChangeError::JobFailed(job.progress.note)),
            Phase::Canceled => Err(ChangeError::JobFailed(format!("job {id} was canceled"))),
            _ => Err(ChangeError::JobRunning(id)),
        }
    }

    /// Waits until each shard of a keyspace that needs a leader has one, but no longer than a
    /// request may take.
    async fn await_leaders(&self, name: &str) {
        let deadline = Instant::now() + self.timing().request_timeout();
        let Some(keyspace) = self.keyspace(name) else { return };
        for shard in keyspace.shards() {
            let mut status = shard.status();
            let is_ready =
                status.wait_for(|status| status.role.is_none() || status.leader.is_some());
            let _ = timeout_at(deadline, is_ready).await;
        }
    }

    /// Makes the change that `change` derives from the newest declarations. It is called again if
    /// they have changed meanwhile. Returns when the members that respond serve the result, or
    /// after the time limit of a request. New keyspaces need [`Handle::create_keyspace`].
    ///
    /// # Errors
    /// [`ChangeError`].
    pub async fn change_keyspace(
        &self,
        change: impl Fn(&Declarations) -> Result<Change, ChangeRefusal>,
    ) -> Result<Changed, ChangeError> {
        // Adding shards can break the name of a leaderboard. The plan cannot check that, because it
        // does not see the keys.
        if let Ok(Change::Alter { keyspace }) = change(&self.declarations())
            && let Some(was) = self
                .keyspace(&keyspace.name)
                .filter(|was| keyspace.is_sharded() && !was.is_sharded())
            && keyspace.replacing(&was.declaration()).is_ok()
            && let Some(incompatible) =
                was.incompatible_keys(keyspace.target()).await?.examples.first()
        {
            let name = incompatible.key.escape_ascii().to_string();
            return Err(ChangeError::BreaksLeaderboard { name, number: incompatible.database });
        }

        let plan = |cluster: &Cluster<'_>| {
            let declarations =
                Declarations::of_catalog(&cluster.metadata.catalog).map_err(ChangeRefusal::from)?;
            let change = change(&declarations)?;
            let planned = change.plan(&cluster.metadata, cluster.first_candidate())?;
            let forbids_writes =
                matches!(&change, Change::Alter { keyspace } if keyspace.read_only);
            Ok(((planned.id, forbids_writes), planned.change))
        };
        let ((id, forbids_writes), version) = self.propose(plan).await?;
        let list = self.await_members(version).await;

        // Leaders that lack the new catalog refuse writes too, once the fence is in their log.
        let declarations = Declarations::of_catalog(&list.catalog).map_err(ChangeRefusal::from)?;
        if forbids_writes
            // This node may not have put the change in force yet.
            && let Some(keyspace) = declarations.iter().find(|keyspace| keyspace.id == id)
            && keyspace.level.has_leader()
        {
            self.fence(keyspace).await?;
        }

        let behind =
            list.unconfirmed(version).map(|member| list.present[&member].name.clone()).collect();
        Ok(Changed { id, version, behind, awaited: awaited_members(&list, id) })
    }

    /// Proposes the change that `plan` derives from the newest metadata, if there is one. Returns
    /// the other result of `plan`, and a version of the catalog that contains the change.
    pub(crate) async fn propose<T>(
        &self,
        plan: impl Fn(&Cluster<'_>) -> Result<(T, Option<CatalogChange>), ChangeError>,
    ) -> Result<(T, u64), ChangeError> {
        let default = self.default_keyspace();
        let deadline = Instant::now() + self.timing().request_timeout();
        // Concurrent changes would refuse each other.
        let turn = timeout_at(deadline, self.inner.changing.lock()).await;
        let _turn = turn.map_err(|_| RequestFailure::Overloaded)?;

        loop {
            let view = default.view(Freshness::Linearizable, RequestOptions::default()).await?;
            let version = view.members().catalog.version;
            let (result, change) =
                self.with_cluster(view.members().clone(), |cluster| plan(cluster))?;
            let Some(change) = change else { return Ok((result, version)) };

            match default.execute_own(change.into()).await? {
                Ok(()) => return Ok((result, version + 1)),
                // Another node has changed the catalog first, or the cluster is still forming.
                Err(Refusal::Members(
                    MemberRefusal::CatalogChanged | MemberRefusal::NotBootstrapped,
                )) => tracing::debug!(version, "a change of the catalog is planned again"),
                Err(refusal) => return Err(ChangeError::Log(refusal)),
            }
            if Instant::now() >= deadline {
                return Err(RequestFailure::NotApplied.into());
            }
        }
    }

    /// Waits until the members that take part have this version of the catalog in force, but no
    /// longer than a request may take. Returns the metadata then.
    pub(crate) async fn await_members(&self, version: u64) -> Arc<ClusterMetadata> {
        let default = self.default_keyspace();
        let deadline = Instant::now() + self.timing().request_timeout();
        loop {
            let list = default.local_view().members().clone();
            let waits = self.with_cluster(list.clone(), |cluster| {
                list.unconfirmed(version).any(|member| cluster.takes_part(member))
            });
            if !waits || Instant::now() >= deadline {
                return list;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl Keyspace {
    /// Executes a change of the cluster metadata that the node makes itself. It does not count as a
    /// request of a client.
    ///
    /// # Errors
    /// [`RequestFailure`].
    pub async fn execute_own(
        &self,
        command: MemberCommand,
    ) -> Result<Result<(), Refusal>, RequestFailure> {
        let envelope = Envelope::by_node(Command::Members(command));
        Ok(self.execute_traced(envelope, RequestOptions::default()).await?.outcome.map(drop))
    }
}
