//! Copies one keyspace into another one, or compares the two, in steps.
//!
//! **Problem.** The source keeps changing, nodes fail, and a keyspace without a leader has no log to follow. **Idea.**
//! A *pass* reads both keyspaces from start to end, and writes what differs. Passes can be repeated, and each step can
//! run on another node. **Invariant.** If both keyspaces are read-only on all members, a pass without differences means
//! that they have the same data.

mod keys;
mod redis;

use quorate_driver::{Handle, Keyspace, RequestFailure, audit_name};
use quorate_kv::Command;
use quorate_node::declaration::Data;
use quorate_types::Bytes;
use quorate_types::codec::decode_whole;
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};

/// A step ends after about this time.
const STEP: Duration = Duration::from_millis(500);

/// What a step does.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Debug)]
#[serde(rename_all = "lowercase")]
pub enum CopyMode {
    /// Makes the destination like the source.
    Copy,
    /// Only counts the differences.
    Compare,
    /// Counts the keys of the destination.
    Count,
    /// Checks that the destination can replace the source. With etcd keys, it gets a higher revision than the source.
    Prepare,
}

/// The body of `POST /v1/keyspaces/NAME/copy`. `NAME` is the destination.
#[derive(Clone, Serialize, Deserialize, Debug)]
#[serde(deny_unknown_fields)]
pub struct CopyRequest {
    pub from: String,
    /// With it, the request is refused if `from` names another keyspace by now.
    pub from_id: Option<u32>,
    pub mode: CopyMode,
    /// `None` begins a pass.
    pub position: Option<CopyPosition>,
}

/// Where a pass continues. Only nodes interpret it.
#[derive(Clone, Default, Serialize, Deserialize, Debug)]
pub struct CopyPosition {
    part: u16,
    cursor: String,
}

/// The result of a step, or the sum of several.
#[derive(Clone, Default, Serialize, Deserialize, Debug)]
pub struct CopyResponse {
    /// `None` at the end of the pass.
    pub next: Option<CopyPosition>,
    /// The number of keys that were read from the source, or counted.
    pub keys: u64,
    pub differences: u64,
    /// The name of something that differs.
    pub example: Option<String>,
}

/// Why a step has stopped. It may have changed the destination, and can be repeated.
pub(crate) enum CopyError {
    Failed(RequestFailure),
    /// A repetition does not help.
    Refused(String),
}

impl From<RequestFailure> for CopyError {
    fn from(failure: RequestFailure) -> Self {
        CopyError::Failed(failure)
    }
}

/// One step.
struct Step<'a> {
    handle: &'a Handle,
    from: &'a Keyspace,
    to: &'a Keyspace,
    writes: bool,
    result: CopyResponse,
}

impl Step<'_> {
    fn note_difference(&mut self, name: &[u8]) {
        self.result.differences += 1;
        self.result.example.get_or_insert_with(|| audit_name(name));
    }
}

/// Executes one step.
///
/// # Errors
/// [`CopyError`].
pub(crate) async fn step(
    handle: &Handle,
    from: &Keyspace,
    to: &Keyspace,
    request: &CopyRequest,
) -> Result<CopyResponse, CopyError> {
    let writes = request.mode == CopyMode::Copy;
    if from.id() == to.id() || from.data() != to.data() {
        return Err(CopyError::Refused("a copy needs two keyspaces with the same kind of data".to_owned()));
    } else if to.id() == handle.default_keyspace().id() {
        return Err(CopyError::Refused(
            "keyspace \"default\" has the data of the cluster, and cannot be replaced".to_owned(),
        ));
    } else if writes && handle.disk_is_low() {
        return Err(CopyError::Refused(
            "a disk of the cluster is almost full: free space, and try again".to_owned(),
        ));
    }
    let mut step = Step { handle, from, to, writes, result: CopyResponse::default() };
    let started = Instant::now();
    let mut next = Some(request.position.clone().unwrap_or_default());
    while let Some(position) = next.take_if(|_| started.elapsed() < STEP) {
        next = match from.data() {
            Data::Keys => keys::page(&mut step, request.mode, &position).await?,
            Data::Redis => redis::page(&mut step, request.mode, &position).await?,
        };
        // Other clients of this thread get their turn.
        tokio::task::yield_now().await;
    }
    Ok(CopyResponse { next, ..step.result })
}

fn bad_position() -> CopyError {
    CopyError::Refused("`position` is invalid: use `next` of the last response".to_owned())
}

/// Executes a request of a [`quorate_backup::Batch`].
///
/// # Errors
/// [`CopyError`].
pub(crate) async fn load(to: &Keyspace, request: Bytes) -> Result<(), CopyError> {
    match to.data() {
        Data::Keys => keys::execute(to, Command::Copy(decode_whole(request).map_err(|_| bad_batch())?)).await,
        Data::Redis => redis::load(to, request).await,
    }
}

fn bad_batch() -> CopyError {
    CopyError::Refused("the data is invalid: use `quorate backup restore` of the same release".to_owned())
}
