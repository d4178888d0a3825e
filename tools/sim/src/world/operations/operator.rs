//! The operator who changes keyspaces. As in production, [`Change::plan`] and [`jobs`] decide what
//! a change means.
//!
//! A change is planned with the list of one node, which can be old. The cluster then refuses it.
//! The operator repeats a request at the next node until it has succeeded, and does not wait for
//! one change before the next.

use crate::client::{RequestId, member};
use crate::scenario::{Alteration, ChangeKind, KeyspaceChange, Layout};
use crate::world::{Event, MS, World, coverage_points};
use quorate_control::{Cluster, jobs};
use quorate_membership::{CatalogChange, Task};
use quorate_node::declaration::{
    Change, ChangeRefusal, Declarations, Durability, Keyspace, KeyspaceState,
};
use quorate_types::NodeId;

/// The operator gives up after this many attempts, or at the end of phase one.
const ATTEMPTS_MAX: u64 = 20;
/// The time between two attempts.
const PAUSE_NS: u64 = 100 * MS;

impl World {
    /// Makes the next attempt for a change of the scenario, if one is needed. `proposal` is that of
    /// the last attempt.
    pub(crate) fn change_keyspace(
        &mut self,
        change: usize,
        attempt: u64,
        proposal: Option<RequestId>,
    ) {
        let wanted = self.env.scenario.catalog[change].clone();
        if attempt == 0 && matches!(wanted.change, ChangeKind::Undo { .. }) {
            self.feed_undo(change);
        }

        let is_done = if wanted.change == ChangeKind::Create {
            // It may take a job.
            attempt > 0 && self.env.checks.catalog().serving(wanted.keyspace.name()).is_some()
        } else {
            proposal.is_some_and(|proposal| self.requests.is_accepted(proposal))
        };
        if is_done && wanted.change == ChangeKind::Undelete {
            coverage_points::KEYSPACE_UNDELETED.reach();
        }
        if is_done || attempt == ATTEMPTS_MAX || self.healed_at.is_some() {
            return;
        }

        let id = NodeId((wanted.node - 1 + attempt) % self.env.scenario.hosts() + 1);
        let mut proposal = None;
        if self.hosts.is_up(id) && !self.hosts.is_paused(id) {
            let (version, planned) = self.with_cluster(id, |cluster| {
                (cluster.metadata.catalog.version, self.plan(change, cluster))
            });
            match planned {
                Ok(Some(entries)) => {
                    let KeyspaceChange { keyspace, change, .. } = wanted;
                    self.env.timeline.note(id, || {
                        format!("an operator changes {}: {change:?}", keyspace.name())
                    });
                    proposal = Some(self.kv(id).propose(entries.into()));
                }
                // Only a node with the newest catalog can know that nothing is left to do.
                Ok(None) if version == self.env.checks.members().catalog.version => return,
                Ok(None) => {}
                Err(refusal) => {
                    self.env.timeline.note(id, || format!("it refuses a change: {refusal}"));
                }
            }
        }

        self.env
            .timeline
            .schedule(PAUSE_NS, Event::ChangeKeyspace { change, attempt: attempt + 1, proposal });
    }

