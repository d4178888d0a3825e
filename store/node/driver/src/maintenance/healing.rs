//! Keeps the history of the data directory, and restarts the node if that repairs it.
//!
//! All repairs of tables begin when the node opens its data. [`next_refetch`] decides when it may
//! restart for one.

use crate::maintenance::members_file;
use crate::observe::integrity::ScrubReport;
use crate::observe::monitoring::Message;
use crate::runtime::handle::Handle;
use crate::runtime::shared::NodeFailure;
use quorate_control::{Disk, next_refetch};
use quorate_node::ReplicaStatus;
use quorate_node::declaration::DEFAULT_GROUP;
use quorate_recovery::AwaitedCatalog;
use quorate_storage::History;
use quorate_types::{GroupId, Lock, NodeId};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(1);
/// How often the progress of the peers' logs is saved. Anything else is saved at once.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);
/// How often a node says that it still waits for its default keyspace.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

impl Handle {
    /// The passes of this node over its data, and the damage that it has found.
    #[must_use]
    pub fn scrub_report(&self) -> ScrubReport {
        self.inner.shared.integrity.report.hold().clone()
    }

    /// The keyspaces in whose tables this node has found damage, and that it still uses.
    #[must_use]
    pub fn damaged_tables(&self) -> BTreeSet<GroupId> {
        self.inner.shared.integrity.damaged_tables().into_keys().collect()
    }

    /// Asks these members for a pass over their data. A member ignores a `request` that is not
    /// larger than its last one.
    pub fn request_scrub(&self, members: &BTreeSet<NodeId>, request: u64) {
        if members.contains(&self.inner.me) {
            let mut report = self.inner.shared.integrity.report.hold();
            report.requested = report.requested.max(request);
            if self.inner.config.data_dir.is_none() {
                report.finished = report.requested;
            }
        }
        self.send_to(
            &members.iter().copied().filter(|id| *id != self.inner.me).collect(),
            Message::Scrub { request },
        );
    }

    /// Whether starting again repairs the failure of this node. Gives up the tables whose damage
    /// has caused it.
    #[must_use]
    pub fn prepare_restart(&self) -> bool {
        let failure = self.failure().borrow().clone();
        let Some(NodeFailure::Machine { keyspace: name, .. }) = failure else {
            // A node whose log has stopped ends only once its disk has space again.
            return matches!(failure, Some(NodeFailure::Restart { .. } | NodeFailure::Log { .. }));
        };
        let is_alone = self.members().len() == 1;
        let failed = self
            .hosted_keyspaces()
            .filter(|keyspace| *keyspace.first_shard().group.name() == *name);
        // The only member cannot start without its default keyspace.
        let mut ids =
            failed.map(|keyspace| keyspace.id()).filter(|id| *id != DEFAULT_GROUP || !is_alone);
        ids.any(|id| self.inner.shared.integrity.give_up(id))
    }

    /// Adds the damage that reads of tables have met to the report.
    pub(crate) fn note_table_damage(&self) {
        let integrity = &self.inner.shared.integrity;
        for detail in integrity.damaged_tables().into_values() {
            if integrity.noted.hold().insert(detail.clone()) {
                integrity.on_damage(self.unix_s(), &detail);
            }
        }
    }

    /// Saves what has changed in the history, and waits for the disk. `is_due`: also if that is
    /// only progress.
    pub(crate) fn save_history(&self, is_due: bool) {
        let directory = &self.inner.peer_directory;
        let saved = directory.bootstrapping.history();
        let report = self.scrub_report();
        let metadata = self.metadata();
        let others = metadata.present.values().filter(|member| member.id != self.inner.me);
        let peers: Vec<String> =
            others.flat_map(|member| member.peer_addresses().map(str::to_owned)).collect();
        directory.runs.hold().forget(|id| metadata.removed.contains_key(&id));
        let history = History {
            seen: directory.runs.hold().seen().clone(),
            peers: if metadata.present.contains_key(&self.inner.me) {
                peers
            } else {
                saved.peers.clone()
            },
            is_superseded: directory.superseded.borrow().is_some(),
            damage: report.damage,
            missing: report.missing,
            scrubbed: report.last,
            ..saved.clone()
        };
        let has_new_run = history
            .seen
            .iter()
            .any(|(id, run)| saved.seen.get(id).is_none_or(|old| old.token != run.token));
        let is_urgent =
            has_new_run || History { seen: saved.seen.clone(), ..history.clone() } != saved;
        if history.peers != saved.peers
            && let Err(error) = members_file::write(&self.inner.config, &history.peers)
        {
            tracing::error!(%error, "cannot record the members");
        }
        if (is_urgent || is_due && history != saved)
            && let Err(error) = directory.bootstrapping.remember(history)
            && is_due
        {
            tracing::warn!(%error, "cannot save the history of the data directory");
        }
    }

