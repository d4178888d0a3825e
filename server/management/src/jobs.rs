//! The jobs of the cluster: `/v1/jobs`, `/v1/jobs/ID` with its `cancel` and `data`, `/v1/loads`,
//! and `/v1/members/replace`.
//!
//! Only root may start and cancel jobs, except that an owner can restore its keyspace in place. A
//! tenant sees the jobs of its own keyspaces, and every other user all of them.

mod load;
mod owner;
pub(crate) mod preview;
mod replace;

use crate::owned::Owned;
use crate::request::{failed, parse, unavailable};
use axum::extract::Request;
use http::StatusCode;
pub use load::LoadRequest;
use preview::PreviewInfo;
use quorate_driver::{AuditEvent, AuditKind};
use quorate_front_end::audit;
use quorate_front_end::gate::{Caller, Right};
use quorate_front_end::http_request::body_of;
use quorate_front_end::page::Page;
use quorate_front_end::server::Server;
use quorate_http::{
    Content, ErrorCode, Operation, Parameter, Response, Route, Routes, Topic, Values, json_error,
    json_of, json_response,
};
use quorate_membership::{ClusterMetadata, Job, JobId, MergeMode, Phase, Task};
use quorate_node::declaration::Keyspace;
use quorate_types::NodeId;
pub use replace::ReplaceRequest;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const REQUEST_LEN_MAX_BYTES: usize = 8 << 10;
/// How long a request can wait for the end of a job, in milliseconds.
const WAIT_MAX_MS: u64 = 60_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    ListJobs,
    GetJob,
    CancelJob,
    ReplaceMember,
    StartLoad,
    FeedLoad,
}

const ID: Parameter = Parameter::path("id", "7", "The id of the job");

pub(crate) const ROUTES: Routes<Action> = Routes {
    topic: Topic { name: "Jobs", page: "operating/jobs.md", errors: &[] },
    table: &[
        (
            Action::ListJobs,
            Operation::new("GET", "/v1/jobs", "List the running and the recent jobs, newest first")
                .parameters(&[Parameter::query(
                    "fresh",
                    Values::Flag,
                    "Ask a majority, not only this node",
                )])
                .responses(&[(200, json_of::<JobList>())]),
        ),
        (
            Action::GetJob,
            Operation::new("GET", "/v1/jobs/{id}", "Get a job")
                .parameters(&[
                    ID,
                    Parameter::query(
                        "wait_ms",
                        Values::Between(0, 60_000),
                        "First wait this long for its end",
                    ),
                ])
                .responses(&[(200, json_of::<JobInfo>())])
                .errors(&[ErrorCode::JobNotFound]),
        ),
        (
            Action::CancelJob,
            Operation::new(
                "POST",
                "/v1/jobs/{id}/cancel",
                "Undo a job that has not passed its commit point",
            )
            .parameters(&[ID])
            .responses(&[(200, json_of::<JobInfo>())])
            .errors(&[
                ErrorCode::JobNotFound,
                ErrorCode::Conflict,
                ErrorCode::OutcomeUnknown,
            ]),
        ),
        (
            Action::StartLoad,
            Operation::new(
                "POST",
                "/v1/loads",
                "Start a job that restores or imports, for the `quorate` commands",
            )
            .body(Content::Bytes, "")
            .responses(&[(202, json_of::<JobInfo>())])
            .errors(&[ErrorCode::Conflict, ErrorCode::OutcomeUnknown]),
        ),
        (
            Action::FeedLoad,
            Operation::new(
                "POST",
                "/v1/jobs/{id}/data",
                "Send data to such a job, for the `quorate` commands",
            )
            .parameters(&[ID])
            .body(Content::Bytes, "")
            .responses(&[(200, Content::Bytes)])
            .errors(&[
                ErrorCode::JobNotFound,
                ErrorCode::Conflict,
                ErrorCode::OutcomeUnknown,
            ]),
        ),
        (
            Action::ReplaceMember,
            Operation::new("POST", "/v1/members/replace", "Start a job that replaces a member")
                .body(
                    json_of::<ReplaceRequest>(),
                    r#"{"member": "n3", "peer_url": "http://10.0.0.4:2380"}"#,
                )
                .responses(&[(202, json_of::<JobInfo>())])
                .errors(&[ErrorCode::Conflict, ErrorCode::OutcomeUnknown]),
        ),
    ],
};

