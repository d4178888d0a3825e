//! Transactions: lists of commands that are evaluated atomically, if no watched key has changed.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use bytes::Bytes;
use quorate_redis_data::{
    Command, Dataset, DryRunInput, Effect, Evaluated, Eviction, EvictionPolicy, Outcome,
    Transaction, TransactionId, UnixMs, Version,
};
use quorate_resp::{Reply, split_inline};
use quorate_table::{Batch, MemoryTables, Tables};
use quorate_types::Term;
use std::collections::BTreeSet;

fn command(line: &str) -> Command {
    Command::parse(split_inline(line.as_bytes()).unwrap(), 0).unwrap()
}

fn evaluate(dataset: &mut Dataset, now: i64, line: &str) {
    let outcome = dataset.evaluate(UnixMs(now), 0, &command(line)).outcome;
    assert!(!matches!(outcome, Outcome::Reply(Reply::Error(_))), "{line}: {outcome:?}");
}

fn transaction(watched: &[(&str, Version)], lines: &[&str]) -> Transaction {
    Transaction {
        watched: watched
            .iter()
            .map(|(key, seen)| (0, Bytes::copy_from_slice(key.as_bytes()), *seen))
            .collect(),
        commands: lines.iter().map(|line| command(line)).collect(),
    }
}

#[test]
fn commands_see_one_another_and_errors_stop_nothing() {
    let mut dataset = Dataset::new(1);
    let lines = [
        "INCR n",
        "LPUSH n x",
        "INCR n",
        "BLPOP l 0",
        "BLMOVE l m LEFT LEFT 0",
        "RPUSH l a",
        "BLPOP l 0",
        "GET n",
    ];
    let Evaluated { outcome, effects } =
        dataset.evaluate_transaction(UnixMs(0), 0, &transaction(&[], &lines));
    let wrong = Reply::error("WRONGTYPE Operation against a key holding the wrong kind of value");
    let expect = [
        Reply::Integer(1),
        wrong,
        Reply::Integer(2),
        Reply::NullArray,
        Reply::Null,
        Reply::Integer(1),
        Reply::Array(vec![Reply::text("l"), Reply::text("a")]),
        Reply::text("2"),
    ];
    assert_eq!(outcome, Outcome::Reply(Reply::Array(expect.to_vec())));
    assert_eq!(effects.len(), 4);
}

/// The cases in `watch.txt`. `tests/redis` checks them against Redis, too.
#[test]
fn watched_keys_stop_a_transaction_if_they_changed() {
    let mut count = 0;
    for case in include_str!("watch.txt").lines().filter(|line| !line.starts_with('#')) {
        let [before, between, verdict] = case.split('|').collect::<Vec<_>>()[..] else {
            panic!("{case}")
        };
        let all =
            |text: &'static str| text.split(';').map(str::trim).filter(|line| !line.is_empty());
        check(
            &all(before).collect::<Vec<_>>(),
            &all(between).collect::<Vec<_>>(),
            (0, 0),
            verdict.starts_with(" done"),
        );
        count += 1;
    }
    assert!(count > 40);
}

/// Runs commands between `WATCH` at one time and `EXEC` at another, and checks whether the
/// transaction is executed.
fn check(before: &[&str], between: &[&str], times: (i64, i64), is_done: bool) {
    let mut dataset = Dataset::new(2);
    let parse = |line: &&str| command(line);
    before.iter().map(parse).for_each(|command| drop(dataset.evaluate(UnixMs(0), 0, &command)));
    let seen = dataset.version(0, b"k", UnixMs(times.0));
    between
        .iter()
        .map(parse)
        .for_each(|command| drop(dataset.evaluate(UnixMs(times.0), 0, &command)));
    let request = transaction(&[("k", seen)], &["SET done 1"]);
    let Evaluated { outcome, effects } = dataset.evaluate_transaction(UnixMs(times.1), 0, &request);
    assert_eq!(
        outcome == Outcome::Reply(Reply::NullArray),
        !is_done,
        "{before:?} {between:?} {times:?}"
    );
    assert_eq!(effects.is_empty(), !is_done);
}

