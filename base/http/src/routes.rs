//! The table of an API's routes.
//!
//! **Problem.** A description that is written beside the code misses the next route. **Idea.** One table both selects
//! the handler and describes it. **Invariant.** No request reaches a handler with a method, a path or a query parameter
//! that the description lacks.

use crate::operation::{Location, Operation};
use crate::problem::{ErrorCode, json_error};
use crate::query::Query;
use crate::response::Response;
use http::{HeaderValue, Method, Uri, header};
use percent_encoding::percent_decode_str;
use std::fmt::Debug;

/// What the operations of an API have in common.
#[derive(Clone, Copy, Debug)]
pub struct Topic {
    pub name: &'static str,
    /// The page of the manual that explains it, as a path below `docs`.
    pub page: &'static str,
    /// Named types.
    pub schemas: &'static [(&'static str, &'static str)],
    /// The errors that each operation can have, besides those of the server.
    pub errors: &'static [ErrorCode],
}

/// An API. `A` is an enum of its actions. Their names are the ids of the operations.
#[derive(Debug)]
pub struct Routes<A: 'static> {
    pub topic: Topic,
    /// The first match counts.
    pub table: &'static [(A, Operation)],
}

/// An API without the type of its actions.
#[derive(Clone, Debug)]
pub struct Section {
    pub topic: Topic,
    /// With their ids.
    pub operations: Vec<(String, Operation)>,
}

/// The parameters in the URL of a request.
#[derive(Debug)]
pub struct Arguments<'a> {
    path: Vec<(&'static str, &'a str)>,
    pub query: Query,
}

impl<'a> Arguments<'a> {
    /// A parameter in the path, still percent-encoded. It is empty if the route has none with this name.
    #[must_use]
    pub fn raw(&self, name: &str) -> &'a str {
        self.path.iter().find(|pair| pair.0 == name).map_or("", |pair| pair.1)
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

impl<A: Copy + Debug> Routes<A> {
    /// The action for a request.
    ///
    /// # Errors
    /// The response, if the API lacks the path, the method or a query parameter.
    #[expect(clippy::result_large_err, reason = "an error is the response for the client")]
    pub fn find<'a>(&self, method: &Method, uri: &'a Uri) -> Result<(A, Arguments<'a>), Response> {
        let mut allowed = Vec::new();
        for (action, operation) in self.table {
            let Some(path) = captures(operation.path, uri.path()) else { continue };
            if operation.method != method.as_str() {
                allowed.push(operation.method);
                continue;
            }
            let known = operation.parameters.iter().filter(|parameter| parameter.location == Location::Query);
            return match Query::of(uri).only(&known.map(|parameter| parameter.name).collect::<Vec<_>>()) {
                Ok(query) => Ok((*action, Arguments { path, query })),
                Err(text) => Err(json_error(ErrorCode::InvalidRequest, &text)),
            };
        }
        allowed.sort_unstable();
        allowed.dedup();
        Err(if allowed.is_empty() { path_not_found() } else { method_not_allowed(&allowed) })
    }

    #[must_use]
    pub fn section(&self) -> Section {
        let operations = self.table.iter().map(|(action, operation)| (format!("{action:?}"), *operation));
        Section { topic: self.topic, operations: operations.collect() }
    }
}

#[must_use]
pub fn path_not_found() -> Response {
    json_error(ErrorCode::PathNotFound, "this path does not exist: /v1/openapi.json lists all paths")
}

/// The response to a request with another method than the `allowed` ones.
#[must_use]
pub fn method_not_allowed(allowed: &[&str]) -> Response {
    let allowed = allowed.join(", ");
    let mut response = json_error(ErrorCode::MethodNotAllowed, &format!("this path supports only {allowed}"));
    response.headers_mut().extend(HeaderValue::from_str(&allowed).map(|allowed| (header::ALLOW, allowed)));
    response
}

/// The parameters in `path`, if it has the form of `pattern`.
fn captures<'a>(pattern: &'static str, path: &'a str) -> Option<Vec<(&'static str, &'a str)>> {
    let count = if pattern.ends_with("*}") { pattern.split('/').count() } else { usize::MAX };
    let mut segments = path.splitn(count, '/');
    let mut found = Vec::new();
    for expected in pattern.split('/') {
        let segment = segments.next()?;
        match expected.strip_prefix('{') {
            Some(name) if !segment.is_empty() || name.ends_with("?}") => {
                found.push((name.trim_end_matches(['?', '*', '}']), segment));
            }
            None if segment == expected => {}
            _ => return None,
        }
    }
    segments.next().is_none().then_some(found)
}

#[cfg(test)]
mod tests {
    use super::{Routes, Topic};
    use crate::operation::{Operation, Parameter};

    const ROUTES: Routes<u8> = Routes {
        topic: Topic { name: "", page: "", schemas: &[], errors: &[] },
        table: &[
            (1, Operation::new("GET", "/a/all", "").parameters(&[Parameter::query("n", "integer", "")])),
            (2, Operation::new("GET", "/a/{x}", "")),
            (3, Operation::new("PUT", "/a/{x}", "")),
            (4, Operation::new("GET", "/b/{x*}", "")),
            (5, Operation::new("GET", "/c/{x?}", "")),
        ],
    };

    #[test]
    fn the_first_route_with_the_path_and_the_method_counts() {
        let check = |method: &str, url: &str, expect: Result<(u8, &str), (u16, &str)>| {
            let method = method.parse().expect("a method");
            let uri = url.parse().expect("a URL");
            let found = ROUTES.find(&method, &uri).map(|(action, arguments)| (action, arguments.text("x")));
            let found = found.as_ref().map(|(action, text)| (*action, &**text)).map_err(|refusal| {
                let allowed = refusal.headers().get("allow").map(|allowed| allowed.to_str().expect("text"));
                (refusal.status().as_u16(), allowed.unwrap_or_default())
            });
            assert_eq!(found, expect, "{method} {url}");
        };
        check("GET", "/a/all?n=1", Ok((1, "")));
        check("GET", "/a/b%2Fc", Ok((2, "b/c")));
        check("PUT", "/a/all", Ok((3, "all")));
        check("GET", "/b/c//d/", Ok((4, "c//d/")));
        check("GET", "/c/", Ok((5, "")));
        check("GET", "/a/all?m=1", Err((400, "")));
        check("POST", "/a/all", Err((405, "GET, PUT")));
        for missing in ["/", "/a", "/a/", "/a/b/", "/a/b/c", "/b", "/b/", "/c"] {
            check("GET", missing, Err((404, "")));
        }
    }
}
