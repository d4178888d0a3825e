//! Tests the hub with the real state machine: new events and the history give the same result.

use crate::kv::Kv;
use crate::requests::request::{
    Command, DeleteRequest, KeyRange, Operation, PutRequest, TxnRequest,
};
use crate::watch::{
    HubInput, HubOptions, StreamId, WatchHub, WatchMessage, WatchRequest, WatchSpec,
};
use quorate_table::MemoryTables;
use quorate_testkit::seeds;
use quorate_types::{Bytes, Revision, Rng, Time};

const COMMANDS: usize = 300;
const COMPACTED: Revision = Revision(40);

fn put(rng: &mut Rng) -> PutRequest {
    let value = Bytes::from(vec![b'v'; rng.below(20) as usize]);
    PutRequest { key: Bytes::from(vec![b'a' + rng.below(6) as u8]), value, ..PutRequest::default() }
}

fn delete(rng: &mut Rng) -> DeleteRequest {
    let first = b'a' + rng.below(6) as u8;
    let range = KeyRange { key: Bytes::from(vec![first]), end: Bytes::from(vec![first + 2]) };
    DeleteRequest { range, ..DeleteRequest::default() }
}

fn command(rng: &mut Rng, revision: Revision) -> Command {
    if revision > COMPACTED && rng.chance(1, 20) {
        return Command::Compact { revision: COMPACTED };
    }
    match rng.below(4) {
        0 => Command::Delete(delete(rng)),
        1 => {
            let success = vec![
                Operation::Put(PutRequest { key: Bytes::from_static(b"x"), ..put(rng) }),
                Operation::Delete(delete(rng)),
            ];
            Command::Txn(TxnRequest { success, ..TxnRequest::default() })
        }
        _ => Command::Put(put(rng)),
    }
}

/// The events that each of the two watchers received.
type Received = [Vec<String>; 2];

fn step(hub: &mut WatchHub, kv: &Kv, input: HubInput<'_>, received: &mut Received) {
    let mut out = Vec::new();
    hub.step(Time::default(), &*kv.view(), input, &mut out).unwrap();
    for (_, message) in out {
        match message {
            WatchMessage::Created { .. } => {}
            WatchMessage::Events { id, events, .. } => {
                received[usize::try_from(id).unwrap()]
                    .extend(events.iter().map(|event| format!("{event:?}")));
            }
            other => panic!("unexpected message: {other:?}"),
        }
    }
}

fn watch(hub: &mut WatchHub, kv: &Kv, start_revision: i64, received: &mut Received) {
    let range = KeyRange { key: Bytes::from_static(b"b"), end: Bytes::from_static(&[0]) };
    let spec = WatchSpec { range, start_revision, prev_kv: true, ..WatchSpec::default() };
    let request = WatchRequest::Create(spec);
    step(hub, kv, HubInput::Request { stream: StreamId(1), request }, received);
}

fn run(seed: u64) {
    let mut rng = Rng::new(seed);
    let mut kv = Kv::open(Box::new(MemoryTables::new())).unwrap();
    let mut hub = WatchHub::new(
        HubOptions { window_len_bytes: usize::MAX / 4, ..HubOptions::default() },
        rng.fork(),
    );
    let mut received = Received::default();
    step(&mut hub, &kv, HubInput::Open { stream: StreamId(1) }, &mut received);
    // The first watcher is parked until after the compacted revision. From then on, it gets new
    // events directly.
    watch(&mut hub, &kv, COMPACTED.next().0, &mut received);
    for _ in 0..COMMANDS {
        let (index, term) = kv.applied();
        let command = command(&mut rng, kv.revision());
        // A rejected command is also part of the test.
        let _ = kv.apply(index.next(), term, Some(&command.into())).unwrap();
        if rng.chance(1, 3) {
            let committed = kv.commit().unwrap();
            step(&mut hub, &kv, HubInput::Applied { events: &committed.events }, &mut received);
        }
    }
    let committed = kv.commit().unwrap();
    step(&mut hub, &kv, HubInput::Applied { events: &committed.events }, &mut received);
    assert_eq!(hub.slow_watchers(), 0, "no watcher has to read the history");
    watch(&mut hub, &kv, COMPACTED.next().0, &mut received);
    while hub.slow_watchers() > 0 {
        step(&mut hub, &kv, HubInput::Tick, &mut received);
    }
    assert!(received[0].len() > 100, "the test has too few events");
    assert_eq!(received[0], received[1], "seed {seed}");
}

#[test]
fn the_history_gives_the_same_events_as_live_delivery() {
    for seed in seeds(20) {
        run(seed);
    }
}
