//! What the handlers of changes share: they read the body, and explain refusals.

use quorate_control::jobs::JobRefusal;
use quorate_driver::{ChangeError, RequestFailure};
use quorate_front_end::server::Server;
use quorate_http::{ErrorCode, Response, json_error};
use quorate_membership::MemberRefusal;
use quorate_node::declaration::ChangeRefusal;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// An empty body stands for an object without fields.
pub(crate) fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, Response> {
    let json =
        serde_json::from_slice::<Map<String, Value>>(if body.is_empty() { b"{}" } else { body });
    let parsed = json.and_then(|fields| serde_json::from_value(fields.into()));
    parsed.map_err(|error| invalid(&format!("invalid request: {error}")))
}

pub(crate) fn failed(error: &ChangeError) -> Response {
    let code = match error {
        ChangeError::Refused(refusal) | ChangeError::JobRefused(JobRefusal::Catalog(refusal)) => {
            return refused(refusal);
        }
        ChangeError::JobRefused(JobRefusal::NotFound(_)) => ErrorCode::JobNotFound,
        ChangeError::JobRefused(JobRefusal::Members(refusal)) => return refused_members(*refusal),
        ChangeError::JobRunning(_) => ErrorCode::OutcomeUnknown,
        ChangeError::Failed(failure) if failure.may_be_done() => ErrorCode::OutcomeUnknown,
        ChangeError::Failed(_) => ErrorCode::Unavailable,
        ChangeError::NoRoom(_) => ErrorCode::OutOfSpace,
        _ => ErrorCode::Conflict,
    };
    json_error(code, &error.to_string())
}

pub(crate) fn refused(refusal: &ChangeRefusal) -> Response {
    use quorate_node::declaration::DeclarationError::{DeclaredTwice, SelectedTwice};
    let code = match refusal {
        ChangeRefusal::Invalid(DeclaredTwice { .. } | SelectedTwice { .. })
        | ChangeRefusal::Exists { .. }
        | ChangeRefusal::BeingCreated { .. }
        | ChangeRefusal::Busy { .. }
        | ChangeRefusal::Overtaken
        | ChangeRefusal::Splitting { .. }
        | ChangeRefusal::BoundaryExists { .. }
        | ChangeRefusal::Unconfirmed { .. }
        | ChangeRefusal::OnlyReplaced { .. }
        | ChangeRefusal::SameLineage { .. } => ErrorCode::Conflict,
        ChangeRefusal::NotFound { .. } | ChangeRefusal::NotDeleted { .. } => {
            ErrorCode::KeyspaceNotFound
        }
        ChangeRefusal::Unreadable(_) => ErrorCode::Unavailable,
        _ => ErrorCode::InvalidRequest,
    };
    json_error(code, &refusal.to_string())
}

pub(crate) fn unavailable(failure: RequestFailure) -> Response {
    let text =
        format!("this node cannot get the newest catalog, and nothing was changed: {failure}");
    json_error(ErrorCode::Unavailable, &text)
}

pub(crate) fn invalid(text: &str) -> Response {
    json_error(ErrorCode::InvalidRequest, text)
}

fn refused_members(refusal: MemberRefusal) -> Response {
    let text = match refusal {
        MemberRefusal::LastReplica => {
            "only these nodes have a shard of a causal or eventual keyspace: start them, or give it up with `quorate \
             recover --allow-empty`"
                .to_owned()
        }
        other => quorate_front_end::error::refusal(quorate_kv::Refusal::Members(other)).message().to_owned(),
    };
    json_error(ErrorCode::Conflict, &text)
}

/// Rights name their keyspace, so those of a deleted one would open the next one with this name.
pub(crate) fn check_no_leftover_rights(server: &Server, name: &str) -> Result<(), Response> {
    let view = server.handle.default_keyspace().local_view();
    let users = view.auth().users().filter(|(_, user)| user.homes.contains(name));
    let roles = view
        .auth()
        .roles()
        .filter(|(_, role)| role.permissions.iter().any(|permission| permission.keyspace == name));
    let holders = users
        .map(|(user, _)| format!("user {user}"))
        .chain(roles.map(|(role, _)| format!("role {role}")));
    let holders = holders.take(10).collect::<Vec<_>>().join(", ");
    if holders.is_empty() {
        return Ok(());
    }
    let text = format!(
        "keyspace {name:?} was not created, because these still have rights for its name: {holders}. Remove them with \
         `quorate user` and `quorate role`, or keep them with `quorate keyspace create --keep-rights`"
    );
    Err(json_error(ErrorCode::Conflict, &text))
}
