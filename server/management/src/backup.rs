//! `/v1/backup`: the settings of the continuous backup, and what `quorate backup` needs for a
//! restore. The owner of a keyspace can read its objects; the rest is only for root.
//!
//! That command reads the objects through a node, so it needs no access to the bucket. It restores
//! them in its own memory, and sends the result to a job.

use crate::owned::Owned;
use crate::request::{parse, unavailable};
use axum::extract::Request;
use http::StatusCode;
use quorate_archive::driver::{
    AUTHORITIES_LEN_MAX_BYTES, Bucket, BucketError, Destination, Retention, Settings,
};
use quorate_archive::{Branch, ObjectError, keyspace_of_object};
use quorate_driver::{AuditEvent, AuditKind, RequestOptions, audit_name};
use quorate_front_end::audit;
use quorate_front_end::gate::{Caller, Right};
use quorate_front_end::http_request::body_of;
use quorate_front_end::page::Page;
use quorate_front_end::server::Server;
use quorate_http::{
    Content, ErrorCode, Operation, Parameter, Response, Route, Routes, Topic, json_error, json_of,
    json_response, response,
};
use quorate_kv::{Command, Envelope};
use quorate_types::codec::Codec;
use quorate_types::{Bytes, Lock};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

const SETTINGS_LEN_MAX_BYTES: usize = AUTHORITIES_LEN_MAX_BYTES + (12 << 10);
/// With less, objects would be deleted while a restore reads them.
const KEEP_MIN_S: u32 = 30;
/// The maximum number of kept snapshots of a keyspace without a leader. Each manifest lists them.
const SNAPSHOTS_MAX: u32 = 20_000;
/// What an owner gets instead of the URL.
const HIDDEN_URL: &str = "the storage of the cluster";
const BINARY: &str = "application/octet-stream";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    GetBackup,
    EnableBackup,
    DisableBackup,
    GetBackupManifest,
    GetBackupObject,
}

pub(crate) const ROUTES: Routes<Action> = Routes {
    topic: Topic {
        name: "Backups",
        page: "operating/backups.md",
        errors: &[ErrorCode::Conflict],
    },
    table: &[
        (Action::GetBackup, Operation::new("GET", "/v1/backup", "Get the settings of the continuous backup").responses(&[(200, json_of::<BackupInfo>())])),
        (
            Action::EnableBackup,
            Operation::new("POST", "/v1/backup/enable", "Start the continuous backup, or change its settings")
                .body(
                    json_of::<BackupRequest>(),
                    r#"{"destination": {"url": "s3://backups/production"}, "keep_s": 604800, "interval_s": 3600}"#,
                )
                .responses(&[(200, json_of::<BackupInfo>())])
                .errors(&[ErrorCode::Interrupted]),
        ),
        (
            Action::DisableBackup,
            Operation::new("POST", "/v1/backup/disable", "Stop the continuous backup; its objects stay")
                .responses(&[(200, json_of::<BackupInfo>())])
                .errors(&[ErrorCode::Interrupted]),
        ),
        (
            Action::GetBackupManifest,
            Operation::new("GET", "/v1/backup/manifest", "Read the list of objects, for `quorate backup`").responses(&[(200, Content::Bytes)]),
        ),
        (
            Action::GetBackupObject,
            Operation::new("GET", "/v1/backup/objects/{*name}", "Read an object, for `quorate backup`")
                .parameters(&[Parameter::path("name", "shards/1/0.log", "The name of the object")])
                .responses(&[(200, Content::Bytes)]),
        ),
        ],
};

/// The body of `POST /v1/backup/enable`.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BackupRequest {
    pub destination: Destination,
    /// For how long a moment can be restored. By default, as before in this destination, or 7 days.
    #[schemars(range(min = KEEP_MIN_S, max = u32::MAX))]
    pub keep_s: Option<u32>,
    /// The time between two snapshots of a keyspace without a leader. By default, as before, or an
    /// hour.
    #[schemars(range(min = 1, max = u32::MAX))]
    pub interval_s: Option<u32>,
    /// Changes nothing. The response has only the times that the destination has had so far, or 0.
    #[serde(default)]
    pub dry_run: bool,
}

