//! `/v1/scrub`: asks members to read all their data now. Only for root.

use crate::request::{invalid, parse};
use axum::extract::Request;
use http::StatusCode;
use quorate_driver::{Member, ScrubReport};
use quorate_front_end::gate::Caller;
use quorate_front_end::http_request::body_of;
use quorate_front_end::page::Page;
use quorate_health::status::{FoundDamage, ScrubStatus};
use quorate_http::{Operation, Route, Routes, Topic, json_of, json_response};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const REQUEST_LEN_MAX_BYTES: usize = 8 << 10;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    ScrubDisks,
}

pub(crate) const ROUTES: Routes<Action> = Routes {
    topic: Topic { name: "Disks", page: "operating/disks.md", errors: &[] },
    table: &[(
        Action::ScrubDisks,
        Operation::new(
            "POST",
            "/v1/scrub",
            "Check the data of members for damage, or get the progress",
        )
        .body(json_of::<ScrubRequest>(), r#"{"members": []}"#)
        .responses(&[(200, json_of::<ScrubProgress>())]),
    )],
};

#[derive(Clone, Default, Serialize, Deserialize, Debug, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ScrubRequest {
    /// Names. Empty for all members.
    pub members: Vec<String>,
    /// That of an earlier response, to follow its passes. Without it, new ones begin. A member that
    /// is done in its first report has used this id before: begin again.
    pub id: Option<u64>,
}

#[derive(Clone, Serialize, Deserialize, Debug, JsonSchema)]
pub struct ScrubProgress {
    pub id: u64,
    pub members: Vec<MemberScrub>,
}

#[derive(Clone, Serialize, Deserialize, Debug, JsonSchema)]
pub struct MemberScrub {
    pub name: String,
    pub is_done: bool,
    /// Whether a replica is damaged, and not repaired yet.
    pub is_damaged: bool,
    /// Absent if the member does not respond.
    pub scrub: Option<ScrubStatus>,
}

pub(crate) fn status(node: &quorate_driver::Handle, report: ScrubReport) -> ScrubStatus {
    let declarations = node.declarations();
    let incomplete = declarations
        .iter()
        .filter(|keyspace| report.missing.keys().any(|shard| shard.keyspace() == keyspace.id));
    ScrubStatus {
        missing_writes: incomplete.map(|keyspace| keyspace.name.clone()).collect(),
        last_unix_s: report.last.map(|(unix_s, _)| unix_s),
        last_bytes: report.last.map_or(0, |(_, len_bytes)| len_bytes),
        read_bytes: report.read_bytes,
        error: report.error,
        damage: report
            .damage
            .into_iter()
            .map(|(unix_s, description)| FoundDamage { unix_s, description })
            .collect(),
    }
}

pub(crate) async fn respond(
    caller: Caller,
    _: Route<Action>,
    request: Request,
) -> Result<Page, Page> {
    let server = caller.server.clone();
    let (mut parts, body) = request.into_parts();
    let wanted: ScrubRequest = parse(&body_of(&mut parts, body, REQUEST_LEN_MAX_BYTES).await?)?;

    let handle = &server.handle;
    let is_named =
        |member: &Member| wanted.members.is_empty() || wanted.members.contains(&member.name);
    let metadata = handle.metadata();
    let mut members = handle.members();
    members.retain(|member| {
        member.has_started() && !metadata.is_replaced(member.id) && is_named(member)
    });
    if let Some(unknown) =
        wanted.members.iter().find(|name| members.iter().all(|member| member.name != **name))
    {
        return Err(invalid(&format!("no member is called {unknown:?}")).into());
    }

    // These reports are from before the request, so the first one of a member has only earlier
    // findings.
    let mut reports = handle.recovery_reports(false).await;
    let next_id =
        reports.values().map(|report| report.scrub.requested + 1).fold(handle.unix_s(), u64::max);
    let id = wanted.id.map_or(next_id, |id| id.min(next_id));
    let responding =
        members.iter().map(|member| member.id).filter(|member| reports.contains_key(member));
    handle.request_scrub(&responding.collect(), id);

    let of_member = |member: Member| {
        let report = reports.remove(&member.id);
        let is_done = report.as_ref().is_some_and(|report| report.scrub.finished >= id);
        let is_damaged = report.as_ref().is_some_and(|report| report.is_damaged);
        MemberScrub {
            name: member.name,
            is_done,
            is_damaged,
            scrub: report.map(|report| status(handle, report.scrub)),
        }
    };
    Ok(Page(json_response(
        StatusCode::OK,
        &ScrubProgress { id, members: members.into_iter().map(of_member).collect() },
    )))
}
