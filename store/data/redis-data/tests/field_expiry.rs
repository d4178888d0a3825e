//! Fields with an expiry behave like a map with times: on the leader, on a follower, after a
//! restart and after an undo.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use bytes::Bytes;
use quorate_redis_data::{Command, Dataset, Effect, Outcome, UnixMs};
use quorate_resp::Reply;
use quorate_table::{Batch, MemoryTables, Tables};
use quorate_testkit::seeds;
use quorate_types::Rng;
use std::collections::BTreeMap;

/// The value and the expiry of each field.
type Model = BTreeMap<String, (String, Option<i64>)>;

fn command(line: &str) -> Command {
    Command::parse(line.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect(), 0)
        .unwrap()
}

fn run(dataset: &mut Dataset, now_ms: i64, line: &str) -> Vec<Effect> {
    let evaluated = dataset.evaluate(UnixMs(now_ms), 1, &command(line));
    assert!(
        !matches!(&evaluated.outcome, Outcome::Reply(Reply::Error(_))),
        "{line}: {evaluated:?}"
    );
    evaluated.effects
}

/// Checks every way to read the hash `h`.
fn check(dataset: &Dataset, now_ms: i64, model: &Model) {
    let read = |line: &str| dataset.read(UnixMs(now_ms), 1, &command(line));
    let names = |reply| {
        let Reply::Array(names) = reply else { panic!("{reply:?}") };
        let mut names: Vec<_> = names.iter().map(|name| format!("{name:?}")).collect();
        names.sort();
        names
    };
    let expected =
        names(Reply::Array(model.keys().map(|name| Reply::Bulk(name.clone().into())).collect()));
    let Reply::Array(mut scanned) = read("HSCAN h 0 COUNT 1000 NOVALUES") else { panic!("a step") };
    for found in [read("HKEYS h"), read("HRANDFIELD h 1000"), scanned.pop().unwrap()] {
        assert_eq!(names(found), expected);
    }
    assert_eq!(read("HLEN h"), Reply::count(model.len()));
    assert_eq!(
        [read("EXISTS h"), read("DBSIZE")],
        [(); 2].map(|()| Reply::flag(!model.is_empty()))
    );
    for (name, (value, at_ms)) in model {
        assert_eq!(read(&format!("HGET h {name}")), Reply::Bulk(value.clone().into()));
        let expiry = Reply::Array(vec![Reply::Integer(at_ms.unwrap_or(-1))]);
        assert_eq!(read(&format!("HPEXPIRETIME h FIELDS 1 {name}")), expiry);
    }
}

/// Changes the model at random. Returns the command that does the same.
fn draw(rng: &mut Rng, now_ms: i64, names: u64, model: &mut Model) -> String {
    let name = format!("f{}", rng.below(names));
    let at_ms = now_ms + 1 + rng.below(4 * names) as i64;
    // Values that are too long for the ordered form, and for any packed one.
    let value = "v".repeat([1, 1, 70, 1100][rng.below(if names > 3 { 4 } else { 3 }) as usize]);
    let old = model.get(&name).cloned();
    let expiring = |at_ms| old.clone().map(|(value, _)| (value, at_ms));
    let (line, new) = match rng.below(8) {
        0 => (format!("HSET h {name} {value}"), Some((value, None))),
        1 | 2 => {
            (format!("HSETEX h PXAT {at_ms} FIELDS 1 {name} {value}"), Some((value, Some(at_ms))))
        }
        3 => (
            format!("HSETEX h KEEPTTL FIELDS 1 {name} {value}"),
            Some((value, old.and_then(|old| old.1))),
        ),
        4 => (format!("HPEXPIREAT h {at_ms} FIELDS 1 {name}"), expiring(Some(at_ms))),
        5 => (format!("HGETEX h PXAT {at_ms} FIELDS 1 {name}"), expiring(Some(at_ms))),
        6 => (format!("HPERSIST h FIELDS 1 {name}"), expiring(None)),
        _ => (format!("HGETDEL h FIELDS 1 {name}"), None),
    };
    model.remove(&name);
    model.extend(new.map(|new| (name, new)));
    line
}

#[test]
fn a_hash_is_a_map_with_times() {
    for seed in seeds(12) {
        let names = [1, 3, 20, 100][seed as usize % 4];
        let mut leader = Dataset::new(1);
        let mut follower = Dataset::new(1);
        let mut tables = MemoryTables::new();
        let mut rng = Rng::new(seed);
        let mut model = Model::new();
        let mut now_ms = 0;
        leader.record();
        for _ in 0..400 {
            now_ms += rng.below(3) as i64;
            model.retain(|_, (_, at_ms)| at_ms.is_none_or(|at_ms| now_ms <= at_ms));
            check(&follower, now_ms, &model);
            let savepoint = leader.savepoint();
            let hash = leader.state_hash();
            let effects = match rng.below(10) {
                0 => leader
                    .due(UnixMs(now_ms), 1)
                    .into_iter()
                    .filter(|due| leader.apply(due).changed)
                    .collect(),
                1 => {
                    run(&mut leader, now_ms, &draw(&mut rng, now_ms, names, &mut model.clone()));
                    leader.retract(savepoint);
                    assert_eq!(leader.state_hash(), hash);
                    Vec::new()
                }
                _ => run(&mut leader, now_ms, &draw(&mut rng, now_ms, names, &mut model)),
            };
            follower.apply_all(UnixMs(now_ms), &effects);
            if rng.chance(1, 20) {
                let mut batch = Batch::new();
                follower.stage(&mut batch, u64::MAX);
                tables.commit(batch).unwrap();
                follower = Dataset::load(&tables, 1).unwrap();
            }
            leader.check_invariants();
            assert_eq!(leader.state_hash(), follower.state_hash(), "seed {seed}");
        }
    }
}

#[test]
fn a_watcher_sees_a_field_expire_before_it_is_removed() {
    let mut dataset = Dataset::new(1);
    run(&mut dataset, 0, "HSET h a 1 b 2");
    run(&mut dataset, 0, "HPEXPIRE h 10 FIELDS 1 a");
    let [first, same, later] = [0, 10, 11].map(|now_ms| dataset.version(0, b"h", UnixMs(now_ms)));
    assert!(first == same && first != later);
}

#[test]
fn the_leader_removes_many_fields_in_bounded_steps() {
    let mut dataset = Dataset::new(1);
    (0..1000)
        .for_each(|name| drop(run(&mut dataset, 0, &format!("HSETEX h PX 10 FIELDS 1 {name} v"))));
    let mut counts = Vec::new();
    while let Some(at) = dataset.next_removal() {
        assert_eq!((at, dataset.due(at, 10)), (UnixMs(10), Vec::new()));
        counts.extend(dataset.due(UnixMs(11), 10).iter().map(|due| dataset.apply(due).count));
    }
    assert_eq!((counts, dataset.memory_bytes()), (vec![160, 160, 160, 160, 160, 160, 40], 0));
}
