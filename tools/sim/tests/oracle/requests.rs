//! Tests the checks of requests.

use super::*;

#[test]
fn requests_must_not_be_applied_twice_or_after_a_failure() {
    let broken = Some(Invariant::ExactlyOnce);
    check(None, |oracle| {
        write_and_apply(oracle);
        oracle.on_failed(Time(S), 7, RequestFailure::TimedOut);
    });
    check(broken, |oracle| {
        write_and_apply(oracle);
        oracle.on_apply(Time(1), ONE, &request(2, 7, put("k", "v")));
    });
    check(broken, |oracle| {
        write_and_apply(oracle);
        oracle.on_failed(Time(S), 7, RequestFailure::NotApplied);
    });
    check(broken, |oracle| {
        oracle.on_request(Time(0), &numbered(7, put("k", "v")), Time(S));
        oracle.on_failed(Time(S), 7, RequestFailure::Overloaded);
        oracle.on_apply(Time(1), ONE, &request(1, 7, put("k", "v")));
    });
    check(broken, |oracle| oracle.on_apply(Time(1), ONE, &request(1, 7, put("k", "v"))));
    check(broken, |oracle| {
        oracle.on_request(Time(0), &numbered(7, put("k", "v")), Time(S));
        oracle.on_apply(Time(1), ONE, &request(1, 7, put("k", "other")));
    });
}

#[test]
fn a_read_must_be_fresh() {
    let run = |requested_first: bool, sees: bool| {
        move |oracle: &mut Oracle| {
            let mut kv = empty();
            if requested_first {
                oracle.on_read_request(Time(0), TWO, 8, Duration::ZERO, Time(S));
            }
            write_and_apply(oracle);
            if !requested_first {
                oracle.on_read_request(Time(0), TWO, 8, Duration::ZERO, Time(S));
            }
            if sees {
                apply(&mut kv, &request(1, 7, put("k", "v")));
            }
            oracle.on_read(Time(1), 8, &kv.view());
        }
    };
    check(None, run(false, true));
    check(None, run(true, false));
    check(Some(Invariant::FreshReads), run(false, false));
}

#[test]
fn a_read_must_respect_its_maximum_staleness() {
    let run = |max_staleness_ns: u64| {
        move |oracle: &mut Oracle| {
            write_and_apply(oracle);
            oracle.on_read_request(
                Time(S),
                TWO,
                8,
                Duration::from_nanos(max_staleness_ns),
                Time(2 * S),
            );
            oracle.on_read(Time(S), 8, &empty().view());
        }
    };
    check(None, run(S));
    check(Some(Invariant::FreshReads), run(S / 2));
}

#[test]
fn requests_must_end_while_their_node_is_running() {
    let run = |ends: bool, steps_at: &'static [u64]| {
        move |oracle: &mut Oracle| {
            let node = node(ONE, &[]);
            start(oracle, ONE, &node);
            oracle.on_read_request(Time(0), ONE, 7, Duration::ZERO, Time(2 * S));
            if ends {
                oracle.on_failed(Time(S), 7, RequestFailure::NotApplied);
            }
            steps_at.iter().for_each(|at| oracle.on_stepped(Time(at * S / 2), ONE, &node));
        }
    };
    check(None, run(true, &[0, 1, 2, 3, 4, 5, 6]));
    check(None, run(false, &[0, 1, 2, 3, 4]));
    check(None, run(false, &[0, 1, 20, 21, 22]));
    check(Some(Invariant::Liveness), run(false, &[0, 1, 2, 3, 4, 5]));
    check(Some(Invariant::Liveness), run(false, &[0, 1, 20, 21, 22, 23]));
}

/// Opens a session, and lets node 1 apply writes in it: (number, acknowledged number, command).
fn write_in_session(oracle: &mut Oracle, writes: &[(u64, u64, Command)]) {
    let within = |(sequence, acknowledged, command): &(u64, u64, Command)| {
        let sequence = *sequence;
        let acknowledged = *acknowledged;
        let session = Some(SessionWrite { session: SessionId(1), sequence, acknowledged });
        Envelope { session, ..command.clone().into() }
    };
    let writes = std::iter::once(Command::SessionOpen.into()).chain(writes.iter().map(within));
    for (index, write) in (1..).zip(writes) {
        oracle.on_request(Time(0), &numbered(index, write.clone()), Time(S));
        oracle.on_apply(Time(index), ONE, &request(index, index, write));
    }
}

#[test]
fn a_repeated_number_has_no_effect() {
    check(None, |oracle| {
        let first = put("k", "1");
        let second = put("k", "2");
        // The last one fails, because its response was dropped.
        let order = [(1, 0), (2, 0), (1, 0), (3, 2), (1, 0)];
        let write = |(sequence, acknowledged): (u64, u64)| {
            (sequence, acknowledged, if sequence == 1 { first.clone() } else { second.clone() })
        };
        write_in_session(oracle, &order.map(write));
    });
}

/// A lease that is renewed once, although the renewal is repeated. If the second one counted, an
/// expiry based on the first one would be too early.
#[test]
fn a_repeated_renewal_has_no_effect() {
    let id = LeaseId(5);
    let run = |ends_at: u64| {
        move |oracle: &mut Oracle| {
            let renew = Command::LeaseRenew { ids: vec![id] };
            let grant = Command::LeaseGrant { id, ttl_s: 10 };
            write_in_session(oracle, &[(1, 0, grant), (2, 0, renew.clone()), (2, 0, renew)]);
            let expire = Command::LeaseExpire { leases: vec![(id, 1)], term: 1 };
            oracle.on_apply(Time(ends_at), ONE, &request(5, 0, expire));
        }
    };
    check(None, run(11 * S));
    check(Some(Invariant::Leases), run(9 * S));
}

/// Only a build with bug injection can apply a number twice.
#[cfg(feature = "injected-bugs")]
#[test]
fn a_number_applied_twice_or_with_different_responses_is_detected() {
    use quorate_sim::bugs;
    use quorate_types::bug::inject;
    let run = |bug, writes: &'static [(u64, u64)]| {
        move |oracle: &mut Oracle| {
            inject(Some(bug));
            let write =
                |(sequence, acknowledged): &(u64, u64)| (*sequence, *acknowledged, put("k", "v"));
            write_in_session(oracle, &writes.iter().map(write).collect::<Vec<_>>());
            inject(None);
        }
    };
    check(Some(Invariant::ExactlyOnce), run(bugs::NUMBERED_WRITE_REPEATED, &[(1, 0), (1, 0)]));
    check(Some(Invariant::ExactlyOnce), run(bugs::LATE_WRITE_REPEATED, &[(1, 0), (2, 1), (1, 0)]));
    check(
        Some(Invariant::TrueResponses),
        run(bugs::REPEATED_WRITE_NEW_REVISION, &[(1, 0), (2, 0), (1, 0)]),
    );
}
