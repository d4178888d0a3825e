//! `GET /v1/audit`: the newest events in the audit log of this node, for root.

use crate::monitor;
use http::StatusCode;
use http::request::Parts;
use quorate_front_end::gate::Caller;
use quorate_front_end::page::Page;
use quorate_http::{ErrorCode, json_error, json_response};

pub(super) async fn recent(caller: Caller, _: Parts) -> Page {
    let server = caller.server.clone();
    let page = monitor::blocking(&server, |server| match server.handle.audit().recent() {
        Ok(records) => json_response(StatusCode::OK, &records),
        Err(error) => {
            json_error(ErrorCode::Internal, &format!("cannot read the audit log: {error}"))
        }
    });
    Page(page.await)
}
