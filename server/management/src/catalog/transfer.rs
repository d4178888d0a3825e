//! Starts the jobs that copy or convert a keyspace.

use super::{Target, check_no_leftover_rights};
use crate::jobs::{self, JobInfo};
use crate::request::{invalid, refused, unavailable};
use quorate_driver::{AuditEvent, audit_name, without_client};
use quorate_front_end::gate::Caller;
use quorate_front_end::server::Server;
use quorate_http::{ErrorCode, Response, json_error};
use quorate_membership::Task;
use quorate_node::declaration::{ChangeRefusal, Data, DeclarationError, Keyspace, Settings};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long the search for keys that the new keyspace cannot hold may take.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(45);

/// The limits of a linearizable keyspace with shards.
pub const LIMITS_OF_SHARDS: [&str; 3] = [
    "commands that combine whole values, such as RENAME and ZUNIONSTORE, need the same {tag} in keys above 16 MiB",
    LIMIT_OF_SCRIPTS,
    "a new leaderboard spans shards, unless its name has a {tag}",
];
const LIMIT_OF_SCRIPTS: &str =
    "scripts cannot use commands for all keys, such as SCAN, KEYS, DBSIZE and FLUSHDB";
const LIMITS_WITHOUT_LEADER: [&str; 5] = [
    "all commands that change lists or streams, and all blocking commands",
    "functions, and scripts that write",
    "without local_conditions: conditions, and so locks, such as SET NX, GETDEL, WATCH and CL.THROTTLE",
    "without local_conditions: writes that depend on what is there, such as APPEND, RENAME, SPOP and ZUNIONSTORE",
    "times to live of fields",
];
const LIMITS_OF_SHARDS_WITHOUT_LEADER: [&str; 2] = [
    "a transaction, or a command that combines keys, needs the same {tag} in all",
    LIMIT_OF_SCRIPTS,
];
const LIMIT_OF_LEADER: &str = "all writes on a node that reaches no majority. Of concurrent values, only the one that reads show is kept";

/// The body of `POST /v1/keyspaces/NAME/convert`.
#[derive(Clone, Default, Serialize, Deserialize, Debug, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ConvertRequest {
    /// As for `alter`.
    pub settings: Settings,
    /// Leaves the keys behind that the new declaration cannot hold. Otherwise, they make the job
    /// fail.
    pub leave_keys: bool,
    /// Only returns the plan.
    pub dry_run: bool,
}

/// The body of `POST /v1/keyspaces/NAME/copy`.
#[derive(Clone, Serialize, Deserialize, Debug, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CopyRequest {
    /// The name of the new keyspace.
    pub to: String,
    /// The settings in which it differs from the source.
    #[serde(default)]
    pub settings: Settings,
    #[serde(default)]
    pub leave_keys: bool,
    /// Homes and permissions may name the new keyspace already.
    #[serde(default)]
    pub keep_rights: bool,
}

/// What a change of settings means for the data and the clients.
#[derive(Clone, Serialize, Deserialize, Debug, JsonSchema)]
pub struct Conversion {
    /// Whether all keys must move. If not, `alter` makes the change, and no job is started.
    pub moves_keys: bool,
    pub declaration: Keyspace,
    /// The commands that work now, and that the new declaration refuses.
    pub limits: Vec<String>,
    /// How many keys the new declaration cannot hold, and the first ones. Only a dry run searches
    /// them.
    pub incompatible_keys: Option<u64>,
    pub examples: Vec<IncompatibleKeyInfo>,
    pub job: Option<JobInfo>,
}

/// A key that a declaration cannot hold.
#[derive(Clone, Serialize, Deserialize, Debug, JsonSchema)]
pub struct IncompatibleKeyInfo {
    pub database: u16,
    /// With escapes, and shortened.
    pub key: String,
    pub reason: String,
}

fn with_settings(was: &Keyspace, settings: &Settings) -> Result<Keyspace, Response> {
    let now =
        settings.applied_to(was).map_err(|error| invalid(&format!("invalid settings: {error}")))?;
    if now.name == was.name { Ok(now) } else { Err(invalid("`name` is no setting")) }
}