/// The response to `GET /v1/jobs`.
#[derive(Serialize, Deserialize, Debug, JsonSchema)]
pub struct JobList {
    /// Newest first.
    pub jobs: Vec<JobInfo>,
}

/// One job. Times are Unix times in seconds.
#[derive(Clone, Serialize, Deserialize, Debug, JsonSchema)]
#[schemars(rename = "Job")]
pub struct JobInfo {
    pub id: u64,
    pub kind: JobKind,
    /// What it does, in a few words.
    pub summary: String,
    /// The keyspaces that nobody else can change while it runs.
    pub keyspaces: Vec<String>,
    pub user: Option<String>,
    pub phase: JobPhase,
    /// Counts from 1.
    pub attempt: u32,
    /// The keys of the source, and those of them that the current attempt has read, compared and
    /// left out.
    pub keys: u64,
    pub loaded: u64,
    pub compared: u64,
    pub skipped: u64,
    /// What a load has found to change in a serving keyspace, if anything.
    pub preview: Option<PreviewInfo>,
    /// The keys that it creates, changes and deletes there.
    pub created: u64,
    pub changed: u64,
    pub deleted: u64,
    /// The moment that undoes such a load of Redis data, in milliseconds since 1970.
    pub unchanged_ms: Option<i64>,
    /// The revision that undoes such a load of etcd keys.
    pub unchanged_revision: Option<i64>,
    /// For how long the requests of clients have waited.
    pub pause_ms: u64,
    /// What it waits for, why it began again, or why it has failed.
    pub note: Option<String>,
    /// Whether it waits for a decision: a load for the answer to the question of its command, and
    /// another job for one that `note` describes.
    pub needs_operator: bool,
    /// The id of the member that it adds, in hexadecimal.
    pub new_member: Option<String>,
    pub started_s: u64,
    /// When it last made progress, or has ended.
    pub advanced_s: u64,
}

quorate_types::named! {
    /// What a job does.
    #[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Debug, JsonSchema)]
    #[serde(rename_all = "lowercase")]
    pub enum JobKind (name, named) {
        Create = "create",
        Copy = "copy",
        Convert = "convert",
        Load = "load",
        Replace = "replace",
        Recover = "recover",
    }
}

quorate_types::named! {
    /// [`Phase`], for clients.
    #[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Debug, JsonSchema)]
    #[serde(rename_all = "lowercase")]
    pub enum JobPhase (name, named) {
        Checking = "checking",
        Loading = "loading",
        Fencing = "fencing",
        Finishing = "finishing",
        Done = "done",
        Failed = "failed",
        Canceled = "canceled",
    }
}

impl JobPhase {
    #[must_use]
    pub fn has_ended(self) -> bool {
        matches!(self, JobPhase::Done | JobPhase::Failed | JobPhase::Canceled)
    }
}

impl JobInfo {
    /// The note, and whether the job waits for its command.
    #[must_use]
    pub fn remark(&self) -> Option<String> {
        if !self.needs_operator || self.kind != JobKind::Load {
            return self.note.clone();
        }
        let note = self.note.as_ref().map(|note| format!("; {note}")).unwrap_or_default();
        Some(format!("waits for the answer to the question of its command{note}"))
    }

    pub(crate) fn of(metadata: &ClusterMetadata, id: JobId, job: &Job) -> JobInfo {
        let (kind, summary) = describe(metadata, job);
        let progress = &job.progress;
        JobInfo {
            id,
            kind,
            summary,
            keyspaces: job.keyspaces.clone(),
            user: Some(job.user.clone()).filter(|user| !user.is_empty()),
            phase: match job.phase {
                Phase::Checking => JobPhase::Checking,
                Phase::Loading => JobPhase::Loading,
                Phase::Fencing => JobPhase::Fencing,
                Phase::Finishing => JobPhase::Finishing,
                Phase::Done => JobPhase::Done,
                Phase::Failed => JobPhase::Failed,
                Phase::Canceled => JobPhase::Canceled,
            },
            attempt: job.epoch + 1,
            keys: progress.keys,
            loaded: progress.loaded,
            compared: progress.compared,
            skipped: progress.skipped,
            preview: PreviewInfo::of(job),
            created: progress.changes.created,
            changed: progress.changes.changed,
            deleted: progress.changes.deleted,
            unchanged_ms: progress.unchanged_ms,
            unchanged_revision: progress.unchanged_revision,
            pause_ms: progress.pause_ms,
            note: Some(progress.note.clone()).filter(|note| !note.is_empty()),
            needs_operator: progress.needs_operator,
            new_member: if let Task::Replace { new, .. } = job.task {
                Some(format!("{:x}", new.0))
            } else {
                None
            },
            started_s: job.started_s,
            advanced_s: job.advanced_s,
        }
    }
}

