//! The gate: no handler runs before its client is authenticated and has the declared right.
//!
//! **Problem:** a handler that checks credentials itself can forget to, or accept other ones than
//! its neighbor.
//!
//! **Idea:** credentials become a [`Principal`] once. A handler reaches the node only through a
//! value that contains one:
//!
//! | protocol | the value | where rights are declared |
//! |---|---|---|
//! | HTTP | [`Caller`] | with each route: [`routes`] and [`page`] |
//! | gRPC | `Rpc` | `access::rights` |
//! | Redis | [`RedisSession`](crate::RedisSession) | the keys and flags of each command |
//!
//! Source: ADR 55.

pub use crate::access::Right;
use crate::access::{Principal, Proof, scope};
use crate::call_error::CallError;
use crate::failure::{Cause, Failure};
use crate::observe::audit::Recorded;
use crate::observe::slow_log::{self, Ended};
use crate::outcome::{self, Outcome};
use crate::page::Page;
use crate::requests::call::KEYSPACE;
use crate::requests::credentials::{self, LOGIN_REQUIRED};
use crate::server::Server;
use axum::extract::Request;
use axum::routing::{MethodRouter, get};
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use quorate_driver::Keyspace;
use quorate_health::Reader;
use quorate_http::{ErrorCode, Route, Routes, json_error, method_not_allowed};
use quorate_kv::{Need, User};
use quorate_node::RefusalCause;
use quorate_node::declaration::DEFAULT_KEYSPACE;
use quorate_tls::HandshakeError;
use quorate_types::Bytes;
use std::fmt::Debug;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;

const ONLY_ROOT: &str = "only a user with the role root can do this";
const HAS_FAILED: &str = "this node has failed, so it cannot confirm a login: use another node";
const HAS_NO_LEADER: &str =
    "this node knows no leader, so it cannot confirm the password of root: use another node";

/// An HTTP request before the gate. All connections share one router, so this is an extension of
/// the request.
#[derive(Clone)]
pub struct Arrival {
    server: Arc<Server>,
    /// A refusal is kept, too. A request passes several checks, but must count only once.
    login: Arc<OnceCell<Result<Principal, CallError>>>,
    /// The keyspace of a service, once the client is admitted to it.
    keyspace: Arc<OnceLock<Keyspace>>,
}

/// The client of an HTTP request, which has the right for its route.
#[derive(Clone)]
pub struct Caller {
    pub server: Arc<Server>,
    pub principal: Principal,
}

/// What is kept of an HTTP request until its response is recorded.
pub struct RequestHead {
    method: http::Method,
    uri: http::Uri,
    keyspace_name: Option<HeaderValue>,
    /// Its name in metrics. `None` for an anonymous client, whose responses do not count.
    command: Option<&'static str>,
    /// `None` if it may wait on purpose.
    started: Option<Instant>,
}

impl RequestHead {
    pub fn of<B>(request: &http::Request<B>, command: Option<&'static str>) -> RequestHead {
        let is_blocking = request.uri().query().is_some_and(|query| query.contains("wait"));
        RequestHead {
            method: request.method().clone(),
            uri: request.uri().clone(),
            keyspace_name: request.headers().get(KEYSPACE).cloned(),
            command,
            started: (!is_blocking).then(Instant::now),
        }
    }
}

fn refusal(code: ErrorCode, text: &str) -> Page {
    Page(json_error(code, text))
}

/// The response if the node has no room for a login.
fn login_refusal(error: &CallError) -> Page {
    let is_of_connections = error.cause() == RefusalCause::Connections.into();
    let text = if is_of_connections { error.message() } else { "too many logins wait: try again" };
    refusal(ErrorCode::Overloaded, text)
}

impl Arrival {
    #[must_use]
    pub fn new(server: Arc<Server>) -> Arrival {
        Arrival { server, login: Arc::default(), keyspace: Arc::default() }
    }

