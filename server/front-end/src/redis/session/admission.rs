//! The checks of each data command, and what they leave to do after its execution.
//!
//! **Invariant:** a command reaches a shard only after [`RedisSession::check`] and
//! [`RedisSession::admit`], whether it runs at once (`Session::begin`) or waits
//! (`Session::execute`). A new rule belongs into one of these two. Neither waits, and neither
//! allocates for a usual command.

use super::RedisSession;
use crate::failure::Failure;
use crate::observe::audit;
use quorate_driver::FullReplica;
use quorate_node::declaration::DATABASES_MAX;
use quorate_redis_data::{Command, Group, Request, ResourceLimit, Response, Rights, Watched};
use quorate_redis_server::{CommandFailure, is_maxmemory, root_error};
use quorate_resp::Reply;
use quorate_types::{Bytes, GroupId, RequestFailure};

/// The result of [`RedisSession::admit`]. Most requests need no follow-up.
pub(super) type Admission = Result<Option<Box<FollowUp>>, CommandFailure>;

/// What must be done with the replies to a request. Each command is named by its position.
#[derive(Default)]
pub(super) struct FollowUp {
    /// Commands that the audit log records.
    audited: Vec<(usize, audit::Pending)>,
    /// Commands that list keys, and the rights of a user who may not read all of them.
    listing: Vec<usize>,
    rights: Option<Rights>,
    /// Scripts, whose calls can be denied.
    scripts: Vec<(usize, Command)>,
    /// The member that keeps scripts from adding data.
    full: Option<FullReplica>,
}

impl FollowUp {
    /// Ends the lines in the audit log of a request that no shard has replied to.
    pub(super) fn fail(self, failure: CommandFailure) {
        for (_, line) in self.audited {
            line.fail(&Failure::of_command(failure));
        }
    }
}

/// Why [`RedisSession::check`] rejects a command.
pub(super) enum Rejection {
    Failed(CommandFailure),
    /// It may add data to a shard that cannot grow, because this member is full.
    Full(FullReplica),
    /// It moves or copies a key to another keyspace.
    OtherKeyspace,
}

impl RedisSession {
    /// Checks one command: the user may run it, there is space for it, and it uses one keyspace.
    #[inline]
    pub(super) fn check(&self, command: &Command) -> Result<(), Rejection> {
        self.access.permit(&self.databases, command).map_err(Rejection::Failed)?;
        if command.spec().may_take_memory()
            && let Some(keyspace) = self.databases.get(command.database())
            && let Some(full) = keyspace.full_replica_for(command)
        {
            return Err(Rejection::Full(full));
        }

        // The shard rejects a number that is no database.
        let other = command.other_database().and_then(|number| u16::try_from(number).ok());
        if let Some(other) = other.filter(|number| *number < DATABASES_MAX)
            && self.databases.index(other) != self.databases.index(command.database())
        {
            return Err(Rejection::OtherKeyspace);
        }
        Ok(())
    }

    /// Whether the command belongs to this keyspace, and passes its check.
    #[inline]
    pub(super) fn is_for(&self, keyspace_index: usize, command: &Command) -> bool {
        self.databases.index(command.database()) == keyspace_index && self.check(command).is_ok()
    }

    /// Checks a command. If it is rejected, records that, and returns the reply at this position.
    pub(super) fn reject(&mut self, position: usize, command: &Command) -> Option<Reply> {
        Some(match self.check(command).err()? {
            Rejection::Failed(failure) => {
                self.record_refusal(Some(position), command, Failure::of_command(failure));
                failure.reply()
            }
            Rejection::Full(FullReplica { member, lacks: lacks @ ResourceLimit::Memory }) => {
                self.record_refusal(Some(position), command, Failure::out_of_memory());
                let advice = advice(lacks, &self.store.handle.metadata().name_of(member));
                Reply::error(format!("{}{advice}", lacks.reason()))
            }
            Rejection::Full(FullReplica { member, lacks: ResourceLimit::Disk }) => {
                let failure = CommandFailure::DiskAlmostFull;
                self.record_refusal(Some(position), command, Failure::of_command(failure));
                let full = self.store.handle.metadata().name_of(member);
                Reply::error(format!("{failure}: free disk space on {full}, or delete keys"))
            }
            Rejection::OtherKeyspace => Reply::error(
                "ERR that database is in another keyspace: read the value and write it there instead",
            ),
        })
    }

