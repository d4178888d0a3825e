//! `/v1/recovery`: the plan of `quorate member recover`, and the start of its job. Only for root.
//! [`Recovery::plan`] decides.
//!
//! If the default keyspace has no majority, it can neither confirm the user nor run a job. Then all
//! remaining nodes confirm that none has newer users, and the request recovers that keyspace first.

use crate::jobs::{self, JobInfo};
use crate::request::parse;
use axum::extract::Request;
use http::StatusCode;
use quorate_control::jobs::describe_obstacle;
use quorate_driver::{AuditEvent, AuditKind, Member, RecoveryReport};
use quorate_front_end::audit;
use quorate_front_end::gate::{Caller, Right};
use quorate_front_end::http_request::body_of;
use quorate_front_end::page::Page;
use quorate_http::{
    ErrorCode, Operation, Response, Route, Routes, Topic, json_error, json_of, json_response,
};
use quorate_membership::{ClusterMetadata, Task};
use quorate_node::declaration::{DEFAULT_KEYSPACE, DEFAULT_WRITE_QUORUM, Keyspace, Level};
use quorate_node::forced_recovery::{INDEX_GAP, Obstacle, Plan, Recovery, Verdict};
use quorate_types::{GroupId, NodeId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const REQUEST_LEN_MAX_BYTES: usize = 8 << 10;
/// How long a request waits until the default keyspace works again, and how often it looks.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const SURVEY_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    RecoverShards,
}

pub(crate) const ROUTES: Routes<Action> = Routes {
    topic: Topic { name: "Recovery", page: "operating/repair.md", errors: &[ErrorCode::Conflict] },
    table: &[(
        Action::RecoverShards,
        Operation::new("POST", "/v1/recovery", "Plan the recovery of shards, or start its job")
            .body(json_of::<RecoveryRequest>(), r#"{"lost": []}"#)
            .responses(&[(200, json_of::<RecoveryPlan>())])
            .errors(&[ErrorCode::OutcomeUnknown]),
    )],
};

#[derive(Clone, Serialize, Deserialize, Debug, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RecoveryRequest {
    /// Names or ids.
    pub lost: Vec<String>,
    #[serde(default)]
    pub allow_empty: bool,
    /// Without it, nothing is changed.
    #[serde(default)]
    pub execute: bool,
}

/// The state before the job.
#[derive(Clone, Default, Serialize, Deserialize, Debug, JsonSchema)]
pub struct RecoveryPlan {
    /// The names of the nodes that are not recorded as lost yet.
    pub lost: Vec<String>,
    /// Whether all other nodes reject the lost ones.
    pub is_fenced: bool,
    pub shards: Vec<AffectedShard>,
    /// Those that involve one of `shards`. Only without `execute`.
    pub transactions: Vec<OpenTransaction>,
    /// Only with `execute`.
    pub job: Option<JobInfo>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, Debug, JsonSchema)]