    /// # Panics
    /// If it was not inserted before routing.
    #[must_use]
    pub fn of(request: &Parts) -> &Arrival {
        request.extensions.get().expect("it is inserted before routing")
    }

    /// Authenticates the request unless that was done, and checks a right.
    ///
    /// # Errors
    /// The refusal. Nothing was changed.
    pub async fn pass(&self, request: &Parts, right: Right) -> Result<Caller, Page> {
        let server = self.server.clone();
        if right == Right::Open {
            return Ok(Caller { principal: credentials::anonymous(&server), server });
        }

        let users = server.default_keyspace().keyspace.local_view();
        let authenticate = || {
            credentials::authenticate(&server, users.auth(), &request.headers, &request.extensions)
        };
        let login = self.login.get_or_init(authenticate).await;
        let principal = login.as_ref().map_err(login_refusal)?.clone();

        let caller = Caller { server, principal };
        if right == Right::Root {
            caller.check(Right::User)?;
            caller.sync_users().await?;
        }
        caller.check(right).map(|()| caller)
    }

    /// `None` unless its credentials were checked.
    fn principal(&self) -> Option<&Principal> {
        self.login.get()?.as_ref().ok()
    }

    pub(crate) fn enter(&self, keyspace: &Keyspace) {
        self.keyspace.get_or_init(|| keyspace.clone());
    }

    /// Records the response of a route.
    pub fn record<B>(&self, head: &RequestHead, response: &http::Response<B>) {
        // A service counts for its own keyspace, even if it has used a Redis session.
        if response.extensions().get::<Recorded>().is_some() && self.keyspace.get().is_none() {
            return;
        }
        let failure = self.failure_of(head, response);
        let took = head.started.map(|started| started.elapsed());

        // The Redis session of a request counts its commands. So outside of services, only an
        // unexpected error counts here.
        let is_unexpected =
            failure.as_ref().is_some_and(|failure| failure.cause == RefusalCause::Internal.into());
        let default = &self.server.default_keyspace().keyspace;
        let keyspace = self.keyspace.get().or(is_unexpected.then_some(default));
        let outcome = match &failure {
            Some(failure) => Outcome::Failed(failure),
            None => Outcome::Succeeded { is_read: head.method.is_safe(), count: 1, took },
        };
        self.record_in(keyspace, head, outcome);

        if let Some(took) = took.filter(|took| *took >= self.server.options.slow_call) {
            self.record_slow(head, took);
        }
    }

    /// Records a request that has not reached its route, because it got no memory in time.
    pub fn record_overload(&self, head: &RequestHead) {
        let failure = Failure::refused(RefusalCause::Overloaded, "too many requests");
        let default = &self.server.default_keyspace().keyspace;
        self.record_in(Some(default), head, Outcome::Failed(&failure));
    }

    fn failure_of<B>(&self, head: &RequestHead, response: &http::Response<B>) -> Option<Failure> {
        let failure = response.extensions().get().copied().and_then(Failure::of_http);
        let status = response.status();
        if status != StatusCode::UNAUTHORIZED && status != StatusCode::FORBIDDEN {
            return failure;
        }

        let has_wrong_password =
            matches!(self.principal(), Some(Principal { proof: Proof::WrongPassword(_), .. }));
        let (cause, audit_text) = if has_wrong_password {
            (Cause::LoginFailed, format!("{status}: the user name or the password is wrong"))
        } else {
            (Cause::Denied, status.to_string())
        };
        Some(Failure {
            cause,
            keys: vec![Bytes::copy_from_slice(head.uri.path().as_bytes())],
            audit_text: audit_text.into(),
            ..failure.unwrap_or_else(|| Failure::refused(Cause::Denied, "permission denied"))
        })
    }