/// The settings without their secrets.
#[derive(Clone, Default, Serialize, Deserialize, Debug, JsonSchema)]
#[schemars(rename = "Backup")]
pub struct BackupInfo {
    /// `None` without a continuous backup. The two times then are 0.
    pub url: Option<String>,
    /// The URL of the S3 server. `None` for a directory, or if each node takes it from its
    /// environment.
    pub endpoint: Option<String>,
    pub keep_s: u32,
    pub interval_s: u32,
    pub encrypted: bool,
    /// The time of the cluster, in milliseconds since 1970.
    pub unix_ms: i64,
    /// Whether the clocks of most members show this time.
    pub is_time_agreed: bool,
    /// The keyspaces that the user owns, and can restore. `None` for root. Only root sees the URLs.
    pub owned: Option<Vec<String>>,
    /// For the ids of keyspaces that jobs have replaced: their last moments, in milliseconds since
    /// 1970.
    #[schemars(with = "BTreeMap<String, i64>")]
    pub replaced: BTreeMap<u32, i64>,
}

pub(super) fn right(action: Action) -> Right {
    match action {
        Action::GetBackup | Action::GetBackupManifest | Action::GetBackupObject => Right::User,
        Action::EnableBackup | Action::DisableBackup => Right::Root,
    }
}

pub(super) async fn respond(
    caller: Caller,
    Route { action, arguments }: Route<Action>,
    request: Request,
) -> Result<Page, Page> {
    let server = caller.server.clone();
    let server = &*server;
    let (mut parts, body) = request.into_parts();
    Ok(Page(match action {
        Action::GetBackup => info(server, Owned::confirm(&caller).await?.as_ref()),
        Action::EnableBackup => {
            let request = parse(&body_of(&mut parts, body, SETTINGS_LEN_MAX_BYTES).await?)?;
            enable(server, &caller, request).await?
        }
        Action::DisableBackup => store(server, &caller, None).await?,
        Action::GetBackupManifest => {
            let branch = match Owned::confirm(&caller).await? {
                None => branch(server).await?,
                Some(owned) => {
                    let mut manifest = for_owner(server, branch(server)).await?.manifest;
                    manifest.restrict(&owned.ids);
                    Branch { manifest, ..Branch::default() }
                }
            };
            response(StatusCode::OK, BINARY, branch.encoded())
        }
        Action::GetBackupObject => {
            let name = arguments.text("name");
            let Some(owned) = Owned::confirm(&caller).await? else {
                return Ok(Page(object(server, &caller, &name).await?));
            };
            if keyspace_of_object(&name).is_none_or(|id| !owned.ids.contains_key(&id)) {
                let text = "permission denied: the object is of no keyspace that the user owns";
                return Err(Page(json_error(ErrorCode::PermissionDenied, text)));
            }
            for_owner(server, object(server, &caller, &name)).await?
        }
    }))
}

async fn branch(server: &Server) -> Result<Branch, Response> {
    let bucket = bucket(server)?;
    bucket.check_claim().await.map_err(|error| unread(&error))?;
    let listing = bucket.read_manifests().await.map_err(|error| unread(&error))?;
    server.handle.own_branch(&listing).await.map_err(unavailable)
}

/// Reads from the bucket in turn with other owners. Its errors can contain its URL, so they are
/// replaced.
async fn for_owner<T>(
    server: &Server,
    read: impl Future<Output = Result<T, Response>>,
) -> Result<T, Response> {
    let _turn = server.owner_turns.acquire().await.expect("it is never closed");
    let text = "the backup cannot be read now: `quorate backup status` shows root why";
    read.await.map_err(|error| match error.status() {
        StatusCode::SERVICE_UNAVAILABLE => json_error(ErrorCode::Unavailable, text),
        _ => json_error(ErrorCode::Conflict, text),
    })
}

