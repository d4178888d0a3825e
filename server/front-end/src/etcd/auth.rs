//! The Auth service: enabling access control, and logging in. `users` and `roles` have the rest.
//!
//! Users and roles are in the default keyspace. Deviation: enabling access control that is already
//! enabled, or disabling it twice, also writes to the log. The response is the same as in etcd.
//!
//! Deviation: a node that reaches no majority checks a password against its own copy of the users,
//! because operators must get in during an outage. The user may have been deleted meanwhile, so the
//! token is *unconfirmed*: without a majority, it shows only the state of the cluster (see
//! `admission`).

use crate::access::Principal;
use crate::error;
use crate::failure::{Cause, Effect};
use crate::grpc::{CallError, Reply};
use crate::requests::call::{Rpc, WriteOutcome};
use quorate_driver::Keyspace;
use quorate_kv::{AuthCommand, Command, Envelope, View};
use quorate_node::declaration::ChangeRefusal;
use quorate_proto::etcdserverpb as pb;
use quorate_types::{Bytes, Revision};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// The secret that signs tokens.
const SECRET_LEN_BYTES: usize = 32;
/// How long a login waits for a leader.
const LEADER_TIMEOUT: Duration = Duration::from_millis(500);

/// Changes users or roles.
pub(super) async fn change(call: &Rpc, change: AuthCommand) -> Result<WriteOutcome, CallError> {
    call.execute(Command::Auth(change)).await
}

/// A keyspace that a home or a permission names. It must exist, so that a typing error is noticed.
pub(super) async fn keyspace(call: &Rpc, name: &str) -> Result<Keyspace, CallError> {
    let found =
        call.server.handle.find_keyspace(name).await.map_err(|failure| call.failed(failure))?;
    found.ok_or_else(|| {
        CallError::not_found(ChangeRefusal::NotFound { name: name.to_owned() }.to_string())
    })
}

/// The newest users and roles.
pub(super) async fn rules(call: &Rpc) -> Result<Arc<View>, CallError> {
    call.newest_view().await
}

pub(super) async fn enable(call: Rpc, _: pb::AuthEnableRequest) -> Result<Reply, CallError> {
    let done = change(&call, AuthCommand::Enable { secret: draw_secret()? }).await?;
    Reply::new(&pb::AuthEnableResponse { header: Some(call.header(done.revision)) })
}

pub(crate) fn draw_secret() -> Result<Bytes, CallError> {
    let mut secret = vec![0; SECRET_LEN_BYTES];
    getrandom::fill(&mut secret)
        .map_err(|_| CallError::internal("the operating system provides no random numbers"))?;
    Ok(Bytes::from(secret))
}

/// The rules with a secret for signing. Rules from a backup have none until the first login.
async fn rules_with_secret(call: &Rpc) -> Result<Arc<View>, CallError> {
    let view = rules(call).await?;
    if !view.auth().is_enabled() || !view.auth().secret().is_empty() {
        return Ok(view);
    }
    let enable = Envelope::by_node(Command::Auth(AuthCommand::Enable { secret: draw_secret()? }));
    let response = call.served.keyspace.execute(enable, call.options).await;
    response.map_err(|failure| call.failed(failure))?.outcome.map_err(error::refusal)?;
    rules(call).await
}

/// The rules for a login, and whether a majority has confirmed that they are the newest.
async fn rules_for_login(call: &Rpc) -> Result<(Arc<View>, bool), CallError> {
    let local = || {
        let view = call.served.keyspace.local_view();
        (view.auth().is_enabled() && !view.auth().secret().is_empty()).then_some((view, false))
    };
    let without_leader = async {
        loop {
            tokio::time::sleep(LEADER_TIMEOUT).await;
            if let Some(local) = local().filter(|_| !call.served.has_leader()) {
                return local;
            }
        }
    };
    tokio::select! {
        newest = rules_with_secret(call) => newest.map(|view| (view, true)).or_else(|failure| local().ok_or(failure)),
        local = without_leader => Ok(local),
    }
}

pub(super) async fn disable(call: Rpc, _: pb::AuthDisableRequest) -> Result<Reply, CallError> {
    let done = change(&call, AuthCommand::Disable).await?;
    Reply::new(&pb::AuthDisableResponse { header: Some(call.header(done.revision)) })
}

pub(super) async fn status(call: Rpc, _: pb::AuthStatusRequest) -> Result<Reply, CallError> {
    let view = rules(&call).await?;
    call.permit(&view, &[quorate_kv::Need::Root])?;
    let header = Some(call.header(view.revision()));
    let enabled = view.auth().is_enabled();
    let auth_revision = view.auth().revision();
    Reply::new(&pb::AuthStatusResponse { header, enabled, auth_revision })
}

/// Issues a token for a name and a password. If access control is disabled, clients with a user
/// continue without a token.
pub(super) async fn authenticate(
    call: Rpc,
    request: pb::AuthenticateRequest,
) -> Result<Reply, CallError> {
    let (view, is_newest) = rules_for_login(&call).await?;
    let auth = view.auth();
    if !auth.is_enabled() {
        return Err(error::auth_not_enabled());
    }
    let claim = call.server.claim(&request.name);
    let principal = Principal::by_password(
        &call.server.passwords,
        auth,
        claim,
        request.password,
        call.timeout(),
    )
    .await?;
    let Some(identity) = principal.identity() else {
        let user = principal.claimed_name();
        let error =
            if is_newest { error::auth_failed() } else { error::auth_failed_without_majority() };
        return Err(error
            .caused_by(Cause::LoginFailed)
            .with_effect(Effect::None)
            .with_claimed_user(user.map(str::to_owned)));
    };

    let token = match is_newest {
        true => call.server.tokens.issue(auth, identity, SystemTime::now())?,
        false => call.server.tokens.issue_unconfirmed(auth, identity, SystemTime::now()),
    };
    let is_tenant = auth.user(&request.name).is_some_and(quorate_kv::User::is_tenant);
    let revision = if is_tenant { Revision(0) } else { view.revision() };
    call.server.assign(&request.name)?;
    Reply::new(&pb::AuthenticateResponse { header: Some(call.header(revision)), token })
}
