//! Recording the initial members and keyspaces.
//!
//! The initial members of a cluster know each other from their start options, which are in no log.
//! So the first leader of the default keyspace proposes the member list, together with the
//! keyspaces of its configuration. From then on, the list replaces the start options of all
//! members.

use crate::catalog::CatalogChange;
use crate::command::MemberCommand;
use crate::list::ClusterMetadata;
use crate::member::Member;
use quorate_types::{Time, reach};
use std::time::Duration;

/// After this time without a result, the command is proposed again.
const RETRY: Duration = Duration::from_millis(500);
/// Later waits are up to this many times shorter. With a fixed wait, the command could always meet
/// another periodic entry, and not fit beside it within the limit of uncommitted bytes.
const SHORTER_MAX: u32 = 5;

/// Proposes the initial members and keyspaces. By default there is nothing to record.
#[derive(Clone, Default)]
pub struct Bootstrapper {
    /// `None` once there is a list.
    command: Option<MemberCommand>,
    retry_at: Option<Time>,
    /// In this leadership.
    attempts: u32,
}

impl Bootstrapper {
    /// This node was started with `members`, none if it joined a running cluster. Both numbers are
    /// random.
    #[must_use]
    pub fn new(
        members: Vec<Member>,
        bootstrap_id: u64,
        hash_secret: u64,
        keyspaces: CatalogChange,
    ) -> Self {
        let is_initial = !members.is_empty();
        let command = is_initial.then_some(MemberCommand::Bootstrap {
            members,
            bootstrap_id,
            hash_secret,
            keyspaces: Box::new(keyspaces),
        });
        Bootstrapper { command, ..Bootstrapper::default() }
    }

    /// When the next [`Bootstrapper::step`] is due even if nothing else happens.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Time> {
        self.retry_at
    }

    /// The command to propose now, if this node `leads` the default keyspace's group.
    pub fn step(
        &mut self,
        now: Time,
        leads: bool,
        list: &ClusterMetadata,
    ) -> Option<MemberCommand> {
        if !list.present.is_empty() {
            self.command = None;
        }
        let Some(command) = self.command.as_ref().filter(|_| leads) else {
            self.retry_at = None;
            self.attempts = 0;
            return None;
        };
        if self.retry_at.is_some_and(|retry_at| now < retry_at) {
            return None;
        }
        reach!("members: the initial members were proposed a third time", if self.attempts > 1);
        self.attempts = SHORTER_MAX.min(self.attempts + 1);
        self.retry_at = Some(now + RETRY / self.attempts);
        Some(command.clone())
    }
}
