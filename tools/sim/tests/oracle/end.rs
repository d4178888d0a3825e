//! Tests the checks at the end of a run.

use super::*;

/// A node that was elected at 1 s as the only member of its group. Its state machine has applied
/// the same entries as the oracle.
fn lead(oracle: &mut Oracle) -> (ShardWorker, Kv) {
    let mut node = node_in(ONE, 1, &[], 0, 0);
    let mut kv = empty();
    let mut inputs = vec![Input::Tick { unix: None }];
    start(oracle, ONE, &node);
    while let Some(input) = inputs.pop() {
        let mut out = Vec::new();
        node.step(Time(S), input, &mut out);
        for effect in out {
            match effect {
                Effect::Append { group, write, log, .. } => {
                    oracle.on_persisted(Time(S), ONE, &log);
                    inputs.push(Input::Persisted { group, write });
                }
                Effect::Became { role, term, .. } => {
                    oracle.on_became(Time(S), ONE, role, term, &node);
                }
                Effect::Apply { group, entries } => {
                    let last =
                        entries.last().map(|entry| (entry.index, entry.term)).expect("entries");
                    for entry in &entries {
                        oracle.on_apply(Time(S), ONE, entry);
                        kv.apply(entry.index, entry.term, None).expect("memory");
                    }
                    let (index, term) = last;
                    let applied = Input::Applied {
                        group,
                        index,
                        term,
                        responded: vec![],
                        clock_offset_ns: 0,
                        steps: 0,
                    };
                    inputs.push(applied);
                    oracle.on_published(Time(S), ONE, &kv.commit().expect("memory").view);
                }
                _ => {}
            }
        }
        oracle.on_stepped(Time(S), ONE, &node);
    }
    (node, kv)
}

#[test]
fn a_healed_core_must_have_a_leader_one_state_and_no_pending_requests() {
    let run = |change: fn(&mut Oracle, &mut Kv), at: u64| {
        move |oracle: &mut Oracle| {
            let (node, mut kv) = lead(oracle);
            change(oracle, &mut kv);
            oracle.on_end(Time(at), Time(S), &[(ONE, &node, &kv.view())]);
        }
    };
    let broken = Some(Invariant::Liveness);
    check(None, run(|_, _| (), 9 * S));
    check(broken, |oracle| {
        oracle.on_end(Time(S), Time(0), &[(ONE, &node(ONE, &[]), &empty().view())]);
    });
    // A read without a response.
    check(
        broken,
        run(
            |oracle, _| oracle.on_read_request(Time(S), ONE, 8, Duration::ZERO, Time(2 * S)),
            9 * S,
        ),
    );
    // The tables are older or different.
    let another = |oracle: &mut Oracle, _: &mut Kv| oracle.on_apply(Time(S), ONE, &no_op(2, 1));
    check(None, run(another, S + S / 2));
    check(broken, run(another, 9 * S));
    // A watcher without any message.
    let create = |oracle: &mut Oracle, _: &mut Kv| {
        oracle.on_watch_request(Time(S), ONE, 4, &WatchRequest::Create(WatchSpec::default()));
    };
    check(Some(Invariant::Watches), run(create, 9 * S));
    // A lease that should have expired.
    let grant = |oracle: &mut Oracle, kv: &mut Kv| {
        let grant = Command::LeaseGrant { id: LeaseId(5), ttl_s: 10 };
        oracle.on_request(Time(S), &numbered(1, grant.clone()), Time(2 * S));
        oracle.on_failed(Time(2 * S), 1, RequestFailure::TimedOut);
        oracle.on_apply(Time(2 * S), ONE, &request(2, 1, grant.clone()));
        apply(kv, &request(2, 1, grant));
    };
    check(None, run(grant, 12 * S));
    check(Some(Invariant::Leases), run(grant, 20 * S));
}

#[test]
fn acknowledged_writes_must_be_in_a_log_at_the_end() {
    check(Some(Invariant::Durability), |oracle| {
        start(oracle, ONE, &node_in(ONE, 1, &[], 0, 0));
        persist(oracle, ONE, None, vec![request(1, 7, put("k", "v"))]);
        let response = write_and_apply(oracle);
        oracle.on_write_response(Time(1), ONE, 7, &response);
        oracle.on_crashed(Time(2), ONE);
        oracle.on_end(Time(3), Time(2), &[(ONE, &node_in(ONE, 1, &[], 0, 0), &empty().view())]);
    });
}
