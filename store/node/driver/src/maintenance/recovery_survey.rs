//! Carries the reports that controllers ask for, and the orders of a [forced
//! recovery](quorate_node::forced_recovery).

use crate::observe::monitoring::Message;
use crate::observe::recovery_report::RecoveryReport;
use crate::runtime::apply_thread::ApplyJob;
use crate::runtime::handle::Handle;
use crate::runtime::inbox::Event;
use quorate_control::room_bytes;
use quorate_membership::Capacity;
use quorate_node::forced_recovery::Order;
use quorate_node::{Input, MachineInput};
use quorate_types::{Lock, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long a node waits for the reports of the others.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a report waits for machines that are busy.
const MACHINES_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Handle {
    /// New reports of all members that respond and have not failed, including this node.
    pub async fn recovery_reports(&self, lists_prepared: bool) -> BTreeMap<NodeId, RecoveryReport> {
        let monitoring = &self.inner.shared.monitoring;
        let _turn = monitoring.surveying.lock().await;
        let survey = getrandom::u64().unwrap_or(self.inner.clock.now().0);
        monitoring.state.hold().survey = Some((survey, BTreeMap::new()));
        let others = self.member_health().into_keys().collect();
        self.send_to(&others, Message::RecoverySurvey { survey, lists_prepared });
        let own = self.recovery_report(lists_prepared).await;
        let awaited = self.responding_members();
        let has_all =
            |(_, all): &(u64, BTreeMap<_, _>)| awaited.iter().all(|id| all.contains_key(id));
        monitoring.wait(SURVEY_TIMEOUT, |state| state.survey.as_ref().is_some_and(has_all)).await;
        let (_, mut reports) = monitoring.state.hold().survey.take().unwrap_or_default();
        reports.extend(own.map(|report| (self.inner.me, report)));
        reports
    }

    /// Sends an order to its node. It can get lost; later reports show its effect.
    pub fn order_recovery(&self, order: Order) {
        if order.node != self.inner.me {
            return self.send_to(&BTreeSet::from([order.node]), Message::Recover { order });
        }
        if let Some(shard) = self.inner.registry.load().shards.get(&order.group) {
            let keyspace = shard.group.name();
            let group = order.group.0;
            let last_index = order.last.1.0;
            tracing::warn!(
                keyspace,
                group,
                last_index,
                "recovering a shard by force: later writes are lost"
            );
            shard.inbox.complete_while_busy(Event::Input(Input::Recover(Box::new(order))));
        }
    }

    pub(crate) async fn on_recovery_survey(self, from: NodeId, survey: u64, lists_prepared: bool) {
        if let Some(report) = self.recovery_report(lists_prepared).await {
            self.send_to(&BTreeSet::from([from]), Message::RecoveryReport { survey, report });
        }
    }

    /// What this node stores, deleted keyspaces included, and how much more it can take.
    #[must_use]
    pub fn capacity(&self) -> Capacity {
        let mut shard_bytes = BTreeMap::new();
        for (id, shard) in &self.inner.registry.load().shards {
            let status = shard.group.redis().status;
            let len_bytes = status.memory_bytes + shard.group.view().live_len_bytes();
            if len_bytes > 0 {
                shard_bytes.insert(*id, len_bytes);
            }
        }

        let meter = self.inner.config.memory_meter.as_ref();
        let free_memory_bytes = meter.and_then(|meter| meter.room_bytes(true));
        let spare_disk_bytes =
            self.free_space().map(|free| free.len_bytes.saturating_sub(free.reserve_len_bytes));
        Capacity {
            free_bytes: room_bytes(free_memory_bytes, spare_disk_bytes),
            memory_bytes: free_memory_bytes.unwrap_or(u64::MAX),
            disk_bytes: room_bytes(None, spare_disk_bytes),
            shard_bytes,
        }
    }

    async fn recovery_report(&self, lists_prepared: bool) -> Option<RecoveryReport> {
        let registry = self.inner.registry.load_full();
        let archived = self.backup_progress().unwrap_or_default().archived;
        let mut report =
            RecoveryReport { capacity: self.capacity(), archived, ..RecoveryReport::default() };
        let users = self.default_keyspace().local_view();
        report.users_version = (users.auth().revision(), users.auth().is_enabled());
        report.scrub = self.inner.shared.integrity.report.hold().clone();
        report.copies.damaged = self.inner.shared.integrity.damaged_tables().into_keys().collect();

        let damaged_shards = registry
            .shards
            .iter()
            .filter(|(_, shard)| shard.group.status.borrow().damage.is_some());
        let damaged = report.copies.damaged.iter().chain(report.scrub.missing.keys());
        report.damaged =
            damaged.chain(damaged_shards.map(|(id, _)| id)).map(|id| id.keyspace()).collect();
        report.is_damaged = !report.damaged.is_empty()
            || self.inner.shared.integrity.has_damaged_segments.load(Ordering::Relaxed);

        let mut listing = Vec::new();
        for (group, shard) in &registry.shards {
            let replica = shard.group.redis().replica.clone();
            if replica.as_ref().is_some_and(|replica| replica.has_data) {
                report.copies.shards.insert(*group);
            }
            if replica.is_some_and(|replica| replica.has_lone_writes) {
                report.lone_writes.insert(*group);
            }

            // The rest concerns only Raft groups.
            let Some(own) = shard.group.status.borrow().recovery.clone() else { continue };
            if lists_prepared && own.is_redis && own.has_copy && (own.leads || own.is_stranded) {
                // The next step of the machine lists its prepared transactions.
                shard.group.redis().lists_prepared = true;
                shard.apply.send(ApplyJob::new(MachineInput::Tick));
                listing.push((*group, shard));
            }
            let redis_keys: u64 =
                shard.group.redis().sizes.iter().map(|size| size.keys as u64).sum();
            report.keys.insert(*group, redis_keys + shard.group.view().key_count());
            if own.has_copy && own.members.contains(self.inner.me) {
                report.copies.shards.insert(*group);
            }
            report.groups.insert(*group, own);
        }

        let deadline = Instant::now() + MACHINES_TIMEOUT;
        for (group, shard) in listing {
            while shard.group.redis().lists_prepared && Instant::now() < deadline {
                sleep(POLL_INTERVAL).await;
            }
            report.prepared.insert(group, shard.group.redis().prepared.clone());
        }

        self.inner.shared.failure.borrow().is_none().then_some(report)
    }
}
