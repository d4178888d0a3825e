//! The budget of a request for memory and work.

use super::{SECOND_NS, delete, one, put, range, span};
use crate::support::{apply, apply_at, bytes, empty};
use quorate_kv::{
    Command, Compare, CompareResult, CompareTarget, Cost, Envelope, Kv, Operation, Outcome,
    PutRequest, RangeRequest, ReadError, Refusal, TxnRequest,
};
use quorate_types::{Bytes, LeaseId};

const LEASE: LeaseId = LeaseId(1);

/// A store with `keys` keys of 1 MiB, in one lease.
fn filled(keys: usize) -> Kv {
    let mut kv = empty();
    let value = Bytes::from(vec![1; 1 << 20]);
    apply(&mut kv, Command::LeaseGrant { id: LEASE, ttl_s: 5 }).unwrap();
    for number in 0..keys {
        let key = bytes(&format!("k{number}"));
        let value = value.clone();
        apply(
            &mut kv,
            Command::Put(PutRequest { key, value, lease: Some(LEASE), ..PutRequest::default() }),
        )
        .unwrap();
        kv.commit().unwrap();
    }
    kv
}

fn put_and(operation: Operation, copies: usize) -> Command {
    let success = [vec![Operation::Put(put("a", "1"))], vec![operation; copies]].concat();
    Command::Txn(TxnRequest { success, ..TxnRequest::default() })
}

#[test]
fn a_transaction_that_repeats_too_much_changes_nothing() {
    let mut kv = filled(8);
    let all = span("k", "l");
    let before = kv.state_hash();
    let exists = Compare {
        range: all.clone(),
        result: CompareResult::Greater,
        target: CompareTarget::Version(0),
    };
    let conditions =
        Operation::Txn(TxnRequest { compare: vec![exists; 63], ..TxnRequest::default() });
    let keys = RangeRequest { keys_only: true, ..range(all.clone()) };
    let old_count = RangeRequest { count_only: true, revision: 3, ..range(span("x", "y")) };
    for command in [
        put_and(Operation::Range(range(all.clone())), 10),
        put_and(Operation::Range(range(one("k0"))), 70),
        put_and(Operation::Range(keys), 200),
        put_and(Operation::Range(old_count), 40),
        put_and(Operation::Delete(delete(all.clone())), 10),
        put_and(conditions, 63),
    ] {
        let measured = kv.view().cost(&command, Cost::ANY);
        assert!(matches!(measured, Err(ReadError::Refused(Refusal::OverBudget))), "{measured:?}");
        assert_eq!(apply(&mut kv, command), Err(Refusal::OverBudget));
        assert_eq!(kv.state_hash(), before);
    }
    assert!(apply(&mut kv, put_and(Operation::Range(range(all)), 8)).is_ok());
}

#[test]
fn a_write_needs_no_more_than_was_measured_and_gets_no_more_than_was_reserved() {
    let all = span("k", "l");
    let commands = [
        put_and(Operation::Range(range(all.clone())), 2),
        Command::Delete(delete(all)),
        Command::LeaseRevoke { id: LEASE },
    ];
    for command in commands {
        let mut kv = filled(2);
        let cost = kv.view().cost(&command, Cost::ANY).unwrap();
        let before = kv.state_hash();
        let within = |budget| Envelope { budget: Some(budget), ..command.clone().into() };
        let half = Cost {
            response_len_bytes: cost.response_len_bytes / 2,
            written_len_bytes: cost.written_len_bytes / 2,
            ..cost
        };
        for less in [half, Cost { steps: cost.steps - 1, ..cost }] {
            assert_eq!(Envelope::decode(within(less).encode()).unwrap(), within(less));
            assert_eq!(apply(&mut kv, within(less)), Err(Refusal::NeedsLargerBudget));
            assert_eq!(kv.state_hash(), before);
        }
        assert!(apply(&mut kv, within(cost)).is_ok());
    }
}

#[test]
fn a_replica_that_nobody_waits_for_decides_the_same_without_a_response() {
    let mut awaited = filled(8);
    let mut other = filled(8);
    let read = Operation::Range(range(span("k", "l")));
    for (command, expected) in [
        (put_and(read.clone(), 10), Err(Refusal::OverBudget)),
        (put_and(read, 2), Ok(Outcome::Done)),
        (Command::Delete(delete(span("k", "l"))), Ok(Outcome::Done)),
    ] {
        let (index, term) = other.applied();
        assert_eq!(
            other
                .apply_for(false, index.next(), term, Some(&command.clone().into()))
                .unwrap()
                .outcome,
            expected
        );
        assert_eq!(apply(&mut awaited, command).is_ok(), expected.is_ok());
        assert_eq!(other.state_hash(), awaited.state_hash());
    }
}

#[test]
fn a_huge_lease_expires_in_batches_and_cannot_be_renewed_in_between() {
    let mut kv = filled(260);
    let expire = |kv: &mut Kv| {
        let leases = kv.view().due_leases(9 * SECOND_NS, 10);
        let term = kv.applied().1.0;
        apply_at(kv, 9 * SECOND_NS, Command::LeaseExpire { leases, term });
        kv.commit().unwrap().view.key_count()
    };
    assert_eq!(expire(&mut kv), 4);
    let renewed = apply(&mut kv, Command::LeaseRenew { ids: vec![LEASE] });
    assert_eq!(renewed, Ok(Outcome::LeaseRenewed { ttls_s: vec![None] }));
    assert_eq!((expire(&mut kv), kv.view().lease_count()), (0, 0));
}
