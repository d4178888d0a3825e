//! Users and roles: their changes, and the permission checks for commands.

use super::*;
use quorate_kv::{
    Access, Alarm, AlarmCommand, AlarmKind, AuthCommand, By, Envelope, Need, Permission, RaisedBy,
    SessionWrite, verify,
};
use quorate_table::{MemoryTables, SnapshotCursor, SnapshotWriter};
use quorate_types::{NodeId, SessionId};

fn name(name: &str) -> String {
    name.to_owned()
}

fn user_add(user: &str) -> AuthCommand {
    AuthCommand::UserAdd { name: name(user), password_hash: Some(bytes("hash")) }
}

fn grant_role(user: &str, role: &str) -> AuthCommand {
    AuthCommand::UserGrantRole { user: name(user), role: name(role) }
}

fn revoke_role(user: &str, role: &str) -> AuthCommand {
    AuthCommand::UserRevokeRole { user: name(user), role: name(role) }
}

fn role_add(role: &str) -> AuthCommand {
    AuthCommand::RoleAdd { name: name(role) }
}

fn permit(role: &str, access: Access, range: KeyRange) -> AuthCommand {
    AuthCommand::RoleGrantPermission {
        role: name(role),
        permission: Permission { keyspace: String::new(), access, range },
    }
}

fn forbid(role: &str, range: KeyRange) -> AuthCommand {
    AuthCommand::RoleRevokePermission { role: name(role), keyspace: String::new(), range }
}

fn enable() -> AuthCommand {
    AuthCommand::Enable { secret: bytes("secret") }
}

/// Changes the access rules as a node.
fn change(kv: &mut Kv, change: AuthCommand) -> Result<Outcome, Refusal> {
    apply(kv, Envelope::by_node(Command::Auth(change)))
}

fn auth_revision(kv: &mut Kv) -> u64 {
    kv.commit().unwrap().view.auth().revision()
}

/// Executes `command` as an authenticated user.
fn run_as(kv: &mut Kv, user: &str, envelope: impl Into<Envelope>) -> Result<Outcome, Refusal> {
    let auth_revision = auth_revision(kv);
    let by = Some(By::User { name: name(user), auth_revision });
    apply(kv, Envelope { by, ..envelope.into() })
}

/// A store with access control, where `u` may read and write the keys from `a` to `c`.
fn guarded() -> Kv {
    let mut kv = empty();
    for command in [
        user_add("root"),
        grant_role("root", "root"),
        user_add("u"),
        role_add("r"),
        permit("r", Access::ReadWrite, span("a", "c")),
        grant_role("u", "r"),
        enable(),
    ] {
        change(&mut kv, command).unwrap();
    }
    kv
}

#[test]
fn access_control_needs_a_root_user_with_the_root_role() {
    let mut kv = empty();
    assert_eq!(change(&mut kv, enable()), Err(Refusal::RootUserMissing));
    change(&mut kv, user_add("root")).unwrap();
    assert_eq!(change(&mut kv, enable()), Err(Refusal::RootRoleMissing));
    change(&mut kv, grant_role("root", "root")).unwrap();
    change(&mut kv, enable()).unwrap();
    assert_eq!(auth_revision(&mut kv), 3, "enabling access control does not change the revision");
    change(&mut kv, AuthCommand::Enable { secret: bytes("other") }).unwrap();
    assert_eq!(
        &kv.commit().unwrap().view.auth().secret()[..],
        b"secret",
        "access control was already enabled"
    );
    change(&mut kv, AuthCommand::Disable).unwrap();
    assert_eq!(auth_revision(&mut kv), 4);
    do_put(&mut kv, "a", "1").unwrap();
}

