//! The catalog of keyspaces: `/v1/keyspaces`, `/v1/keyspaces/NAME`, and its `alter`, `convert`,
//! `copy`, `split`, `delete` and `undelete`.
//!
//! Only root may change the catalog. A tenant sees its own keyspaces, and every other user all of
//! them. A change responds with the state of its keyspace. The status is 202 as long as a member
//! may still act as before a change that needs all of them.

pub(crate) mod routes;
pub(crate) mod transfer;

pub(super) use routes::ROUTES;

use crate::request::{check_no_leftover_rights, failed, invalid, parse, refused, unavailable};
use axum::extract::Request;
use http::StatusCode;
use quorate_driver::{AuditEvent, AuditKind, ChangeError, Changed, RequestFailure, audit_name};
use quorate_front_end::audit;
use quorate_front_end::gate::{Caller, Right};
use quorate_front_end::http_request::body_of;
use quorate_front_end::page::Page;
use quorate_front_end::server::Server;
use quorate_http::{ErrorCode, Response, Route, json_error, json_response};
use quorate_membership::{ClusterMetadata, Usage};
use quorate_node::declaration::{
    Change, ChangeRefusal, DATABASES_MAX, Data, Declarations, Keyspace, KeyspaceState, Level,
    Settings, awaited_members,
};
use routes::Action;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a split waits for current reports of the replicas. Members renew theirs each second.
const REPORTS_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a deleted keyspace keeps its data by default.
const KEEP_S: u64 = quorate_control::jobs::DELETED_KEPT_S;
const KEEP_MAX_S: u64 = 30 * KEEP_S;
const REQUEST_LEN_MAX_BYTES: usize = 4 << 10;
/// In this time, a continuous backup gets the last writes of a deleted keyspace.
const BACKUP_KEEP_S: u64 = 10;

/// The response to `GET /v1/keyspaces`.
#[derive(Serialize, Deserialize, Debug, JsonSchema)]
pub struct KeyspaceList {
    /// Those that serve clients, sorted by name.
    pub keyspaces: Vec<KeyspaceInfo>,
    /// Those that are being created or were deleted, oldest first.
    pub hidden: Vec<KeyspaceInfo>,
}

/// One keyspace in the catalog.
#[derive(Clone, Serialize, Deserialize, Debug, JsonSchema)]
#[schemars(rename = "Keyspace")]
pub struct KeyspaceInfo {
    pub name: String,
    pub level: Level,
    pub data: Data,
    /// The numbers with which Redis clients select it. Without any, they reach it by its name or as
    /// their home.
    pub databases: Vec<u16>,
    /// It changes when a job replaces the data, and is never used again.
    pub id: u32,
    pub state: KeyspacePhase,
    /// The Unix time in seconds at which it is purged, if it is deleted.
    pub until_s: Option<u64>,
    pub declaration: Keyspace,
    /// The numbers of its shards.
    pub shards: Vec<usize>,
    /// The one of them that a split is still creating.
    pub splitting: Option<u8>,
    /// The members that should vote in any of its shards. Empty if all do, or if it has no leader.
    pub voters: Vec<String>,
    /// The members that do not have the newest catalog yet.
    pub behind: Vec<String>,
    /// The members without which its last change is not complete.
    pub awaited: Vec<String>,
    /// The version of the catalog with its last change that needs all members, such as `read_only`.
    pub awaited_version: u64,
}

/// [`KeyspaceState`] without its times.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Debug, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum KeyspacePhase {
    Creating,
    Serving,
    Deleted,
    Purged,
}

