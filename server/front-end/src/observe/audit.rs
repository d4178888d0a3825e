//! Which requests the [audit log](quorate_driver::AuditLog) records, and what it says about them.
//!
//! **Invariant:** an event contains names only. The error of a Redis command can repeat a value, so
//! only its code is recorded.

use crate::failure::{Failure, audited_code};
use quorate_driver::{AuditEvent, AuditKind, Handle, audit_name};
use quorate_kv::{
    Access, Alarm, AlarmCommand, AlarmKind, AuthCommand, Command, KeyRange, Operation, TxnRequest,
};
use quorate_membership::MemberCommand;
use quorate_node::declaration::Audit;
use quorate_redis_data::Group;
use quorate_redis_server::ReplyCode;
use quorate_resp::Reply;

pub const OK: &str = "ok";

/// A request in progress. It is recorded when this is dropped, so a client cannot avoid that by
/// disconnecting.
pub struct Pending {
    handle: Handle,
    event: Option<(AuditKind, AuditEvent)>,
}

impl Pending {
    pub fn new(handle: &Handle, kind: AuditKind, event: AuditEvent) -> Pending {
        let outcome = "unknown: the client has not waited".to_owned();
        Pending { handle: handle.clone(), event: Some((kind, AuditEvent { outcome, ..event })) }
    }

    /// `None`: the request was not executed, and is recorded elsewhere or later.
    pub fn end(mut self, outcome: Option<String>) {
        let event = self.event.take().zip(outcome);
        self.event = event.map(|((kind, event), outcome)| (kind, AuditEvent { outcome, ..event }));
    }

    /// Ends it with a failure. A denial has its line among the refusals instead.
    pub(crate) fn fail(self, failure: &Failure) {
        self.end((!failure.cause.is_denial()).then(|| failure.audit_outcome()));
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        if let Some((kind, event)) = self.event.take() {
            self.handle.audit().record(kind, || event);
        }
    }
}

/// The kind and the targets of an etcd write, if it is recorded in a keyspace with this setting.
pub(crate) fn of_write(
    command: &Command,
    setting: Option<Audit>,
) -> Option<(AuditKind, Vec<String>)> {
    let mut changes = Changes { setting, targets: Vec::new(), is_flush: false };
    match command {
        Command::Auth(change) => return Some((AuditKind::Change, of_auth(change))),
        Command::Members(change) => return Some((AuditKind::Change, of_members(change))),
        Command::Alarm(change) => return Some((AuditKind::Keyspace, vec![of_alarm(change)])),
        Command::Put(put) => changes.put(&put.key),
        Command::Delete(delete) => changes.delete(&delete.range),
        Command::Txn(txn) => changes.txn(txn),
        Command::LeaseRevoke { id } => {
            changes.targets.extend(setting.map(|_| format!("lease {:x}", id.0)));
        }
        Command::Compact { revision } => {
            changes.targets.extend(setting.map(|_| format!("revision {revision}")));
        }
        _ => {}
    }
    let kind = if changes.is_flush { AuditKind::Keyspace } else { AuditKind::Write };
    (!changes.targets.is_empty()).then_some((kind, changes.targets))
}

/// The keys that a write may change, in both branches.
struct Changes {
    setting: Option<Audit>,
    targets: Vec<String>,
    is_flush: bool,
}

impl Changes {
    fn put(&mut self, key: &[u8]) {
        if self.setting == Some(Audit::Writes) {
            self.targets.push(audit_name(key));
        }
    }

    fn delete(&mut self, range: &KeyRange) {
        self.is_flush |= *range == KeyRange::all();
        if self.is_flush || self.setting.is_some() {
            self.targets.push(of_range(range));
        }
    }

    fn txn(&mut self, txn: &TxnRequest) {
        for operation in txn.success.iter().chain(&txn.failure) {
            match operation {
                Operation::Put(put) => self.put(&put.key),
                Operation::Delete(delete) => self.delete(&delete.range),
                Operation::Txn(nested) => self.txn(nested),
                Operation::Range(_) => {}
            }
        }
    }
}

fn of_range(range: &KeyRange) -> String {
    match &range.end[..] {
        _ if *range == KeyRange::all() => "all keys".to_owned(),
        [] => audit_name(&range.key),
        [0] => format!("{}..", audit_name(&range.key)),
        end => format!("{}..{}", audit_name(&range.key), audit_name(end)),
    }
}

