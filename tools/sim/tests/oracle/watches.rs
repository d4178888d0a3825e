//! Tests the checks of watches.

use super::*;

/// Creates a watcher at node 1 for keys that begin with `a`. Returns its messages about four puts.
fn watch(oracle: &mut Oracle) -> Vec<WatchMessage> {
    let spec = WatchSpec { range: KeyRange::prefix(b"a"), prev_kv: true, ..WatchSpec::default() };
    let mut kv = empty();
    let stream = StreamId(1);
    let mut out = Vec::new();
    let mut hub = WatchHub::new(HubOptions::default(), Rng::new(1));
    hub.step(Time(0), &*kv.view(), HubInput::Open { stream }, &mut out).expect("memory");
    for request in [WatchRequest::Create(spec), WatchRequest::Progress] {
        oracle.on_watch_request(Time(0), ONE, 4, &request);
        hub.step(Time(0), &*kv.view(), HubInput::Request { stream, request }, &mut out)
            .expect("memory");
    }
    for (index, key) in (1..).zip(["a", "b", "ab", "a"]) {
        oracle.on_request(Time(0), &numbered(index, put(key, "v")), Time(S));
        let entry = request(index, index, put(key, "v"));
        oracle.on_apply(Time(0), ONE, &entry);
        let Payload::Command(bytes) = entry.payload else { panic!("a request") };
        let envelope = Envelope::decode(bytes).expect("memory");
        kv.apply(entry.index, entry.term, Some(&envelope)).expect("memory");
        let events = kv.commit().expect("memory").events;
        hub.step(Time(0), &*kv.view(), HubInput::Applied { events: &events }, &mut out)
            .expect("memory");
    }
    out.into_iter().map(|(_, message)| message).collect()
}

#[test]
fn a_watcher_must_get_every_event_once_and_in_order() {
    // The messages: created, progress 1, revisions 2, 4 and 5.
    let run = |order: &'static [usize], extra: Option<WatchMessage>| {
        move |oracle: &mut Oracle| {
            let messages = watch(oracle);
            assert_eq!(messages.len(), 5, "{messages:?}");
            order.iter().for_each(|at| oracle.on_watch_message(Time(1), 4, &messages[*at]));
            extra.iter().for_each(|message| oracle.on_watch_message(Time(1), 4, message));
        }
    };
    let progress =
        |revision| Some(WatchMessage::Progress { id: None, revision: Revision(revision) });
    let compacted = WatchMessage::Compacted { id: 0, compact_revision: Revision(5) };
    let broken = Some(Invariant::Watches);
    check(None, run(&[0, 1, 2, 3, 4], None));
    check(None, run(&[0, 2, 3], progress(4)));
    check(broken, run(&[0, 1, 3], None));
    check(broken, run(&[0, 1, 2, 2], None));
    check(broken, run(&[0, 1, 3, 2], None));
    check(broken, run(&[0, 2, 3], progress(5)));
    check(broken, run(&[0, 1, 2, 3, 4], progress(5)));
    check(broken, run(&[0, 0], None));
    check(broken, run(&[0, 1, 2], Some(compacted)));
    check(broken, run(&[0], Some(WatchMessage::Canceled { id: 0, revision: Revision(1) })));
    check(None, |oracle| {
        let messages = watch(oracle);
        oracle.on_crashed(Time(1), ONE);
        oracle.on_watch_message(Time(1), 4, &messages[4]);
    });
}
