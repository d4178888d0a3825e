//! The table of an API's routes.
//!
//! **Problem.** A description that is written beside the code misses the next route. **Idea.** One
//! table gives axum its routes, and describes them. **Invariant.** No request reaches a handler
//! with a method, a path or a query parameter that the description lacks.

use crate::operation::{Location, Operation};
use crate::problem::{ErrorCode, json_error};
use crate::query::Query;
use crate::response::Response;
use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::Request;
use axum::response::IntoResponse;
use axum::routing::{MethodFilter, MethodRouter};
use http::request::Parts;
use http::{HeaderValue, Method, Uri, header};
use percent_encoding::percent_decode_str;
use quorate_types::BoxFuture;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use tower_service::Service;

/// What the operations of an API have in common.
#[derive(Clone, Copy, Debug)]
pub struct Topic {
    pub name: &'static str,
    /// The page of the manual that explains it, as a path below `docs`.
    pub page: &'static str,
    /// The errors that each operation can have, besides those of the server.
    pub errors: &'static [ErrorCode],
}

/// An API. `A` is an enum of its actions. Their names are the ids of the operations.
#[derive(Debug)]
pub struct Routes<A: 'static> {
    pub topic: Topic,
    pub table: &'static [(A, Operation)],
}

/// An API without the type of its actions.
#[derive(Clone, Debug)]
pub struct Section {
    pub topic: Topic,
    /// With their ids.
    pub operations: Vec<(String, Operation)>,
}

/// The operation that a request is for.
#[derive(Clone, Debug)]
pub struct Route<A> {
    pub action: A,
    pub arguments: Arguments,
}

/// The parameters in the URL of a request. Unlike axum's, they can be any bytes.
#[derive(Clone, Debug)]
pub struct Arguments {
    /// The path of the operation, which `uri` matches.
    template: &'static str,
    uri: Uri,
    pub query: Query,
}

impl Arguments {
    fn new(operation: &Operation, uri: &Uri) -> Result<Arguments, String> {
        let known =
            operation.parameters.iter().filter(|parameter| parameter.location == Location::Query);
        let query =
            Query::of(uri).only(&known.map(|parameter| parameter.name).collect::<Vec<_>>())?;
        Ok(Arguments { template: operation.path, uri: uri.clone(), query })
    }

    /// A parameter in the path, still percent-encoded. It is empty if the route has none with this
    /// name.
    #[must_use]
    pub fn raw(&self, name: &str) -> &str {
        let names = self.template.split('/');
        let values = self.uri.path().splitn(names.clone().count(), '/');
        let is_meant = |segment: &str| {
            segment.starts_with('{') && segment.trim_matches(['{', '*', '?', '}']) == name
        };
        names.zip(values).find(|(segment, _)| is_meant(segment)).map_or("", |(_, value)| value)
    }

    #[must_use]
    pub fn bytes(&self, name: &str) -> bytes::Bytes {
        percent_decode_str(self.raw(name)).collect()
    }

    #[must_use]
    pub fn text(&self, name: &str) -> String {
        percent_decode_str(self.raw(name)).decode_utf8_lossy().into_owned()
    }
}

/// Handles the operation at a position of a table. With one type for all APIs, axum's code is
/// compiled once.
type Handler = Arc<
    dyn Fn(usize, Arguments, Request) -> BoxFuture<'static, axum::response::Response> + Send + Sync,
>;

fn method_routers(
    operations: Vec<&'static Operation>,
    handler: &Handler,
) -> Vec<(String, MethodRouter)> {
    let mut by_path: BTreeMap<&str, (MethodRouter, Vec<&str>)> = BTreeMap::new();
    for (position, operation) in operations.into_iter().enumerate() {
        let handler = handler.clone();
        let respond = async move |request: Request| match Arguments::new(operation, request.uri()) {
            Ok(arguments) => handler(position, arguments, request).await,
            Err(text) => json_error(ErrorCode::InvalidRequest, &text).map(Body::from),
        };
        let method: Method = operation.method.parse().expect("a table has valid methods");
        let filter = MethodFilter::try_from(method).expect("axum knows them");
        let (methods, allowed) = by_path.entry(operation.path).or_default();
        *methods = std::mem::take(methods).on(filter, respond);
        allowed.push(operation.method);
    }
    let mut all = Vec::new();
    for (path, (methods, mut allowed)) in by_path {
        allowed.sort_unstable();
        let methods = methods.fallback(async move |request: Parts| {
            Unrouted(request).refuse(method_not_allowed(&allowed))
        });
        // A parameter of axum is never empty.
        if let Some(optional) = path.split('/').find(|segment| segment.ends_with("?}")) {
            all.push((path.replace(optional, ""), methods.clone()));
        }
        all.push((path.replace('?', ""), methods));
    }
    all
}

/// A request for which no table has an operation. It is an extension of its refusal, so that a
/// server can demand a login first.
#[derive(Clone, Debug)]
pub struct Unrouted(pub Parts);

impl Unrouted {
    fn refuse(self, mut refusal: Response) -> axum::response::Response {
        refusal.extensions_mut().insert(self);
        refusal.map(Body::from)
    }
}

