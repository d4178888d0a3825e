//! Compares two keyspaces, in steps that the nodes run.

use super::refused;
use crate::api::{Api, repeated};
use quorate_command::failure::Failure;
use quorate_command::output::progress_line;
use quorate_management::{CompareMode, CompareRequest, CompareResponse, KeyspaceInfo, KeyspaceList};
use quorate_node::declaration::ChangeRefusal;

/// A keyspace, and the one that should replace it.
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
    pub(super) async fn pass(&self, mode: CompareMode) -> Result<CompareResponse, Failure> {
        let from = self.from.name.clone();
        let from_id = Some(self.from.id);
        let mut request = CompareRequest { from, from_id, mode, position: None };
        let mut total = CompareResponse::default();
        let progress = progress_line("{human_pos} keys");
        loop {
            let step = repeated(async || self.api.compare(&self.to, &request).await).await?;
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