#[test]
fn a_watched_key_may_go_by_itself() {
    // The key expired in between.
    check(&["SET k 1 PXAT 50"], &[], (0, 50), true);
    check(&["SET k 1 PXAT 50"], &[], (0, 51), false);
    // It had already expired: for this watcher, the key never existed, whether or not it is
    // removed.
    check(&["SET k 1 PXAT 50"], &[], (51, 52), true);
    check(&["SET k 1 PXAT 50"], &["INCR k", "DEL k"], (51, 52), false);
    // It was created and expired in between.
    check(&[], &["SET k 1 PX 5"], (0, 50), false);
}

#[test]
fn removal_of_what_was_gone_already_is_no_change() {
    let mut dataset = Dataset::new(1);
    evaluate(&mut dataset, 0, "SET k 1 PXAT 50");
    let seen = dataset.version(0, b"k", UnixMs(60));
    let due = dataset.due(UnixMs(60), 10);
    assert_eq!(due.len(), 1);
    assert!(due.iter().all(|effect| dataset.apply(effect).changed));
    assert_eq!(dataset.version(0, b"k", UnixMs(60)), seen);
    assert!(dataset.due(UnixMs(60), 10).is_empty());
}

#[test]
fn due_keys_come_in_order_and_in_bounds() {
    let mut dataset = Dataset::new(2);
    for (key, at_ms) in [("a", 30), ("b", 10), ("c", 20), ("d", 99)] {
        evaluate(&mut dataset, 0, &format!("SET {key} 1 PXAT {at_ms}"));
    }
    assert_eq!(dataset.next_expiry(), Some(UnixMs(10)));
    let keys = |dataset: &Dataset, now, limit| -> Vec<String> {
        let due = dataset.due(UnixMs(now), limit);
        due.iter().map(|effect| format!("{:?}", effect.change)).collect()
    };
    assert_eq!(keys(&dataset, 10, 9), Vec::<String>::new());
    assert_eq!(keys(&dataset, 31, 2), [r#"Expire { key: b"b" }"#, r#"Expire { key: b"c" }"#]);
    assert_eq!(keys(&dataset, 31, 9).len(), 3);
}

/// Prepares a transaction that reads one key and increments another one.
fn prepare(dataset: &mut Dataset) -> (TransactionId, Vec<Effect>) {
    let id = TransactionId { coordinator: 3, term: Term(2), number: 1 };
    let request = transaction(&[], &["GET read", "INCR written"]);
    let Evaluated { outcome, effects } =
        dataset.prepare(UnixMs(0), 0, id, &request, usize::MAX).expect("a short reply");
    let replies = vec![Reply::text("1"), Reply::Integer(1)];
    assert_eq!(outcome, Outcome::Reply(Reply::Array(replies)));
    (id, effects)
}

#[test]
fn a_prepared_transaction_locks_its_keys_until_it_is_finished() {
    let mut dataset = Dataset::new(1);
    let mut replica = Dataset::new(1);
    dataset.record();
    let set = dataset.evaluate(UnixMs(0), 0, &command("SET read 1 PXAT 50")).effects;
    let before = dataset.savepoint();
    let (id, prepared) = prepare(&mut dataset);
    replica.apply_all(UnixMs(0), &[set, prepared].concat());
    assert_eq!(dataset.state_hash(), replica.state_hash());
    let mut tables = MemoryTables::default();
    let mut batch = Batch::new();
    replica.stage(&mut batch, u64::MAX);
    tables.commit(batch).unwrap();
    let restarted = Dataset::load(&tables, 1).unwrap();
    for data in [&dataset, &replica, &restarted] {
        let blocked = [
            "SET read 2",
            "GET written",
            "INCR written",
            "DEL x read",
            "FLUSHALL",
            "DBSIZE",
            "KEYS *",
            "SCAN 0",
            "RANDOMKEY",
        ];
        assert!(blocked.iter().all(|line| data.is_blocked(&command(line), UnixMs(50))));
        let others = ["GET read", "SET other 1", "SCRIPT EXISTS a"];
        assert!(!others.iter().any(|line| data.is_blocked(&command(line), UnixMs(50))));
        assert!(data.is_blocked(&command("GET read"), UnixMs(51)), "it has expired");
        assert!(data.due(UnixMs(51), 9).is_empty() && data.next_removal().is_none());
        assert!(data.library_codes().is_empty() && data.prepared_transactions().eq([id]));
    }
    let finished = dataset.finish(id, true);
    replica.apply_all(UnixMs(0), &finished);
    assert_eq!(dataset.state_hash(), replica.state_hash());
    assert_eq!(replica.read(UnixMs(0), 0, &command("GET written")), Reply::text("1"));
    assert!(!replica.has_prepared() && replica.next_removal() == Some(UnixMs(50)));
    assert!(dataset.finish(id, true).is_empty(), "only once");
    dataset.retract(before);
    assert!(!dataset.has_prepared());
    let versions = |dataset: &Dataset| {
        [b"read".as_slice(), b"written"].map(|key| dataset.version(0, key, UnixMs(0)))
    };
    let before = versions(&dataset);
    let (id, _) = prepare(&mut dataset);
    dataset.finish(id, false);
    assert_eq!(dataset.read(UnixMs(0), 0, &command("GET written")), Reply::Null);
    assert_eq!(versions(&dataset), before, "watches still hold");
}

#[test]
fn locked_keys_are_not_evicted() {
    for policy in [EvictionPolicy::AllkeysLru, EvictionPolicy::VolatileTtl] {
        let mut dataset = Dataset::new(1);
        dataset.record();
        ["SET read 1 PXAT 50", "SET other 1 PXAT 60"]
            .iter()
            .for_each(|line| evaluate(&mut dataset, 0, line));
        let (id, _) = prepare(&mut dataset);
        dataset.set_eviction(Some(Eviction { policy, max_memory_bytes: 1 }));
        assert_eq!(dataset.evict(UnixMs(0), 1, 9).len(), 1, "{policy:?}");
        assert!(dataset.has_locks() && dataset.get(0, b"read").is_some(), "{policy:?}");
        dataset.finish(id, false);
        assert_eq!(dataset.evict(UnixMs(0), 1, 9).len(), 1, "{policy:?}");
        dataset.decide(id, &[0]);
        assert!(!dataset.is_full(), "open transactions do not count");
    }
}

#[test]
fn a_backup_contains_prepared_transactions_that_are_decided() {
    for is_decided in [true, false] {
        let mut shard = Dataset::new(1);
        let mut last = Dataset::new(1);
        shard.record();
        evaluate(&mut shard, 0, "SET read 1");
        let (id, _) = prepare(&mut shard);
        last.decide(TransactionId { number: id.number + u64::from(!is_decided), ..id }, &[0]);
        let mut decided = BTreeSet::new();
        [&mut last, &mut shard].into_iter().for_each(|dataset| dataset.finish_all(&mut decided));
        assert_eq!(shard.get(0, b"written").is_some(), is_decided);
        assert!(!shard.has_prepared());
    }
}

#[test]
fn functions_and_decisions_are_in_one_database() {
    let mut dataset = Dataset::new(1);
    let load = [
        "FUNCTION",
        "LOAD",
        "#!lua name=lib\nredis.register_function('f', function() return 1 end)",
    ];
    let load = load.map(|arg| Bytes::copy_from_slice(arg.as_bytes())).to_vec();
    dataset.evaluate(UnixMs(0), 0, &Command::parse(load, 0).unwrap());
    let id = TransactionId { coordinator: 0, term: Term(1), number: 9 };
    dataset.decide(id, &[1, 255]);
    let call = dataset.evaluate(UnixMs(0), 0, &command("FCALL f 0"));
    assert_eq!(call.outcome, Outcome::Reply(Reply::Integer(1)));
    evaluate(&mut dataset, 0, "FUNCTION FLUSH");
    assert!(dataset.library_codes().is_empty());
    assert!(dataset.decisions().eq([(id, &[1, 255][..])]));
    dataset.forget_decision(id);
    assert!(!dataset.has_decided(id));
}

/// A transaction is undone and evaluated again if its script takes long, meets a lock, or needs
/// keys of other shards.
#[test]
fn changes_that_are_undone_break_no_watch() {
    let changes: [&[&str]; 7] = [
        &["SET text 2"],
        &["RPUSH list b", "LPOP list 2"],
        &["EXPIRE text 100"],
        &["DEL text list"],
        &["SET missing 1", "DEL missing"],
        &["RENAME text missing", "RENAME missing list"],
        &["FLUSHALL"],
    ];
    for lines in changes {
        let mut dataset = Dataset::new(1);
        evaluate(&mut dataset, 0, "SET text 1");
        evaluate(&mut dataset, 0, "RPUSH list a");
        dataset.record();
        let watched = ["text", "list", "missing"]
            .map(|key| (key, dataset.version(0, key.as_bytes(), UnixMs(0))));
        let before = dataset.savepoint();
        let transaction = transaction(&watched, lines);
        let first = dataset.evaluate_transaction(UnixMs(0), 0, &transaction);
        dataset.retract(before);
        assert_eq!(dataset.evaluate_transaction(UnixMs(0), 0, &transaction), first, "{lines:?}");
        let third = dataset.evaluate_transaction(UnixMs(0), 0, &transaction);
        assert_eq!(third.outcome, Outcome::Reply(Reply::NullArray), "{lines:?} were not undone");
    }
}

#[test]
fn a_stream_remembers_its_messages_in_other_shards() {
    // Each shard has its own clock.
    let [mut source, mut runner, mut target] = [(); 3].map(|()| Dataset::new(1));
    evaluate(&mut source, 5, "XADD s IDMP p old * f v");
    evaluate(&mut source, 5, "EXPIRE s 1000");
    let keys = [(0, "s".into()), (0, "t".into())];
    let values = source.read_values(UnixMs(60_005), &keys, usize::MAX, usize::MAX).unwrap();
    runner.record();
    let commands = ["XADD s IDMP p old * f v", "XADD s IDMP p new * f v", "COPY s t"].map(command);
    let result = runner
        .dry_run(
            UnixMs(7),
            &DryRunInput { values, commands: commands.into(), ..DryRunInput::default() },
            usize::MAX,
        )
        .unwrap();
    assert_eq!(result.replies[0], Reply::Bulk("5-0".into()));
    result.changes.iter().for_each(|change| drop(target.evaluate(UnixMs(500_000), 0, change)));
    let mut reply = |now, line: &str| target.evaluate(UnixMs(now), 0, &command(line)).outcome;
    for (now, message, id) in
        [(539_999, "old", "5-0"), (540_000, "old", "540000-0"), (540_000, "new", "7-0")]
    {
        for key in ["s", "t"] {
            assert_eq!(
                reply(now, &format!("XADD {key} IDMP p {message} * f v")),
                Outcome::Reply(Reply::Bulk(id.into()))
            );
        }
    }
}

#[test]
fn only_streams_are_restored_with_messages() {
    let mut dataset = Dataset::new(1);
    evaluate(&mut dataset, 0, "SET k v");
    let values =
        dataset.read_values(UnixMs(0), &[(0, "k".into())], usize::MAX, usize::MAX).unwrap();
    let arguments = [values[0].arguments(), &split_inline(b"IDMP p m 1-1 0").unwrap()].concat();
    let outcome = dataset.evaluate(UnixMs(0), 0, &Command::parse(arguments, 0).unwrap()).outcome;
    assert_eq!(outcome, Outcome::Reply(Reply::error("ERR syntax error")));
}
