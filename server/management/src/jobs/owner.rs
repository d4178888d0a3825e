//! Passes the requests of an owner to its load. [`quorate_control::jobs`] decides what is allowed.
//!
//! **Invariant:** a node stores one page of all owners at a time, and measures the quota before
//! each one.

use super::load::decode;
use crate::owned::Owned;
use crate::request::failed;
use axum::body::Body;
use http::StatusCode;
use http::request::Parts;
use quorate_control::jobs::{
    Feed, FeedRequest, Stop, check_owner_feed, check_owner_pages, check_owner_quota,
};
use quorate_driver::{Handle, without_client};
use quorate_front_end::gate::Caller;
use quorate_front_end::http_request::{body_of, to_parse};
use quorate_front_end::server::{OWNER_TURNS, Server};
use quorate_http::{ErrorCode, Response, json_error, response};
use quorate_membership::{Job, JobId, Merge, Task};
use quorate_node::declaration::{Data, Keyspace};
use quorate_types::Bytes;
use quorate_types::codec::Codec;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A page of the command has up to 512 KiB, and one more key or element.
const PAGE_LEN_MAX_BYTES: usize = 2 << 20;
/// An empty element has one byte in a page, and this many when it is decoded.
const DECODED_FACTOR: usize = size_of::<Bytes>();
/// A shorter request is decoded before its turn, so that heartbeats do not wait for pages.
const SHORT_LEN_MAX_BYTES: usize = 256;

/// Whether the caller has started this job on a keyspace that it owns.
pub(super) fn has_started(caller: &Caller, owned: &Owned, job: &Job) -> bool {
    owned.has_job(job) && caller.principal.name() == Some(job.user.as_str())
}

/// The keyspace and the merge of a load that the caller has started. Any other job gets the error
/// of one that does not exist.
pub(super) fn own_job(
    caller: &Caller,
    owned: &Owned,
    id: JobId,
) -> Result<(Keyspace, Merge), Response> {
    let metadata = caller.server.handle.metadata();
    let job = metadata.jobs.get(&id).filter(|job| has_started(caller, owned, job));
    let found = job.and_then(|job| {
        let Task::Load(load) = &job.task else { return None };
        let (into, merge) = load.into.as_ref()?;
        Some((owned.serving(*into)?.clone(), merge.clone()))
    });
    found.ok_or_else(|| super::not_found(&id.to_string()))
}

/// The response is an optional [`Stop`].
pub(super) async fn feed(
    caller: &Caller,
    owned: &Owned,
    id: JobId,
    parts: &mut Parts,
    body: Body,
) -> Result<Response, Response> {
    let (keyspace, merge) = own_job(caller, owned, id)?;
    let body = body_of(parts, body, PAGE_LEN_MAX_BYTES).await.map_err(|_| {
        let text = "the request is incomplete, or has a key or an element of more than 1.5 MiB: \
                    leave it out with --exclude, or ask root";
        json_error(ErrorCode::TooLarge, text)
    })?;

    let server = caller.server.clone();
    let is_heartbeat = body.len() <= SHORT_LEN_MAX_BYTES
        && matches!(decode(body.clone())?, FeedRequest { feed: Feed::Progress { .. }, .. });
    let turn = match is_heartbeat {
        true => None,
        false => Arc::clone(&server.owner_turns).acquire_many_owned(OWNER_TURNS).await.ok(),
    };

    // A client that disconnects must not end its turn while its page is on its way.
    let fed = tokio::spawn(without_client(async move {
        let _turn = turn;
        pass_on(&server, &keyspace, &merge, id, body).await
    }));
    let stop = fed.await.map_err(|_| json_error(ErrorCode::OutcomeUnknown, "the node stops"))??;
    Ok(response(StatusCode::OK, "application/octet-stream", stop.encoded()))
}

async fn pass_on(
    server: &Server,
    keyspace: &Keyspace,
    merge: &Merge,
    id: JobId,
    body: Bytes,
) -> Result<Option<Stop>, Response> {
    let decoded_bytes = body.len() * DECODED_FACTOR;
    let body = to_parse(server, body, decoded_bytes).await?;
    let FeedRequest { token, epoch, feed } = decode(body.clone())?;

    let value_len_max_bytes = server.options.max_request_len_bytes;
    let feed = match check_owner_feed(keyspace.data, merge, value_len_max_bytes, feed) {
        Ok(feed) => feed,
        Err(stop) => return Ok(Some(stop)),
    };

    let adds_data = match &feed {
        Feed::Values(_) | Feed::Pairs(_) | Feed::Seal(_) | Feed::Approve => true,
        Feed::Check(_) | Feed::Progress { .. } | Feed::Stop(_) => false,
    };
    if adds_data && let Err(stop) = check_quota(&server.handle, keyspace, id).await {
        return Ok(Some(stop));
    }

    let fed = server.handle.feed_job(id, FeedRequest { token, epoch, feed }).await;
    fed.map_err(|error| failed(&error))
}

async fn check_quota(handle: &Handle, keyspace: &Keyspace, id: JobId) -> Result<(), Stop> {
    let hidden = handle.metadata().jobs.get(&id).and_then(|job| job.hidden);
    let ids = [Some(keyspace.id), hidden];

    if keyspace.data == Data::Keys {
        // Each node has all etcd keys. Their history counts, too.
        let [present, loaded] = ids.map(|id| handle.hosted_keyspace(id?));
        let quota_bytes = present.as_ref().map_or(0, |present| present.quota().len_bytes);
        let [present_bytes, loaded_bytes] = [present, loaded]
            .map(|hosted| hosted.map_or(0, |hosted| hosted.local_view().used_len_bytes()));
        return match quota_bytes {
            0 => Ok(()),
            _ => check_owner_quota(present_bytes, loaded_bytes, quota_bytes),
        };
    }

    let Some(quota) = keyspace.quota_bytes else { return Ok(()) };
    let mut shard_bytes = BTreeMap::new();
    for (shard, len_bytes) in
        handle.survey().await.into_values().flat_map(|report| report.capacity.shard_bytes)
    {
        let largest = shard_bytes.entry(shard).or_insert(0);
        *largest = len_bytes.max(*largest);
    }
    let [present_bytes, loaded_bytes] = ids.map(|id| {
        let own = shard_bytes.iter().filter(|(shard, _)| Some(shard.keyspace()) == id);
        own.map(|(_, len_bytes)| len_bytes).sum()
    });
    check_owner_pages(present_bytes, loaded_bytes, quota.0)
}
