//! `/v1/status`, `/v1/statuses` and `/v1/health`. Every user may see them, but only root sees the names of keys.

use crate::monitor;
use http::StatusCode;
use http::request::Parts;
use quorate_front_end::gate::Caller;
use quorate_front_end::page::Page;
use quorate_health::NodeStatus;
use quorate_http::{JSON, response};

fn page(value: &impl serde::Serialize) -> Page {
    Page(response(StatusCode::OK, JSON, monitor::json(value)))
}

/// The status of this node.
pub(super) async fn own(caller: Caller, _: Parts) -> Page {
    let server = caller.server.clone();
    let mut status = monitor::status(&server).await;
    if !caller.is_root() {
        status.hide_keys();
    }
    page(&status)
}

/// The statuses of this node, and then of the members that respond to it.
pub(super) async fn all(caller: Caller, _: Parts) -> Page {
    let server = caller.server.clone();
    let collected = monitor::collect(&server).await;
    let mut all = vec![monitor::status(&server).await];
    all.extend(collected.others.iter().cloned());
    if !caller.is_root() {
        all.iter_mut().for_each(NodeStatus::hide_keys);
    }
    page(&all)
}

pub(super) async fn health(caller: Caller, _: Parts) -> Page {
    let server = caller.server.clone();
    let mut health = monitor::collect(&server).await.health.clone();
    if !caller.is_root() {
        health.hide_keys();
    }
    page(&health)
}
