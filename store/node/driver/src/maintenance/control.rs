//! Runs the [`Controller`] of this node, and carries out its effects.

use crate::observe::recovery_report::RecoveryReport;
use crate::requests::keyspace::{Freshness, Keyspace, RequestOptions};
use crate::runtime::handle::Handle;
use crate::runtime::shard_handle::ShardHandle;
use quorate_control::jobs::RestoreLimits;
use quorate_control::{
    Cluster, Controller, Disk, Effect, Input, Liveness, Need, Notice, Options, Outcome, Report,
    Survey, Work, need_for,
};
use quorate_kv::{Command, Envelope};
use quorate_membership::{ClusterMetadata, ClusterVersion, Member, MemberCommand, Withheld};
use quorate_node::forced_recovery::INDEX_GAP;
use quorate_node::shard_policy::Observation;
use quorate_types::{GroupId, Lock, NodeId, RequestFailure};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::task::{JoinSet, spawn_blocking};

impl Handle {
    /// Which members respond.
    #[must_use]
    pub fn liveness(&self) -> Liveness {
        let connected = self.inner.peer_directory.connected();
        self.inner.shared.monitor.with(|monitor| monitor.liveness(connected))
    }

    /// Calls `decide` with what this node knows of the cluster, and with this metadata.
    pub fn with_cluster<T>(
        &self,
        metadata: Arc<ClusterMetadata>,
        decide: impl FnOnce(&mut Cluster<'_>) -> T,
    ) -> T {
        let registry = self.inner.registry.load_full();
        let configuration = |group| {
            let shard = registry.shards.get(&group);
            shard.map(|shard| shard.group.status.borrow().members.clone()).unwrap_or_default()
        };
        let leads = self.default_keyspace().first_shard().group.status.borrow().is_leader();
        let in_force = *self.inner.in_force.borrow();
        decide(&mut Cluster {
            me: self.inner.me,
            metadata,
            declarations: registry.declarations.clone(),
            in_force,
            leads,
            liveness: self.liveness(),
            unix_ms: self.unix_ms(),
            rooms: self.inner.shared.monitor.all_rooms(),
            has_backup: self.backup_settings().is_some(),
            configuration: &configuration,
        })
    }

    /// Whether this node is a learner in the sense of etcd: it is declared as one, or is still
    /// joining.
    #[must_use]
    pub fn is_learner(&self) -> bool {
        let metadata = self.metadata();
        !metadata.has_joined(
            self.inner.me,
            &self.default_keyspace().first_shard().group.status.borrow().members,
        )
    }

    /// The newest metadata on this node. It can be old.
    #[must_use]
    pub fn metadata(&self) -> Arc<ClusterMetadata> {
        let announced = self.inner.shared.metadata.borrow().clone();
        // The announcement of a change can come before its view.
        announced.unwrap_or_else(|| self.default_keyspace().local_view().members().clone())
    }

    /// Why replicas stay on members that are silent. Empty unless this node leads the default
    /// keyspace.
    #[must_use]
    pub fn withheld_repairs(&self) -> BTreeMap<NodeId, Withheld> {
        self.inner.shared.withheld.hold().clone()
    }

    /// Why replaced members are not retired. Empty unless this node leads the default keyspace.
    #[must_use]
    pub fn needed_members(&self) -> BTreeMap<NodeId, Need> {
        self.inner.shared.needs.hold().clone()
    }

    /// New reports of all members that respond, including this node.
    pub async fn survey(&self) -> Survey {
        let report = |(id, own): (NodeId, RecoveryReport)| {
            let RecoveryReport { capacity, groups, archived, damaged, lone_writes, .. } = own;
            (id, Report { capacity, groups, archived, damaged, lone_writes })
        };
        self.recovery_reports(false).await.into_iter().map(report).collect()
    }

    /// Asks all members, and then [`need_for`].
    pub(crate) async fn need_for(&self, disk: Disk) -> Option<Need> {
        let survey = self.survey().await;
        self.with_cluster(self.metadata(), |cluster| need_for(cluster, &survey, disk))
    }

    /// The shard with this id and its keyspace, which takes requests even if it serves no clients.
    fn for_job(&self, shard: GroupId) -> Result<(Keyspace, Arc<ShardHandle>), RequestFailure> {
        let registry = self.inner.registry.load();
        let shard = registry.shards.get(&shard).ok_or(RequestFailure::NoKeyspace)?;
        let keyspace = self
            .hosted_keyspace(shard.group.declaration.load().id)
            .ok_or(RequestFailure::NoKeyspace)?;
        Ok((Keyspace { is_for_job: true, ..keyspace }, shard.clone()))
    }

    pub(crate) async fn work(&self, work: Work) -> Result<Outcome, RequestFailure> {
        Ok(match work {
            Work::Survey => Outcome::Survey(self.survey().await),
            Work::Transfer { shard, request, quorum } => {
                let (keyspace, shard) = self.for_job(shard)?;
                Outcome::Transfer(keyspace.transfer(&shard, request, quorum).await?)
            }
            Work::View { keyspace } => {
                let (keyspace, _) = self.for_job(keyspace)?;
                Outcome::View(
                    keyspace.view(Freshness::Linearizable, RequestOptions::default()).await?,
                )
            }
            Work::Write { keyspace, command } => {
                let (keyspace, _) = self.for_job(keyspace)?;
                Outcome::Written(write(&keyspace, *command).await?)
            }
        })
    }
}

async fn write(
    keyspace: &Keyspace,
    command: Command,
) -> Result<Result<(), String>, RequestFailure> {
    let envelope = Envelope::by_node(command);
    let result = keyspace.execute_traced(envelope, RequestOptions::default()).await?;
    Ok(result.outcome.map(drop).map_err(|refusal| refusal.to_string()))
}

/// Runs until it is dropped.
pub async fn run(node: Handle, seed: u64) {
    let options = Options {
        repair_after: node.repair_after(),
        index_gap: INDEX_GAP,
        restore_limits: RestoreLimits::DEFAULT,
        seed,
    };
    let mut controller = Box::new(Controller::new(node.inner.clock.now(), options));
    let mut in_force = node.inner.in_force.subscribe();
    let mut metadata = node.inner.shared.metadata.subscribe();
    let mut tasks: JoinSet<Option<Input>> = JoinSet::new();
    let config = &node.inner.config;
    let me = Member {
        id: node.inner.me,
        name: config.name.clone(),
        version: ClusterVersion::SUPPORTED,
        ..config.me().cloned().unwrap_or_default()
    };
    tasks.spawn(std::future::ready(Some(Input::Announce(Box::new(me)))));
    loop {
        let input = tokio::select! {
            Some(ended) = tasks.join_next() => ended.ok().flatten(),
            _ = in_force.changed() => Some(Input::Tick),
            _ = metadata.changed() => Some(Input::Tick),
            () = tokio::time::sleep(node.inner.clock.until(controller.next_deadline())) => Some(Input::Tick),
        };
        let Some(input) = input else { continue };
        let effects;
        (controller, effects) = if controller.is_busy() {
            // This thread also sends heartbeats.
            let node = node.clone();
            match spawn_blocking(move || step(&node, controller, input)).await {
                Ok(stepped) => stepped,
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                Err(_) => return,
            }
        } else {
            step(&node, controller, input)
        };
        for effect in effects {
            tasks.spawn(carry_out(node.clone(), effect));
        }
    }
}

fn step(
    node: &Handle,
    mut controller: Box<Controller>,
    input: Input,
) -> (Box<Controller>, Vec<Effect>) {
    let mut effects = Vec::new();
    node.with_cluster(node.metadata(), |cluster| {
        controller.step(node.inner.clock.now(), cluster, input, &mut effects);
    });
    node.inner.shared.withheld.hold().clone_from(controller.withheld());
    node.inner.shared.needs.hold().clone_from(controller.needs());
    (controller, effects)
}

/// Each effect ends within the time limit of a request, so few are open at once.
async fn carry_out(node: Handle, effect: Effect) -> Option<Input> {
    match effect {
        Effect::Propose { command, notice } => propose(&node, command, notice).await,
        Effect::Recover(order) => node.order_recovery(*order),
        Effect::Observe => return Some(Input::Observed(observe(&node))),
        Effect::Call { call, work } => {
            return Some(Input::Done { call, outcome: node.work(work).await });
        }
    }
    None
}

async fn propose(node: &Handle, command: MemberCommand, notice: Option<Notice>) {
    let is_accepted = node.default_keyspace().execute_own(command).await == Ok(Ok(()));
    match notice.filter(|_| is_accepted) {
        None => {}
        Some(Notice::Marked { member, is_dead: true }) => {
            tracing::warn!(member, "marked a member as dead: others get its shards");
        }
        Some(Notice::Marked { member, is_dead: false }) => {
            tracing::info!(member, "a dead member is back, and gets shards again");
        }
        Some(Notice::Split { keyspace, at, usage }) => {
            let len_bytes = usage.len_bytes;
            tracing::info!(keyspace, new_shard = at, len_bytes, "splitting a shard");
        }
        Some(Notice::Job { id, phase, note }) => {
            // tidy: allow(debug) a phase is one word
            tracing::info!(job = id, ?phase, note, "a job has taken a step");
        }
    }
}

/// The shards that this node leads, and that split by themselves.
fn observe(node: &Handle) -> Vec<Observation> {
    let metadata = node.metadata();
    let mut led = Vec::new();
    for keyspace in
        node.hosted_keyspaces().filter(|keyspace| keyspace.declaration().splits_by_itself())
    {
        for shard in keyspace.shards() {
            let group = &shard.group;
            let load = group.activity.load.take();
            let data = shard.redis_status();
            led.extend(Observation::of(&group.status.borrow(), &data, load, &metadata));
        }
    }
    led
}