pub struct AffectedShard {
    pub keyspace: String,
    pub shard: u32,
    pub outcome: ShardOutcome,
    /// The node with the copy that it continues from, and the number of keys there.
    pub node: Option<String>,
    pub keys: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Debug, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ShardOutcome {
    Elects,
    Continues,
    NoCopy,
    /// It needs no leader, and the lost nodes were enough to acknowledge a write.
    Merges,
}

/// A prepared transaction, with its first keys in `shard`.
#[derive(Clone, Serialize, Deserialize, Debug, JsonSchema)]
pub struct OpenTransaction {
    pub keyspace: String,
    pub shard: u32,
    pub coordinator: u32,
    pub keys: Vec<String>,
}

/// What the remaining nodes report at one moment, and what follows from it.
struct Situation {
    list: Arc<ClusterMetadata>,
    reports: BTreeMap<NodeId, RecoveryReport>,
    plan: Plan,
}

pub(super) async fn respond(
    caller: Caller,
    _: Route<Action>,
    request: Request,
) -> Result<Page, Page> {
    let server = &*caller.server;
    let (mut parts, body) = request.into_parts();
    let request: RecoveryRequest = parse(&body_of(&mut parts, body, REQUEST_LEN_MAX_BYTES).await?)?;

    let synced = caller.sync_users().await;
    caller.check(Right::UnconfirmedRoot)?;
    let recovery = Recovery {
        lost: resolve(server.handle.default_keyspace().local_view().members(), &request.lost)?,
        allows_empty: request.allow_empty,
        index_gap: INDEX_GAP,
    };
    let Situation { list, reports, plan } = survey(&caller, &recovery, !request.execute).await?;
    if !plan.recovers_default() {
        synced?;
    }

    let new = &recovery.lost - &list.lost;
    let lost = new.iter().map(|id| list.name_of(*id)).collect();
    let mut shown = RecoveryPlan { lost, is_fenced: plan.is_fenced, ..RecoveryPlan::default() };
    for keyspace in server.handle.declarations().hosted() {
        shown.add_shards(keyspace, &list, &new, &plan, &reports);
        shown.add_transactions(keyspace, &plan, &reports);
    }

    if request.execute {
        let targets =
            recovery.lost.iter().map(|id| format!("member {}", list.name_of(*id))).collect();
        let event = AuditEvent { targets, ..caller.principal.audit_event("recover") };
        if plan.recovers_default() {
            let mut event = event.clone();
            event.targets.push(format!("keyspace {DEFAULT_KEYSPACE}"));
            let audited = audit::Pending::new(&server.handle, AuditKind::Change, event);
            let recovered = recover_default(&caller, &recovery).await;
            let refusal = recovered.as_ref().err().map(|page| page.0.status().to_string());
            audited.end(Some(refusal.unwrap_or_else(|| audit::OK.to_owned())));
            recovered?;
        }

        // The recovered log can end with a change of the users that no node had applied.
        caller.check(Right::UnconfirmedRoot)?;
        let task = Task::Recover { lost: recovery.lost, allows_empty: request.allow_empty };
        shown.job = Some(jobs::start(server, task, event).await?);
    }
    Ok(Page(json_response(StatusCode::OK, &shown)))
}

/// Asks all nodes, and plans. A plan that recovers the default keyspace is returned only if the
/// caller is root according to the newest users of any of them.
async fn survey(
    caller: &Caller,
    recovery: &Recovery,
    lists_prepared: bool,
) -> Result<Situation, Page> {
    let handle = &caller.server.handle;
    let list = handle.default_keyspace().local_view().members().clone();
    let reports = handle.recovery_reports(lists_prepared).await;
    let groups = reports.iter().map(|(id, report)| (*id, report.groups.clone())).collect();
    let plan = recovery.plan(&list, &groups).map_err(|obstacle| {
        let text =
            handle.with_cluster(list.clone(), |cluster| describe_obstacle(cluster, obstacle));
        // A node in a minority may only be cut off, so the client tries another one.
        let is_minority = obstacle == Obstacle::Minority;
        json_error(if is_minority { ErrorCode::Unavailable } else { ErrorCode::Conflict }, &text)
    })?;

    if plan.recovers_default() {
        let own = reports.get(&handle.node_id()).map(|report| report.users_version);
        if let Some((id, _)) = reports.iter().find(|(_, report)| Some(report.users_version) > own) {
            let text = format!(
                "{} has newer users and roles than this node: send the command there",
                list.name_of(*id)
            );
            return Err(json_error(ErrorCode::Unavailable, &text).into());
        }
        caller.check(Right::UnconfirmedRoot)?;
    }
    Ok(Situation { list, reports, plan })
}

/// Sends the order for the default keyspace, until this node has its new state. Nothing is stored,
/// so a later request continues if this one is dropped.
async fn recover_default(caller: &Caller, recovery: &Recovery) -> Result<(), Page> {
    let deadline = Instant::now() + DEFAULT_TIMEOUT;
    while Instant::now() < deadline {
        // An obstacle can be brief now, because the nodes change their connections.
        match survey(caller, recovery, false).await.map(|situation| situation.plan) {
            Ok(Plan { default_order: Some(order), .. }) => {
                caller.server.handle.order_recovery(order);
            }
            Ok(plan) if !plan.recovers_default() && caller.sync_users().await.is_ok() => {
                return Ok(());
            }
            _ => {}
        }
        sleep(SURVEY_INTERVAL).await;
    }

    let text = "`default` does not work yet, but its recovery may have begun: repeat the command";
    Err(json_error(ErrorCode::OutcomeUnknown, text).into())
}

/// A name means the present member that has it, or else all removed ones.
fn resolve(list: &ClusterMetadata, names: &[String]) -> Result<BTreeSet<NodeId>, Response> {
    let mut ids = BTreeSet::new();
    for given in names {
        let find = |members: &BTreeMap<NodeId, Member>| {
            let is_meant = |id: &NodeId| {
                list.name_of(*id) == *given || u64::from_str_radix(given, 16) == Ok(id.0)
            };
            Some(members.keys().copied().filter(is_meant).collect::<Vec<_>>())
                .filter(|ids| !ids.is_empty())
        };
        let unknown = || {
            let text =
                format!("no member has the name or id {given:?}: `quorate member list` shows them");
            json_error(ErrorCode::Conflict, &text)
        };
        ids.extend(find(&list.present).or_else(|| find(&list.removed)).ok_or_else(unknown)?);
    }
    Ok(ids)
}

impl RecoveryPlan {
    fn add_shards(
        &mut self,
        keyspace: &Keyspace,
        list: &ClusterMetadata,
        lost: &BTreeSet<NodeId>,
        plan: &Plan,
        reports: &BTreeMap<NodeId, RecoveryReport>,
    ) {
        let writes = if keyspace.level == Level::Causal {
            1
        } else {
            keyspace.writes.unwrap_or(DEFAULT_WRITE_QUORUM)
        };
        for group in keyspace.shards() {
            let replicas = list
                .replicas
                .get(&group)
                .into_iter()
                .flat_map(|placement| placement.replicas.current.keys());
            let lost_replicas = replicas.filter(|id| lost.contains(id)).count();
            let (outcome, node) = match plan.shards.get(&group) {
                Some(Verdict::Elects) => (ShardOutcome::Elects, None),
                Some(Verdict::ContinuesFrom(node)) => (ShardOutcome::Continues, Some(*node)),
                Some(Verdict::NoCopy) => (ShardOutcome::NoCopy, None),
                None if lost_replicas >= writes.into() => (ShardOutcome::Merges, None),
                None => continue,
            };
            self.shards.push(AffectedShard {
                keyspace: keyspace.name.clone(),
                shard: group.0 - keyspace.id.0,
                outcome,
                node: node.map(|id| list.name_of(id)),
                keys: node.and_then(|id| reports[&id].keys.get(&group).copied()).unwrap_or(0),
            });
        }
    }

    fn add_transactions(
        &mut self,
        keyspace: &Keyspace,
        plan: &Plan,
        reports: &BTreeMap<NodeId, RecoveryReport>,
    ) {
        let is_forced = |number: u32| {
            plan.shards
                .get(&GroupId(keyspace.id.0 + number))
                .is_some_and(|verdict| *verdict != Verdict::Elects)
        };
        for group in keyspace.shards() {
            let lists = reports.values().filter_map(|report| {
                Some((report.groups.get(&group)?.last, report.prepared.get(&group)?))
            });
            for prepared in lists.max_by_key(|(last, _)| *last).into_iter().flat_map(|(_, all)| all)
            {
                let shard = group.0 - keyspace.id.0;
                let coordinator = prepared.coordinator as u32;
                if is_forced(shard) || is_forced(coordinator) {
                    let keyspace = keyspace.name.clone();
                    let keys = prepared.keys.clone();
                    self.transactions.push(OpenTransaction { keyspace, shard, coordinator, keys });
                }
            }
        }
    }
}
