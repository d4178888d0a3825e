//! Compares two keyspaces in steps, for `quorate keyspace swap`, and executes the writes of a restore.
//!
//! A *pass* reads both keyspaces from start to end. Passes can be repeated, and each step can run on another node.
//!
//! **Invariant.** If both keyspaces are read-only on all members, a pass without differences means that they have the
//! same data.

mod keys;
mod redis;

use quorate_driver::{Handle, Keyspace, RequestFailure, audit_name};
use quorate_kv::Command;
use quorate_node::declaration::Data;
use quorate_types::Bytes;
use quorate_types::codec::decode_whole;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::time::{Duration, Instant};

/// A step ends after about this time.
const STEP: Duration = Duration::from_millis(500);

/// What a step does.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Debug, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum CompareMode {
    /// Counts the differences.
    Compare,
    /// Checks that the destination can replace the source. With etcd keys, it gets a higher revision than the source.
    Prepare,
}

/// The body of `POST /v1/keyspaces/NAME/compare`. `NAME` is the destination.
#[derive(Clone, Serialize, Deserialize, Debug, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CompareRequest {
    pub from: String,
    /// With it, the request is refused if `from` names another keyspace by now.
    pub from_id: Option<u32>,
    pub mode: CompareMode,
    /// `None` begins a pass.
    pub position: Option<ComparePosition>,
}

/// Where a pass continues. Only nodes interpret it.
#[derive(Clone, Default, Serialize, Deserialize, Debug, JsonSchema)]
pub struct ComparePosition {
    part: u16,
    cursor: String,
}

/// The result of a step, or the sum of several.
#[derive(Clone, Default, Serialize, Deserialize, Debug, JsonSchema)]
pub struct CompareResponse {
    /// `None` at the end of the pass.
    pub next: Option<ComparePosition>,
    /// The number of keys that were read from the source.
    pub keys: u64,
    pub differences: u64,
    /// The name of something that differs.
    pub example: Option<String>,
}

/// Why a step has stopped. It may have changed the destination, and can be repeated.
pub(crate) enum CompareError {
    Failed(RequestFailure),
    /// A repetition does not help.
    Refused(String),
}

impl From<RequestFailure> for CompareError {
    fn from(failure: RequestFailure) -> Self {
        CompareError::Failed(failure)
    }
}

/// One step.
struct Step<'a> {
    handle: &'a Handle,
    from: &'a Keyspace,
    to: &'a Keyspace,
    result: CompareResponse,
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
/// [`CompareError`].
pub(crate) async fn step(
    handle: &Handle,
    from: &Keyspace,
    to: &Keyspace,
    request: &CompareRequest,
) -> Result<CompareResponse, CompareError> {
    if from.id() == to.id() || from.data() != to.data() {
        return Err(CompareError::Refused(
            "a comparison needs two keyspaces with the same kind of data".to_owned(),
        ));
    } else if to.id() == handle.default_keyspace().id() {
        return Err(CompareError::Refused(
            "keyspace \"default\" has the data of the cluster, and cannot be replaced".to_owned(),
        ));
    }
    let mut step = Step { handle, from, to, result: CompareResponse::default() };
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
    Ok(CompareResponse { next, ..step.result })
}

fn bad_position() -> CompareError {
    CompareError::Refused("`position` is invalid: use `next` of the last response".to_owned())
}

/// Executes a request of a [`quorate_backup::Batch`].
///
/// # Errors
/// [`CompareError`].
pub(crate) async fn load(to: &Keyspace, request: Bytes) -> Result<(), CompareError> {
    match to.data() {
        Data::Keys => keys::execute(to, Command::Copy(decode_whole(request).map_err(|_| bad_batch())?)).await,
        Data::Redis => redis::load(to, request).await,
    }
}

fn bad_batch() -> CompareError {
    CompareError::Refused("the data is invalid: use `quorate backup restore` of the same release".to_owned())
}
