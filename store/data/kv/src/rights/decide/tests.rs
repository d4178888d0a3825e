//! Tables of permission checks. The cases with the number of an advisory are former vulnerabilities
//! of etcd.

use super::super::need::{Need, needs};
use crate::auth::{Access, Auth, By, Permission, ROOT, Role, User};
use crate::requests::request::{
    Command, Compare, CompareResult, CompareTarget, DeleteRequest, KeyRange, Operation, PutRequest,
    RangeRequest, Refusal, TxnRequest,
};
use quorate_types::{Bytes, LeaseId, Revision};

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn range(key: &str, end: &str) -> KeyRange {
    KeyRange { key: bytes(key), end: bytes(end) }
}

/// Enabled access control at revision 9. `u` has the granted permissions, from two roles.
fn auth(granted: &[(Access, &str, &str)]) -> Auth {
    let mut auth = Auth { enabled: true, revision: 9, ..Auth::default() };
    let mut roles = [Role::default(), Role::default()];
    for (at, (access, key, end)) in granted.iter().enumerate() {
        let permission =
            Permission { keyspace: String::new(), access: *access, range: range(key, end) };
        roles[at % 2].permissions.push(permission);
    }
    let [even, odd] = roles;
    auth.roles.insert("even".into(), even);
    auth.roles.insert("odd".into(), odd);
    let user = |roles: &[&str]| User {
        acl: String::new(),
        homes: std::collections::BTreeSet::new(),
        password_hashes: Vec::new(),
        since: 1,
        roles: roles.iter().map(|role| (*role).to_owned()).collect(),
    };
    auth.users.insert("u".into(), user(&["even", "odd", "gone"]));
    auth.users.insert(ROOT.into(), user(&[ROOT]));
    auth.users.insert("nobody".into(), user(&[]));
    auth
}

fn by(name: &str, auth_revision: u64) -> By {
    By::User { name: name.into(), auth_revision }
}