fn describe(metadata: &ClusterMetadata, job: &Job) -> (JobKind, String) {
    let line = |declaration: &str| {
        Keyspace::decode(declaration).map(|keyspace| keyspace.line()).unwrap_or_default()
    };
    let name = |id: &NodeId| metadata.name_of(*id);
    match &job.task {
        Task::Create { declaration } => {
            (JobKind::Create, format!("create keyspace {}", line(declaration)))
        }
        Task::Copy { declaration, .. } => {
            let from = job.keyspaces.last().map_or("", String::as_str);
            (JobKind::Copy, format!("copy keyspace {from} to {}", line(declaration)))
        }
        Task::Convert { declaration, .. } => {
            (JobKind::Convert, format!("convert keyspace {}", line(declaration)))
        }
        Task::Load(load) => {
            let action = match load.into.as_ref().map(|(_, merge)| merge.mode) {
                None => "create",
                Some(MergeMode::Undo) => "undo changes in",
                Some(MergeMode::Missing) => "add missing keys to",
                Some(MergeMode::Import) => "import into",
            };
            let name = job.keyspaces.first().map_or("", String::as_str);
            (JobKind::Load, format!("{action} keyspace {name} from {}", load.source))
        }
        Task::Replace { old, peer_urls, .. } => (
            JobKind::Replace,
            format!("replace member {} by one at {}", name(old), peer_urls.join(", ")),
        ),
        Task::Recover { lost, .. } => {
            let lost: Vec<String> = lost.iter().map(name).collect();
            (JobKind::Recover, format!("recover from the loss of {}", lost.join(", ")))
        }
    }
}

/// A job as this client may see it.
fn seen_by(
    caller: &Caller,
    owned: &Owned,
    metadata: &ClusterMetadata,
    id: JobId,
    job: &Job,
) -> Option<JobInfo> {
    let is_own = !job.keyspaces.is_empty() && job.keyspaces.iter().all(|name| caller.may_see(name));
    if caller.is_tenant() && !is_own {
        return None;
    }

    let mut info = JobInfo::of(metadata, id, job);
    if caller.is_root() {
        return Some(info);
    }
    if let Some(preview) = info.preview.as_mut().filter(|_| !owned.has_job(job)) {
        preview.samples.clear();
    }
    // The reason can name a key that the user may not read.
    if job.phase == Phase::Failed && !owner::has_started(caller, owned, job) {
        info.note = None;
    }
    Some(info)
}

pub(super) async fn respond(
    caller: Caller,
    Route { action, arguments }: Route<Action>,
    request: Request,
) -> Result<Page, Page> {
    let server = caller.server.clone();
    let server = &*server;
    let (mut parts, body) = request.into_parts();
    // Some routes have no id, so this error counts only where the id is used.
    let id = arguments.text("id").parse::<JobId>().map_err(|_| not_found(&arguments.text("id")));

    let job = match action {
        Action::ListJobs => {
            return Ok(Page(list(server, &caller, arguments.query.has("fresh")).await?));
        }
        Action::GetJob => {
            let wait_ms = arguments.query.value("wait_ms").map_or(Ok(0), str::parse::<u64>);
            let wait_ms =
                wait_ms.ok().filter(|wait_ms| *wait_ms <= WAIT_MAX_MS).ok_or_else(|| {
                    json_error(
                        ErrorCode::InvalidRequest,
                        &format!("`wait_ms` must be from 0 to {WAIT_MAX_MS}"),
                    )
                })?;
            get(server, &caller, id?, Duration::from_millis(wait_ms)).await?
        }
        Action::CancelJob => {
            let owned = Owned::confirm(&caller).await?;
            let id = id?;
            if let Some(owned) = owned {
                owner::own_job(&caller, &owned, id)?;
            }
            cancel(server, &caller, id).await?
        }
        Action::StartLoad => {
            let owned = Owned::confirm(&caller).await?;
            let body = body_of(&mut parts, body, REQUEST_LEN_MAX_BYTES).await?;
            return Ok(Page(json_response(
                StatusCode::ACCEPTED,
                &load::start(server, &caller, owned.as_ref(), body).await?,
            )));
        }
        Action::FeedLoad => {
            if let Some(owned) = Owned::confirm(&caller).await? {
                return Ok(Page(owner::feed(&caller, &owned, id?, &mut parts, body).await?));
            }
            let body = body_of(&mut parts, body, quorate_redis_data::ENTRY_LEN_MAX_BYTES).await?;
            return Ok(Page(load::feed(server, id?, body).await?));
        }
        Action::ReplaceMember => {
            let request = parse(&body_of(&mut parts, body, REQUEST_LEN_MAX_BYTES).await?)?;
            let job = replace::start(server, &caller, &request).await?;
            return Ok(Page(json_response(StatusCode::ACCEPTED, &job)));
        }
    };

    Ok(Page(json_response(StatusCode::OK, &job)))
}

