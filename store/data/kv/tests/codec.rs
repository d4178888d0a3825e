//! The encoding of commands in the log: round trips, invalid input, and the layout of released
//! versions.

use crate::support::{bytes, strategy};
use proptest::prelude::*;
use quorate_kv::{
    Access, Alarm, AlarmCommand, AlarmKind, AuthCommand, Command, Compare, CompareResult,
    CompareTarget, DeleteRequest, Envelope, KeyRange, Operation, Permission, PutRequest, RaisedBy,
    RangeRequest, SortOrder, SortTarget, TxnRequest,
};
use quorate_membership::MemberCommand;
use quorate_types::codec::DecodeError;
use quorate_types::{LeaseId, NodeId, Revision, SessionId};

/// The bytes before the command if the other fields are empty.
const HEAD: [u8; 19] = [1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

fn decoded(command: &[u8]) -> Result<Envelope, DecodeError> {
    Envelope::decode([&HEAD, command].concat().into())
}

proptest! {
    #![proptest_config(quorate_testkit::cases(256))]

    #[test]
    fn commands_round_trip(log_time_ns: u64, command in strategy::command()) {
        let envelope = Envelope { log_time_ns, ..command.into() };
        prop_assert_eq!(Envelope::decode(envelope.encode()), Ok(envelope));
    }

    #[test]
    fn random_truncated_or_changed_bytes_never_panic(
        command in strategy::command(),
        noise: Vec<u8>,
        position: prop::sample::Index,
        flip in 1u8..,
    ) {
        let whole = Envelope::from(command).encode();
        let position = position.index(whole.len());
        prop_assert!(Envelope::decode(whole.slice(..position)).is_err());
        let mut changed = whole.to_vec();
        changed[position] ^= flip;
        let _ = Envelope::decode(changed.into());
        let _ = decoded(&noise);
    }
}

#[test]
fn the_depth_of_transactions_is_limited() {
    // A transaction in another one, without conditions and with one operation.
    let nested = |levels: usize| {
        let mut out = Vec::new();
        (0..levels).for_each(|_| out.extend([3, 0, 1]));
        out.extend([3, 0, 0, 0]);
        out.extend(vec![0; levels]);
        out
    };
    assert!(decoded(&nested(3)).is_ok());
    assert!(decoded(&nested(128)).is_ok());
    assert_eq!(decoded(&nested(129)), Err(DecodeError::Invalid { field: "depth" }));
    assert!(decoded(&nested(100_000)).is_err());
}

/// Existing logs contain these bytes. A change needs a new kind and a new cluster version.
#[test]
fn the_layout_has_not_changed() {
    let put = PutRequest {
        key: bytes("k"),
        value: bytes("v"),
        lease: Some(LeaseId(-2)),
        prev_kv: true,
        ignore_value: false,
        ignore_lease: true,
    };
    let range = RangeRequest {
        range: KeyRange { key: bytes("a"), end: bytes("b") },
        limit: 3,
        revision: -1,
        sort_order: SortOrder::Descend,
        sort_target: SortTarget::Value,
        keys_only: true,
        count_only: true,
        min_mod_revision: 1,
        max_mod_revision: 2,
        min_create_revision: 3,
        max_create_revision: 4,
    };
    let delete = DeleteRequest { range: KeyRange::one("k"), prev_kv: true };
    let compare = Compare {
        range: KeyRange::one("k"),
        result: CompareResult::NotEqual,
        target: CompareTarget::Lease(5),
    };
    let txn = TxnRequest {
        compare: vec![compare],
        success: vec![Operation::Range(range), Operation::Put(put.clone())],
        failure: vec![Operation::Delete(delete.clone()), Operation::Txn(TxnRequest::default())],
    };
    let check = |command: Command, expect: &[u8]| {
        let envelope = Envelope::from(command);
        assert_eq!(envelope.encode()[HEAD.len()..], *expect, "{envelope:?}");
        assert_eq!(decoded(expect).unwrap(), envelope);
    };
    check(Command::Put(put), &[1, 1, b'k', 1, b'v', 3, 5]);
    check(Command::Delete(delete), &[2, 1, b'k', 0, 1]);
    #[rustfmt::skip]
    check(Command::Txn(txn), &[
        3, 1, 1, b'k', 0, 3, 3, 10,
        2, 10, 1, b'a', 1, b'b', 6, 1, 2, 4, 3, 2, 4, 6, 8, 1, 1, b'k', 1, b'v', 3, 5,
        2, 2, 1, b'k', 0, 1, 3, 0, 0, 0,
    ]);
    check(Command::Compact { revision: Revision(9) }, &[4, 18]);
    check(Command::LeaseGrant { id: LeaseId(1), ttl_s: 60 }, &[5, 2, 120]);
    check(Command::LeaseRevoke { id: LeaseId(1) }, &[6, 2]);
    check(Command::LeaseRenew { ids: vec![LeaseId(1), LeaseId(2)] }, &[7, 2, 2, 4]);
    check(Command::LeaseExpire { leases: vec![(LeaseId(1), 7)], term: 3 }, &[8, 1, 2, 7, 3]);
    check(Command::Tick, &[9]);
    check(Command::SessionOpen, &[40]);
    check(Command::SessionClose { id: SessionId(300) }, &[41, 0xac, 0x02]);
    let alarm = Alarm { kind: AlarmKind::Corrupt, member: NodeId(300) };
    let raise = |by| Command::Alarm(AlarmCommand::Raise { alarm, by });
    check(raise(RaisedBy::Operator), &[30, 0xac, 0x02, 2, 0]);
    check(raise(RaisedBy::System), &[30, 0xac, 0x02, 2, 1]);
    check(Command::Alarm(AlarmCommand::Disarm { alarm }), &[31, 0xac, 0x02, 2]);
    check(Command::Alarm(AlarmCommand::Clear), &[32]);
    check(Command::Members(MemberCommand::Remove { id: NodeId(300) }), &[62, 0xac, 0x02]);
}

#[test]
fn the_layout_of_users_and_roles_has_not_changed() {
    let check = |command: Command, expect: &[u8]| {
        let envelope = Envelope::from(command);
        assert_eq!(envelope.encode()[HEAD.len()..], *expect, "{envelope:?}");
        for len in 0..expect.len() {
            assert!(decoded(&expect[..len]).is_err(), "cut at {len}: {envelope:?}");
        }
        assert_eq!(decoded(expect).unwrap(), envelope);
    };
    let auth = |change: AuthCommand, expect: &[u8]| {
        check(Command::Auth(change), &[&[45], expect].concat());
    };
    let u = || "u".to_owned();
    let r = || "r".to_owned();
    let range = KeyRange { key: bytes("a"), end: bytes("b") };
    auth(AuthCommand::Enable { secret: bytes("s") }, &[1, 1, b's']);
    auth(AuthCommand::Disable, &[2]);
    auth(AuthCommand::UserAdd { name: u(), password_hash: None }, &[3, 1, b'u', 0]);
    auth(
        AuthCommand::UserAdd { name: u(), password_hash: Some(bytes("h")) },
        &[3, 1, b'u', 1, 1, b'h'],
    );
    auth(AuthCommand::UserDelete { name: u() }, &[4, 1, b'u']);
    auth(
        AuthCommand::UserChangePassword { name: u(), password_hash: bytes("h") },
        &[5, 1, b'u', 1, b'h'],
    );
    auth(AuthCommand::UserGrantRole { user: u(), role: r() }, &[6, 1, b'u', 1, b'r']);
    auth(AuthCommand::UserRevokeRole { user: u(), role: r() }, &[7, 1, b'u', 1, b'r']);
    auth(AuthCommand::RoleAdd { name: r() }, &[8, 1, b'r']);
    auth(AuthCommand::RoleDelete { name: r() }, &[9, 1, b'r']);
    for (access, number) in [(Access::Read, 0), (Access::Write, 1), (Access::ReadWrite, 2)] {
        let permission = Permission { keyspace: String::new(), access, range: range.clone() };
        let grant = AuthCommand::RoleGrantPermission { role: r(), permission };
        auth(grant, &[10, 1, b'r', number, 1, b'a', 1, b'b', 0]);
    }
    auth(
        AuthCommand::RoleRevokePermission { role: r(), keyspace: String::new(), range },
        &[11, 1, b'r', 1, b'a', 1, b'b', 0],
    );
    auth(AuthCommand::UserSetHomes { name: u(), homes: [r()].into() }, &[12, 1, b'u', 1, 1, b'r']);
    let password_hashes = vec![bytes("g"), bytes("h")];
    auth(
        AuthCommand::UserSetAcl { name: u(), password_hashes, acl: r(), revision: 7 },
        &[13, 1, b'u', 2, 1, b'g', 1, b'h', 1, b'r', 7],
    );
    auth(
        AuthCommand::UserAddPassword { name: u(), password_hash: bytes("h") },
        &[14, 1, b'u', 1, b'h'],
    );
    auth(AuthCommand::UserRemoveOldPassword { name: u() }, &[15, 1, b'u']);
}
