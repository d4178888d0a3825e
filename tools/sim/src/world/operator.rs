//! The operator who changes keyspaces. As in production, [`Change::plan`] decides what a change means.
//!
//! A change is planned with the list of one node, which can be old. The cluster then refuses it. The operator repeats
//! a request at the next node until it has succeeded, and does not wait for one change before the next.

use super::{Event, MS, World, coverage_points};
use crate::client::RequestId;
use crate::scenario::{Alteration, ChangeKind, KeyspaceChange};
use quorate_membership::MemberCommand;
use quorate_node::declaration::{Change, DEFAULT_GROUP, Declarations, Keyspace, KeyspaceState};
use quorate_types::NodeId;

/// The operator gives up after this many attempts, or at the end of phase one.
const ATTEMPTS_MAX: u64 = 20;
/// The time between two attempts.
const PAUSE_NS: u64 = 100 * MS;
/// As in the driver, the reservation of a database number ends after this time.
const RESERVATION_S: u64 = 60;

impl World {
    /// Makes the next attempt for a change of the scenario, if one is needed. `proposal` is that of the last attempt.
    pub(super) fn change_keyspace(&mut self, change: usize, attempt: u64, proposal: Option<RequestId>) {
        let wanted = self.env.scenario.catalog[change].clone();
        let is_done = if wanted.change == ChangeKind::Create {
            // It may take two changes.
            attempt > 0 && self.env.checks.catalog().serving(wanted.keyspace.name()).is_some()
        } else {
            proposal.is_some_and(|proposal| self.requests.is_accepted(proposal))
        };
        if is_done && wanted.change == ChangeKind::Undrop {
            coverage_points::KEYSPACE_UNDROPPED.reach();
        }
        if is_done || attempt == ATTEMPTS_MAX || self.healed_at.is_some() {
            return;
        }
        let id = NodeId((wanted.node - 1 + attempt) % self.env.scenario.hosts() + 1);
        let mut proposal = None;
        if self.hosts.is_up(id) && !self.hosts.is_paused(id) {
            let list = self.host(id).up().machine(DEFAULT_GROUP).view().members().clone();
            let declared = Declarations::of_catalog(&list.catalog).expect("nodes write valid declarations");
            let planned = self.request(&wanted, id, &declared).map(|request| request.plan(&list, id));
            match planned
                .filter(|_| !list.present.is_empty())
                .map(|planned| planned.map(|planned| planned.change))
            {
                Some(Ok(Some(entries))) => {
                    let KeyspaceChange { keyspace, change, .. } = wanted;
                    self.env
                        .timeline
                        .note(id, || format!("an operator changes {}: {change:?}", keyspace.name()));
                    proposal = Some(self.kv(id).propose(MemberCommand::Keyspaces(entries)));
                }
                Some(Ok(None)) if list.catalog.version == self.env.checks.members().catalog.version => return,
                Some(Err(refusal)) => {
                    self.env.timeline.note(id, || format!("it refuses a change: {refusal}"));
                }
                Some(Ok(None)) | None => {}
            }
        }
        self.env
            .timeline
            .schedule(PAUSE_NS, Event::ChangeKeyspace { change, attempt: attempt + 1, proposal });
    }

    /// The request for `wanted` at node `id`, which has `declared`. `None` if the keyspace is not there.
    fn request(&self, wanted: &KeyspaceChange, id: NodeId, declared: &Declarations) -> Option<Change> {
        let name = wanted.keyspace.name();
        let unix_s = self.hosts[&id].wall_clock.unix_s(self.env.now());
        let hidden = |is_wanted: fn(KeyspaceState) -> bool| {
            let found = declared
                .hidden()
                .iter()
                .find(|hidden| hidden.keyspace.name == name && is_wanted(hidden.state));
            found.map(|hidden| hidden.keyspace.id)
        };
        Some(match wanted.change {
            // Simulated clients find a keyspace by its name, so a reserved database is always empty.
            ChangeKind::Create => match hidden(|state| matches!(state, KeyspaceState::Creating { .. })) {
                Some(id) => Change::Activate { id },
                None => {
                    let keyspace = self.env.keyspaces.declared(wanted.keyspace).clone();
                    Change::Create { keyspace, until_s: unix_s + RESERVATION_S }
                }
            },
            ChangeKind::Alter(to) => Change::Alter { keyspace: altered(declared.get(name)?, to) },
            ChangeKind::Drop { keep_s } => {
                Change::Drop { name: name.to_owned(), until_s: unix_s + u64::from(keep_s) }
            }
            ChangeKind::Split { at } => Change::Split { name: name.to_owned(), at },
            ChangeKind::Undrop => Change::Undrop { name: name.to_owned() },
            ChangeKind::Purge => {
                Change::Purge { id: hidden(|state| matches!(state, KeyspaceState::Dropped { .. }))? }
            }
        })
    }
}

fn altered(was: &Keyspace, to: Alteration) -> Keyspace {
    Keyspace {
        level: to.level.unwrap_or(was.level),
        max_staleness_ms: to.max_staleness_ms.or(was.max_staleness_ms.filter(|_| to.level.is_none())),
        durability: to.durability.unwrap_or(was.durability),
        writes: to.writes.or(was.writes),
        reads: to.reads.or(was.reads.filter(|_| to.level.is_none())),
        replicas: to.replicas.or(was.replicas),
        ..was.clone()
    }
}
