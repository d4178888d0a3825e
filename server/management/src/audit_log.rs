//! `GET /v1/audit`: the newest events in the audit log of this node, for root.

use crate::monitor;
use http::StatusCode;
use http::request::Parts;
use quorate_front_end::admission;
use quorate_front_end::extract::{Authenticated, Page};
use quorate_http::{ErrorCode, json_error, json_response};

pub(super) async fn recent(Authenticated(server): Authenticated, parts: Parts) -> Page {
    if !admission::is_root(&server, &parts.headers, &parts.extensions) {
        let text = "permission denied: only a user with the role root can read the audit log";
        return Page(json_error(ErrorCode::PermissionDenied, text));
    }
    let page = monitor::blocking(&server, |server| match server.handle.audit().recent() {
        Ok(records) => json_response(StatusCode::OK, &records),
        Err(error) => json_error(ErrorCode::Internal, &format!("cannot read the audit log: {error}")),
    });
    Page(page.await)
}
