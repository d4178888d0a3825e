//! What a user other than root may restore: the keyspaces of which it is an owner.
//!
//! **Invariant:** the right follows a keyspace, and not its name. An earlier keyspace with that
//! name may have belonged to another team. `default` has the users, so only root restores it.
//!
//! Source: ADR 83.

use quorate_front_end::gate::{Caller, Right};
use quorate_front_end::page::Page;
use quorate_kv::Need;
use quorate_membership::{ClusterMetadata, Job, Phase, Task};
use quorate_node::declaration::{DEFAULT_GROUP, Keyspace};
use quorate_types::GroupId;
use std::collections::BTreeMap;

#[derive(Default)]
pub(crate) struct Owned {
    serving: Vec<Keyspace>,
    /// Their ids, and the known ones of the keyspaces that they have replaced. Each has the time
    /// until which it has served, in milliseconds since 1970.
    pub ids: BTreeMap<GroupId, i64>,
}

impl Owned {
    /// What the caller owns, as a majority confirms. `None` for root.
    ///
    /// # Errors
    /// The refusal, if it owns nothing.
    pub async fn confirm(caller: &Caller) -> Result<Option<Owned>, Page> {
        caller.sync_users().await?;
        let Err(refusal) = caller.check(Right::Root) else { return Ok(None) };
        let owned = Owned::of(caller);
        if owned.serving.is_empty() { Err(refusal) } else { Ok(Some(owned)) }
    }

    /// What the caller owns, according to this node.
    pub fn of(caller: &Caller) -> Owned {
        let handle = &caller.server.handle;
        let declarations = handle.declarations();
        let metadata = handle.metadata();

        let mut owned = Owned::default();
        for keyspace in declarations.iter() {
            if keyspace.id == DEFAULT_GROUP || !caller.may(&keyspace.name, &[Need::Owner]) {
                continue;
            }
            let hidden = declarations.hidden().iter().map(|hidden| &hidden.keyspace);
            let related = hidden.filter(|other| other.lineage() == keyspace.lineage());
            for id in related.map(|other| other.id).chain([keyspace.lineage()]) {
                owned.ids.insert(id, replaced_ms(&metadata, id));
            }
            owned.ids.insert(keyspace.id, i64::MAX);
            owned.serving.push(keyspace.clone());
        }
        owned
    }

    pub fn names(&self) -> Vec<String> {
        self.serving.iter().map(|keyspace| keyspace.name.clone()).collect()
    }

    pub fn serving(&self, id: GroupId) -> Option<&Keyspace> {
        self.serving.iter().find(|keyspace| keyspace.id == id)
    }

    /// Whether the job reads or changes the keys of an owned keyspace.
    pub fn has_job(&self, job: &Job) -> bool {
        changed_by(job).is_some_and(|id| self.ids.contains_key(&id))
    }
}

/// The serving keyspace that a job changes or replaces.
fn changed_by(job: &Job) -> Option<GroupId> {
    match &job.task {
        Task::Convert { from, .. } => Some(*from),
        Task::Load(load) => load.into.as_ref().map(|(id, _)| *id),
        _ => None,
    }
}

/// When the last job on a replaced keyspace has ended. Its shards stay in the backup after that,
/// but lack all later writes. Root learns this from the backup of the catalog.
fn replaced_ms(metadata: &ClusterMetadata, id: GroupId) -> i64 {
    let mut done = metadata.jobs.values().filter(|job| job.phase == Phase::Done);
    done.rfind(|job| changed_by(job) == Some(id)).map_or(i64::MAX, |job| {
        job.progress.unchanged_ms.unwrap_or(job.advanced_s.cast_signed() * 1000)
    })
}
