//! Finds the members that a request to replace one means, also if the request is repeated.

use super::JobInfo;
use crate::request::unavailable;
use quorate_driver::{AuditEvent, Member};
use quorate_front_end::etcd::checked_peer_urls;
use quorate_front_end::gate::Caller;
use quorate_front_end::server::Server;
use quorate_http::{ErrorCode, Response, json_error};
use quorate_membership::{ClusterMetadata, JobId, Phase, Task};
use quorate_types::NodeId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The body of `POST /v1/members/replace`.
#[derive(Clone, Serialize, Deserialize, Debug, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ReplaceRequest {
    /// The name of the old member, or its id in hexadecimal.
    pub member: String,
    pub peer_url: String,
    /// Gives up the writes that only the old member has, if it does not respond.
    #[serde(default)]
    pub accept_lost_data: bool,
    /// Removes it even if too few replicas of some shards respond.
    #[serde(default)]
    pub force: bool,
}

pub(super) async fn start(
    server: &Server,
    caller: &Caller,
    request: &ReplaceRequest,
) -> Result<JobInfo, Response> {
    let conflict = |text: &str| json_error(ErrorCode::Conflict, text);
    let metadata = server.handle.sync_catalog().await.map_err(unavailable)?;
    let earlier = metadata.present.values().find(|member| member.is_at(&request.peer_url));
    let old = old_member(&metadata, &request.member, earlier).map_err(|text| conflict(&text))?;
    let (new, peer_urls) = match earlier {
        Some(new) => {
            if let Some(id) =
                linking(&metadata, old, new.id).filter(|id| metadata.jobs[id].phase == Phase::Done)
            {
                return Ok(JobInfo::of(&metadata, id, &metadata.jobs[&id]));
            }
            check_earlier(&metadata, old, new).map_err(|text| conflict(&text))?;
            (new.id, new.peer_urls.clone())
        }
        None => {
            let urls = checked_peer_urls(server, &metadata, vec![request.peer_url.clone()]);
            let random = getrandom::u64()
                .map_err(|error| json_error(ErrorCode::Internal, &error.to_string()))?;
            (NodeId((random >> 1).max(1)), urls.map_err(|status| conflict(status.message()))?)
        }
    };
    let event = caller.principal.audit_event("replace member");
    let targets = vec![format!("member {}", metadata.name_of(old)), request.peer_url.clone()];
    let task = Task::Replace {
        old,
        new,
        peer_urls,
        accepts_loss: request.accept_lost_data,
        is_forced: request.force,
    };
    super::start(server, task, AuditEvent { targets, ..event }).await
}

/// The newest job that has added `new` to replace `old`.
fn linking(metadata: &ClusterMetadata, old: NodeId, new: NodeId) -> Option<JobId> {
    let links = |task: &Task| matches!(*task, Task::Replace { old: one, new: other, .. } if (one, other) == (old, new));
    metadata.jobs.iter().rev().find(|(_, job)| links(&job.task)).map(|(id, _)| *id)
}

/// `earlier` is the member that has the new address already. It may have taken the name of the old
/// one.
fn old_member(
    metadata: &ClusterMetadata,
    named: &str,
    earlier: Option<&Member>,
) -> Result<NodeId, String> {
    let is_named = |member: &&Member| {
        member.name == named || u64::from_str_radix(named, 16) == Ok(member.id.0)
    };
    let others = metadata.present.values().filter(|member| Some(*member) != earlier);
    let present: Vec<NodeId> = others.filter(is_named).map(|member| member.id).collect();
    let mut removed = metadata.removed.values().filter(is_named).map(|member| member.id);
    let found = match (&present[..], earlier.filter(is_named)) {
        ([only], _) => Some(*only),
        ([], None) => removed.next(),
        ([], Some(new)) => {
            removed.find(|old| linking(metadata, *old, new.id).is_some()).or(Some(new.id))
        }
        (several, _) => {
            let ids: Vec<String> = several.iter().map(|id| format!("{:x}", id.0)).collect();
            return Err(format!(
                "several members match {named:?}: use one of the IDs {}",
                ids.join(", ")
            ));
        }
    };
    found.ok_or_else(|| {
        let known: Vec<String> = metadata.present.keys().map(|id| metadata.name_of(*id)).collect();
        format!("no member has the name or ID {named:?}; the members are {}", known.join(", "))
    })
}

/// Checks that the member at the new address is not there by mistake.
fn check_earlier(metadata: &ClusterMetadata, old: NodeId, new: &Member) -> Result<(), String> {
    let new_name = metadata.name_of(new.id);
    let old_name = metadata.name_of(old);
    if new.id == old {
        Err("the new member needs a different peer address than the old one".to_owned())
    } else if new.is_learner {
        Err(format!(
            "the learner {new_name} has this peer address; nothing was changed. Run `quorate member promote \
             {new_name}` first"
        ))
    } else if new.has_started()
        && metadata.present.contains_key(&old)
        && linking(metadata, old, new.id).is_none()
    {
        Err(format!(
            "{new_name} has this peer address, and is already a member; nothing was changed. If it was added to \
             replace {old_name}, run: quorate member remove {old_name}"
        ))
    } else {
        Ok(())
    }
}