impl KeyspaceList {
    fn of(list: &ClusterMetadata) -> Result<KeyspaceList, Response> {
        let declarations =
            Declarations::of_catalog(&list.catalog).map_err(|error| refused(&error.into()))?;
        let behind =
            list.unconfirmed(list.catalog.version).map(|id| list.present[&id].name.clone());
        let behind: Vec<String> = behind.collect();
        let selected = (0..DATABASES_MAX)
            .filter_map(|number| Some((number, declarations.selected(number)?.id)));
        let selected: Vec<_> = selected.collect();

        let describe = |keyspace: &Keyspace, state| {
            let (state, until_s) = match state {
                KeyspaceState::Creating => (KeyspacePhase::Creating, None),
                KeyspaceState::Serving => (KeyspacePhase::Serving, None),
                KeyspaceState::Deleted { until_s } => (KeyspacePhase::Deleted, Some(until_s)),
                KeyspaceState::Purged => (KeyspacePhase::Purged, None),
            };
            let entry = list.catalog.keyspaces.get(&keyspace.id);
            KeyspaceInfo {
                name: keyspace.name.clone(),
                level: keyspace.level,
                data: keyspace.data,
                databases: selected
                    .iter()
                    .filter(|(_, id)| *id == keyspace.id)
                    .map(|selection| selection.0)
                    .collect(),
                id: keyspace.id.0,
                state,
                until_s,
                declaration: keyspace.clone(),
                shards: keyspace.shard_set().iter().collect(),
                splitting: keyspace.splitting,
                voters: voters(list, keyspace),
                behind: behind.clone(),
                awaited: awaited_members(list, keyspace.id),
                awaited_version: entry.map_or(0, |entry| entry.awaited_version),
            }
        };

        Ok(KeyspaceList {
            keyspaces: declarations
                .iter()
                .map(|keyspace| describe(keyspace, KeyspaceState::Serving))
                .collect(),
            hidden: declarations
                .hidden()
                .iter()
                .map(|hidden| describe(&hidden.keyspace, hidden.state))
                .collect(),
        })
    }

    /// Only the keyspaces that a client may see.
    fn seen_by(mut self, caller: &Caller) -> KeyspaceList {
        self.keyspaces.retain(|keyspace| caller.may_see(&keyspace.name));
        self.hidden.retain(|keyspace| caller.may_see(&keyspace.name));
        self
    }

    pub fn iter(&self) -> impl Iterator<Item = &KeyspaceInfo> {
        self.keyspaces.iter().chain(self.hidden.iter().rev())
    }

    /// The keyspace that serves this name, or else the newest hidden one that has it.
    ///
    /// # Errors
    /// [`ChangeRefusal::NotFound`].
    pub fn named(&self, name: &str) -> Result<&KeyspaceInfo, ChangeRefusal> {
        self.iter().find(|keyspace| keyspace.name == name).ok_or_else(|| not_found(name))
    }
}

/// It needs a majority only if it must be fresh.
async fn list(server: &Server, caller: &Caller, is_fresh: bool) -> Result<Page, Page> {
    let list = if is_fresh {
        fresh(server).await?
    } else {
        KeyspaceList::of(server.handle.default_keyspace().local_view().members())?
    };
    Ok(Page(json_response(StatusCode::OK, &list.seen_by(caller))))
}

/// With `keeps_rights`, homes and permissions may name the keyspace already.
async fn create(
    server: &Server,
    caller: &Caller,
    list: &KeyspaceList,
    keyspace: Keyspace,
    keeps_rights: bool,
) -> Result<Page, Page> {
    if !keeps_rights && list.keyspaces.iter().all(|listed| listed.name != keyspace.name) {
        check_no_leftover_rights(server, &keyspace.name)?;
    }
    let audited = begin_audit(server, caller, "create", &keyspace.name, vec![keyspace.line()]);
    let user = caller.principal.name().unwrap_or_default().to_owned();
    report(audited, described(server, server.handle.create_keyspace_as(&keyspace, &user).await))
}

