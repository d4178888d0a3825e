//! Tests of a single replica at its limits, without a simulation.

use quorate_leaderless::{
    Acknowledgment, Body, Config, Effect, Epoch, Fetch, Input, Leaderless, Message, NewUpdate,
    ReadId, Recovered, Replicas, RequestId, Update,
};
use quorate_types::{Bytes, Dot, NodeId, ReplicaId, Time, VersionVector};
use std::time::Duration;

const A: NodeId = NodeId(1);
const B: NodeId = NodeId(2);
const C: NodeId = NodeId(3);

fn replica(node: NodeId, incarnation: u32) -> ReplicaId {
    ReplicaId { node, incarnation }
}

/// Replica A of three, whose first record is durable.
fn core(change: fn(&mut Config)) -> Leaderless {
    let mut config = Config::new(A);
    change(&mut config);
    let mut core = Leaderless::new(config, Recovered::default(), Time(0), 1);
    step(&mut core, 0, Input::Replicas(Replicas::fixed([A, B, C])));
    step(&mut core, 0, Input::Tick { unix_ms: 1000 });
    let position = core.position();
    step(&mut core, 0, Input::Persisted { position });
    core
}

fn step(core: &mut Leaderless, at_ms: u64, input: Input) -> Vec<Effect> {
    let mut out = Vec::new();
    core.step(Time::from_millis(at_ms), input, &mut out);
    core.check_invariants();
    out
}

fn write(core: &mut Leaderless, at_ms: u64) -> Vec<Effect> {
    let update = NewUpdate { time: 1000 << 16, body: Bytes::from_static(b"update") };
    step(core, at_ms, Input::Write { updates: vec![update] })
}

fn receive(core: &mut Leaderless, at_ms: u64, from: NodeId, body: Body) -> Vec<Effect> {
    let message = Message { incarnation: 1, epoch: Epoch(0), body };
    step(core, at_ms, Input::Message { from, message })
}

/// `from` announces these updates.
fn acknowledge(
    core: &mut Leaderless,
    at_ms: u64,
    from: NodeId,
    has: &[(ReplicaId, u64)],
) -> Vec<Effect> {
    let version: VersionVector = has.iter().copied().collect();
    let has = Acknowledgment { request: None, durable: version.clone(), version, unix_ms: 1000 };
    receive(core, at_ms, from, Body::Acknowledge(has))
}

#[test]
fn a_replica_that_was_silent_gets_rows_sooner() {
    for (at_ms, gets_rows) in [(2_000, false), (4_000, true)] {
        let mut core = core(|config| config.max_recent_bytes = 8_000);
        (0..20).for_each(|_| drop(write(&mut core, 0)));
        let own = core.replica();
        acknowledge(&mut core, at_ms, B, &[(own, 20)]);
        step(&mut core, at_ms, Input::Tick { unix_ms: 1000 });

        let version = [(own, 1)].into_iter().collect();
        let fetch = Fetch { request: RequestId(1), version, sequence: 0 };
        let effects = receive(&mut core, at_ms, C, Body::Fetch(fetch));
        let reads_rows = effects.iter().any(|effect| matches!(effect, Effect::ReadRows { .. }));
        assert_eq!(reads_rows, gets_rows, "{effects:?}");
    }
}

/// Updates of `writer` with these numbers arrive.
fn deliver(core: &mut Leaderless, writer: NodeId, sequences: std::ops::RangeInclusive<u64>) {
    let update = |sequence| Update {
        dot: Dot { replica: replica(writer, 1), sequence },
        time: sequence,
        dependencies: VersionVector::new(),
        body: Bytes::new(),
    };
    let updates = sequences.map(update).collect();
    receive(core, 0, writer, Body::Updates { request: None, updates });
}

fn sent(effects: &[Effect]) -> impl Iterator<Item = (NodeId, &Body)> {
    effects.iter().filter_map(|effect| match effect {
        Effect::Send { to, message } => Some((*to, &message.body)),
        _ => None,
    })
}

/// The query that this step has sent to the others, if any.
fn query(effects: &[Effect]) -> Option<RequestId> {
    sent(effects).find_map(|(_, body)| match body {
        Body::Query { request } => Some(*request),
        _ => None,
    })
}

fn is_replicated(effects: &[Effect]) -> bool {
    effects.iter().any(|effect| matches!(effect, Effect::Replicated { .. }))
}