    fn record_in(&self, keyspace: Option<&Keyspace>, head: &RequestHead, outcome: Outcome<'_>) {
        let anonymous = credentials::anonymous(&self.server);
        let request = outcome::Request {
            handle: &self.server.handle,
            command: head.command.unwrap_or_default(),
            keyspace: keyspace.filter(|_| head.command.is_some()),
            principal: Some(self.principal().unwrap_or(&anonymous)),
            meter: None,
            address: &self.server.client_address,
            action: head.method.as_str(),
            keyspace_name: head.keyspace_name.as_ref().map(HeaderValue::as_bytes),
        };
        outcome::record(request, outcome);
    }

    #[cold]
    fn record_slow(&self, head: &RequestHead, took: Duration) {
        let (Some(command), Some(principal), Some(keyspace)) =
            (head.command, self.principal(), self.keyspace.get())
        else {
            return;
        };
        let key = Some(head.uri.path().as_bytes());
        let ended = Ended { command, key, took, executed: Duration::ZERO, len_bytes: 0 };
        let requester = principal.requester(&self.server.client_address, keyspace);
        slow_log::record(&self.server.handle, requester, &ended);
    }
}

/// Records a connection to the port for gRPC and HTTP that was closed, because too many are open.
pub fn record_refused_connection(server: &Server) {
    let default = &server.default_keyspace().keyspace;
    outcome::record_refused_connection(&server.handle, default, "the connection was closed");
}

/// Records a connection to that port whose TLS handshake has failed.
pub fn record_failed_handshake(server: &Server, error: &HandshakeError) {
    outcome::record_failed_handshake(&server.handle, error);
}

impl Caller {
    /// Checks a right with the users that this node has now.
    ///
    /// # Errors
    /// The refusal.
    pub fn check(&self, right: Right) -> Result<(), Page> {
        let denied =
            |text| Err(refusal(ErrorCode::PermissionDenied, &format!("permission denied: {text}")));
        match right {
            Right::Open => Ok(()),
            Right::Observer => self.as_observer().check(Right::User),
            _ if self.lacks_confirmation(right) && self.server.handle.has_log_failed() => {
                Err(refusal(ErrorCode::Unavailable, HAS_FAILED))
            }
            _ if !self.may(DEFAULT_KEYSPACE, &[Need::Anybody]) => {
                Err(refusal(ErrorCode::Unauthenticated, LOGIN_REQUIRED))
            }
            Right::Operator if self.is_tenant() => {
                denied("a user with a home keyspace can use only its own keyspaces")
            }
            Right::Root | Right::LocalRoot if !self.may(DEFAULT_KEYSPACE, &[Need::Root]) => {
                denied(ONLY_ROOT)
            }
            Right::Root | Right::LocalRoot if !self.is_root() => {
                Err(refusal(ErrorCode::Unavailable, HAS_NO_LEADER))
            }
            Right::UnconfirmedRoot if !self.may(DEFAULT_KEYSPACE, right.needs()) => {
                denied(ONLY_ROOT)
            }
            _ if !self.may(DEFAULT_KEYSPACE, right.needs()) => {
                denied("the user may not use this keyspace")
            }
            _ => Ok(()),
        }
    }

    /// Whether its credentials match, but count for `right` only if the users are up to date.
    fn lacks_confirmation(&self, right: Right) -> bool {
        match self.principal.proof {
            Proof::Unconfirmed(_) => true,
            Proof::Password(_) => matches!(right, Right::Root | Right::LocalRoot),
            _ => false,
        }
    }

    /// Waits until this node has the newest users, as a majority confirms.
    ///
    /// # Errors
    /// The refusal.
    pub async fn sync_users(&self) -> Result<(), Page> {
        self.server.handle.sync_catalog().await.map(drop).map_err(|failure| {
            let text = format!(
                "this node cannot get the newest catalog, and nothing was changed: {failure}"
            );
            refusal(ErrorCode::Unavailable, &text)
        })
    }

    /// This client, also if no majority has confirmed its login. That is enough to see the status.
    #[must_use]
    pub fn as_observer(&self) -> Caller {
        Caller { server: self.server.clone(), principal: self.principal.clone().confirmed() }
    }

