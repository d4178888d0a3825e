//! `/v1/status`, `/v1/statuses`, `/v1/health` and `/v1/slow-requests`, as far as their reader may
//! see them.

use crate::monitor;
use http::StatusCode;
use http::request::Parts;
use quorate_front_end::gate::Caller;
use quorate_front_end::page::Page;
use quorate_health::{NodeStatus, Reader};
use quorate_http::{JSON, Query, response};
use std::time::Duration;

fn page(value: &impl serde::Serialize) -> Page {
    Page(response(StatusCode::OK, JSON, monitor::json(value)))
}

/// The status of this node.
pub(super) async fn own(caller: Caller, _: Parts) -> Page {
    page(&caller.reader().view(&monitor::status(&caller.server).await))
}

/// The statuses of this node, and then of the members that respond to it.
pub(super) async fn all(caller: Caller, request: Parts) -> Page {
    let reader = caller.reader();
    // All members work for a fresh collection, so other users cannot ask for one.
    let is_fresh = matches!(reader, Reader::Root) && Query::of(&request.uri).has("fresh");
    let collected = match is_fresh {
        true => monitor::collect_within(&caller.server, Duration::ZERO).await,
        false => monitor::collect(&caller.server).await,
    };
    let own = monitor::status(&caller.server).await;
    page(
        &std::iter::once(&own)
            .chain(&collected.others)
            .map(|status| reader.view(status))
            .collect::<Vec<NodeStatus>>(),
    )
}

pub(super) async fn health(caller: Caller, _: Parts) -> Page {
    page(&monitor::collect(&caller.server).await.view(&caller.reader()).health)
}

/// The newest first.
#[derive(serde::Serialize, schemars::JsonSchema)]
#[schemars(inline)]
pub(crate) struct SlowRequests {
    requests: Vec<quorate_health::status::SlowRequest>,
}

pub(super) async fn slow_requests(caller: Caller, _: Parts) -> Page {
    let reader = caller.reader();
    let all = monitor::slow_requests(&caller.server.handle, usize::MAX);
    page(&SlowRequests {
        requests: all.iter().filter_map(|request| reader.slow_request(request)).collect(),
    })
}