fn replaced(server: &Server, owned: Option<&[String]>) -> BTreeMap<u32, i64> {
    let default = server.default_keyspace().keyspace.local_view();
    let is_visible =
        |names: &[String]| owned.is_none_or(|owned| names.iter().all(|name| owned.contains(name)));
    let visible = quorate_archive::replacements(default.members())
        .filter(|(_, job, _)| is_visible(&job.keyspaces));
    visible.map(|(id, _, at_ms)| (id.0, at_ms)).collect()
}

fn info(server: &Server, owned: Option<&Owned>) -> Response {
    let names = owned.map(Owned::names);
    let mut info = BackupInfo {
        unix_ms: server.handle.unix_ms(),
        is_time_agreed: server.handle.is_time_agreed(),
        replaced: replaced(server, names.as_deref()),
        owned: names,
        ..BackupInfo::default()
    };
    if let Some(Settings { destination, keep_s, interval_s, .. }) = server.handle.backup_settings()
    {
        info = BackupInfo {
            url: Some(if owned.is_some() { HIDDEN_URL.to_owned() } else { destination.url }),
            endpoint: destination.endpoint.filter(|_| owned.is_none()),
            keep_s,
            interval_s,
            encrypted: destination.key.is_some(),
            ..info
        };
    }
    json_response(StatusCode::OK, &info)
}

async fn enable(
    server: &Server,
    caller: &Caller,
    request: BackupRequest,
) -> Result<Response, Response> {
    if server.handle.data_dir().is_none() {
        let text =
            "a continuous backup needs nodes with data directories: use `quorate snapshot save`";
        return Err(json_error(ErrorCode::Conflict, text));
    }
    let before = Bucket::retention(&request.destination).await.map_err(|error| failed(&error))?;
    let default = before.unwrap_or(Retention::DEFAULT);
    let retention = Retention {
        keep_s: request.keep_s.unwrap_or(default.keep_s),
        interval_s: request.interval_s.unwrap_or(default.interval_s),
    };
    check(server, &request.destination, retention)?;
    if request.dry_run {
        let (keep_s, interval_s) =
            before.map_or((0, 0), |before| (before.keep_s, before.interval_s));
        return Ok(json_response(
            StatusCode::OK,
            &BackupInfo { keep_s, interval_s, ..BackupInfo::default() },
        ));
    }
    store(server, caller, Some(claim(server, request.destination, retention).await?)).await
}

fn check(
    server: &Server,
    destination: &Destination,
    Retention { keep_s, interval_s }: Retention,
) -> Result<(), Response> {
    let handle = &server.handle;
    let interval_min_s = keep_s.div_ceil(SNAPSHOTS_MAX);
    if keep_s < KEEP_MIN_S {
        return Err(json_error(
            ErrorCode::InvalidRequest,
            &format!("keep moments for at least {KEEP_MIN_S} s"),
        ));
    } else if interval_s < interval_min_s {
        let text = format!(
            "too many snapshots: use an interval of at least {interval_min_s} s, or keep them for a shorter time"
        );
        return Err(json_error(ErrorCode::InvalidRequest, &text));
    }
    if handle.data_dir().is_some_and(|data_dir| is_inside(Path::new(&destination.url), data_dir)) {
        let text = "the backup would be inside the data directory, and lost together with it: choose another directory";
        return Err(json_error(ErrorCode::InvalidRequest, text));
    }
    Ok(())
}