async fn list(server: &Server, caller: &Caller, is_fresh: bool) -> Result<Response, Response> {
    let handle = &server.handle;
    let metadata = if is_fresh {
        handle.sync_catalog().await.map_err(unavailable)?
    } else {
        handle.metadata()
    };
    let owned = Owned::of(caller);
    let seen = |(id, job): (&JobId, &Job)| seen_by(caller, &owned, &metadata, *id, job);
    let jobs = metadata.jobs.iter().rev().filter_map(seen).collect();
    Ok(json_response(StatusCode::OK, &JobList { jobs }))
}

async fn get(
    server: &Server,
    caller: &Caller,
    id: JobId,
    wait: Duration,
) -> Result<JobInfo, Response> {
    let handle = &server.handle;
    // A node that is cut off would report the job as running for ever.
    let metadata = handle.sync_catalog().await.map_err(unavailable)?;
    let shown = |job: Option<&Job>| {
        let seen =
            job.and_then(|job| seen_by(caller, &Owned::of(caller), &handle.metadata(), id, job));
        seen.ok_or_else(|| not_found(&id.to_string()))
    };
    shown(metadata.jobs.get(&id))?;
    shown(handle.wait_for_job(id, wait).await.as_ref())
}

async fn cancel(server: &Server, caller: &Caller, id: JobId) -> Result<JobInfo, Response> {
    let event = caller.principal.audit_event("cancel job");
    let event = AuditEvent { targets: vec![format!("job {id}")], ..event };
    let audited = audit::Pending::new(&server.handle, AuditKind::Change, event);
    let canceled = server.handle.cancel_job(id).await.map_err(|error| failed(&error));
    end_audit(audited, canceled.and_then(|()| current(server, id)))
}

/// Starts a job, and records `event` in the audit log.
pub(crate) async fn start(
    server: &Server,
    task: Task,
    event: AuditEvent,
) -> Result<JobInfo, Response> {
    let user = event.user.clone().unwrap_or_default();
    let audited = audit::Pending::new(&server.handle, AuditKind::Change, event);
    let started = server.handle.start_job(task, &user).await.map_err(|error| failed(&error));
    end_audit(audited, started.and_then(|id| current(server, id)))
}

fn end_audit(audited: audit::Pending, job: Result<JobInfo, Response>) -> Result<JobInfo, Response> {
    audited.end(Some(
        job.as_ref().map_or_else(|refusal| refusal.status().to_string(), |_| audit::OK.to_owned()),
    ));
    job
}

/// A job that this node has just changed.
fn current(server: &Server, id: JobId) -> Result<JobInfo, Response> {
    let view = server.handle.default_keyspace().local_view();
    let job = view
        .members()
        .jobs
        .get(&id)
        .ok_or_else(|| failed(&quorate_driver::RequestFailure::TimedOut.into()))?;
    Ok(JobInfo::of(view.members(), id, job))
}

fn not_found(id: &str) -> Response {
    let id = quorate_driver::audit_name(id.as_bytes());
    json_error(
        ErrorCode::JobNotFound,
        &format!("there is no job {id}: `quorate job list` shows the recent ones"),
    )
}

pub(super) fn right(action: Action) -> Right {
    match action {
        Action::ListJobs | Action::GetJob => Right::User,
        // The handlers require root or an owner.
        Action::CancelJob | Action::StartLoad | Action::FeedLoad => Right::User,
        Action::ReplaceMember => Right::Root,
    }
}
