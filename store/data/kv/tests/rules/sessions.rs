//! Numbered writes: executed once, with the same response for each repetition, within limits.

use super::*;
use proptest::prelude::*;
use quorate_kv::{
    Envelope, KEPT_LEN_MAX_BYTES, KvOptions, SESSION_WINDOW, SESSIONS_MAX, SessionWrite, verify,
};
use quorate_table::{MemoryTables, SnapshotCursor, SnapshotWriter};
use quorate_types::SessionId;
use std::collections::BTreeSet;

fn open(kv: &mut Kv) -> SessionId {
    match apply(kv, Command::SessionOpen) {
        Ok(Outcome::SessionOpened { id }) => id,
        other => panic!("{other:?}"),
    }
}

fn numbered(session: SessionId, sequence: u64, acknowledged: u64, command: Command) -> Envelope {
    let session = Some(SessionWrite { session, sequence, acknowledged });
    Envelope { session, ..command.into() }
}

fn value(value: &str) -> Command {
    Command::Put(put("k", value))
}

#[test]
fn a_repeated_number_gets_the_same_response() {
    let mut kv = empty();
    let session = open(&mut kv);
    do_put(&mut kv, "k", "old").unwrap();
    let first = apply_at(&mut kv, 0, numbered(session, 1, 0, value("new")));
    do_put(&mut kv, "k", "newest").unwrap();
    let again = apply_at(&mut kv, 0, numbered(session, 1, 0, value("new")));
    assert_eq!(first, again, "outcome and revision");
    assert_eq!(kv.revision(), Revision(4), "the write was executed once");
    let other = open(&mut kv);
    let fresh = apply_at(&mut kv, 0, numbered(other, 1, 0, value("new")));
    assert_eq!(fresh.revision, Revision(5), "each session has its own numbers");
}

#[test]
fn numbers_can_arrive_in_any_order() {
    let mut kv = empty();
    let session = open(&mut kv);
    for sequence in [3, 1, 2, 1, 3] {
        apply(&mut kv, numbered(session, sequence, 0, value("v"))).unwrap();
    }
    assert_eq!(kv.revision(), Revision(4));
}

#[test]
fn a_rejected_write_can_be_tried_again() {
    let mut kv = empty();
    let session = open(&mut kv);
    let with_lease = || numbered(session, 1, 0, Command::Put(leased("k", 7)));
    assert_eq!(apply(&mut kv, with_lease()), Err(Refusal::LeaseNotFound));
    grant(&mut kv, 7, 60).unwrap();
    apply(&mut kv, with_lease()).unwrap();
    assert_eq!(kv.revision(), Revision(2));
}

#[test]
fn a_number_that_is_acknowledged_or_too_large_is_rejected() {
    let mut kv = empty();
    let session = open(&mut kv);
    let mut check = |sequence, acknowledged, expect: Result<(), u64>| {
        let done = apply(&mut kv, numbered(session, sequence, acknowledged, value("v")));
        let expect = expect.map_err(|acknowledged| Refusal::SessionSequence { acknowledged });
        assert_eq!(done.map(drop), expect, "{sequence} with {acknowledged}");
    };
    check(0, 0, Err(0));
    check(SESSION_WINDOW, 0, Ok(()));
    check(SESSION_WINDOW + 1, 0, Err(0));
    check(2, 1, Ok(()));
    check(1, 0, Err(1));
    check(3, 3, Err(3));
    check(3 + SESSION_WINDOW, 3, Ok(()));
    check(2, 0, Err(3));
    check(SESSION_WINDOW, 3, Ok(()));
}

#[test]
fn a_missing_session_rejects_writes() {
    let mut kv = empty();
    let nobody = numbered(SessionId(9), 1, 0, value("v"));
    assert_eq!(apply(&mut kv, nobody), Err(Refusal::SessionNotFound));
    let session = open(&mut kv);
    apply(&mut kv, numbered(session, 1, 0, value("v"))).unwrap();
    apply(&mut kv, Command::SessionClose { id: session }).unwrap();
    assert_eq!(apply(&mut kv, numbered(session, 1, 0, value("v"))), Err(Refusal::SessionNotFound));
    assert_eq!(
        apply(&mut kv, Command::SessionClose { id: session }),
        Err(Refusal::SessionNotFound)
    );
    assert_eq!(kv.revision(), Revision(2));
}