async fn claim(
    server: &Server,
    destination: Destination,
    retention: Retention,
) -> Result<Settings, Response> {
    let handle = &server.handle;
    let Retention { keep_s, interval_s } = retention;
    // Clusters with the same token and names have the same id, but other bootstrap ids.
    let cluster = format!(
        "{}-{:x}",
        handle.cluster_id(),
        handle.default_keyspace().local_view().members().bootstrap_id
    );
    let id =
        Bucket::claim(&destination, &cluster, retention).await.map_err(|error| failed(&error))?;
    let claimed = Bucket::open(&destination).await.map_err(|error| failed(&error))?;
    Ok(Settings {
        destination: Destination { old_keys: claimed.old_keys().to_vec(), ..destination },
        id,
        keep_s,
        interval_s,
        enabled_ms: handle.unix_ms(),
        cluster: handle.cluster_id().0,
    })
}

async fn store(
    server: &Server,
    caller: &Caller,
    settings: Option<Settings>,
) -> Result<Response, Response> {
    let action = if settings.is_some() { "enable backup" } else { "disable backup" };
    let targets =
        settings.iter().map(|settings| audit_name(settings.destination.url.as_bytes())).collect();
    let event = caller.principal.audit_event(action);
    let audited =
        audit::Pending::new(&server.handle, AuditKind::Change, AuditEvent { targets, ..event });
    let stored =
        settings.map(|settings| serde_json::json!(settings).to_string()).unwrap_or_default();
    let default = server.handle.default_keyspace();
    let envelope = Envelope::by_node(Command::BackupSettings(stored.into()));
    let done = default.execute(envelope, RequestOptions::default()).await;
    done.map_err(|failure| json_error(ErrorCode::Interrupted, &failure.to_string()))?;
    audited.end(Some(audit::OK.to_owned()));
    Ok(info(server, None))
}

fn bucket(server: &Server) -> Result<Arc<Bucket>, Response> {
    let off = || json_error(ErrorCode::Conflict, "the cluster has no continuous backup");
    let settings = server.handle.backup_settings().ok_or_else(off)?;
    let mut open = server.bucket.hold();
    let bucket = match open.take().filter(|(known, _)| *known == settings) {
        Some((_, bucket)) => bucket,
        None => Arc::new(
            Bucket::new(&settings.destination, settings.id).map_err(|error| failed(&error))?,
        ),
    };
    *open = Some((settings, bucket.clone()));
    Ok(bucket)
}

/// The body is an optional content. It is absent if the object is missing, and empty if it is
/// damaged.
async fn object(server: &Server, caller: &Caller, name: &str) -> Result<Response, Response> {
    let content = match bucket(server)?.get(name).await.map_err(|error| unread(&error))? {
        Err(ObjectError::Missing) => None,
        content => Some(content.unwrap_or_default()),
    };
    if name.ends_with("-0.snapshot") {
        let event = caller.principal.audit_event("read backup");
        let targets = vec![audit_name(name.as_bytes())];
        let outcome = "started".to_owned();
        server.handle.audit().record(AuditKind::Keyspace, || AuditEvent {
            targets,
            outcome,
            ..event
        });
    }
    Ok(response(StatusCode::OK, BINARY, Bytes::from(content.encoded())))
}

/// After `unavailable`, a command tries another node, and waits.
fn unread(error: &BucketError) -> Response {
    if error.is_temporary() {
        json_error(ErrorCode::Unavailable, &error.to_string())
    } else {
        failed(error)
    }
}

fn failed(error: &BucketError) -> Response {
    let code = if matches!(error, BucketError::Invalid(_)) {
        ErrorCode::InvalidRequest
    } else {
        ErrorCode::Conflict
    };
    json_error(code, &error.to_string())
}

/// Whether `path`, which need not exist, is in `dir`, also through a link.
fn is_inside(path: &Path, dir: &Path) -> bool {
    let existing = path.ancestors().find_map(|ancestor| ancestor.canonicalize().ok());
    existing.zip(dir.canonicalize().ok()).is_some_and(|(existing, dir)| existing.starts_with(dir))
}
