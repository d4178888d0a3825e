//! Pairs that come from another keyspace.

use super::*;
use quorate_kv::{Copied, KeyValue};

fn copied() -> Copied {
    let create_revision = Revision(40);
    let mod_revision = Revision(90);
    let lease = Some(LeaseId(7));
    let pair = KeyValue {
        key: bytes("a"),
        create_revision,
        mod_revision,
        version: 5,
        value: bytes("x"),
        lease,
    };
    Copied {
        revoked: Vec::new(),
        revision: Revision(100),
        leases: vec![(LeaseId(7), 10)],
        pairs: vec![pair],
        deleted: vec![bytes("b")],
    }
}

#[test]
fn a_copy_keeps_revisions_and_leases_and_moves_the_store_beyond_them() {
    let mut kv = abc();
    apply(&mut kv, Command::Copy(copied())).unwrap();
    assert_eq!(get(&mut kv, "b"), None);
    let view = kv.commit().unwrap().view;
    assert_eq!(view.range(&range(one("a"))).unwrap().kvs, copied().pairs);
    assert!(
        view.compacted() > Revision(101) && view.revision() == view.compacted(),
        "watchers read again"
    );
    let lease = view.lease(LeaseId(7), true, 0).unwrap().unwrap();
    assert!(lease.keys == [bytes("a")] && lease.granted_ttl_s == 10 && lease.remaining_ttl_s > 10);
    while kv.compact_slice(2).unwrap() {}
    do_put(&mut kv, "a", "y").unwrap();
    let view = kv.commit().unwrap().view;
    let pair = &view.range(&range(one("a"))).unwrap().kvs[0];
    assert_eq!(
        (pair.create_revision, pair.mod_revision, pair.version),
        (Revision(40), Revision(103), 6)
    );
    let before = RangeRequest { revision: 102, ..range(one("a")) };
    assert_eq!(view.range(&before).unwrap().kvs, copied().pairs);
}

#[test]
fn an_inconsistent_copy_changes_nothing() {
    let mut kv = abc();
    let hash = kv.state_hash();
    for (copied, expect) in [
        (Copied { leases: Vec::new(), ..copied() }, Refusal::LeaseNotFound),
        (Copied { revision: Revision(89), ..copied() }, Refusal::FutureRevision),
        (Copied { revision: Revision(i64::MAX), ..copied() }, Refusal::FutureRevision),
        (Copied { deleted: vec![bytes("")], ..copied() }, Refusal::EmptyKey),
    ] {
        assert_eq!(apply(&mut kv, Command::Copy(copied)), Err(expect));
        assert_eq!(kv.state_hash(), hash);
    }
}
