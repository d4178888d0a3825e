//! Cluster membership.
//!
//! **Problem:** members join and leave while the cluster works, and every node and every Raft group
//! must come to agree on who they are. **Idea:** the log of the default keyspace contains one list
//! that says which members there *should* be. All else follows from it.
//!
//! - [`ClusterMetadata`] is that list, and [`MemberCommand`] a change of it. The key-value store
//!   holds its rows.
//! - [`ClusterVersion`] says what all members can read, so that releases can be mixed during an
//!   upgrade.
//! - [`Bootstrapper`] records the first list.
//! - [`Catalog`] is the part of the list that says which keyspaces there are.
//! - [`Job`] records an operation with several steps, and [`Restrictions`] what it demands of a
//!   keyspace.
//! - [`ClusterMetadata::replicas`] says which members store the data of leaderless keyspaces.
//! - [`ClusterMetadata::placement`] says which members hold a group, if not all do.
//! - [`Repair`] marks silent members as dead, so that others get their replicas.
//! - [`MembershipReconciler`] changes the Raft configuration of a group until it matches the list.
//! - [`PreferredLeader`] moves the leadership of a group to the member that should have it.
//! - [`KnownMembers`] is what one node knows of the members: which nodes it accepts messages from,
//!   and whether it was removed itself.
//! - [`failure_detector`] finds out which members respond.
//!
//! The module `rules` applies each command to the list. `placement` and `even_placement` decide
//! where replicas and leaders belong. `codec` encodes the commands, and `row` the list.

#![forbid(unsafe_code)]

mod backup_writers;
pub mod bugs;
mod catalog;
mod codec;
mod command;
mod coverage_points;
mod even_placement;
pub mod failure_detector;
mod job;
mod known_members;
mod list;
mod load;
mod member;
mod placement;
mod reconciler;
mod removal;
mod repair;
mod restrictions;
mod row;
mod rules;
mod usage;
mod version;

pub use backup_writers::{BackupWriters, Tokens, WriterChange};
pub use catalog::{Catalog, CatalogChange, CatalogEntry, KeyspaceState};
pub use command::{LEARNERS_MAX, MEMBER_LEN_MAX_BYTES, MEMBERS_MAX, MemberCommand, MemberRefusal};
pub use coverage_points::COVERAGE_POINTS;
pub use rules::bootstrap::Bootstrapper;

pub use job::{Job, JobId, MemberStep, Phase, Progress, RUNNING_JOBS_MAX, Task};
pub use known_members::{Access, AccessRefusal, GroupNeeds, KnownMembers};
pub use list::{ClusterMetadata, GroupPlacement, InitialVoters, VOTERS_MAX};
pub use load::{KeyChanges, Load, Merge, MergeMode, Preview, Sample, Sealed, Selection};
pub use member::{Member, is_same_address};
pub use placement::handover_turns::HandoverTurns;
pub use placement::preferred_leader::PreferredLeader;
pub use reconciler::MembershipReconciler;
pub use repair::{Capacity, Repair, Withheld};
pub use restrictions::{Restrictions, Stage};
pub use row::{DamagedRow, ROW_PREFIX};
pub use usage::Usage;
pub use version::{ClusterVersion, TooOld};