    /// Checks whether the user may learn that these keys have changed. If not, records that for
    /// the command with this name, with the first key that is denied.
    pub(super) fn check_watched<'a>(
        &mut self,
        name: &str,
        mut keys: impl Iterator<Item = (u16, &'a Bytes)>,
    ) -> Result<(), CommandFailure> {
        let denied = keys.find(|(database, key)| {
            let keyspace_index = self.databases.index(*database);
            !self.access.has(&self.databases, keyspace_index, |rights| rights.may_read(key))
        });
        let Some((database, key)) = denied else { return Ok(()) };

        let refusal = CommandFailure::KeyNotPermitted;
        let failure = Failure { keys: vec![key.clone()], ..Failure::of_command(refusal) };
        let label = self.summary.take_label(0);
        self.record_failure(label, name, database, failure);
        Err(refusal)
    }

    /// Counts requests and this connection for the quotas of a keyspace. After an error, await
    /// [`RedisSession::pace`].
    #[inline]
    pub(super) fn check_quotas(
        &mut self,
        keyspace_index: usize,
        requests: usize,
    ) -> Result<(), CommandFailure> {
        let keyspace =
            self.databases.keyspaces.get(keyspace_index).ok_or(RequestFailure::NoKeyspace)?;
        let declared = &self.databases.declared[keyspace_index];
        keyspace
            .admit_as_declared(declared, &mut self.permits, requests)
            .map_err(CommandFailure::OverQuota)
    }

    /// Delays a refusal by a quota, so that repeating it at once cannot keep the node busy.
    pub(super) async fn pace(
        &mut self,
        keyspace_index: usize,
        requests: usize,
        failure: CommandFailure,
    ) {
        if let CommandFailure::OverQuota(_) = failure {
            self.databases.keyspaces[keyspace_index].pace_refusal(requests).await;
        }
    }

    /// Admits checked commands to their keyspace: counts them for its quotas, restricts what they
    /// may do, and begins their lines in the audit log.
    #[inline]
    pub(super) fn admit(&mut self, keyspace_index: usize, request: &mut Request) -> Admission {
        self.check_quotas(keyspace_index, request.commands().len().max(1))?;

        let declared = &self.databases.declared[keyspace_index];
        let commands = match request {
            Request::Commands(commands) => commands,
            Request::Transaction { watched, commands, .. } => {
                bind(watched, self.databases.keyspaces[keyspace_index].id());
                commands
            }
            Request::Watch(_) | Request::Requeue { .. } => return Ok(None),
        };

        let keyspace = &self.databases.keyspaces[keyspace_index];
        let mut follow_up = None::<Box<FollowUp>>;
        for (position, command) in commands.iter_mut().enumerate() {
            // Only the shard knows whether a script adds data.
            if command.spec().group == Group::Script
                && let Some(full) = keyspace.full_replica_for(command)
            {
                command.note_resource_limit(full.lacks);
                follow_up.get_or_insert_default().full = Some(full);
            }
            if let Some(kind) = audit::of_command(command, declared.audit) {
                let line =
                    audit::Pending::new(&self.store.handle, kind, self.command_event(command));
                follow_up.get_or_insert_default().audited.push((position, line));
            }
        }

        if self.access.is_enabled() {
            restrict(
                &self.access.rights(&self.databases, keyspace_index),
                commands,
                &mut follow_up,
            );
        }
        Ok(follow_up)
    }

