//! Tests the checks of terms and logs.

use super::*;

#[test]
fn a_term_has_one_leader() {
    let run = |second: (NodeId, u64), restarts: bool| {
        move |oracle: &mut Oracle| {
            let node = node(ONE, &[]);
            start(oracle, ONE, &node);
            start(oracle, TWO, &node);
            oracle.on_became(Time(1), ONE, Role::Leader, Term(1), &node);
            if restarts {
                oracle.on_crashed(Time(2), ONE);
                start(oracle, ONE, &node);
            }
            oracle.on_became(Time(2), second.0, Role::Leader, Term(second.1), &node);
        }
    };
    check(None, run((TWO, 2), false));
    check(None, run((ONE, 1), false));
    check(None, run((ONE, 2), true));
    check(Some(Invariant::ElectionSafety), run((TWO, 1), false));
    check(Some(Invariant::ElectionSafety), run((ONE, 1), true));
}

#[test]
fn logs_with_a_common_entry_must_have_equal_prefixes() {
    let run = |first: &'static [u64], second: &'static [u64]| {
        move |oracle: &mut Oracle| {
            start(oracle, ONE, &node(ONE, first));
            let mut other = node(TWO, &second[..1]);
            start(oracle, TWO, &other);
            append(&mut other, 3, 1, second[0], &second[1..], 0);
            oracle.on_stepped(Time(1), TWO, &other);
        }
    };
    check(None, run(&[1, 1, 3], &[1, 1, 3]));
    check(None, run(&[1, 1, 2], &[1, 2, 3]));
    check(Some(Invariant::LogMatching), run(&[1, 1, 3], &[1, 2, 3]));
    let same_place = |key: &'static str| {
        move |oracle: &mut Oracle| {
            persist(oracle, ONE, None, vec![request(1, 7, put("k", "v"))]);
            persist(oracle, TWO, None, vec![request(1, 7, put(key, "v"))]);
        }
    };
    check(None, same_place("k"));
    check(Some(Invariant::LogMatching), same_place("other"));
}

#[test]
fn a_leader_must_have_all_entries_committed_in_earlier_terms() {
    let run = |log: &'static [u64], term: u64| {
        move |oracle: &mut Oracle| {
            let mut first = node(ONE, &[1, 1]);
            start(oracle, ONE, &first);
            append(&mut first, 2, 2, 1, &[], 2);
            oracle.on_stepped(Time(1), ONE, &first);
            let leader = node(TWO, log);
            start(oracle, TWO, &leader);
            oracle.on_became(Time(2), TWO, Role::Leader, Term(term), &leader);
        }
    };
    check(None, run(&[1, 1], 3));
    check(None, run(&[1], 2));
    check(Some(Invariant::LeaderCompleteness), run(&[1], 3));
    check(Some(Invariant::LeaderCompleteness), run(&[1, 2], 3));
}

#[test]
fn all_nodes_must_commit_and_apply_the_same_entries() {
    let committed = |second: &'static [u64]| {
        move |oracle: &mut Oracle| {
            for (id, log) in [(ONE, &[1, 1][..]), (TWO, second)] {
                let mut node = node(id, log);
                start(oracle, id, &node);
                append(&mut node, 2, 2, log[1], &[], 2);
                oracle.on_stepped(Time(1), id, &node);
            }
        }
    };
    check(None, committed(&[1, 1]));
    check(Some(Invariant::StateMachineSafety), committed(&[1, 2]));
    let applied = |entries: [Entry; 2]| {
        move |oracle: &mut Oracle| {
            oracle.on_apply(Time(0), ONE, &no_op(1, 1));
            oracle.on_apply(Time(0), ONE, &no_op(2, 1));
            start(oracle, TWO, &node(TWO, &[1, 1]));
            entries.iter().for_each(|entry| oracle.on_apply(Time(1), TWO, entry));
        }
    };
    check(None, applied([no_op(1, 1), no_op(2, 1)]));
    check(Some(Invariant::StateMachineSafety), applied([no_op(1, 1), no_op(2, 2)]));
    check(Some(Invariant::StateMachineSafety), applied([no_op(1, 1), no_op(1, 1)]));
    check(Some(Invariant::StateMachineSafety), applied([no_op(2, 1), no_op(3, 1)]));
}