#[test]
fn a_write_needs_its_copies_as_long_as_others_are_reachable() {
    for is_strict in [false, true] {
        let mut core = core(|_| ());
        if is_strict {
            core = self::core(|config| config.is_strict = true);
        }
        write(&mut core, 0);
        let position = core.position();
        assert!(
            !is_replicated(&step(&mut core, 1, Input::Persisted { position })),
            "one copy is not enough"
        );
        assert_eq!(core.copied().filter(|upto| *upto == 1).count(), 1);
        let alone = step(&mut core, 2000, Input::Tick { unix_ms: 3000 });
        assert_eq!(is_replicated(&alone), !is_strict, "nobody else is reachable");
        assert_eq!(core.accepts_writes(None), !is_strict);
        let with_b = acknowledge(&mut core, 2001, B, &[(replica(A, 1), 1), (replica(B, 1), 0)]);
        assert_eq!(is_replicated(&with_b), is_strict);
        assert_eq!(core.copied().filter(|upto| *upto == 1).count(), 2);
        assert!(core.accepts_writes(None));
    }
}

/// B and C respond, but take no copies.
#[test]
fn an_overload_makes_writes_slower_before_it_stops_them() {
    let mut core = core(|config| config.is_strict = true);
    write(&mut core, 0);
    for at_ms in (0..5_000).step_by(500) {
        [B, C]
            .into_iter()
            .for_each(|from| drop(acknowledge(&mut core, at_ms, from, &[(replica(from, 1), 0)])));
        assert_eq!(core.accepts_writes(None), at_ms < 3_000, "after {at_ms} ms");
    }
}

/// The link from C is slow: A learns of each update from B before it arrives.
#[test]
fn updates_become_stable_while_others_write() {
    let mut core = core(|_| ());
    let mut stable = 0;
    for number in 1..=50 {
        let at_ms = number * 100;
        let has = [(replica(A, 1), 0), (replica(B, 1), 0), (replica(C, 1), number)];
        [B, C].into_iter().for_each(|from| drop(acknowledge(&mut core, at_ms, from, &has)));
        let mut effects = step(&mut core, at_ms, Input::Tick { unix_ms: 1000 });
        if number > 1 {
            deliver(&mut core, C, number - 1..=number - 1);
        }
        let position = core.position();
        step(&mut core, at_ms, Input::Persisted { position });
        effects.retain(|effect| matches!(effect, Effect::Stable { .. }));
        if let Some(Effect::Stable { version, .. }) = effects.pop() {
            stable = version.get(replica(C, 1)).expect("C writes");
        }
    }
    assert!(stable > 40, "{stable} of 50 updates are stable");
}

#[test]
fn a_replica_without_its_updates_stops() {
    let check = |has: &[(ReplicaId, u64)], stops: bool| {
        let mut core = core(|config| config.read_quorum = 2);
        write(&mut core, 0);
        let effects = acknowledge(&mut core, 1, B, has);
        assert_eq!(effects.contains(&Effect::DataLost), stops, "{has:?}");
        assert_eq!(core.next_deadline().is_none(), stops);
        let id = ReadId(7);
        let read = step(&mut core, 2, Input::Read { id, quorum: 2 });
        assert_eq!(read.contains(&Effect::ReadUnavailable { id }), stops);
    };
    check(&[(replica(A, 1), 0), (replica(B, 1), 3)], false);
    check(&[(replica(A, 1), 5)], true);
    check(&[(replica(A, 2), 0)], true);
}

/// Its clock was behind when it started, so others know a later incarnation.
#[test]
fn a_replica_without_updates_begins_a_later_incarnation() {
    let mut core = core(|_| ());
    assert!(!acknowledge(&mut core, 1, B, &[(replica(A, 7), 3)]).contains(&Effect::DataLost));
    assert_eq!(core.next_dot(), Dot { replica: replica(A, 8), sequence: 1 });
}

#[test]
fn a_slow_log_stops_writes() {
    let mut core = core(|config| config.max_unsynced_bytes = 1);
    assert!(core.accepts_writes(None));
    write(&mut core, 0);
    assert!(!core.accepts_writes(None));
    let position = core.position();
    step(&mut core, 0, Input::Persisted { position });
    assert!(core.accepts_writes(None));
}

#[test]
fn a_log_takes_a_burst_but_little_while_it_hangs() {
    let mut core = core(|_| ());
    let update = NewUpdate { time: 1000 << 16, body: vec![0; 1 << 20].into() };
    step(&mut core, 0, Input::Write { updates: vec![update] });
    let has_capacity = [4_999, 5_000].map(|at_ms| {
        step(&mut core, at_ms, Input::Tick { unix_ms: 1000 });
        core.has_capacity()
    });
    assert_eq!(has_capacity, [true, false]);

    let position = core.position();
    step(&mut core, 5_000, Input::Persisted { position });
    assert!(core.has_capacity());
}