    /// Completes the response to an admitted request.
    pub(super) fn finish(
        &mut self,
        keyspace_index: usize,
        follow_up: Option<Box<FollowUp>>,
        is_transaction: bool,
        response: &mut Response,
    ) {
        let replies = match response {
            Response::Replies(replies) => replies,
            Response::Watching(watched) => {
                return bind(watched, self.databases.keyspaces[keyspace_index].id());
            }
        };

        if let Some(quota) = self.databases.declared[keyspace_index].hard_quota() {
            for reply in replies.iter_mut() {
                name_quota(reply, quota.0);
            }
        }

        let Some(follow_up) = follow_up else { return };
        if let Some(full) = follow_up.full {
            name_full_member(
                replies,
                full.lacks,
                &self.store.handle.metadata().name_of(full.member),
            );
        }

        let replies = match &mut replies[..] {
            [Reply::Array(replies)] if is_transaction => replies,
            // The transaction was not executed.
            _ if is_transaction => &mut [][..],
            replies => replies,
        };
        self.follow_up(*follow_up, is_transaction, replies);
    }

    /// A command without a reply was not executed.
    fn follow_up(&mut self, follow_up: FollowUp, is_transaction: bool, replies: &mut [Reply]) {
        for (position, line) in follow_up.audited {
            line.end(replies.get(position).map(audit::outcome_of));
        }

        for position in follow_up.listing {
            if let (Some(rights), Some(reply)) = (&follow_up.rights, replies.get_mut(position)) {
                rights.filter(reply);
            }
        }

        for (position, script) in follow_up.scripts {
            if let Some(denial) = replies.get(position).and_then(Failure::of_denial) {
                let position = (!is_transaction).then_some(self.summary.part_start + position);
                self.record_refusal(position, &script, denial);
            }
        }
    }
}

/// Limits the commands to these rights, where their arguments do not show what they use.
#[inline]
fn restrict(rights: &Rights, commands: &mut [Command], follow_up: &mut Option<Box<FollowUp>>) {
    for (position, command) in commands.iter_mut().enumerate() {
        if command.runs_script() {
            follow_up.get_or_insert_default().scripts.push((position, command.clone()));
        }
        if command.lists_keys() && !rights.can_read_all() {
            let follow_up = follow_up.get_or_insert_default();
            follow_up.listing.push(position);
            follow_up.rights.get_or_insert_with(|| rights.clone());
        }
        rights.restrict(command);
    }
}

/// Adds the quota to an error that names only `maxmemory`, as in Redis. Clients recognize its
/// beginning.
fn name_quota(reply: &mut Reply, quota_bytes: u64) {
    if let Reply::Error(text) = reply
        && is_maxmemory(text)
    {
        let advice = format!(
            " The keyspace has a quota of {quota_bytes} bytes: delete keys, or raise quota_bytes"
        );
        *text = [&text[..], advice.as_bytes()].concat().into();
    }
}

/// Adds the member to the errors of scripts that could not add data. A shard knows no names.
fn name_full_member(replies: &mut [Reply], lacks: ResourceLimit, member: &str) {
    for reply in replies {
        match reply {
            Reply::Array(replies) => name_full_member(replies, lacks, member),
            Reply::Error(text) if root_error(text).starts_with(lacks.reason().as_bytes()) => {
                *text = [&text[..], advice(lacks, member).as_bytes()].concat().into();
            }
            _ => {}
        }
    }
}

/// What to do about a full member, as a sentence that begins with a space.
fn advice(lacks: ResourceLimit, member: &str) -> String {
    match lacks {
        ResourceLimit::Memory => format!(" Give {member} more memory, or delete keys"),
        ResourceLimit::Disk => format!(" Free disk space on {member}, or delete keys"),
    }
}

/// Converts between the versions of a keyspace and those that the connection keeps. So they match
/// no version in another keyspace, and `EXEC` fails after an undo or a conversion.
fn bind(watched: &mut [Watched], keyspace: GroupId) {
    for watched in watched {
        watched.epoch ^= u64::from(keyspace.0) << 32;
    }
}
