//! Copies or compares two keyspaces, in steps that the nodes run.

use super::api::Api;
use super::refused;
use quorate_command::failure::Failure;
use quorate_command::output::progress_line;
use quorate_management::{CopyMode, CopyRequest, CopyResponse, KeyspaceInfo, KeyspaceList};
use quorate_node::declaration::ChangeRefusal;
use std::time::{Duration, Instant};

/// The time between two passes, and between two attempts of a step.
pub(super) const PAUSE: Duration = Duration::from_millis(250);
/// How long a step is repeated while nodes fail.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// The source and the destination of a copy.
pub(super) struct Pair<'a> {
    pub api: &'a Api,
    pub from: KeyspaceInfo,
    pub to: KeyspaceInfo,
}

impl<'a> Pair<'a> {
    pub(super) fn find(api: &'a Api, list: &KeyspaceList, from: &str, to: &str) -> Result<Pair<'a>, Failure> {
        let serving = |name: &str| {
            let found = list.keyspaces.iter().find(|keyspace| keyspace.name == name).cloned();
            found.ok_or_else(|| refused(ChangeRefusal::NotFound { name: name.to_owned() }))
        };
        Ok(Pair { api, from: serving(from)?, to: serving(to)? })
    }

    /// Goes through both keyspaces once.
    pub(super) async fn pass(&self, mode: CopyMode) -> Result<CopyResponse, Failure> {
        let from = self.from.name.clone();
        let from_id = Some(self.from.id);
        let mut request = CopyRequest { from, from_id, mode, position: None };
        let mut total = CopyResponse::default();
        let progress = progress_line("{human_pos} keys");
        loop {
            let step = repeated(async || self.api.copy(&self.to, &request).await).await?;
            total.keys += step.keys;
            total.differences += step.differences;
            total.example = total.example.or(step.example);
            progress.set_position(total.keys);
            request.position = step.next;
            if request.position.is_none() {
                return Ok(total);
            }
        }
    }
}

/// Sends a request that is safe to repeat, until a node responds or [`RETRY_TIMEOUT`] is over.
pub(crate) async fn repeated<T>(send: impl AsyncFn() -> Result<T, Failure>) -> Result<T, Failure> {
    let started = Instant::now();
    loop {
        match send().await {
            Err(Failure::Unreachable(_) | Failure::OutcomeUnknown(_))
                if started.elapsed() < RETRY_TIMEOUT =>
            {
                tokio::time::sleep(PAUSE).await;
            }
            result => return result,
        }
    }
}