#[test]
fn a_hung_log_limits_the_number_of_small_writes() {
    let mut core = core(|_| ());
    let mut writes = 0;
    // `step` would check all earlier writes each time.
    while core.has_capacity() && writes < 20_000 {
        let update = NewUpdate { time: 1000 << 16, body: Bytes::from_static(b"update") };
        core.step(Time(0), Input::Write { updates: vec![update] }, &mut Vec::new());
        writes += 1;
    }
    assert_eq!(writes, 16_384);

    let position = core.position();
    step(&mut core, 0, Input::Persisted { position });
    assert!(core.has_capacity());
}

#[test]
fn a_read_fails_if_nobody_responds() {
    let mut core = core(|config| config.read_quorum = 2);
    let id = ReadId(1);
    let effects = step(&mut core, 0, Input::Read { id, quorum: 2 });
    let is_query = |effect: &&Effect| matches!(effect, Effect::Send { message, .. } if matches!(message.body, Body::Query { .. }));
    assert_eq!(effects.iter().filter(is_query).count(), 2);
    let timeout = Config::new(A).response_timeout + Duration::from_millis(1);
    let at_ms = u64::try_from(timeout.as_millis()).expect("timeouts are short");
    let failed = step(&mut core, at_ms, Input::Tick { unix_ms: 3000 });
    assert!(failed.contains(&Effect::ReadUnavailable { id }));
    // From now on, this replica knows that it is partitioned.
    let id = ReadId(2);
    assert_eq!(
        step(&mut core, at_ms, Input::Read { id, quorum: 2 }),
        [Effect::ReadUnavailable { id }]
    );
}

#[test]
fn one_query_serves_all_reads_that_came_before_it() {
    const LAST: u64 = 3000;
    let mut core = core(|config| config.read_quorum = 2);
    let respond = |core: &mut Leaderless, from, request| {
        let version = VersionVector::new();
        let durable = VersionVector::new();
        let has = Acknowledgment { request: Some(request), version, durable, unix_ms: 1000 };
        let effects = receive(core, 0, from, Body::Acknowledge(has));
        let ready = |effect: &Effect| match effect {
            Effect::ReadReady { id } => Some(id.0),
            _ => None,
        };
        (effects.iter().filter_map(ready).collect::<Vec<_>>(), query(&effects))
    };
    let first = query(&step(&mut core, 0, Input::Read { id: ReadId(1), quorum: 2 }))
        .expect("the others are queried");
    for id in 2..=LAST {
        assert_eq!(
            query(&step(&mut core, 0, Input::Read { id: ReadId(id), quorum: 2 })),
            None,
            "a query is open"
        );
    }
    let (ready, second) = respond(&mut core, B, first);
    assert_eq!(ready, [1]);
    assert_eq!(
        respond(&mut core, C, first),
        (vec![], None),
        "the response is older than the other reads"
    );
    let (ready, third) = respond(&mut core, C, second.expect("the others are queried again"));
    assert_eq!((ready, third), ((2..=LAST).collect(), None));
}

#[test]
fn a_request_is_repeated_before_another_replica_is_tried() {
    let mut core = core(|_| ());
    let mut requests: Vec<(NodeId, Fetch)> = Vec::new();
    for at_ms in (0..8000).step_by(100) {
        let mut effects = step(&mut core, at_ms, Input::Tick { unix_ms: 1000 });
        for from in [B, C] {
            effects.extend(acknowledge(&mut core, at_ms, from, &[(replica(B, 1), 1)]));
        }
        requests.extend(sent(&effects).filter_map(|(to, body)| match body {
            Body::Fetch(fetch) => Some((to, fetch.clone())),
            _ => None,
        }));
    }
    let (to_b, to_c) = requests.split_at(5);
    assert!(
        to_b.iter().all(|request| *request == to_b[0]),
        "the same request is repeated: {to_b:?}"
    );
    assert_eq!((to_b[0].0, to_c[0].0), (B, C));
}

#[test]
fn updates_that_wait_cost_nothing_when_others_are_delivered() {
    const COUNT: u64 = 50_000;
    let mut core = core(|_| ());
    deliver(&mut core, C, 2..=COUNT);
    // This would take minutes if each delivery looked at all updates that wait.
    deliver(&mut core, B, 1..=COUNT);
    deliver(&mut core, C, 1..=1);
    let expected = [(replica(A, 1), 0), (replica(B, 1), COUNT), (replica(C, 1), COUNT)];
    assert_eq!(core.version(), &expected.into_iter().collect());
}

#[test]
fn a_slow_log_takes_no_updates_of_others() {
    let mut core = core(|config| config.max_unsynced_bytes = 1);
    let received = |core: &Leaderless| core.version().get(replica(B, 1));
    deliver(&mut core, B, 1..=1);
    deliver(&mut core, B, 2..=2);
    assert_eq!(received(&core), Some(1));
    let position = core.position();
    step(&mut core, 0, Input::Persisted { position });
    deliver(&mut core, B, 2..=2);
    assert_eq!(received(&core), Some(2));
}

