//! Gives a node that has lost its disk a new member id, and retires or reinstates the old one.
//!
//! **Invariant:** the controller gives up no write. It retires an id only if [`need_for`] finds no
//! shard that needs its disk. Otherwise, that disk returns, or an operator gives it up.

use crate::interface::{Cluster, Survey};
use crate::need::{Disk, Need, need_for};
use crate::removal::Removal;
use quorate_membership::{Member, MemberCommand};
use quorate_types::{NodeId, Time, bug, reach};
use std::collections::BTreeMap;
use std::time::Duration;

/// The time between two surveys while all replaced members wait for an operator, which can take
/// days.
const WAITING_INTERVAL: Duration = Duration::from_secs(3);

/// The response to a node that has no usable data directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Admission {
    /// It is this member, which has never voted.
    Listed(NodeId),
    /// It is listed after this command.
    After(MemberCommand),
    /// The member with its address responds, so the node is a copy.
    InUse,
    /// No member has its address.
    NotListed,
}

impl Admission {
    /// Decides about the node at `peer_address`, whose directory has had the id `former`, or 0. The
    /// metadata must be newer than its request. `new` is a random id.
    #[must_use]
    pub fn of(cluster: &Cluster<'_>, peer_address: &str, former: NodeId, new: NodeId) -> Admission {
        let Some(listed) = cluster.metadata.member_at(peer_address) else {
            return Admission::NotListed;
        };
        if !listed.has_started() && listed.id != former {
            Admission::Listed(listed.id)
        } else if cluster.liveness.responds(listed.id) {
            Admission::InUse
        } else {
            let member = Member { replaces: Some(listed.id), ..Member::new(new, "", peer_address) };
            Admission::After(MemberCommand::Add { member })
        }
    }
}

/// What the leader of the default keyspace knows about the replaced members.
#[derive(Default)]
pub(crate) struct Retirements {
    /// Why each of them stays, according to the last survey.
    needs: BTreeMap<NodeId, Need>,
    surveyed_at: Time,
}

impl Retirements {
    pub fn needs(&self) -> &BTreeMap<NodeId, Need> {
        &self.needs
    }

    /// Forgets what no longer applies. Returns whether a survey is due.
    pub fn observe(&mut self, now: Time, cluster: &Cluster<'_>) -> bool {
        let replaced: Vec<NodeId> = cluster.metadata.replaced().filter(|_| cluster.leads).collect();
        self.needs.retain(|id, _| replaced.contains(id));

        let has_waited = now >= self.surveyed_at + WAITING_INTERVAL;
        let is_waiting = |id: &NodeId| {
            matches!(self.needs.get(id), Some(Need::Writes(_))) && !cluster.liveness.responds(*id)
        };
        replaced.iter().any(|id| has_waited || !is_waiting(id))
    }

    /// The command to propose. It concerns one member, so the next decision sees its effect.
    pub fn decide(
        &mut self,
        now: Time,
        cluster: &Cluster<'_>,
        survey: &Survey,
    ) -> Option<MemberCommand> {
        let replaced = || cluster.metadata.replaced().filter(|_| cluster.leads);
        let with_need = |id| Some((id, need_for(cluster, survey, Disk::Of(id))?));
        self.needs = replaced().filter_map(with_need).collect();
        self.surveyed_at = now;

        if let Some(id) = replaced().find(|id| has_returned(cluster, survey, *id)) {
            let is_needed = matches!(self.needs.get(&id), Some(Need::Entries(_)));
            reach!("control: a disk returned while a Raft group needed it", if is_needed);
            return Some(MemberCommand::Reinstate { id });
        }

        let may_retire = |id: &NodeId| {
            !self.needs.contains_key(id) && Removal::new(cluster, *id).check(survey, false).is_ok()
        };
        replaced().find(may_retire).map(|id| MemberCommand::Retire { id })
    }
}

/// Whether the node of a replaced member runs with that disk again, and no longer with its latest
/// one. A report shows that its peers accept the disk, so it is no older copy.
fn has_returned(cluster: &Cluster<'_>, survey: &Survey, id: NodeId) -> bool {
    bug!(RETURNED_DISK_IGNORED, return false);
    let is_gone = |latest: NodeId| {
        cluster.metadata.present.contains_key(&latest) && !survey.contains_key(&latest)
    };
    survey.contains_key(&id) && cluster.metadata.successors(id).last().is_some_and(is_gone)
}

/// Reinstates a member that is back before its successor has started.
///
/// A removal of the successor could follow its start in the log, and leave the node without any id.
pub(crate) fn obsolete_successor(cluster: &Cluster<'_>) -> Option<MemberCommand> {
    let metadata = &cluster.metadata;
    if !cluster.leads || cluster.declarations.version() < metadata.catalog.version {
        return None;
    }
    let is_back = |old| metadata.present.contains_key(&old) && cluster.liveness.responds(old);
    let is_obsolete = |member: &&Member| {
        !member.has_started()
            && member.replaces.is_some_and(is_back)
            && !cluster.liveness.responds(member.id)
    };
    let obsolete = metadata.present.values().find(is_obsolete)?;
    obsolete.replaces.map(|id| MemberCommand::Reinstate { id })
}