    /// Completes with the refusal when it has lost a right.
    pub async fn revoked(&self, right: Right) -> Page {
        let lasting = Caller { server: self.server.clone(), principal: self.principal.lasting() };
        let mut users = self.server.default_keyspace().keyspace.users();
        loop {
            if let Err(refusal) = lasting.check(right) {
                return refusal;
            }
            if users.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Whether it has these permissions in a keyspace. While access control is disabled, everybody
    /// has them.
    #[must_use]
    pub fn may(&self, keyspace: &str, needs: &[Need<'_>]) -> bool {
        let users = self.server.default_keyspace().keyspace.local_view();
        self.principal
            .permit(users.auth(), &users, scope(&self.server.handle, keyspace), needs)
            .is_ok()
    }

    /// Whether it has the root role. A password does not count while this node misses changes of
    /// users, because it may be out of date.
    #[must_use]
    pub fn is_root(&self) -> bool {
        let may_be_outdated =
            matches!(self.principal.proof, Proof::Password(_)) && !self.server.follows_users();
        !may_be_outdated && self.may(DEFAULT_KEYSPACE, &[Need::Root])
    }

    /// Whether it sees only its own keyspaces, or none because its user is gone.
    #[must_use]
    pub fn is_tenant(&self) -> bool {
        let users = self.server.default_keyspace().keyspace.local_view();
        users.auth().is_enabled() && self.principal.user(users.auth()).is_none_or(User::is_tenant)
    }

    /// What it may see of the status of the cluster.
    #[must_use]
    pub fn reader(&self) -> Reader {
        let observer = self.as_observer();
        let user = observer.principal.name().map(str::to_owned);
        if self.is_root() {
            return Reader::Root;
        } else if !observer.is_tenant() {
            return Reader::Operator;
        }

        let names = self.server.handle.keyspaces().map(|keyspace| keyspace.name().to_owned());
        Reader::Tenant { user, keyspaces: names.filter(|name| observer.may_see(name)).collect() }
    }

    /// Whether it may know of the keyspace with this name.
    #[must_use]
    pub fn may_see(&self, keyspace: &str) -> bool {
        !self.is_tenant() || self.may(keyspace, &[Need::Admitted])
    }
}

type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, Page>> + Send + 'a>>;

/// It is boxed, so that it is compiled once.
fn pass(request: &Parts, right: Right) -> Pending<'_, Caller> {
    Box::pin(Arrival::of(request).pass(request, right))
}

/// The paths of an API, each of whose actions needs a `right`.
pub fn routes<A, F>(
    api: &Routes<A>,
    right: fn(A) -> Right,
    handler: fn(Caller, Route<A>, Request) -> F,
) -> Vec<(String, MethodRouter)>
where
    A: Copy + Debug + Send + Sync,
    F: Future<Output = Result<Page, Page>> + Send + 'static,
{
    api.paths(move |route, request| async move {
        let (parts, body) = request.into_parts();
        let caller = pass(&parts, right(route.action)).await?;
        handler(caller, route, Request::from_parts(parts, body)).await
    })
}

/// A route for `GET` and `HEAD` that needs a `right`.
pub fn page<F>(
    right: Right,
    handler: impl Fn(Caller, Parts) -> F + Send + Sync + 'static,
) -> MethodRouter
where
    F: Future<Output = Page> + Send + 'static,
{
    boxed_page(right, Arc::new(move |caller, request| Box::pin(handler(caller, request))))
}

type PageHandler =
    Arc<dyn Fn(Caller, Parts) -> Pin<Box<dyn Future<Output = Page> + Send>> + Send + Sync>;

fn boxed_page(right: Right, handler: PageHandler) -> MethodRouter {
    let respond = async move |request: Parts| match pass(&request, right).await {
        Ok(caller) => handler(caller, request).await,
        Err(refusal) => refusal,
    };
    get(respond).fallback(async || Page(method_not_allowed(&["GET", "HEAD"])))
}
