//! Changes of the list, and why one is refused.

use crate::backup_writers::WriterChange;
use crate::catalog::CatalogChange;
use crate::job::{JobId, MemberStep, Progress};
use crate::member::Member;
use crate::usage::Usage;
use quorate_leaderless::Epoch;
use quorate_types::{GroupId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Maximum number of learners that have never started. etcd has this limit for all learners.
pub const LEARNERS_MAX: usize = 1;
/// Maximum number of members in a cluster.
pub const MEMBERS_MAX: usize = 256;
/// Maximum length of a member's name and URLs together.
pub const MEMBER_LEN_MAX_BYTES: usize = 16 << 10;

/// A change of the list, as one log entry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum MemberCommand {
    /// Records the initial members and keyspaces. Does nothing if there is a list already.
    Bootstrap {
        members: Vec<Member>,
        /// The random number that identifies this cluster
        /// ([`crate::ClusterMetadata::bootstrap_id`]).
        bootstrap_id: u64,
        /// Another random number. A restored cluster keeps the one that it has.
        hash_secret: u64,
        keyspaces: Box<CatalogChange>,
    },
    /// Changes the catalog. New keyspaces start on the voters that the list has then.
    Keyspaces(Box<CatalogChange>),
    /// Records what the runner of a job reports. A report about another attempt changes nothing.
    JobProgress { id: JobId, epoch: u32, progress: Progress, advanced_s: u64 },
    /// A report of a node that writes the continuous backup.
    Backup(WriterChange),
    /// A member has put this version of the catalog in force. A late report changes nothing.
    Confirm { id: NodeId, version: u64 },
    /// A member has all data of a leaderless keyspace: see [`quorate_leaderless::Effect::Arrived`].
    /// A late report changes nothing.
    Arrived { group: GroupId, id: NodeId, epoch: Epoch },
    /// A quorum of a new shard has its data on disk. A late report changes nothing.
    SplitCompleted { child: GroupId },
    /// Records what the shards of one leader need. Nothing moves.
    Report { shards: BTreeMap<GroupId, Usage> },
    /// Moves replicas and leaders, to even out the reported bytes and load. The `silent` members
    /// get nothing, and the replicas of their shards stay where they are.
    Rebalance { silent: BTreeSet<NodeId> },
    /// Adds a member. Its name and client URLs are not known yet.
    Add { member: Member },
    /// Removes a member for good: its id is never accepted again.
    Remove { id: NodeId },
    /// Removes a member that was replaced. Does nothing if it was reinstated or removed meanwhile.
    Retire { id: NodeId },
    /// The disk of a member is back. It changes places with its latest successor, if both are
    /// members. A successor that has never started is removed.
    Reinstate { id: NodeId },
    /// Gives up the data of leaderless keyspaces, or of their shards, that only this member has.
    /// They start again, empty, on other members. Then the member can be removed.
    Abandon { id: NodeId },
    /// Sets or ends the mark of a [dead](crate::ClusterMetadata::dead) member. Does nothing if a
    /// third of the members would be marked.
    Mark { id: NodeId, is_dead: bool },
    /// These members are [full](crate::ClusterMetadata::full), and no others.
    MarkFull { ids: BTreeSet<NodeId> },
    /// Removes members, unless that is done, and records them as
    /// [lost](crate::ClusterMetadata::lost). The catalog gets a new version, so that each member
    /// confirms when it has this on disk. `abandons`: as [`MemberCommand::Abandon`].
    Lose { ids: BTreeSet<NodeId>, abandons: bool },
    /// Changes where a member's peers reach it.
    Update { id: NodeId, peer_urls: Vec<String> },
    /// Gives a learner a vote.
    Promote { id: NodeId },
    /// A member that has started publishes everything but its peer URLs and whether it is a
    /// learner.
    Publish { member: Member },
}

/// Why a change is refused. The list stays as it was.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MemberRefusal {
    /// The initial members are not recorded yet.
    NotBootstrapped,
    /// No member has this id.
    NotFound,
    /// A member has this id, or had it before it was removed.
    IdExists,
    /// Another member has one of these URLs.
    PeerUrlExists,
    /// No peer URL is given, or one that is malformed.
    InvalidPeerUrls,
    /// [`LEARNERS_MAX`] learners have not started yet.
    TooManyLearners,
    /// The cluster has [`MEMBERS_MAX`] members.
    TooManyMembers,
    /// The member has a vote already.
    NotALearner,
    /// The cluster would be left without a voter.
    LastVoter,
    /// No other member has all data of a leaderless keyspace yet.
    LastReplica,
    /// Name and URLs are longer than [`MEMBER_LEN_MAX_BYTES`].
    TooLarge,
    /// The catalog has changed since the proposer has read it.
    CatalogChanged,
}

impl fmt::Display for MemberRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            MemberRefusal::NotBootstrapped => "the cluster has not started yet",
            MemberRefusal::NotFound => "there is no such member",
            MemberRefusal::IdExists => "a member has or had this id",
            MemberRefusal::PeerUrlExists => "another member has this peer URL",
            MemberRefusal::InvalidPeerUrls => "a peer URL is missing or invalid",
            MemberRefusal::TooManyLearners => "too many new members have not started yet",
            MemberRefusal::TooManyMembers => "the cluster has as many members as it can have",
            MemberRefusal::NotALearner => "the member already has a vote",
            MemberRefusal::LastVoter => "the cluster would have no voter",
            MemberRefusal::LastReplica => {
                "no other member has all data of a causal or eventual keyspace yet"
            }
            MemberRefusal::TooLarge => "the name and the URLs are too long",
            MemberRefusal::CatalogChanged => "the keyspaces have changed meanwhile",
        })
    }
}