/// Handles a request whose path starts with `/v1/keyspaces`.
pub(super) async fn respond(
    caller: Caller,
    Route { action, arguments }: Route<Action>,
    request: Request,
) -> Result<Page, Page> {
    let server = caller.server.clone();
    let uri = request.uri().clone();
    let server = &server;
    let (mut parts, body) = request.into_parts();
    let name = &*arguments.text("keyspace");
    let query = &arguments.query;
    let id = query.value("id").map(str::parse::<u32>).transpose();
    let target = Target { name, id: id.map_err(|_| invalid("`id` must be the id of a keyspace"))? };

    if action == Action::ListKeyspaces {
        return list(server, &caller, query.has("fresh")).await;
    }
    if action == Action::GetKeyspace {
        let list = fresh(server).await?.seen_by(&caller);
        return Ok(Page(json_response(
            StatusCode::OK,
            list.named(name).map_err(|error| refused(&error))?,
        )));
    }

    let list = KeyspaceList::of(server.handle.default_keyspace().local_view().members())?;
    let body = body_of(&mut parts, body, REQUEST_LEN_MAX_BYTES).await?;
    if action == Action::CreateKeyspace {
        return create(server, &caller, &list, parse(&body)?, query.has("keep_rights")).await;
    }
    if action == Action::CopyKeyspace {
        let job = transfer::copy(server, &caller, target, &parse(&body)?).await?;
        return Ok(Page(json_response(StatusCode::ACCEPTED, &job)));
    }
    if action == Action::ConvertKeyspace {
        let conversion = transfer::convert(server, &caller, target, &parse(&body)?).await?;
        let status = if conversion.job.is_some() { StatusCode::ACCEPTED } else { StatusCode::OK };
        return Ok(Page(json_response(status, &conversion)));
    }

    let mut settings = parse::<Map<String, Value>>(&body)?;
    // Only in a change of settings does `null` differ from a missing field.
    settings.retain(|_, value| !value.is_null() || action == Action::AlterKeyspace);
    let settings = settings.into_iter().map(|(name, value)| format!("{name}={value}"));
    let verb = uri.path().rsplit('/').next().unwrap_or_default();
    let audited = begin_audit(server, &caller, verb, name, settings.collect());

    let info = match action {
        Action::AlterKeyspace => alter(server, target, &parse(&body)?).await,
        Action::SplitKeyspace => split(server, target, parse(&body)?).await,
        Action::DeleteKeyspace => delete_keyspace(server, &list, target, parse(&body)?).await,
        Action::UndeleteKeyspace => undelete(server, &list, target, parse(&body)?).await,
        Action::ListKeyspaces
        | Action::GetKeyspace
        | Action::CreateKeyspace
        | Action::CopyKeyspace
        | Action::ConvertKeyspace => {
            unreachable!("they have their response")
        }
    };
    report(audited, info)
}

fn begin_audit(
    server: &Server,
    caller: &Caller,
    action: &str,
    name: &str,
    targets: Vec<String>,
) -> audit::Pending {
    let event = caller.principal.audit_event(&format!("{action} keyspace"));
    let keyspace = Some(audit_name(name.as_bytes()));
    audit::Pending::new(
        &server.handle,
        AuditKind::Change,
        AuditEvent { keyspace, targets, ..event },
    )
}

/// The keyspace that a request means. With an id, a request that is late or repeated cannot change
/// another one.
#[derive(Clone, Copy)]
struct Target<'a> {
    name: &'a str,
    id: Option<u32>,
}

impl Target<'_> {
    fn find(self, declarations: &Declarations) -> Result<&Keyspace, ChangeRefusal> {
        let keyspace = declarations.get(self.name).ok_or_else(|| not_found(self.name))?;
        if self.id.is_none_or(|id| id == keyspace.id.0) {
            Ok(keyspace)
        } else {
            Err(ChangeRefusal::Overtaken)
        }
    }
}

