//! A job writes loaded keys while clients work. Its entries can be late or repeated.

use super::*;
use quorate_kv::{Copied, Envelope, MergeStep};
use quorate_membership::{KeyChanges, Merge, MergeMode, Selection};
use quorate_table::{Engine, MemoryEngine};

fn step(kv: &mut Kv, job: u64, step: MergeStep) {
    apply(kv, Command::Merge { job, step: Box::new(step) }).unwrap();
}

fn begin(mode: MergeMode) -> MergeStep {
    MergeStep::Begin(Merge { mode, selection: Selection::default() })
}

/// An empty value deletes its key.
fn write(changes: &[(&str, &str)]) -> MergeStep {
    let change =
        |(key, value): &(&str, &str)| (bytes(key), (!value.is_empty()).then(|| bytes(value)));
    MergeStep::Write { changes: changes.iter().map(change).collect(), is_last: false }
}

fn values(kv: &mut Kv) -> [String; 4] {
    ["a", "b", "c", "d"].map(|key| get(kv, key).map(|found| found.3).unwrap_or_default())
}

#[test]
fn an_undo_skips_keys_with_a_lease_and_does_nothing_after_its_end() {
    let mut kv = abc();
    let undo = || write(&[("a", "old"), ("b", ""), ("c", "old"), ("d", "old")]);
    step(&mut kv, 7, undo());
    assert_eq!(values(&mut kv), ["1", "2", "3", ""], "it has not begun");
    step(&mut kv, 7, begin(MergeMode::Undo));
    grant(&mut kv, 5, 60).unwrap();
    apply(&mut kv, Command::Put(PutRequest { value: bytes("lock"), ..leased("c", 5) })).unwrap();
    let before = kv.revision();
    for next in [undo(), undo(), MergeStep::End] {
        step(&mut kv, 7, next);
    }
    assert_eq!(
        (values(&mut kv), kv.revision()),
        (["old", "", "lock", "old"].map(String::from), before.next())
    );
    assert_eq!(
        kv.view().merge_state().unwrap().changes,
        KeyChanges { created: 1, changed: 1, deleted: 1 }
    );
    do_put(&mut kv, "a", "new").unwrap();
    for (job, late) in [
        (7, begin(MergeMode::Undo)),
        (7, undo()),
        (9, begin(MergeMode::Undo)),
        (7, undo()),
        (7, MergeStep::End),
    ] {
        step(&mut kv, job, late);
    }
    assert_eq!(values(&mut kv)[0], "new");
    assert_eq!(do_put(&mut kv, "a", "newer"), Err(Refusal::Held), "the next job still runs");
}

#[test]
fn an_undo_holds_its_keys_also_after_a_restart() {
    let engine = MemoryEngine::new();
    let mut kv = Kv::open(engine.open("kv").unwrap()).unwrap();
    let selection = Selection {
        databases: Vec::new(),
        prefixes: vec![bytes("m/")],
        excluded: vec![bytes("m/free/")],
    };
    step(&mut kv, 1, MergeStep::Begin(Merge { mode: MergeMode::Undo, selection }));
    kv.commit().unwrap();
    let mut kv = Kv::open(engine.open("kv").unwrap()).unwrap();
    grant(&mut kv, 5, 60).unwrap();
    let inner =
        TxnRequest { success: vec![Operation::Put(put("m/a", ""))], ..TxnRequest::default() };
    for (command, is_held) in [
        (Command::Put(put("m/a", "")), true),
        (
            Command::Txn(TxnRequest {
                success: vec![Operation::Txn(inner)],
                ..TxnRequest::default()
            }),
            true,
        ),
        (Command::Put(put("m/free/a", "")), false),
        (Command::Put(put("n", "")), false),
        (Command::Put(leased("m/lock", 5)), false),
        (Command::Put(put("m/lock", "")), true),
        (Command::Delete(delete(one("m/lock"))), false),
        (Command::Delete(delete(span("a", "m/"))), false),
        (Command::Delete(delete(span("a", "z"))), true),
        (Command::Delete(delete(KeyRange::prefix(b"m/free/"))), false),
        (Command::Delete(delete(span("m/free/", "\0"))), true),
        (Command::LeaseRevoke { id: LeaseId(5) }, false),
    ] {
        assert_eq!(
            apply(&mut kv, command.clone()).err(),
            is_held.then_some(Refusal::Held),
            "{command:?}"
        );
    }
}

