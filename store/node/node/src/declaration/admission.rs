//! Which requests the shards of a keyspace execute, according to one version of the catalog.
//!
//! [`quorate_membership::Restrictions`] describes how a fence makes that version binding.

use super::Keyspace;
use quorate_kv::Envelope;
use quorate_membership::{Restrictions, Stage};
use quorate_redis_data::transfer::{Pass, Target, TransferRequest};
use quorate_redis_data::{Command, ShardRequest};
use quorate_types::{GroupId, RequestFailure, bug};

/// What a shard needs of its declaration for each request.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Admission {
    pub restrictions: Restrictions,
    has_leader: bool,
    is_read_only: bool,
    lost_databases: u16,
}

impl Keyspace {
    /// Checks a command for etcd keys before it is proposed, and notes in it which catalog has
    /// allowed it.
    ///
    /// # Errors
    /// [`RequestFailure::ReadOnly`].
    pub fn admit(&self, envelope: &mut Envelope) -> Result<(), RequestFailure> {
        if self.read_only && envelope.command.changes_data() {
            return Err(RequestFailure::ReadOnly);
        }
        envelope.catalog_version = Some(self.restrictions.version).filter(|version| *version > 0);
        Ok(())
    }

    pub(crate) fn admission(&self) -> Admission {
        Admission {
            restrictions: self.restrictions,
            has_leader: self.level.has_leader(),
            is_read_only: self.read_only,
            lost_databases: self.lost_databases,
        }
    }

    /// Identifies the keyspace for its clients. A conversion changes its id, but not this.
    #[must_use]
    pub fn lineage(&self) -> GroupId {
        self.restrictions.origin.unwrap_or(self.id)
    }

    /// What it can hold.
    #[must_use]
    pub fn target(&self) -> Target {
        Target { has_leader: self.level.has_leader(), is_sharded: self.is_sharded() }
    }
}

impl Admission {
    /// Why the request of a client is not executed. Nothing is done for it.
    #[inline]
    pub fn refusal(&self, request: &ShardRequest) -> Option<RequestFailure> {
        let is_restricted =
            self.restrictions.stage.is_closed() || self.is_read_only || self.lost_databases != 0;
        if is_restricted { self.restricted_refusal(request) } else { None }
    }

    fn restricted_refusal(&self, request: &ShardRequest) -> Option<RequestFailure> {
        // The most common request needs no boxed iterator.
        if let ShardRequest::Commands(commands) = request {
            return self.refusal_of(request, &mut commands.iter());
        }
        self.refusal_of(request, &mut *request.client_commands()?)
    }

    fn refusal_of(
        &self,
        request: &ShardRequest,
        commands: &mut dyn Iterator<Item = &Command>,
    ) -> Option<RequestFailure> {
        if self.restrictions.stage.is_closed() {
            bug!(READS_PASS_FENCE, return (!request.is_read()).then_some(RequestFailure::Fenced));
            return Some(RequestFailure::Fenced);
        }
        // A dry run changes nothing, whatever its commands are.
        let may_write = !matches!(request, ShardRequest::DryRun { .. });
        for command in commands {
            if self.is_read_only && may_write && !command.only_reads() {
                return Some(RequestFailure::ReadOnly);
            } else if self.uses_lost_database(command) {
                return Some(RequestFailure::NoKeyspace);
            }
        }
        None
    }

    fn uses_lost_database(&self, command: &Command) -> bool {
        let is_lost =
            |number: i64| (0..16).contains(&number) && self.lost_databases >> number & 1 == 1;
        let has_keys = || command.keys().next().is_some() || command.runs_script();
        is_lost(command.database().into()) && has_keys()
            || command.other_database().is_some_and(is_lost)
    }

    /// Whether the catalog of this node is recent enough for the request of a job, and agrees with
    /// it.
    pub fn allows(&self, request: &TransferRequest) -> bool {
        match (request, self.restrictions.stage) {
            (
                TransferRequest::Count
                | TransferRequest::Inspect { .. }
                | TransferRequest::Summarize { .. }
                | TransferRequest::Match(_),
                _,
            ) => true,
            (TransferRequest::Fence { version }, _) => self.restrictions.version >= *version,
            (TransferRequest::Read(read), Stage::Copying { to }) => {
                to == read.to && read.pass != Pass::Final
            }
            (TransferRequest::Read(read), Stage::Fenced { to }) => to == read.to,
            (TransferRequest::Read(_), _) => false,
            (TransferRequest::Load(_), Stage::Merging { .. }) => !self.has_leader,
            (TransferRequest::Load(_), stage) => stage == Stage::Loading,
            (TransferRequest::Merge(request), _) => self.is_merging(request.version),
        }
    }

    /// Whether the catalog of this node has the merge that this version has announced.
    pub fn is_merging(&self, version: u64) -> bool {
        let Restrictions { stage, .. } = self.restrictions;
        matches!(stage, Stage::Merging { .. }) && self.restrictions.version == version
    }
}