    /// What a node proposes for this change of the scenario. `None` if nothing is left to do.
    fn plan(&self, change: usize, cluster: &Cluster<'_>) -> Result<Option<CatalogChange>, String> {
        let wanted = &self.env.scenario.catalog[change];
        let name = wanted.keyspace.name().to_owned();
        let list = &cluster.metadata;
        if list.present.is_empty() {
            return Err("it knows no members yet".to_owned());
        }

        let declared =
            Declarations::of_catalog(&list.catalog).expect("nodes write valid declarations");
        let serving = declared.get(&name).ok_or_else(|| format!("there is no keyspace {name}"));
        let start = |task| {
            Ok(jobs::start(cluster, task, "").map_err(|refusal| refusal.to_string())?.change)
        };

        let request = match wanted.change {
            ChangeKind::Create => {
                Change::Create { keyspace: self.env.keyspaces.declared(wanted.keyspace).clone() }
            }
            ChangeKind::Alter(to) => Change::Alter { keyspace: altered(serving?, to) },
            ChangeKind::Delete { keep_s } => {
                Change::Delete { name, until_s: cluster.unix_s() + u64::from(keep_s) }
            }
            ChangeKind::Split { at } => Change::Split { name, at },
            ChangeKind::Undelete => Change::Undelete { name, id: None },
            ChangeKind::Purge => {
                let mut named =
                    declared.hidden().iter().filter(|hidden| hidden.keyspace.name == name);
                let deleted =
                    named.find(|hidden| matches!(hidden.state, KeyspaceState::Deleted { .. }));
                Change::Purge { id: deleted.ok_or("no such keyspace is deleted")?.keyspace.id }
            }

            ChangeKind::Convert(layout) => {
                let source = serving?;
                let declaration = laid_out(source, source.clone(), layout)?.encoded();
                return start(Task::Convert { from: source.id, declaration, leaves_keys: false });
            }
            ChangeKind::Copy(layout) => {
                let source = serving?;
                let like = Keyspace { durability: Durability::Disk, ..source.clone() };
                let like = laid_out(source, like, layout)?;
                let copy = Keyspace {
                    name: format!("copy-{change}"),
                    select: None,
                    other_databases: false,
                    ..like
                };
                return start(Task::Copy {
                    from: source.id,
                    declaration: copy.encoded(),
                    leaves_keys: true,
                });
            }
            ChangeKind::Undo { missing } => {
                return start(crate::world::operations::undos::task(change, serving?, missing));
            }
            ChangeKind::Replace { old, new } => {
                let peer_urls = member(new).peer_urls;
                let [old, new] = [old, new].map(NodeId);
                return start(Task::Replace {
                    old,
                    new,
                    peer_urls,
                    accepts_loss: false,
                    is_forced: false,
                });
            }
            ChangeKind::Cancel => {
                let replacing =
                    list.running_jobs().find(|(_, job)| matches!(job.task, Task::Replace { .. }));
                let (job, _) = list.job_of(&name).or(replacing).ok_or("no job is running")?;
                return jobs::cancel(cluster, job).map_err(|refusal| refusal.to_string());
            }
        };

        match (request.plan(list, cluster.me), &request) {
            (Err(ChangeRefusal::NeedsJob { .. }), Change::Create { keyspace }) => {
                start(Task::Create { declaration: keyspace.encoded() })
            }
            (planned, _) => {
                planned.map(|planned| planned.change).map_err(|refusal| refusal.to_string())
            }
        }
    }
}

/// `like` with another layout, and without the settings that only its old level has.
fn laid_out(
    source: &Keyspace,
    like: Keyspace,
    Layout { level, shards, replicas }: Layout,
) -> Result<Keyspace, String> {
    let mut wanted =
        Keyspace { level, shards, replicas, max_staleness_ms: None, reads: None, ..like };
    if level.has_leader() != source.level.has_leader() {
        let durability = Durability::Disk;
        wanted = Keyspace {
            durability,
            writes: None,
            leader_region: None,
            quota_bytes: None,
            eviction: None,
            ..wanted
        };
    }
    wanted.writes = wanted.writes.map(|writes| writes.min(replicas.unwrap_or(writes)));
    wanted.converting(source).map_err(|error| error.to_string())
}

fn altered(was: &Keyspace, to: Alteration) -> Keyspace {
    Keyspace {
        level: to.level.unwrap_or(was.level),
        max_staleness_ms: to
            .max_staleness_ms
            .or(was.max_staleness_ms.filter(|_| to.level.is_none())),
        durability: to.durability.unwrap_or(was.durability),
        writes: to.writes.or(was.writes),
        reads: to.reads.or(was.reads.filter(|_| to.level.is_none())),
        replicas: to.replicas.or(was.replicas),
        ..was.clone()
    }
}