/// The handler for the paths that no table has.
pub async fn unknown_path(request: Parts) -> axum::response::Response {
    Unrouted(request).refuse(path_not_found())
}

/// A router with these paths. Others get [`path_not_found`].
pub fn router(paths: Vec<(String, MethodRouter)>) -> Router {
    let empty = Router::new().fallback(unknown_path);
    paths.into_iter().fold(empty, |router, (path, methods)| router.route(&path, methods))
}

impl<A: Copy + Debug + Send + Sync> Routes<A> {
    /// The paths for a [`router`]. `handler` gets the requests for all operations, and `HEAD` for
    /// those with `GET`.
    pub fn paths<F>(
        &self,
        handler: impl Fn(Route<A>, Request) -> F + Send + Sync + 'static,
    ) -> Vec<(String, MethodRouter)>
    where
        F: Future<Output: IntoResponse> + Send + 'static,
    {
        let table = self.table;
        let handler: Handler = Arc::new(move |position, arguments, request| {
            let response = handler(Route { action: table[position].0, arguments }, request);
            Box::pin(async move { response.await.into_response() })
        });
        method_routers(table.iter().map(|(_, operation)| operation).collect(), &handler)
    }

    /// The route of a request, for tests that call a handler without a server. It builds a router
    /// each time.
    ///
    /// # Errors
    /// The refusal, if the API lacks the path, the method or a query parameter.
    pub async fn resolve(
        &self,
        method: &Method,
        uri: &Uri,
    ) -> Result<Route<A>, http::Response<Bytes>> {
        let mut request = Request::new(Body::empty());
        *request.method_mut() = method.clone();
        *request.uri_mut() = uri.clone();
        let Ok(response) =
            router(self.paths(async |route, _| axum::Extension(route))).call(request).await;
        let (mut head, body) = response.into_parts();
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap_or_default();
        head.extensions.remove().ok_or_else(|| http::Response::from_parts(head, body))
    }

    #[must_use]
    pub fn section(&self) -> Section {
        let operations =
            self.table.iter().map(|(action, operation)| (format!("{action:?}"), *operation));
        Section { topic: self.topic, operations: operations.collect() }
    }
}

#[must_use]
pub fn path_not_found() -> Response {
    json_error(
        ErrorCode::PathNotFound,
        "this path does not exist: /v1/openapi.json lists all paths",
    )
}

/// The response to a request with another method than the `allowed` ones.
#[must_use]
pub fn method_not_allowed(allowed: &[&str]) -> Response {
    let allowed = allowed.join(", ");
    let mut response =
        json_error(ErrorCode::MethodNotAllowed, &format!("this path supports only {allowed}"));
    response
        .headers_mut()
        .extend(HeaderValue::from_str(&allowed).map(|allowed| (header::ALLOW, allowed)));
    response
}

#[cfg(test)]
mod tests {
    use super::{Routes, Topic};
    use crate::operation::{Operation, Parameter, Values};

    const ROUTES: Routes<u8> = Routes {
        topic: Topic { name: "", page: "", errors: &[] },
        table: &[
            (
                1,
                Operation::new("GET", "/a/all", "").parameters(&[Parameter::query(
                    "n",
                    Values::Number,
                    "",
                )]),
            ),
            (2, Operation::new("GET", "/a/{x}", "")),
            (3, Operation::new("PUT", "/a/{x}", "")),
            (4, Operation::new("GET", "/b/{*x}", "")),
            (5, Operation::new("GET", "/c/{x?}", "")),
        ],
    };

    #[tokio::test]
    async fn a_request_reaches_only_a_described_operation() {
        let check = async |method: &str, url: &str, expect: Result<(u8, &str), (u16, &str)>| {
            let method = method.parse().expect("a method");
            let uri = url.parse().expect("a URL");
            let found = ROUTES
                .resolve(&method, &uri)
                .await
                .map(|route| (route.action, route.arguments.text("x")));
            let found =
                found.as_ref().map(|(action, text)| (*action, &**text)).map_err(|refusal| {
                    let allowed = refusal
                        .headers()
                        .get("allow")
                        .map(|allowed| allowed.to_str().expect("text"));
                    (refusal.status().as_u16(), allowed.unwrap_or_default())
                });
            assert_eq!(found, expect, "{method} {url}");
        };
        check("GET", "/a/all?n=1", Ok((1, ""))).await;
        check("GET", "/a/b%2Fc", Ok((2, "b/c"))).await;
        check("PUT", "/a/%FF", Ok((3, "\u{fffd}"))).await;
        check("GET", "/b/c//d/", Ok((4, "c//d/"))).await;
        check("GET", "/c/", Ok((5, ""))).await;
        check("GET", "/a/all?m=1", Err((400, ""))).await;
        check("POST", "/a/b", Err((405, "GET, PUT"))).await;
        for missing in ["/", "/a", "/a/", "/a/b/", "/a/b/c", "/b", "/b/", "/c"] {
            check("GET", missing, Err((404, ""))).await;
        }
    }
}
