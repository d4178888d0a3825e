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

#![expect(clippy::result_large_err, reason = "an error is the response for the client")]

pub use crate::access::Right;
use crate::access::{Principal, Proof, scope};
use crate::observe::blame;
use crate::observe::slow_log::{self, Ended};
use crate::page::Page;
use crate::requests::call::KEYSPACE;
use crate::requests::credentials::{self, LOGIN_REQUIRED};
use crate::server::Server;
use axum::extract::Request;
use axum::routing::{MethodRouter, get};
use http::HeaderMap;
use http::request::Parts;
use quorate_driver::{AuditEvent, CLIENT_SAMPLED_ONE_IN, Keyspace, audit_name};
use quorate_health::Reader;
use quorate_http::{ErrorCode, Route, Routes, json_error, method_not_allowed};
use quorate_kv::{Need, User};
use quorate_node::RefusalCause;
use quorate_node::declaration::DEFAULT_KEYSPACE;
use std::fmt::Debug;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::OnceCell;

/// An HTTP request before the gate. All connections share one router, so this is an extension of
/// the request.
#[derive(Clone)]
pub struct Arrival {
    server: Arc<Server>,
    principal: Arc<OnceCell<Principal>>,
    /// The keyspace of a service, once the client is admitted to it.
    keyspace: Arc<OnceLock<Keyspace>>,
}

/// The client of an HTTP request, which has the right for its route.
#[derive(Clone)]
pub struct Caller {
    pub server: Arc<Server>,
    pub principal: Principal,
}

/// The keyspace that a request names, for the audit log.
#[must_use]
pub fn named_keyspace(headers: &HeaderMap) -> Option<String> {
    headers.get(KEYSPACE).map(|name| audit_name(name.as_bytes()))
}

fn refusal(code: ErrorCode, text: &str) -> Page {
    Page(json_error(code, text))
}

impl Arrival {
    #[must_use]
    pub fn new(server: Arc<Server>) -> Arrival {
        Arrival { server, principal: Arc::default(), keyspace: Arc::default() }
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
        let principal = self.principal.get_or_try_init(authenticate).await;
        let principal = principal
            .map_err(|_| refusal(ErrorCode::Overloaded, "too many logins wait: try again"))?
            .clone();
        let caller = Caller { server, principal };
        if right == Right::Root {
            caller.check(Right::User)?;
            if let Err(failure) = caller.server.handle.sync_catalog().await {
                let text = format!(
                    "this node cannot get the newest catalog, and nothing was changed: {failure}"
                );
                return Err(refusal(ErrorCode::Unavailable, &text));
            }
        }
        caller.check(right).map(|()| caller)
    }

    pub(crate) fn enter(&self, keyspace: &Keyspace) {
        self.keyspace.get_or_init(|| keyspace.clone());
    }

    /// Counts the response to a user. `took` is `None` if it may have waited on purpose. Redis
    /// commands are counted by their session, so only unexpected errors count outside of services.
    pub fn count(
        &self,
        command: &'static str,
        method: &http::Method,
        path: &str,
        error: Option<ErrorCode>,
        took: Option<Duration>,
    ) {
        let Some(principal) = self.principal.get() else { return };
        let handle = &self.server.handle;
        let failure = error.and_then(|code| Some((blame::of_http(code)?, code.title())));
        let Some(keyspace) = self.keyspace.get() else {
            if let Some((cause @ RefusalCause::Internal, title)) = failure {
                handle.default_keyspace().count_errors(command, cause, 1, title);
            }
            return;
        };
        let requester = || principal.requester(&self.server.client_address, keyspace);
        match failure {
            Some((cause, title)) => keyspace.count_errors(command, cause, 1, title),
            None if keyspace.count_successes(command, method.is_safe(), 1, took) => {
                handle.meters().clients.add_requests(requester(), CLIENT_SAMPLED_ONE_IN);
            }
            None => {}
        }
        if let Some(took) = took.filter(|took| *took >= self.server.options.slow_call) {
            let ended = Ended {
                command,
                key: Some(path.as_bytes()),
                took,
                executed: Duration::ZERO,
                len_bytes: 0,
            };
            slow_log::record(handle, requester(), &ended);
        }
    }

    /// As [`Principal::audit_event`].
    #[must_use]
    pub fn audit_event(&self, action: &str) -> AuditEvent {
        self.principal.get().unwrap_or(&credentials::anonymous(&self.server)).audit_event(action)
    }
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
            _ if !self.may(DEFAULT_KEYSPACE, &[Need::Anybody]) => {
                Err(refusal(ErrorCode::Unauthenticated, LOGIN_REQUIRED))
            }
            Right::Operator if self.is_tenant() => {
                denied("a user with a home keyspace can use only its own keyspaces")
            }
            Right::Root | Right::LocalRoot if !self.is_root() => {
                denied("only a user with the role root can do this")
            }
            _ if !self.may(DEFAULT_KEYSPACE, right.needs()) => {
                denied("the user may not use this keyspace")
            }
            _ => Ok(()),
        }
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

    /// Whether it has the root role. Without a leader, a password may be out of date, and does not
    /// count.
    #[must_use]
    pub fn is_root(&self) -> bool {
        let may_be_outdated = matches!(self.principal.proof, Proof::Password(_))
            && !self.server.default_keyspace().has_leader();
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