fn of_auth(change: &AuthCommand) -> Vec<String> {
    let named = |kind: &str, name: &String| format!("{kind} {}", audit_name(name.as_bytes()));
    let keys = |role, keyspace: &String, range| {
        let keyspace =
            Some(keyspace).filter(|name| !name.is_empty()).map(|name| named("keyspace", name));
        [named("role", role), of_range(range)].into_iter().chain(keyspace)
    };
    match change {
        AuthCommand::Enable { .. } | AuthCommand::Disable => Vec::new(),
        AuthCommand::UserAdd { name, .. }
        | AuthCommand::UserDelete { name }
        | AuthCommand::UserSetAcl { name, .. }
        | AuthCommand::UserAddPassword { name, .. }
        | AuthCommand::UserRemoveOldPassword { name }
        | AuthCommand::UserChangePassword { name, .. } => vec![named("user", name)],
        AuthCommand::UserSetHomes { name, homes } => [named("user", name)]
            .into_iter()
            .chain(homes.iter().map(|home| named("home", home)))
            .collect(),
        AuthCommand::UserGrantRole { user, role } | AuthCommand::UserRevokeRole { user, role } => {
            vec![named("user", user), named("role", role)]
        }
        AuthCommand::RoleAdd { name } | AuthCommand::RoleDelete { name } => {
            vec![named("role", name)]
        }
        AuthCommand::RoleGrantPermission { role, permission } => {
            let access = match permission.access {
                Access::Read => "read",
                Access::Write => "write",
                Access::ReadWrite => "readwrite",
                Access::Owner => "owner",
            };
            keys(role, &permission.keyspace, &permission.range).chain([access.to_owned()]).collect()
        }
        AuthCommand::RoleRevokePermission { role, keyspace, range } => {
            keys(role, keyspace, range).collect()
        }
    }
}

fn of_alarm(change: &AlarmCommand) -> String {
    let (verb, Alarm { kind, member }) = match change {
        AlarmCommand::Raise { alarm, .. } => ("raise", alarm),
        AlarmCommand::Disarm { alarm } => ("disarm", alarm),
        AlarmCommand::Clear => return "disarm NOSPACE".to_owned(),
    };
    let kind = match kind {
        AlarmKind::NoSpace => "NOSPACE",
        AlarmKind::Corrupt => "CORRUPT",
    };
    format!("{verb} {kind} of member {member}")
}

fn of_members(change: &MemberCommand) -> Vec<String> {
    let (id, urls) = match change {
        MemberCommand::Add { member } => (member.id, &member.peer_urls[..]),
        MemberCommand::Update { id, peer_urls } => (*id, &peer_urls[..]),
        MemberCommand::Remove { id }
        | MemberCommand::Abandon { id }
        | MemberCommand::Promote { id } => (*id, &[][..]),
        _ => return Vec::new(),
    };
    let without_login = |url: &String| url.rsplit('@').next().unwrap_or_default().to_owned();
    [format!("member {id}")].into_iter().chain(urls.iter().map(without_login)).collect()
}

/// The kind of a Redis data command, if it is recorded in a keyspace with this setting. A script
/// counts as a delete, because nobody knows what it will do.
#[inline]
pub(crate) fn of_command(
    command: &quorate_redis_data::Command,
    setting: Option<Audit>,
) -> Option<AuditKind> {
    if command.only_reads() { None } else { of_redis_write(command, setting) }
}

fn of_redis_write(
    command: &quorate_redis_data::Command,
    setting: Option<Audit>,
) -> Option<AuditKind> {
    let spec = command.spec();
    let is = |name: &str| {
        command.arguments().get(1).is_some_and(|first| first.eq_ignore_ascii_case(name.as_bytes()))
    };
    match (spec.name, setting) {
        ("flushall" | "flushdb" | "function", _) => Some(AuditKind::Keyspace),
        ("script", _) => is("flush").then_some(AuditKind::Keyspace),
        (_, Some(Audit::Writes)) => Some(AuditKind::Write),
        (_, Some(Audit::Deletes)) => {
            let may_delete = spec.group == Group::Script || !spec.may_take_memory();
            may_delete.then_some(AuditKind::Write)
        }
        (_, None) => None,
    }
}

/// `ok`, or the code of an error.
pub(crate) fn outcome_of(reply: &Reply) -> String {
    if reply.is_error() { audited_code(ReplyCode::of(reply)) } else { OK }.to_owned()
}

/// Marks an HTTP response whose Redis session has recorded its outcome already.
#[derive(Clone, Copy, Debug)]
pub struct Recorded;
