//! The effect of each command in the log.
//!
//! Each handler first does all checks that can reject the command, and then makes its changes. A handler returns
//! [`ReadError`] only from these checks or if the tables failed. A failure of the tables stops the machine, so no
//! command is ever half done.

use crate::envelope::Envelope;
use crate::kv::{Applied, Kv};
use crate::request::{Command, DeleteRequest, KeyValue, Outcome, PutRequest, Refusal};
use crate::row::{self, Stored};
use crate::state::ReadError;
use crate::store::Writing;
use crate::txn::check_put;
use crate::validate::validate;
use quorate_membership::MemberCommand;
use quorate_table::{Direction, TableError};
use quorate_types::bug;
use quorate_types::{LogIndex, Revision, Term};
use std::sync::Arc;

impl Kv {
    /// Applies the log entry at `index`. Later entries see its changes at once, readers after [`Kv::commit`]. Without
    /// an envelope (the first entry of a leader, or a configuration), only the applied index changes. A rejected
    /// command changes only the applied index and the cluster time.
    ///
    /// # Errors
    /// [`TableError`]; the machine must be dropped.
    ///
    /// # Panics
    /// If `index` does not follow the last applied one, or `term` is lower than the last one.
    pub fn apply(
        &mut self,
        index: LogIndex,
        term: Term,
        envelope: Option<&Envelope>,
    ) -> Result<Applied, TableError> {
        bug!(ApplyTwiceAfterRestart, (self.meta.applied, self.meta.term) = (index.previous(), term));
        assert_eq!(index, self.meta.applied.next(), "entries are applied one after the other");
        assert!(term >= self.meta.term, "terms never decrease along a log");
        (self.meta.applied, self.meta.term) = (index, term);
        let Some(envelope) = envelope else {
            return Ok(Applied { outcome: Ok(Outcome::Done), revision: self.meta.revision });
        };
        self.meta.cluster_time_ns = self.meta.cluster_time_ns.max(envelope.cluster_time_ns);
        match self.apply_envelope(envelope) {
            Ok((outcome, revision)) => Ok(Applied { outcome: Ok(outcome), revision }),
            Err(ReadError::Refused(refusal)) => {
                Ok(Applied { outcome: Err(refusal), revision: self.meta.revision })
            }
            Err(ReadError::Tables(error)) => Err(error),
        }
    }

    /// Checks permissions and executes the command. Also returns the revision for the response.
    fn apply_envelope(&mut self, envelope: &Envelope) -> Result<(Outcome, Revision), ReadError> {
        let user = self.authorize(envelope)?;
        match envelope.session {
            Some(write) => self.apply_in_session(write, &envelope.command, user),
            None => Ok((self.apply_command(&envelope.command, user)?, self.meta.revision)),
        }
    }

    pub(crate) fn apply_command(&mut self, command: &Command, user: &str) -> Result<Outcome, ReadError> {
        validate(command)?;
        self.alarms.admit(command)?;
        match command {
            Command::Put(request) => self.apply_put(request),
            Command::Delete(request) => self.apply_delete(request),
            Command::Txn(request) => Ok(Outcome::Txn(self.apply_txn(request)?)),
            Command::Compact { revision } => self.compact(*revision),
            Command::LeaseGrant { id, ttl_s } => self.lease_grant(*id, *ttl_s),
            Command::LeaseRevoke { id } => self.lease_revoke(*id),
            Command::LeaseRenew { ids } => self.lease_renew(ids),
            Command::LeaseExpire { leases, term } => self.lease_expire(leases, *term),
            Command::Tick => Ok(Outcome::Done),
            Command::SessionOpen => self.session_open(user),
            Command::SessionClose { id } => self.session_close(*id),
            Command::Alarm(command) => Ok(self.apply_alarm(*command)?),
            Command::Members(command) => Ok(self.apply_members(command)?),
            Command::Auth(change) => Ok(self.change_auth().apply(change)?),
        }
    }

    fn apply_put(&mut self, request: &PutRequest) -> Result<Outcome, ReadError> {
        self.read(self.meta.revision, |state| check_put(state, request))?;
        let mut writing = self.begin();
        let prev_kv = self.write_put(&mut writing, request)?;
        self.end(&writing);
        Ok(Outcome::Put { prev_kv })
    }

    fn apply_delete(&mut self, request: &DeleteRequest) -> Result<Outcome, ReadError> {
        let mut writing = self.begin();
        let (deleted, prev_kvs) = self.write_delete(&mut writing, request)?;
        self.end(&writing);
        Ok(Outcome::Delete { deleted, prev_kvs })
    }

    /// Executes a put that passed [`check_put`]. Returns the old pair if the request asks for it.
    pub(crate) fn write_put(
        &mut self,
        writing: &mut Writing,
        request: &PutRequest,
    ) -> Result<Option<KeyValue>, TableError> {
        let previous = self.read(writing.readable(), |state| state.get(&request.key))?;
        let before = previous.as_ref().map(|stored| &stored.pair);
        let prev_kv = before.filter(|_| request.prev_kv).cloned();
        let value =
            before.filter(|_| request.ignore_value).map_or(&request.value, |pair| &pair.value).clone();
        let lease = if request.ignore_lease { before.and_then(|pair| pair.lease) } else { request.lease };
        self.stage_put(writing, &request.key, value, lease, previous)?;
        Ok(prev_kv)
    }

    /// Executes a delete. Returns the number of deleted keys, and their pairs if the request asks for them.
    pub(crate) fn write_delete(
        &mut self,
        writing: &mut Writing,
        request: &DeleteRequest,
    ) -> Result<(i64, Vec<KeyValue>), TableError> {
        let doomed: Vec<Stored> = self.read(writing.readable(), |state| {
            if request.range.is_one_key() {
                return Ok(state.get(&request.range.key)?.into_iter().collect());
            }
            state.stored(&request.range, Direction::Forward).collect::<Result<_, TableError>>()
        })?;
        let deleted = doomed.len() as i64;
        let prev_kvs =
            if request.prev_kv { doomed.iter().map(|s| s.pair.clone()).collect() } else { Vec::new() };
        for stored in doomed {
            self.stage_delete(writing, stored);
        }
        Ok((deleted, prev_kvs))
    }

    fn apply_members(&mut self, command: &MemberCommand) -> Result<Outcome, Refusal> {
        let list = self.members.apply(command).map_err(Refusal::Members)?;
        let before = self.members.rows_unlike(&list);
        for (key, row) in list.rows_unlike(&self.members) {
            let old = before.get(&key).map(|old| &old[..]);
            self.rows.replace(row::META, key, old, Some(row));
        }
        self.members = Arc::new(list);
        Ok(Outcome::Members(self.members.clone()))
    }
}
