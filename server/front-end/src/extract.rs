//! The arguments and the result of axum's handlers.

use crate::admission::{self, Visitor};
use crate::server::Server;
use axum::body::Body;
use axum::extract::FromRequestParts;
use axum::response::IntoResponse;
use http::StatusCode;
use http::request::Parts;
use quorate_http::{ErrorCode, Response, json_error, text_response};
use std::convert::Infallible;
use std::sync::Arc;

/// The server of the request's connection. All connections share one router, so it travels in the request.
#[derive(Clone)]
pub struct Node(pub Arc<Server>);

impl Node {
    /// The server that has received a request.
    #[must_use]
    pub fn of(request: &axum::extract::Request) -> Arc<Server> {
        request.extensions().get::<Node>().expect("it is inserted before routing").0.clone()
    }
}

impl FromRequestParts<()> for Node {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Node, Infallible> {
        Ok(parts.extensions.remove().expect("it is inserted before routing, and extracted once"))
    }
}

/// Like [`Node`], but rejects clients that may not see pages that describe the cluster.
pub struct Authenticated(pub Arc<Server>);

impl FromRequestParts<()> for Authenticated {
    type Rejection = Page;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Authenticated, Page> {
        let Ok(Node(server)) = Node::from_request_parts(parts, &()).await;
        admit(&admission::visitor(&server, &parts.headers, &parts.extensions).await)
            .map(|()| Authenticated(server))
    }
}

/// Like [`Authenticated`], but also accepts a login that no majority has confirmed.
pub struct Observer(pub Arc<Server>);

impl FromRequestParts<()> for Observer {
    type Rejection = Page;

    async fn from_request_parts(parts: &mut Parts, (): &()) -> Result<Observer, Page> {
        let Ok(Node(server)) = Node::from_request_parts(parts, &()).await;
        admit(&admission::observer(&server, &parts.headers, &parts.extensions).await)
            .map(|()| Observer(server))
    }
}

/// Checks that a client may see a page that describes the cluster.
#[expect(clippy::result_large_err, reason = "an error is the response for the client")]
pub fn admit(visitor: &Visitor) -> Result<(), Page> {
    match visitor {
        Visitor::Operator => Ok(()),
        Visitor::Stranger => Err(Page(json_error(ErrorCode::Unauthenticated, admission::LOGIN_REQUIRED))),
        Visitor::Tenant(_) => Err(Page::not_for_tenants()),
    }
}

/// A response with its whole body, so that its memory can be counted.
pub struct Page(pub Response);

impl Page {
    pub fn not_for_tenants() -> Page {
        let text = "permission denied: a user with a home keyspace can use only its own keyspaces";
        Page(json_error(ErrorCode::PermissionDenied, text))
    }

    /// For paths outside `/v1`, as in etcd.
    pub fn not_found() -> Page {
        Page(text_response(StatusCode::NOT_FOUND, "404 page not found\n"))
    }
}

impl From<Response> for Page {
    fn from(response: Response) -> Page {
        Page(response)
    }
}

impl IntoResponse for Page {
    fn into_response(self) -> axum::response::Response {
        self.0.map(Body::from)
    }
}
