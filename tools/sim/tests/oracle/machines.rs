//! Tests the checks of states and leases.

use super::*;

#[test]
fn replicas_are_equal_after_the_same_entry() {
    let run = |value: &'static str, views: &'static [usize]| {
        move |oracle: &mut Oracle| {
            let mut kv = empty();
            oracle.on_request(Time(0), &numbered(7, put("k", "v")), Time(S));
            let entry = request(1, 7, put("k", "v"));
            start(oracle, TWO, &node(TWO, &[]));
            oracle.on_apply(Time(0), TWO, &entry);
            let before = kv.view();
            apply(&mut kv, &request(1, 7, put("k", value)));
            let states = [before, kv.view()];
            views.iter().for_each(|at| oracle.on_published(Time(1), TWO, &states[*at]));
            oracle.on_polled(Time(2), TWO, &states[0]);
        }
    };
    check(None, run("v", &[1, 1]));
    check(Some(Invariant::ReplicaEquality), run("other", &[1]));
    check(Some(Invariant::StateMachineSafety), run("v", &[1, 0]));
    check(Some(Invariant::ReplicaEquality), |oracle| {
        let mut kv = empty();
        apply(&mut kv, &request(1, 7, put("k", "v")));
        oracle.on_polled(Time(0), TWO, &kv.view());
    });
}

#[test]
fn a_lease_must_not_expire_early() {
    let id = LeaseId(5);
    let run = |renewed_at: u64, ends_at: u64| {
        move |oracle: &mut Oracle| {
            let renew = Command::LeaseRenew { ids: vec![id] };
            oracle.on_request(
                Time(0),
                &numbered(1, Command::LeaseGrant { id, ttl_s: 10 }),
                Time(S),
            );
            oracle.on_apply(Time(1), ONE, &request(1, 1, Command::LeaseGrant { id, ttl_s: 10 }));
            oracle.on_request(Time(renewed_at), &numbered(2, renew.clone()), Time(renewed_at + S));
            oracle.on_apply(Time(renewed_at + S), ONE, &request(2, 2, renew));
            let expire = Command::LeaseExpire { leases: vec![(id, 1)], term: 1 };
            oracle.on_apply(Time(ends_at), ONE, &request(3, 0, expire));
        }
    };
    check(None, run(4 * S, 14 * S));
    // Clocks may differ by 0.1 %.
    check(None, run(4 * S, 14 * S - S / 100));
    check(Some(Invariant::Leases), run(4 * S, 13 * S));
    check(Some(Invariant::Leases), run(4 * S, 10 * S));
}