fn limits(was: &Keyspace, now: &Keyspace) -> Vec<String> {
    let mut limits = Vec::new();
    match (was.level.has_leader(), now.level.has_leader()) {
        (true, false) => limits.extend(LIMITS_WITHOUT_LEADER),
        (false, true) => limits.push(LIMIT_OF_LEADER),
        _ => {}
    }
    if now.is_sharded() && was.target() != now.target() {
        match now.level.has_leader() {
            true => limits.extend(LIMITS_OF_SHARDS),
            false => limits.extend(LIMITS_OF_SHARDS_WITHOUT_LEADER),
        }
    }
    limits.into_iter().map(str::to_owned).collect()
}

fn event(caller: &Caller, action: &str, source: &Keyspace, wanted: &Keyspace) -> AuditEvent {
    let event = caller.principal.audit_event(action);
    AuditEvent { keyspace: Some(source.name.clone()), targets: vec![wanted.line()], ..event }
}

pub(super) async fn convert(
    server: &Server,
    caller: &Caller,
    target: Target<'_>,
    request: &ConvertRequest,
) -> Result<Conversion, Response> {
    let declarations = server.handle.declarations();
    let was = target.find(&declarations).map_err(|error| refused(&error))?;
    let now = with_settings(was, &request.settings)?;

    // Splits add shards without changing the declaration.
    let merges = request
        .settings
        .0
        .get("shards")
        .is_some_and(|shards| shards.as_u64() == now.shards.map(u64::from))
        && now.shards.is_some_and(|shards| shards != was.shard_count());
    let moves_keys =
        merges || matches!(now.replacing(was), Err(DeclarationError::NeedsConversion { .. }));

    let declaration = now.converting(was).map_err(|error| refused(&error.into()))?;
    let limits = if moves_keys { limits(was, &declaration) } else { Vec::new() };
    let mut conversion = Conversion {
        moves_keys,
        declaration,
        limits,
        incompatible_keys: None,
        examples: Vec::new(),
        job: None,
    };

    if moves_keys && request.dry_run {
        find_incompatible_keys(server, was, &mut conversion).await?;
    } else if moves_keys {
        let wanted = &conversion.declaration;
        let task = Task::Convert {
            from: was.id,
            declaration: wanted.encoded(),
            leaves_keys: request.leave_keys,
        };
        conversion.job =
            Some(jobs::start(server, task, event(caller, "convert keyspace", was, wanted)).await?);
    }
    Ok(conversion)
}

async fn find_incompatible_keys(
    server: &Server,
    was: &Keyspace,
    conversion: &mut Conversion,
) -> Result<(), Response> {
    let target = conversion.declaration.target();
    if was.data == Data::Keys || was.target() == target {
        conversion.incompatible_keys = Some(0);
        return Ok(());
    }
    let keyspace =
        server.handle.hosted_keyspace(was.id).ok_or_else(|| refused(&ChangeRefusal::Overtaken))?;
    let search =
        tokio::time::timeout(SEARCH_TIMEOUT, without_client(keyspace.incompatible_keys(target)))
            .await;
    let too_long = |_| {
        json_error(
            ErrorCode::Overloaded,
            "the keys could not be searched in time; nothing was changed",
        )
    };
    let found = search.map_err(too_long)?.map_err(unavailable)?;
    conversion.incompatible_keys = Some(found.count);
    for incompatible in found.examples {
        let key = audit_name(&incompatible.key);
        conversion.examples.push(IncompatibleKeyInfo {
            database: incompatible.database,
            key,
            reason: incompatible.obstacle.to_string(),
        });
    }
    Ok(())
}

pub(super) async fn copy(
    server: &Server,
    caller: &Caller,
    target: Target<'_>,
    request: &CopyRequest,
) -> Result<JobInfo, Response> {
    let declarations = server.handle.declarations();
    let source = target.find(&declarations).map_err(|error| refused(&error))?;
    let name = request.to.clone();
    let like =
        Keyspace { name, select: None, other_databases: false, read_only: false, ..source.clone() };
    let wanted = with_settings(&like, &request.settings)?;
    wanted.check().map_err(|error| refused(&error.into()))?;
    if !request.keep_rights && declarations.get(&wanted.name).is_none() {
        check_no_leftover_rights(server, &wanted.name)?;
    }
    let task = Task::Copy {
        from: source.id,
        declaration: wanted.encoded(),
        leaves_keys: request.leave_keys,
    };
    jobs::start(server, task, event(caller, "copy keyspace", source, &wanted)).await
}