impl From<CatalogChange> for MemberCommand {
    fn from(change: CatalogChange) -> MemberCommand {
        MemberCommand::Keyspaces(Box::new(change))
    }
}

impl MemberCommand {
    /// The next change that makes `listed`, an entry of the list, match the member's own settings,
    /// if one is needed. Fields that are empty in `own` stay as they are.
    #[must_use]
    pub fn to_update(listed: &Member, own: &Member) -> Option<MemberCommand> {
        let or = |announced: &Vec<String>, listed: &Vec<String>| {
            (if announced.is_empty() { listed } else { announced }).clone()
        };
        let id = listed.id;
        let peer_urls = or(&own.peer_urls, &listed.peer_urls);
        if listed.peer_urls != peer_urls {
            return Some(MemberCommand::Update { id, peer_urls });
        }
        let client_urls = or(&own.client_urls, &listed.client_urls);
        let is_learner = listed.is_learner;
        let member = Member {
            id,
            peer_urls,
            replaces: listed.replaces,
            client_urls,
            is_learner,
            ..own.clone()
        };
        (*listed != member).then(|| MemberCommand::Publish {
            member: Member { peer_urls: Vec::new(), is_learner: false, ..member },
        })
    }

    /// Checks what can be checked without the list.
    ///
    /// # Errors
    /// [`MemberRefusal`].
    pub fn validate(&self) -> Result<(), MemberRefusal> {
        match self {
            MemberCommand::Bootstrap { members, .. } if members.len() > MEMBERS_MAX => {
                Err(MemberRefusal::TooManyMembers)
            }
            MemberCommand::Bootstrap { members, keyspaces, .. } => {
                keyspaces.validate()?;
                members.iter().try_for_each(|member| {
                    check_len(&member.name, member.peer_urls.iter().chain(&member.client_urls))
                })
            }
            MemberCommand::Keyspaces(change) => {
                change.validate()?;
                change
                    .members
                    .iter()
                    .flat_map(MemberStep::commands)
                    .try_for_each(|command| command.validate())
            }

            MemberCommand::Add { member: Member { peer_urls, .. } }
            | MemberCommand::Update { peer_urls, .. }
                if peer_urls.is_empty() =>
            {
                Err(MemberRefusal::InvalidPeerUrls)
            }
            MemberCommand::Add { member } => {
                check_len(&member.name, member.peer_urls.iter().chain(&member.client_urls))
            }
            MemberCommand::Update { peer_urls, .. } => check_len("", peer_urls),
            MemberCommand::Publish { member } => {
                check_len(&member.name, member.client_urls.iter().chain([&member.region]))
            }

            MemberCommand::Confirm { .. }
            | MemberCommand::JobProgress { .. }
            | MemberCommand::Backup(_)
            | MemberCommand::Report { .. }
            | MemberCommand::Rebalance { .. }
            | MemberCommand::Arrived { .. }
            | MemberCommand::SplitCompleted { .. }
            | MemberCommand::Remove { .. }
            | MemberCommand::Retire { .. }
            | MemberCommand::Reinstate { .. }
            | MemberCommand::Abandon { .. }
            | MemberCommand::Lose { .. }
            | MemberCommand::Mark { .. }
            | MemberCommand::MarkFull { .. }
            | MemberCommand::Promote { .. } => Ok(()),
        }
    }
}

fn check_len<'a>(
    name: &str,
    urls: impl IntoIterator<Item = &'a String>,
) -> Result<(), MemberRefusal> {
    let len_bytes = name.len() + urls.into_iter().map(String::len).sum::<usize>();
    if len_bytes > MEMBER_LEN_MAX_BYTES { Err(MemberRefusal::TooLarge) } else { Ok(()) }
}

impl MemberStep {
    pub(crate) fn commands(&self) -> Vec<MemberCommand> {
        match self.clone() {
            MemberStep::Add { member } => vec![MemberCommand::Add { member }],
            MemberStep::Remove { id, abandons: true } => {
                vec![MemberCommand::Abandon { id }, MemberCommand::Remove { id }]
            }
            MemberStep::Remove { id, abandons: false } => vec![MemberCommand::Remove { id }],
            MemberStep::Lose { ids, abandons } => vec![MemberCommand::Lose { ids, abandons }],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::MemberCommand;
    use crate::{ClusterVersion, Member};
    use quorate_types::NodeId;

    #[test]
    fn a_member_publishes_what_has_changed() {
        let urls = |url: &str| vec![url.to_owned()];
        let listed = Member { id: NodeId(1), peer_urls: urls("http://old"), ..Member::default() };
        let version = ClusterVersion(7);
        let own = Member {
            name: "n1".to_owned(),
            client_urls: urls("http://c"),
            version,
            ..listed.clone()
        };
        let member = Member { peer_urls: Vec::new(), ..own.clone() };
        assert_eq!(
            MemberCommand::to_update(&listed, &own),
            Some(MemberCommand::Publish { member })
        );
        let upgraded = Member { version: ClusterVersion(8), ..own.clone() };
        assert!(MemberCommand::to_update(&own, &upgraded).is_some());
        let moved = Member { peer_urls: urls("http://new"), ..own.clone() };
        let update = MemberCommand::Update { id: NodeId(1), peer_urls: urls("http://new") };
        assert_eq!(MemberCommand::to_update(&listed, &moved), Some(update));
        assert_eq!(MemberCommand::to_update(&own, &own), None);
        let unknown = Member { client_urls: Vec::new(), peer_urls: Vec::new(), ..own.clone() };
        assert_eq!(MemberCommand::to_update(&own, &unknown), None, "empty fields stay as they are");
    }
}
