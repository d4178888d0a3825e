//! Tests the checks of disks.

use super::*;
use quorate_consensus::raft::LossKind;

#[test]
fn synced_data_must_survive_a_restart() {
    let run = |log: &'static [u64], (term, vote): (u64, u64)| {
        move |oracle: &mut Oracle| {
            start(oracle, ONE, &node_in(ONE, 3, &[], 0, 0));
            let synced = HardState { term: Term(2), vote: Some(TWO) };
            persist(oracle, ONE, Some(synced), no_ops(&[1, 2]));
            oracle.on_crashed(Time(1), ONE);
            start(oracle, ONE, &node_in(ONE, 3, log, term, vote));
        }
    };
    let broken = Some(Invariant::DiskDurability);
    check(None, run(&[1, 2], (2, 2)));
    check(None, run(&[1, 2, 2], (3, 0)));
    check(broken, run(&[1], (2, 2)));
    check(broken, run(&[1, 1], (2, 2)));
    check(broken, run(&[1, 2], (2, 3)));
    check(broken, run(&[1], (1, 2)));
    let mut oracle = Oracle::new(DEFAULT_GROUP, empty(), true, 0);
    start(&mut oracle, ONE, &node(ONE, &[1, 2]));
    oracle.on_harmed(Time(0), ONE);
    start(&mut oracle, ONE, &node(ONE, &[1]));
    assert!(oracle.violation().unwrap().description.contains("must know what is missing"));
}

#[test]
fn a_pending_truncation_may_survive_a_crash() {
    let run = |is_truncated: bool, found: &'static [u64]| {
        move |oracle: &mut Oracle| {
            let mut node = node(ONE, &[1, 1, 1]);
            start(oracle, ONE, &node);
            if is_truncated {
                append(&mut node, 2, 1, 1, &[2], 0);
            }
            oracle.on_stepped(Time(1), ONE, &node);
            oracle.on_crashed(Time(1), ONE);
            start(oracle, ONE, &node_in(ONE, 3, found, 2, 0));
        }
    };
    check(None, run(true, &[1, 2]));
    check(None, run(true, &[1, 1, 1]));
    check(Some(Invariant::DiskDurability), run(true, &[]));
    check(Some(Invariant::DiskDurability), run(false, &[1, 2]));
}

#[test]
fn a_response_must_be_correct_and_durable_on_a_quorum() {
    let run = |disks: u64, by: NodeId, change: fn(&mut WriteResult)| {
        move |oracle: &mut Oracle| {
            for id in (1..=3).map(NodeId) {
                start(oracle, id, &node(id, &[]));
                if id.0 <= disks {
                    persist(oracle, id, None, vec![request(1, 7, put("k", "v"))]);
                }
            }
            let mut response = write_and_apply(oracle);
            change(&mut response);
            oracle.on_write_response(Time(1), by, 7, &response);
        }
    };
    let broken = Some(Invariant::TrueResponses);
    check(None, run(2, ONE, |_| ()));
    check(Some(Invariant::Durability), run(1, ONE, |_| ()));
    check(broken, run(2, TWO, |_| ()));
    check(broken, run(2, ONE, |response| response.revision = Revision(9)));
    check(broken, run(2, ONE, |response| response.index = LogIndex(2)));
    check(broken, run(2, ONE, |response| response.outcome = Ok(Outcome::Done)));
}

#[test]
fn a_destroyed_entry_counts_only_while_its_node_knows_of_the_loss() {
    // Node 2 starts with an empty log, once for each of `losses`: the last term that it knows to be
    // lost.
    let run = |is_synced: bool, losses: &'static [u64]| {
        move |oracle: &mut Oracle| {
            for id in (1..=3).map(NodeId) {
                start(oracle, id, &node(id, &[]));
                if id == ONE || id == TWO && is_synced {
                    persist(oracle, id, None, vec![request(1, 7, put("k", "v"))]);
                }
            }
            oracle.on_harmed(Time(0), TWO);
            for term in losses {
                oracle.on_crashed(Time(0), TWO);
                start(
                    oracle,
                    TWO,
                    &node_with_loss(
                        TWO,
                        3,
                        &[],
                        (1, 0),
                        Loss::of_terms(Term(*term), LossKind::Certain),
                    ),
                );
            }
            let response = write_and_apply(oracle);
            oracle.on_write_response(Time(1), ONE, 7, &response);
        }
    };
    check(None, run(true, &[1]));
    check(None, run(true, &[1, 1, 1]));
    check(Some(Invariant::Durability), run(true, &[1, 0]));
    check(Some(Invariant::Durability), run(false, &[1, 1]));
}