#[test]
fn a_new_session_replaces_the_one_that_was_idle_longest() {
    let mut kv = empty();
    let hour_ns = 3_600 * SECOND_NS;
    let sessions: Vec<SessionId> = (0..SESSIONS_MAX).map(|_| open(&mut kv)).collect();
    apply_at(&mut kv, hour_ns, numbered(sessions[0], 1, 0, value("v"))).outcome.unwrap();
    open(&mut kv);
    assert_eq!(
        apply(&mut kv, numbered(sessions[1], 1, 0, value("v"))),
        Err(Refusal::SessionNotFound)
    );
    for alive in [sessions[0], sessions[2]] {
        apply(&mut kv, numbered(alive, 2, 0, value("v"))).unwrap();
    }
}

#[test]
fn the_maximum_number_of_sessions_is_an_option() {
    let options = KvOptions { sessions_max: 2, ..KvOptions::default() };
    let mut kv = Kv::open_with(Box::new(MemoryTables::new()), options).unwrap();
    assert_eq!(kv.options(), options);
    let [first, second, third] = [(); 3].map(|()| open(&mut kv));
    assert_eq!(apply(&mut kv, numbered(first, 1, 0, value("v"))), Err(Refusal::SessionNotFound));
    for alive in [second, third] {
        apply(&mut kv, numbered(alive, 1, 0, value("v"))).unwrap();
    }
}

#[test]
fn responses_beyond_the_limit_are_not_stored() {
    let mut kv = empty();
    let session = open(&mut kv);
    let large = "x".repeat(KEPT_LEN_MAX_BYTES as usize / 2);
    do_put(&mut kv, "k", &large).unwrap();
    let write = |sequence, acknowledged| numbered(session, sequence, acknowledged, value(&large));
    let kept = apply(&mut kv, write(1, 0)).unwrap();
    assert!(
        matches!(apply(&mut kv, write(2, 0)), Ok(Outcome::Put { prev_kv: Some(_) })),
        "returned only once"
    );
    assert_eq!(apply(&mut kv, write(2, 0)), Ok(Outcome::DoneBefore));
    assert_eq!(apply(&mut kv, write(1, 0)), Ok(kept));
    assert!(matches!(apply(&mut kv, write(3, 2)), Ok(Outcome::Put { .. })));
    assert!(matches!(apply(&mut kv, write(3, 2)), Ok(Outcome::Put { .. })), "there is space again");
}

#[test]
fn internal_commands_are_rejected_in_sessions() {
    let mut kv = empty();
    let session = open(&mut kv);
    let inner = [
        Command::Tick,
        Command::SessionOpen,
        Command::SessionClose { id: session },
        Command::LeaseExpire { leases: Vec::new(), term: 0 },
    ];
    for command in inner {
        assert_eq!(apply(&mut kv, numbered(session, 1, 0, command)), Err(Refusal::NotForSessions));
    }
}

fn copy(kv: &mut Kv) -> Kv {
    let view = kv.commit().unwrap().view;
    verify(&view).unwrap();
    let mut writer = SnapshotWriter::new(Box::new(MemoryTables::new()));
    let mut cursor = Some(SnapshotCursor::default());
    while let Some(at) = cursor {
        let (chunk, next) = view.rows().chunk(&at, 64).unwrap();
        writer.store(&chunk).unwrap();
        cursor = next;
    }
    Kv::open(writer.finish().unwrap()).unwrap()
}

proptest! {
    #![proptest_config(quorate_testkit::cases(256))]

    /// A write can be repeated at any later time, on any replica and also after a snapshot. The
    /// result is the same as without repetitions.
    #[test]
    fn repetitions_change_nothing(
        writes in prop::collection::vec(
            (crate::support::strategy::command(), prop::option::of(any::<prop::sample::Index>()), any::<bool>()),
            1..60,
        ),
    ) {
        let mut once = empty();
        let mut often = empty();
        let session = open(&mut once);
        prop_assert_eq!(open(&mut often), session);
        let mut sent: Vec<(Envelope, Result<Outcome, Refusal>)> = Vec::new();
        let mut done = BTreeSet::new();
        for (command, again, snapshot) in writes {
            let sequence = sent.len() as u64 + 1;
            let write = numbered(session, sequence, 0, command);
            let outcome = apply(&mut once, write.clone());
            prop_assert_eq!(&apply(&mut often, write.clone()), &outcome);
            if outcome.is_ok() {
                done.insert(sent.len());
            }
            sent.push((write, outcome));
            let again = again.map(|index| index.index(sent.len())).filter(|at| done.contains(at));
            if let Some((write, outcome)) = again.map(|at| &sent[at]) {
                prop_assert_eq!(&apply(&mut often, write.clone()), outcome);
            }
            if snapshot {
                often = copy(&mut often);
            }
            prop_assert_eq!(once.state_hash(), often.state_hash());
            prop_assert_eq!(once.revision(), often.revision());
        }
    }
}