#[test]
fn what_a_slow_log_did_not_take_is_requested_again_soon() {
    let mut core = core(|config| config.max_unsynced_bytes = 1);
    deliver(&mut core, B, 1..=1);
    acknowledge(&mut core, 0, B, &[(replica(B, 1), 2)]);
    let mut requests = Vec::new();
    for at_ms in (0..500).step_by(50) {
        let effects = step(&mut core, at_ms, Input::Tick { unix_ms: 1000 });
        for (_, body) in sent(&effects) {
            let Body::Fetch(fetch) = body else { continue };
            requests.push(at_ms);
            receive(
                &mut core,
                at_ms,
                B,
                Body::Updates { request: Some(fetch.request), updates: Vec::new() },
            );
        }
    }
    assert_eq!(requests, [100, 200, 300, 400], "not only when a response counts as lost");
}

#[test]
fn a_read_waits_for_as_many_replicas_as_it_demands() {
    let mut core = core(|_| ());
    let effects = step(&mut core, 0, Input::Read { id: ReadId(1), quorum: 1 });
    assert!(effects.contains(&Effect::ReadReady { id: ReadId(1) }));
    let more = step(&mut core, 0, Input::Read { id: ReadId(2), quorum: 3 });
    let request = query(&more);
    let respond = |core: &mut Leaderless, from| {
        let version = VersionVector::new();
        let durable = VersionVector::new();
        receive(
            core,
            0,
            from,
            Body::Acknowledge(Acknowledgment { request, version, durable, unix_ms: 1000 }),
        )
    };
    assert!(!respond(&mut core, B).contains(&Effect::ReadReady { id: ReadId(2) }));
    assert!(respond(&mut core, C).contains(&Effect::ReadReady { id: ReadId(2) }));
}

/// Each report is an entry in the log that all members share, and there can be thousands of shards.
#[test]
fn an_arrival_is_reported_again_only_after_seconds() {
    let mut core = core(|_| ());
    let mut replicas = Replicas { epoch: Epoch(1), ..Replicas::fixed([A, B, C]) };
    replicas.next.remove(&C);
    step(&mut core, 0, Input::Replicas(replicas));
    let position = core.position();
    step(&mut core, 0, Input::Persisted { position });
    let mut reports = 0;
    for at_ms in (100..=12_000).step_by(100) {
        let mut effects = step(&mut core, at_ms, Input::Tick { unix_ms: 1000 });
        for (from, request) in [B, C].into_iter().zip([query(&effects); 2]) {
            let none = VersionVector::new();
            let has =
                Acknowledgment { request, version: none.clone(), durable: none, unix_ms: 1000 };
            effects.extend(receive(&mut core, at_ms, from, Body::Acknowledge(has)));
        }
        reports += effects.iter().filter(|effect| matches!(effect, Effect::Arrived { .. })).count();
    }
    assert_eq!(reports, 3);
}

/// After a restart, a node's copy of the list can be older than what it did before.
#[test]
fn a_node_that_has_left_follows_no_older_list() {
    let replicas = Replicas { epoch: Epoch(3), ..Replicas::default() };
    let recovered = Recovered { replicas, ..Recovered::without_data(Some(replica(A, 1))) };
    let mut core = Leaderless::new(Config::new(A), recovered, Time(0), 1);
    for (epoch, is_taken) in [(2, false), (4, true)] {
        let replicas = Replicas { epoch: Epoch(epoch), ..Replicas::fixed([A, B]) };
        step(&mut core, 0, Input::Replicas(replicas));
        assert_eq!(core.has_data(), is_taken);
    }
}

#[test]
fn a_request_after_a_large_response_gets_more_time() {
    let mut core = core(|_| ());
    deliver(&mut core, B, 1..=1);
    let mut requests = Vec::new();
    for at_ms in (0..6_000).step_by(100) {
        let mut effects = acknowledge(&mut core, at_ms, B, &[(replica(B, 1), 9)]);
        effects.extend(step(&mut core, at_ms, Input::Tick { unix_ms: 1000 }));
        for (_, body) in sent(&effects) {
            let Body::Fetch(fetch) = body else { continue };
            if requests.is_empty() {
                let dot = Dot { replica: replica(B, 1), sequence: 2 };
                let body = vec![0; 512 << 10].into();
                let updates = vec![Update { dot, time: 2, dependencies: Default::default(), body }];
                receive(
                    &mut core,
                    at_ms,
                    B,
                    Body::Updates { request: Some(fetch.request), updates },
                );
            }
            requests.push(at_ms);
        }
    }
    assert_eq!(
        requests.len(),
        2,
        "the second request is repeated after five seconds: {requests:?}"
    );
}