#[test]
fn invalid_changes_are_rejected_like_in_etcd() {
    let mut kv = guarded();
    let at = auth_revision(&mut kv);
    let hash = kv.state_hash();
    let mut check = |command: AuthCommand, expect: Refusal| {
        let shown = format!("{command:?}");
        assert_eq!(change(&mut kv, command), Err(expect), "{shown}");
    };
    check(user_add(""), Refusal::UserNameEmpty);
    check(user_add("u"), Refusal::UserExists);
    check(AuthCommand::UserDelete { name: name("x") }, Refusal::UserNotFound);
    check(AuthCommand::UserDelete { name: name("root") }, Refusal::InvalidAuthManagement);
    let password = AuthCommand::UserChangePassword { name: name("x"), password_hash: bytes("h") };
    check(password, Refusal::UserNotFound);
    check(grant_role("x", "r"), Refusal::UserNotFound);
    check(grant_role("u", "x"), Refusal::RoleNotFound);
    check(revoke_role("x", "r"), Refusal::UserNotFound);
    check(revoke_role("u", "x"), Refusal::RoleNotGranted);
    check(revoke_role("root", "root"), Refusal::InvalidAuthManagement);
    check(role_add(""), Refusal::RoleNameEmpty);
    check(role_add("r"), Refusal::RoleExists);
    check(AuthCommand::RoleDelete { name: name("x") }, Refusal::RoleNotFound);
    check(AuthCommand::RoleDelete { name: name("root") }, Refusal::InvalidAuthManagement);
    check(permit("x", Access::Read, one("a")), Refusal::RoleNotFound);
    check(permit("r", Access::Read, one("")), Refusal::InvalidAuthManagement);
    check(permit("r", Access::Read, span("b", "a")), Refusal::InvalidAuthManagement);
    check(forbid("x", one("a")), Refusal::RoleNotFound);
    check(forbid("r", one("a")), Refusal::PermissionNotGranted);
    assert_eq!((auth_revision(&mut kv), kv.state_hash()), (at, hash), "nothing changed");
    change(&mut kv, AuthCommand::Disable).unwrap();
    change(&mut kv, AuthCommand::UserDelete { name: name("root") }).unwrap();
}

#[test]
fn changes_increase_the_revision() {
    let mut kv = guarded();
    let at = auth_revision(&mut kv);
    change(&mut kv, grant_role("u", "r")).unwrap();
    assert_eq!(auth_revision(&mut kv), at, "the user already had the role");
    let password =
        |user| AuthCommand::UserChangePassword { name: name(user), password_hash: bytes("new") };
    change(&mut kv, password("u")).unwrap();
    change(&mut kv, AuthCommand::UserAdd { name: name("cert"), password_hash: None }).unwrap();
    change(&mut kv, password("cert")).unwrap();
    change(&mut kv, permit("r", Access::Read, span("a", "c"))).unwrap();
    change(&mut kv, permit("r", Access::Write, one("a"))).unwrap();
    let view = kv.commit().unwrap().view;
    let auth = view.auth();
    assert_eq!(auth.revision(), at + 5);
    let user = auth.user("u").unwrap();
    assert_eq!((&user.password_hashes[..], user.since), (&[bytes("new")][..], at + 1));
    assert!(
        auth.user("cert").unwrap().password_hashes.is_empty(),
        "a user without a password still has none"
    );
    let permissions: Vec<_> =
        auth.role("r").unwrap().permissions.iter().map(|p| (p.access, p.range.clone())).collect();
    assert_eq!(permissions, [(Access::Write, one("a")), (Access::Read, span("a", "c"))]);
    change(&mut kv, AuthCommand::RoleDelete { name: name("r") }).unwrap();
    let view = kv.commit().unwrap().view;
    assert!(
        view.auth().user("u").unwrap().roles.is_empty(),
        "a deleted role is removed from all users"
    );
    verify(&view).unwrap();
}

