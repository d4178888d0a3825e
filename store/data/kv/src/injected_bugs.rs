//! Proves that two injected bugs of this crate violate a guarantee. The simulator finds the others,
//! but its clients do not log in.

use crate::bugs;
use crate::{
    Access, AuthCommand, By, Command, Envelope, KeyRange, Kv, Operation, Permission, PutRequest,
    Refusal, TxnRequest,
};
use quorate_table::MemoryTables;
use quorate_types::{Bug, Term};

/// The results of `run` without and with the bug.
fn compare<T>(bug: Bug, run: fn() -> T) -> (T, T) {
    (run(), bug.inject_into(run).unwrap())
}

fn apply(kv: &mut Kv, envelope: impl Into<Envelope>) {
    let index = kv.applied().0.next();
    kv.apply(index, Term(1), Some(&envelope.into())).unwrap().outcome.unwrap();
}

/// A store with access control, where `u` may write the key `a`.
fn guarded() -> Kv {
    let mut kv = Kv::open(Box::new(MemoryTables::new())).unwrap();
    let name = |name: &str| name.to_owned();
    let root =
        |role: &str, user: &str| AuthCommand::UserGrantRole { user: name(user), role: name(role) };
    let add = |user: &str| AuthCommand::UserAdd { name: name(user), password_hash: None };
    let permission =
        Permission { keyspace: String::new(), access: Access::Write, range: KeyRange::one("a") };
    for change in [
        add("root"),
        root("root", "root"),
        add("u"),
        AuthCommand::RoleAdd { name: name("r") },
        AuthCommand::RoleGrantPermission { role: name("r"), permission },
        root("r", "u"),
        AuthCommand::Enable { secret: "s".into() },
    ] {
        apply(&mut kv, Command::Auth(change));
    }
    kv
}

fn as_user(kv: &mut Kv, auth_revision: u64, command: Command) -> Result<(), Refusal> {
    let by = Some(By::User { name: "u".into(), auth_revision });
    let index = kv.applied().0.next();
    kv.apply(index, Term(1), Some(&Envelope { by, ..command.into() })).unwrap().outcome.map(drop)
}

#[test]
fn an_unchecked_nested_transaction_writes_without_permission() {
    let (right, wrong) = compare(bugs::NESTED_TXN_UNCHECKED, || {
        let mut kv = guarded();
        let put = PutRequest { key: "z".into(), ..PutRequest::default() };
        let nested = TxnRequest { success: vec![Operation::Put(put)], ..TxnRequest::default() };
        let txn = TxnRequest { success: vec![Operation::Txn(nested)], ..TxnRequest::default() };
        let revision = kv.commit().unwrap().view.auth().revision();
        as_user(&mut kv, revision, Command::Txn(txn))
    });
    assert_eq!((right, wrong), (Err(Refusal::PermissionDenied), Ok(())));
}

#[test]
fn a_write_with_old_permissions_is_executed_after_a_change() {
    let (right, wrong) = compare(bugs::OLD_PERMISSIONS_ACCEPTED, || {
        let mut kv = guarded();
        let old = kv.commit().unwrap().view.auth().revision();
        apply(
            &mut kv,
            Envelope::by_node(Command::Auth(AuthCommand::RoleAdd { name: "new".into() })),
        );
        let put = PutRequest { key: "a".into(), ..PutRequest::default() };
        as_user(&mut kv, old, Command::Put(put))
    });
    assert_eq!((right, wrong), (Err(Refusal::AuthRevisionOld), Ok(())));
}
