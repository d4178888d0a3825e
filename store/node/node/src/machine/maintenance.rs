//! Automatic commands of a leader.
//!
//! It raises the `NOSPACE` alarm if the store exceeds its quota, and ends it when there is space
//! again (see [`Quota`]). It compacts old history (see [`AutoCompaction`]).
//!
//! **Invariant.** It only proposes commands. Lost proposals are repeated, and late or repeated ones
//! do no harm.

use crate::declaration::Keyspace;
use crate::machine::auto_compaction::{AutoCompaction, Compactor};
use quorate_kv::{Command, Quota, View};
use quorate_types::{NodeId, Time};
use std::time::Duration;

/// If a proposal for the quota is not applied within this time, it is repeated.
const RETRY: Duration = Duration::from_millis(500);

/// The automatic commands of a leader. None by default.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct MaintenanceOptions {
    /// The maximum size of a keyspace that declares none.
    pub quota: Quota,
    /// How much history is kept.
    pub auto_compaction: AutoCompaction,
    /// After this long without a response, other members get the replicas of a member. `None`:
    /// never. It needs the front end of `quorate-api`, which knows the capacities of the members.
    pub repair_after: Option<Duration>,
}

pub(crate) struct Maintenance {
    me: NodeId,
    /// That of the node.
    quota: Quota,
    declared_quota: Option<Quota>,
    /// When the proposal for the quota is repeated.
    quota_again_at: Option<Time>,
    compactor: Compactor,
}

impl Maintenance {
    pub(crate) fn new(me: NodeId, options: &MaintenanceOptions) -> Self {
        let compactor = Compactor::new(options.auto_compaction);
        Maintenance {
            me,
            quota: options.quota,
            declared_quota: None,
            quota_again_at: None,
            compactor,
        }
    }

    pub(crate) fn set_options(&mut self, options: &MaintenanceOptions) {
        *self = Maintenance {
            declared_quota: self.declared_quota,
            ..Maintenance::new(self.me, options)
        };
    }

    pub(crate) fn declare(&mut self, keyspace: &Keyspace) {
        self.declared_quota = keyspace.quota_bytes.map(|size| Quota { len_bytes: size.0 });
    }

    /// When the next [`Maintenance::step`] is due, even without another event.
    pub(crate) fn next_deadline(&self) -> Option<Time> {
        [self.quota_again_at, self.compactor.next_deadline()].into_iter().flatten().min()
    }

    /// The command to propose now. `log_time_ns` is the group's replicated clock, or `None` unless
    /// this node leads. Must be called whenever the view may have changed.
    pub(crate) fn step(
        &mut self,
        now: Time,
        view: &View,
        log_time_ns: Option<u64>,
    ) -> Option<Command> {
        let compaction = self.compactor.step(now, view, log_time_ns);
        if log_time_ns.is_none() {
            self.quota_again_at = None;
            return None;
        }
        // A command for the quota that is due at the same time is proposed with the next view.
        compaction.or_else(|| self.for_quota(now, view))
    }

    fn for_quota(&mut self, now: Time, view: &View) -> Option<Command> {
        let Some(due) = self.declared_quota.unwrap_or(self.quota).due_command(view, self.me) else {
            self.quota_again_at = None;
            return None;
        };
        if self.quota_again_at.is_some_and(|again| now < again) {
            return None;
        }
        self.quota_again_at = Some(now + RETRY);
        Some(due)
    }
}