#[test]
fn commands_need_a_user_or_a_node() {
    let mut kv = empty();
    grant(&mut kv, 7, 5).unwrap();
    let session = match apply(&mut kv, Command::SessionOpen) {
        Ok(Outcome::SessionOpened { id }) => id,
        other => panic!("{other:?}"),
    };
    for command in [user_add("root"), grant_role("root", "root"), enable()] {
        change(&mut kv, command).unwrap();
    }
    let alarm = Alarm { kind: AlarmKind::NoSpace, member: NodeId(1) };
    let refused = [
        Command::Put(put("a", "1")),
        Command::Delete(delete(one("a"))),
        Command::Txn(TxnRequest::default()),
        Command::Compact { revision: Revision(1) },
        Command::LeaseGrant { id: LeaseId(8), ttl_s: 5 },
        Command::LeaseRevoke { id: LeaseId(7) },
        Command::SessionOpen,
        Command::SessionClose { id: session },
        Command::Alarm(AlarmCommand::Raise { alarm, by: RaisedBy::Operator }),
        Command::Alarm(AlarmCommand::Disarm { alarm }),
        Command::Auth(AuthCommand::Disable),
        Command::Tick,
        Command::Alarm(AlarmCommand::Clear),
    ];
    for command in refused {
        assert_eq!(apply(&mut kv, command.clone()), Err(Refusal::UserNameEmpty), "{command:?}");
    }
    let done = [
        Command::Tick,
        Command::LeaseRenew { ids: vec![LeaseId(7)] },
        Command::LeaseExpire { leases: vec![(LeaseId(7), 1)], term: kv.applied().1.0 },
        Command::Alarm(AlarmCommand::Raise { alarm, by: RaisedBy::System }),
        Command::Alarm(AlarmCommand::Clear),
        Command::Compact { revision: Revision(1) },
    ];
    for command in done {
        apply(&mut kv, Envelope::by_node(command.clone()))
            .unwrap_or_else(|refusal| panic!("{command:?}: {refusal:?}"));
    }
    assert!(kv.commit().unwrap().view.leases().is_empty(), "the lease has expired");
}

#[test]
fn permissions_are_checked_when_a_write_is_applied() {
    let mut kv = guarded();
    run_as(&mut kv, "u", Command::Put(put("a", "1"))).unwrap();
    assert_eq!(run_as(&mut kv, "u", Command::Put(put("c", "1"))), Err(Refusal::PermissionDenied));
    assert_eq!(
        run_as(&mut kv, "u", Command::Delete(delete(span("a", "d")))),
        Err(Refusal::PermissionDenied)
    );
    let let_in = auth_revision(&mut kv);
    change(&mut kv, forbid("r", span("a", "c"))).unwrap();
    let by = Some(By::User { name: name("u"), auth_revision: let_in });
    let late = Envelope { by, ..Command::Put(put("a", "2")).into() };
    assert_eq!(apply(&mut kv, late), Err(Refusal::AuthRevisionOld));
    assert_eq!(run_as(&mut kv, "u", Command::Put(put("a", "2"))), Err(Refusal::PermissionDenied));
    run_as(&mut kv, "root", Command::Put(put("a", "3"))).unwrap();
    change(&mut kv, AuthCommand::UserDelete { name: name("u") }).unwrap();
    assert_eq!(run_as(&mut kv, "u", Command::SessionOpen), Err(Refusal::PermissionDenied));
    let view = kv.commit().unwrap().view;
    assert_eq!(view.revision(), Revision(3));
    verify(&view).unwrap();
}

#[test]
fn access_to_a_lease_depends_on_its_keys() {
    let mut kv = guarded();
    run_as(&mut kv, "root", Command::LeaseGrant { id: LeaseId(7), ttl_s: 60 }).unwrap();
    run_as(&mut kv, "u", Command::Put(leased("a", 7))).unwrap();
    run_as(&mut kv, "root", Command::Put(leased("z", 7))).unwrap();
    assert_eq!(run_as(&mut kv, "u", Command::Put(leased("b", 7))), Err(Refusal::PermissionDenied));
    let revoke = || Command::LeaseRevoke { id: LeaseId(7) };
    assert_eq!(run_as(&mut kv, "u", revoke()), Err(Refusal::PermissionDenied));
    let view = kv.commit().unwrap().view;
    let by = By::User { name: name("u"), auth_revision: view.auth().revision() };
    let shown = view.permit(Some(&by), &[Need::ReadLease(LeaseId(7))]);
    assert!(matches!(shown, Err(ReadError::Refused(Refusal::PermissionDenied))));
    run_as(&mut kv, "root", Command::Delete(delete(one("z")))).unwrap();
    run_as(&mut kv, "u", revoke()).unwrap();
}