async fn alter(
    server: &Server,
    target: Target<'_>,
    settings: &Settings,
) -> Result<KeyspaceInfo, Response> {
    // Whether the settings can be read does not depend on the old ones.
    let renamed = settings.applied_to(&Keyspace::plain(target.name, Data::Keys));
    if renamed.map_err(|error| invalid(&format!("invalid settings: {error}")))?.name != target.name
    {
        return Err(invalid(
            "`name` cannot be altered: `quorate keyspace copy` creates a keyspace with another one",
        ));
    }
    let change = |declarations: &Declarations| {
        let keyspace = settings
            .applied_to(target.find(declarations)?)
            .map_err(|_| ChangeRefusal::Overtaken)?;
        Ok(Change::Alter { keyspace })
    };
    described(server, server.handle.change_keyspace(change).await)
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
struct SplitOptions {
    shard: Option<u8>,
}

/// Begins to split a shard in the middle; by default the largest one.
async fn split(
    server: &Arc<Server>,
    target: Target<'_>,
    SplitOptions { shard }: SplitOptions,
) -> Result<KeyspaceInfo, Response> {
    let declarations = server.handle.declarations();
    let name = target.name;
    let keyspace = target.find(&declarations).map_err(|error| refused(&error))?;
    let shards = keyspace.shard_set();
    let list = server.handle.default_keyspace().local_view().members().clone();

    let size = |shard: &usize| {
        let len_bytes =
            list.usage.get(&keyspace.id.shard(*shard)).map_or(0, |usage| usage.len_bytes);
        // Among shards of equal size, the one with most buckets wins, then the lowest number.
        (len_bytes.max(Usage::LEN_MIN_BYTES), shards.buckets(*shard).len(), Reverse(*shard))
    };
    let is_meant = |candidate: &usize| shard.is_none_or(|shard| *candidate == usize::from(shard));
    let largest = shards
        .iter()
        .filter(is_meant)
        .filter(|candidate| shards.middle(*candidate).is_some())
        .max_by_key(size);
    let Some((parent, at)) = largest.and_then(|shard| Some((shard, shards.middle(shard)?))) else {
        return Err(invalid(&match shard {
            Some(shard) if !shards.contains(shard.into()) => format!(
                "keyspace {name:?} has no shard {shard}: `quorate keyspace show {name}` lists its shards"
            ),
            _ => "a shard with only 64 hash slots cannot be split".to_owned(),
        }));
    };

    let group = keyspace.id.shard(parent);
    if let Err(refusal) = server.handle.with_cluster(list, |cluster| cluster.check_growth(group)) {
        let text = format!("nothing was split, because {refusal}");
        return Err(json_error(ErrorCode::OutOfSpace, &text));
    }
    if let Some(limit) = keyspace.eviction().filter(|_| keyspace.may_split()) {
        let needed = split_needs_bytes(server, keyspace, parent).await;
        if needed > limit.max_memory_bytes {
            let mib = needed.div_ceil(1 << 20);
            let text = format!(
                "shard {parent} was not split: each half would get half of its memory limit, and one has more data than \
                 that. Raise the quota_bytes of keyspace {name:?} to at least {mib}mb, or give fewer keys the \
                 same {{tag}}"
            );
            return Err(json_error(ErrorCode::Conflict, &text));
        }
    }

    let change =
        |all: &Declarations| target.find(all).map(|_| Change::Split { name: name.into(), at });
    described(server, server.handle.change_keyspace(change).await)
}

/// The memory limit that the keyspace needs if `parent` splits, as its replicas report it.
async fn split_needs_bytes(server: &Arc<Server>, keyspace: &Keyspace, parent: usize) -> u64 {
    let deadline = Instant::now() + REPORTS_TIMEOUT;
    loop {
        let collected = crate::monitor::collect_within(server, Duration::ZERO).await;
        let reports = collected.others.iter().chain([&collected.own]);
        let mut needed = 0;
        let mut are_current = true;
        for report in reports.filter_map(|node| node.keyspace(&keyspace.name)) {
            let shard = report.shards.iter().find(|shard| shard.number as usize == parent);
            if let Some(replica) = shard.and_then(|shard| shard.replica.as_ref()) {
                needed = needed.max(replica.split_needs_bytes);
                let has_all_splits =
                    report.split.is_none() && report.shards.len() == keyspace.shard_set().len();
                are_current &= has_all_splits && report.declaration.eviction().is_some();
            }
        }
        // A report from before the last split describes other halves. During a split, the next one
        // is refused anyway.
        if are_current || keyspace.splitting.is_some() || Instant::now() >= deadline {
            return needed;
        }
        tokio::time::sleep(REPORTS_TIMEOUT / 10).await;
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
struct DeleteOptions {
    #[schemars(range(max = KEEP_MAX_S))]
    keep_s: Option<u64>,
}

async fn delete_keyspace(
    server: &Server,
    list: &KeyspaceList,
    Target { name, id }: Target<'_>,
    DeleteOptions { keep_s }: DeleteOptions,
) -> Result<KeyspaceInfo, Response> {
    let mut keep_s = keep_s.unwrap_or(KEEP_S);
    if keep_s > KEEP_MAX_S {
        return Err(invalid(
            "a deleted keyspace keeps its data for at most 30 days: choose a shorter time",
        ));
    }

    let found =
        list.iter().find(|keyspace| keyspace.name == name && id.is_none_or(|id| id == keyspace.id));
    let mut info = found.cloned().ok_or_else(|| refused(&not_found(name)))?;
    // A repeated request would reach an older keyspace with the same name.
    if info.state == KeyspacePhase::Deleted && keep_s == 0 && id.is_none() {
        let text =
            format!("keyspace {name:?} is already deleted: to purge it, add ?id={}", info.id);
        return Err(json_error(ErrorCode::Conflict, &text));
    }

    let target = Target { name, id: Some(info.id) };
    let id = info.declaration.id;
    let was_serving = info.state == KeyspacePhase::Serving;
    if info.state == KeyspacePhase::Creating {
        return Err(refused(&ChangeRefusal::BeingCreated { name: info.name }));
    }
    if was_serving {
        // A continuous backup needs some time to get the last writes.
        keep_s = keep_s.max(server.handle.backup_settings().map_or(0, |_| BACKUP_KEEP_S));
        let until_s = server.handle.unix_s() + keep_s;
        let change = |all: &Declarations| {
            target.find(all).map(|_| Change::Delete { name: name.into(), until_s })
        };
        let changed = server.handle.change_keyspace(change).await;
        info = current(server, changed)?.unwrap_or_else(|| purged(info));
    }

    if keep_s > 0 || info.state == KeyspacePhase::Purged {
        return Ok(info);
    }
    match server.handle.change_keyspace(|_| Ok(Change::Purge { id })).await {
        // Its time is over, so the leader purges it, or has just done so.
        Err(_) if was_serving => Ok(info),
        changed => Ok(current(server, changed)?.unwrap_or_else(|| purged(info))),
    }
}

/// A keyspace that has left the catalog, because no member serves it any more.
fn purged(was: KeyspaceInfo) -> KeyspaceInfo {
    KeyspaceInfo {
        state: KeyspacePhase::Purged,
        until_s: None,
        databases: vec![],
        awaited: vec![],
        ..was
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UndeleteOptions {}

async fn undelete(
    server: &Server,
    list: &KeyspaceList,
    Target { name, id }: Target<'_>,
    UndeleteOptions {}: UndeleteOptions,
) -> Result<KeyspaceInfo, Response> {
    if list.keyspaces.iter().any(|keyspace| keyspace.name == name) {
        let text =
            format!("keyspace {name:?} serves clients, so no deleted keyspace can get this name");
        return Err(json_error(ErrorCode::Conflict, &text));
    }
    let change = Change::Undelete { name: name.into(), id: id.map(quorate_types::GroupId) };
    described(server, server.handle.change_keyspace(|_| Ok(change.clone())).await)
}

async fn fresh(server: &Server) -> Result<KeyspaceList, Response> {
    KeyspaceList::of(&*server.handle.sync_catalog().await.map_err(unavailable)?)
}

/// The state of a keyspace after a change; `None` if it is gone.
fn current(
    server: &Server,
    changed: Result<Changed, ChangeError>,
) -> Result<Option<KeyspaceInfo>, Response> {
    let Changed { id, version, .. } = changed.map_err(|error| failed(&error))?;
    let view = server.handle.default_keyspace().local_view();
    if view.members().catalog.version < version {
        return Err(failed(&RequestFailure::TimedOut.into()));
    }
    Ok(KeyspaceList::of(view.members())?.iter().find(|keyspace| keyspace.id == id.0).cloned())
}

fn described(
    server: &Server,
    changed: Result<Changed, ChangeError>,
) -> Result<KeyspaceInfo, Response> {
    current(server, changed)?.ok_or_else(|| refused(&ChangeRefusal::Overtaken))
}

fn report(audited: audit::Pending, info: Result<KeyspaceInfo, Response>) -> Result<Page, Page> {
    audited.end(Some(
        info.as_ref().map_or_else(|refusal| refusal.status().to_string(), |_| audit::OK.to_owned()),
    ));
    let info = info?;
    Ok(Page(json_response(
        if info.awaited.is_empty() { StatusCode::OK } else { StatusCode::ACCEPTED },
        &info,
    )))
}

fn not_found(name: &str) -> ChangeRefusal {
    ChangeRefusal::NotFound { name: name.to_owned() }
}

pub(super) fn right(action: Action) -> Right {
    match action {
        Action::ListKeyspaces | Action::GetKeyspace => Right::User,
        _ => Right::Root,
    }
}

fn voters(list: &ClusterMetadata, keyspace: &Keyspace) -> Vec<String> {
    let groups = keyspace
        .shards()
        .into_iter()
        .filter(|_| keyspace.level.has_leader())
        .filter_map(|group| list.configuration(group));
    let ids: BTreeSet<_> = groups.flat_map(|members| members.voters().to_vec()).collect();
    if ids.len() == list.present.len() {
        return Vec::new();
    }
    Vec::from_iter(ids.into_iter().map(|id| list.name_of(id)).collect::<BTreeSet<_>>())
}