/// Lease 7 has the keys `a` and `b`. Other leases have no keys.
fn decide(auth: &Auth, by: Option<&By>, needs: &[Need<'_>]) -> Result<(), Refusal> {
    let decide = |needs: &[Need<'_>]| {
        auth.decide::<Refusal>(by, crate::Scope::DEFAULT, needs, &|id, check| {
            Ok(id != LeaseId(7) || check(b"a") && check(b"b"))
        })
    };
    // With many needs, the permissions are sorted first.
    let repeated: Vec<Need<'_>> = needs.iter().cycle().take(20 * needs.len()).cloned().collect();
    assert_eq!(decide(&repeated), decide(needs));
    decide(needs)
}

fn may(auth: &Auth, command: &Command) -> bool {
    decide(auth, Some(&by("u", 9)), &needs(command)).is_ok()
}

#[test]
fn a_range_needs_permissions_without_a_gap() {
    use Access::{Read, ReadWrite, Write};
    let check = |granted: &[(Access, &str, &str)], key: &str, end: &str, expect: bool| {
        let auth = auth(granted);
        let found = decide(&auth, Some(&by("u", 9)), &[Need::Read(&range(key, end))]).is_ok();
        assert_eq!(found, expect, "{granted:?} for {key:?} {end:?}");
    };
    check(&[], "a", "", false);
    check(&[(Read, "a", "")], "a", "", true);
    check(&[(Write, "a", "")], "a", "", false);
    check(&[(ReadWrite, "a", "")], "a", "", true);
    check(&[(Read, "a", "")], "b", "", false);
    check(&[(Read, "a", "")], "a\0", "", false);
    check(&[(Read, "a", "c")], "b", "", true);
    check(&[(Read, "a", "c")], "c", "", false);
    check(&[(Read, "a", "c")], "a", "c", true);
    check(&[(Read, "a", "c")], "a", "d", false);
    check(&[(Read, "a", "c")], "0", "b", false);
    check(&[(Read, "a", "c"), (Read, "c", "e")], "b", "d", true);
    check(&[(Read, "c", "e"), (Read, "a", "c")], "a", "e", true);
    check(&[(Read, "a", "b"), (Read, "c", "e")], "a", "e", false);
    check(&[(Read, "a", "d"), (Write, "b", "e")], "a", "e", false);
    check(&[(Read, "a", "z"), (Read, "b", "c")], "a", "y", true);
    check(&[(Read, "a", ""), (Read, "a\0", "c")], "a", "c", true);
    check(&[(Read, "a", "\0")], "b", "\0", true);
    check(&[(Read, "b", "\0")], "a", "\0", false);
    check(&[(Read, "a", "z")], "a", "\0", false);
    check(&[(Read, "a", "b"), (Read, "b", "\0")], "a", "\0", true);
    // Requested and granted ranges that contain no keys.
    check(&[(Read, "b", "c")], "b", "a", true);
    check(&[(Read, "c", "d")], "b", "a", false);
    check(&[(Read, "b", "a")], "b", "c", false);
}

/// GHSA-xg4h: the permission for one key allowed a watch on all later keys.
#[test]
fn the_permission_for_one_key_allows_no_range() {
    let auth = auth(&[(Access::Read, "k", "")]);
    for (end, expect) in [("", true), ("\0", false), ("k\0", true), ("l", false), ("k\0\0", false)]
    {
        let watched = range("k", end);
        let found = decide(&auth, Some(&by("u", 9)), &[Need::Read(&watched)]);
        assert_eq!(found.is_ok(), expect, "{watched:?}");
    }
    let all = range("\0", "\0");
    assert_eq!(
        decide(&auth, Some(&by("u", 9)), &[Need::Read(&all)]),
        Err(Refusal::PermissionDenied)
    );
}

#[test]
fn puts_and_deletes_need_permissions_for_all_affected_keys() {
    use Access::{Read, ReadWrite, Write};
    let write_a = auth(&[(Write, "a", "b")]);
    let both_a = auth(&[(ReadWrite, "a", "b")]);
    let both_a_to_c = auth(&[(ReadWrite, "a", "c")]);
    let read_a = auth(&[(Read, "a", "b")]);
    let put = |prev_kv, lease: Option<i64>| {
        Command::Put(PutRequest {
            key: bytes("a"),
            prev_kv,
            lease: lease.map(LeaseId),
            ..Default::default()
        })
    };
    let delete =
        |end: &str, prev_kv| Command::Delete(DeleteRequest { range: range("a", end), prev_kv });
    let cases = [
        (put(false, None), [true, true, true, false]),
        (put(true, None), [false, true, true, false]),
        (put(false, Some(7)), [false, false, true, false]),
        (put(false, Some(8)), [true, true, true, false]),
        (delete("", false), [true, true, true, false]),
        (delete("", true), [false, true, true, false]),
        (delete("c", false), [false, false, true, false]),
        (Command::LeaseRevoke { id: LeaseId(7) }, [false, false, true, false]),
        (Command::LeaseRevoke { id: LeaseId(8) }, [true, true, true, true]),
        (Command::LeaseGrant { id: LeaseId(9), ttl_s: 5 }, [true, true, true, true]),
        (Command::Compact { revision: Revision(2) }, [false, false, false, false]),
    ];
    for (command, expect) in cases {
        let found = [&write_a, &both_a, &both_a_to_c, &read_a].map(|auth| may(auth, &command));
        assert_eq!(found, expect, "{command:?}");
    }
}

/// CVE-2026-33343: nested transactions were not checked.
#[test]
fn a_transaction_needs_permissions_for_all_nested_branches() {
    let auth = auth(&[(Access::ReadWrite, "a", "b")]);
    let read =
        |key: &str| Operation::Range(RangeRequest { range: range(key, ""), ..Default::default() });
    let put = |key: &str| Operation::Put(PutRequest { key: bytes(key), ..Default::default() });
    let delete =
        |key: &str| Operation::Delete(DeleteRequest { range: range(key, ""), prev_kv: false });
    let compare = |key: &str| Compare {
        range: range(key, ""),
        result: CompareResult::Equal,
        target: CompareTarget::Version(0),
    };
    type Wrap = fn(Operation) -> TxnRequest;
    let success: Wrap = |operation| TxnRequest { success: vec![operation], ..Default::default() };
    let failure: Wrap = |operation| TxnRequest { failure: vec![operation], ..Default::default() };
    let check = |txn: TxnRequest, expect: bool| {
        assert_eq!(may(&auth, &Command::Txn(txn.clone())), expect, "{txn:?}");
    };
    for operation in [read, put, delete] {
        for (key, expect) in [("a", true), ("z", false)] {
            for outer in [success, failure] {
                check(outer(operation(key)), expect);
                for inner in [success, failure] {
                    check(outer(Operation::Txn(inner(operation(key)))), expect);
                    check(
                        outer(Operation::Txn(outer(Operation::Txn(inner(operation(key)))))),
                        expect,
                    );
                }
            }
        }
    }
    for (key, expect) in [("a", true), ("z", false)] {
        let conditional = TxnRequest { compare: vec![compare(key)], ..Default::default() };
        check(conditional.clone(), expect);
        check(success(Operation::Txn(conditional)), expect);
    }
}

#[test]
fn the_user_is_checked_first() {
    let auth = auth(&[(Access::ReadWrite, "a", "\0")]);
    let key = range("a", "");
    let read = [Need::Anybody, Need::Read(&key)];
    let check = |by: Option<By>, needs: &[Need<'_>], expect| {
        assert_eq!(decide(&auth, by.as_ref(), needs), expect, "{by:?} {needs:?}");
    };
    check(None, &read, Err(Refusal::UserNameEmpty));
    check(Some(by("", 9)), &read, Err(Refusal::UserNameEmpty));
    check(Some(by("u", 8)), &read, Err(Refusal::AuthRevisionOld));
    check(Some(by("root", 8)), &read, Err(Refusal::AuthRevisionOld));
    check(Some(by("deleted", 9)), &[Need::Anybody], Err(Refusal::PermissionDenied));
    check(Some(by("nobody", 9)), &[Need::Anybody], Ok(()));
    check(Some(by("nobody", 9)), &read, Err(Refusal::PermissionDenied));
    check(Some(by("u", 9)), &read, Ok(()));
    check(Some(by("u", 10)), &read, Ok(()));
    check(Some(By::Node), &[Need::Root], Ok(()));
    for (need, expect) in [
        (Need::Root, false),
        (Need::User("u"), true),
        (Need::User("root"), false),
        (Need::Role("even"), true),
        (Need::Role("root"), false),
    ] {
        assert_eq!(
            decide(&auth, Some(&by("u", 9)), std::slice::from_ref(&need)).is_ok(),
            expect,
            "{need:?}"
        );
        check(Some(by("root", 9)), &[need], Ok(()));
    }
    let off = Auth { enabled: false, ..auth.clone() };
    assert_eq!(decide(&off, None, &[Need::Root]), Ok(()));
}