#[test]
fn a_session_belongs_to_one_user() {
    let mut kv = guarded();
    let Ok(Outcome::SessionOpened { id }) = run_as(&mut kv, "u", Command::SessionOpen) else {
        panic!()
    };
    let numbered = |session: SessionId| {
        let session = Some(SessionWrite { session, sequence: 1, acknowledged: 0 });
        Envelope { session, ..Command::Put(put("a", "1")).into() }
    };
    let first = run_as(&mut kv, "u", numbered(id));
    assert_eq!(first, Ok(Outcome::Put { prev_kv: None }));
    assert_eq!(run_as(&mut kv, "root", numbered(id)), Err(Refusal::SessionNotFound));
    assert_eq!(
        run_as(&mut kv, "root", Command::SessionClose { id }),
        Err(Refusal::SessionNotFound)
    );
    assert_eq!(
        run_as(&mut kv, "u", numbered(id)),
        first,
        "a repeated write gets the same response"
    );
    assert_eq!(kv.revision(), Revision(2));
}

#[test]
fn snapshots_contain_users_and_roles() {
    let mut kv = guarded();
    let view = kv.commit().unwrap().view;
    let mut writer = SnapshotWriter::new(Box::new(MemoryTables::new()));
    let mut cursor = Some(SnapshotCursor::default());
    while let Some(at) = cursor {
        let (chunk, next) = view.rows().chunk(&at, 64).unwrap();
        writer.store(&chunk).unwrap();
        cursor = next;
    }
    let mut copy = Kv::open(writer.finish().unwrap()).unwrap();
    assert_eq!(copy.view().auth(), view.auth());
    assert_eq!(copy.state_hash(), kv.state_hash());
    verify(&copy.view()).unwrap();
    assert_eq!(do_put(&mut copy, "a", "1"), Err(Refusal::UserNameEmpty));
    let both = [&mut kv, &mut copy].map(|kv| {
        change(kv, forbid("r", span("a", "c"))).unwrap();
        kv.state_hash()
    });
    assert_eq!(both[0], both[1]);
}

#[test]
fn debug_output_contains_no_hashes_and_secrets() {
    let shown =
        format!("{:?} {:?} {:?}", user_add("u"), enable(), guarded().commit().unwrap().view.auth());
    assert!(!shown.contains("hash") && !shown.contains("secret"), "{shown}");
}

#[test]
fn a_rotation_keeps_one_or_two_passwords_and_all_logins() {
    let mut kv = guarded();
    let add =
        |user, hash| AuthCommand::UserAddPassword { name: name(user), password_hash: bytes(hash) };
    let remove = || AuthCommand::UserRemoveOldPassword { name: name("u") };
    let since = kv.commit().unwrap().view.auth().user("u").unwrap().since;
    change(&mut kv, AuthCommand::UserAdd { name: name("cert"), password_hash: None }).unwrap();

    for (command, refusal, hashes) in [
        (remove(), Some(Refusal::NoOldPassword), &["hash"][..]),
        (add("cert", "new"), Some(Refusal::NoPassword), &["hash"]),
        (add("u", "new"), None, &["hash", "new"]),
        (add("u", "third"), Some(Refusal::TooManyPasswords), &["hash", "new"]),
        (remove(), None, &["new"]),
        (remove(), Some(Refusal::NoOldPassword), &["new"]),
    ] {
        assert_eq!(change(&mut kv, command).err(), refusal);
        let view = kv.commit().unwrap().view;
        let user = view.auth().user("u").unwrap();
        assert_eq!(user.password_hashes, hashes);
        assert_eq!(user.since, since);
    }
}