#[test]
fn a_missing_key_is_created_once() {
    let mut kv = abc();
    let missing = || write(&[("a", "old"), ("d", "old")]);
    step(&mut kv, 1, begin(MergeMode::Missing));
    step(&mut kv, 1, missing());
    assert_eq!(values(&mut kv), ["1", "2", "3", "old"]);
    apply(&mut kv, Command::Delete(delete(one("d")))).unwrap();
    step(&mut kv, 1, missing());
    assert_eq!(get(&mut kv, "d"), None);
}

#[test]
fn a_merge_is_partial_from_its_first_write_to_its_last() {
    let mut kv = abc();
    let last = MergeStep::Write { changes: vec![(bytes("b"), None)], is_last: true };
    let first = || write(&[("a", "old")]);
    for (next, is_partial) in
        [(begin(MergeMode::Undo), false), (first(), true), (last, false), (first(), false)]
    {
        step(&mut kv, 1, next);
        assert_eq!(kv.commit().unwrap().view.merge_state().unwrap().is_partial, is_partial);
    }
}

#[test]
fn a_merge_can_be_refused_only_before_its_first_change() {
    let mut kv = abc();
    for (job, steps, is_refused, value) in [
        (1, [MergeStep::Refuse, write(&[("a", "old")])], true, "1"),
        (2, [write(&[("a", "old")]), MergeStep::Refuse], false, "old"),
    ] {
        step(&mut kv, job, begin(MergeMode::Undo));
        steps.into_iter().for_each(|next| step(&mut kv, job, next));

        let state = kv.commit().unwrap().view.merge_state().unwrap();
        assert_eq!((state.is_refused, state.running.is_none()), (is_refused, is_refused));
        assert_eq!(values(&mut kv)[0], value);
    }
}

#[test]
fn an_import_needs_an_empty_store_and_starts_its_leases_at_its_end() {
    let mut used = abc();
    step(&mut used, 1, begin(MergeMode::Import));
    assert!(used.commit().unwrap().view.merge_state().unwrap().is_refused);
    do_put(&mut used, "a", "new").unwrap();

    let mut kv = empty();
    let lease = || MergeStep::Copy(Copied { leases: vec![(LeaseId(5), 10)], ..Copied::default() });
    let remaining_s = |kv: &mut Kv| {
        kv.commit().unwrap().view.lease(LeaseId(5), false, 0).unwrap().unwrap().remaining_ttl_s
    };
    step(&mut kv, 1, begin(MergeMode::Import));
    step(&mut kv, 1, lease());
    assert_eq!(grant(&mut kv, 6, 60), Err(Refusal::Held));
    assert!(remaining_s(&mut kv) > 1_000_000);
    step(&mut kv, 1, MergeStep::End);
    step(&mut kv, 1, lease());
    assert_eq!(remaining_s(&mut kv), 70);
}

#[test]
fn only_the_first_write_after_a_restore_raises_the_revision_to_the_clock() {
    let mut kv = abc();
    kv.await_revision_floor();
    // 100 and 200 ms after the start of 2026.
    for unix_ms in [1_767_225_600_100, 1_767_225_600_200] {
        apply(&mut kv, Envelope { unix_ms: Some(unix_ms), ..Command::Put(put("a", "")).into() })
            .unwrap();
    }
    let view = kv.commit().unwrap().view;
    assert_eq!(
        (view.revision(), view.compacted(), view.awaits_revision_floor()),
        (Revision(5002), Revision(5000), false)
    );
}

#[test]
fn a_forced_recovery_skips_the_revisions_of_lost_entries() {
    let mut kv = abc();
    let user = quorate_kv::AuthCommand::UserAdd { name: "ann".to_owned(), password_hash: None };
    apply(&mut kv, Command::Auth(user)).unwrap();
    let before = kv.commit().unwrap().view;

    let (index, term) = kv.applied();
    kv.skip_to(quorate_types::LogIndex(index.0 + 100), term, 100);
    apply(&mut kv, Command::Put(put("a", ""))).unwrap();

    let view = kv.commit().unwrap().view;
    let skipped = Revision(before.revision().0 + 100);
    assert_eq!((view.compacted(), view.revision()), (skipped, skipped.next()));
    assert_eq!(view.auth().revision(), before.auth().revision() + 100);
}
