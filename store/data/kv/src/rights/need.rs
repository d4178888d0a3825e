//! The permissions that a request needs.

use crate::auth::AuthCommand;
use crate::requests::request::{Command, KeyRange, Operation, PutRequest, TxnRequest};
use quorate_types::LeaseId;
use quorate_types::bug;

/// One permission that a user needs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Need<'a> {
    /// Any authenticated user.
    Anybody,
    Read(&'a KeyRange),
    Write(&'a KeyRange),
    WriteKey(&'a [u8]),
    ReadKey(&'a [u8]),
    /// Read access to every key of a lease. A missing lease has no keys.
    ReadLease(LeaseId),
    /// Write access to every key of a lease. A missing lease has no keys.
    WriteLease(LeaseId),
    /// This user, or a user with the root role.
    User(&'a str),
    /// This role, or the root role.
    Role(&'a str),
    /// A user who has this keyspace as a home, or any permission in it.
    Admitted,
    /// An owner of the keyspace.
    Owner,
    Root,
}

/// The permissions that a write needs. Commands that are not listed need the root role.
#[must_use]
pub fn needs(command: &Command) -> Vec<Need<'_>> {
    let mut needs = vec![Need::Anybody];
    match command {
        Command::Put(put) => put_needs(put, &mut needs),
        Command::Delete(delete) => delete_needs(&delete.range, delete.prev_kv, &mut needs),
        Command::Txn(txn) => add_txn_needs(txn, &mut needs),
        Command::LeaseRevoke { id } => needs.push(Need::WriteLease(*id)),
        Command::Compact { .. } => needs.push(Need::Owner),
        Command::LeaseGrant { .. }
        | Command::LeaseRenew { .. }
        | Command::SessionOpen
        | Command::SessionClose { .. } => {}
        _ => needs.push(Need::Root),
    }
    needs
}

/// The permissions that a transaction needs. Includes all conditions and both branches, also of
/// nested transactions.
#[must_use]
pub fn txn_needs(txn: &TxnRequest) -> Vec<Need<'_>> {
    let mut needs = vec![Need::Anybody];
    add_txn_needs(txn, &mut needs);
    needs
}

/// The recursion is limited, because decoding and validation limit the depth of transactions.
fn add_txn_needs<'a>(txn: &'a TxnRequest, needs: &mut Vec<Need<'a>>) {
    needs.extend(txn.compare.iter().map(|compare| Need::Read(&compare.range)));
    for operation in txn.success.iter().chain(&txn.failure) {
        match operation {
            Operation::Range(range) => needs.push(Need::Read(&range.range)),
            Operation::Put(put) => put_needs(put, needs),
            Operation::Delete(delete) => delete_needs(&delete.range, delete.prev_kv, needs),
            Operation::Txn(nested) => {
                bug!(NESTED_TXN_UNCHECKED, continue);
                add_txn_needs(nested, needs);
            }
        }
    }
}

/// A put that attaches a key to a lease needs the permission to revoke that lease.
fn put_needs<'a>(put: &'a PutRequest, needs: &mut Vec<Need<'a>>) {
    needs.push(Need::WriteKey(&put.key));
    if put.prev_kv {
        needs.push(Need::ReadKey(&put.key));
    }
    needs.extend(put.lease.map(Need::WriteLease));
}

fn delete_needs<'a>(range: &'a KeyRange, prev_kv: bool, needs: &mut Vec<Need<'a>>) {
    needs.push(Need::Write(range));
    if prev_kv {
        needs.push(Need::Read(range));
    }
}

impl AuthCommand {
    /// The error if a required name is empty.
    pub(crate) fn lacks_name(&self) -> Option<crate::requests::request::Refusal> {
        use crate::requests::request::Refusal;
        match self {
            AuthCommand::UserAdd { name, .. } if name.is_empty() => Some(Refusal::UserNameEmpty),
            AuthCommand::RoleAdd { name } if name.is_empty() => Some(Refusal::RoleNameEmpty),
            _ => None,
        }
    }
}