    fn replica_of(&self, shard: GroupId) -> Option<ReplicaStatus> {
        self.inner.registry.load().shards.get(&shard)?.group.redis().replica.clone()
    }

    /// Forgets the missing writes that other replicas have sent, and those of purged keyspaces.
    fn note_returned_writes(&self) {
        let metadata = self.metadata();
        let has_returned = |shard, had: &_| {
            self.replica_of(shard)
                .is_some_and(|replica| replica.has_data && replica.version.includes(had))
        };
        self.inner
            .shared
            .integrity
            .report
            .hold()
            .missing
            .retain(|shard, had| !metadata.catalog.is_purged(*shard) && !has_returned(*shard, had));
    }

    pub(crate) fn restart(&self, reason: &str) {
        self.inner.shared.fail(NodeFailure::Restart { reason: reason.into() });
    }
}

/// Runs until it is dropped, or until the node must restart.
pub async fn run(node: Handle) {
    let mut superseded = node.inner.peer_directory.superseded.subscribe();
    let mut saved_at = Instant::now();
    let mut request = None;
    let mut secured = (false, 0);
    loop {
        let _ = timeout(INTERVAL, superseded.wait_for(Option::is_some)).await;
        let me = node.inner.me;
        if node.metadata().is_retired(me) && node.need_for(Disk::Of(me)).await.is_none() {
            node.inner.peer_directory.on_superseded(
                "its disk was replaced, and other members have its writes now".to_owned(),
            );
        }
        if let Some(reason) = &*superseded.borrow() {
            // The node saves this when it stops.
            return node.restart(reason);
        }
        let is_due = saved_at.elapsed() >= PROGRESS_INTERVAL;
        if is_due {
            saved_at = Instant::now();
        }
        let own = node.clone();
        let has_damage = spawn_blocking(move || {
            own.note_table_damage();
            own.note_returned_writes();
            own.save_history(is_due);
            !own.damaged_tables().is_empty()
        });
        secure_auth(&node, &mut secured).await;
        if !has_damage.await.unwrap_or(false) {
            request = None;
        } else if gives_up_tables(&node, &mut request).await {
            return node.restart("it fetches damaged tables from other members");
        }
    }
}

/// `request` is the number of the pass that this node has asked the others for.
async fn gives_up_tables(node: &Handle, request: &mut Option<u64>) -> bool {
    let reports = node.recovery_reports(false).await;
    let next_request =
        reports.values().map(|report| report.scrub.requested + 1).fold(node.unix_s(), u64::max);
    let request = *request.get_or_insert(next_request);
    let damaged = node.damaged_tables();
    let sources = reports.iter().filter(|(_, report)| {
        damaged.iter().any(|id| report.copies.shards_of(*id).next().is_some())
    });
    node.request_scrub(
        &sources.map(|(id, _)| *id).filter(|id| *id != node.inner.me).collect(),
        request,
    );
    let checked = reports
        .iter()
        .filter(|(_, report)| report.scrub.finished >= request && report.scrub.error.is_none());
    let checked = checked.map(|(id, _)| *id).collect();
    let copies = reports.into_iter().map(|(id, report)| (id, report.copies)).collect();
    let Some((_, keyspaces)) =
        next_refetch(&node.metadata(), &copies, &checked).filter(|(id, _)| *id == node.inner.me)
    else {
        return false;
    };
    let shared = node.inner.shared.clone();
    spawn_blocking(move || keyspaces.into_iter().all(|id| shared.integrity.give_up(id)))
        .await
        .unwrap_or(false)
}

/// Makes changed users and roles durable in the tables. Otherwise, a node with a damaged log could
/// start without them.
async fn secure_auth(node: &Handle, secured: &mut (bool, u64)) {
    let current = auth_state(node);
    if current != *secured {
        let tables = node.default_keyspace().first_shard().group.persist_handle();
        if matches!(spawn_blocking(move || tables.persist()).await, Ok(Ok(_))) {
            *secured = current;
        }
    }
}

fn auth_state(node: &Handle) -> (bool, u64) {
    let view = node.default_keyspace().local_view();
    (view.auth().is_enabled(), if view.auth().is_enabled() { view.auth().revision() } else { 0 })
}

/// Restarts the node when it has its default keyspace again.
pub async fn await_catalog(node: Handle, awaited: AwaitedCatalog) {
    let mut report_at = Instant::now();
    while !awaited.has_arrived(&node.default_keyspace().local_view()) {
        if Instant::now() >= report_at {
            report_at += REPORT_INTERVAL;
            tracing::warn!(
                "this node has lost the tables of the default keyspace, and serves no clients until it has them again. \
                 If no other member has them, restore a backup: see docs/operating/disks.md"
            );
        }
        sleep(INTERVAL / 50).await;
    }
    node.restart("it has its default keyspace again, and opens the others");
}
