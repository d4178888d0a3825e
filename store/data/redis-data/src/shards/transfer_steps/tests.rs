use crate::transfer::{Obstacle, Page, Pass, Read, Target, TransferResponse, Values};
use crate::{Command, Dataset, Outcome, Transaction, TransactionId, UnixMs};
use bytes::Bytes;
use quorate_resp::Reply;
use quorate_testkit::seeds;
use quorate_types::codec::{Codec, decode_whole};
use quorate_types::{GroupId, Rng, Term};

const LEADER: Target = Target { has_leader: true, is_sharded: false };
const SOURCE_NOW: UnixMs = UnixMs(1_000_000);
/// The clock of the destination is behind.
const NOW: UnixMs = UnixMs(400_000);

fn run(dataset: &mut Dataset, now: UnixMs, line: &str) -> Reply {
    let arguments = line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
    let command = Command::parse(arguments, 0).unwrap();
    dataset.begin_entry();
    if command.spec().is_read() {
        return dataset.read(now, 1, &command);
    }
    let Outcome::Reply(reply) = dataset.evaluate(now, 1, &command).outcome else {
        panic!("{line} blocks")
    };
    reply
}

struct Pair {
    source: Dataset,
    destination: Dataset,
    read: Read,
}

impl Pair {
    fn new(target: Target, lines: &[&str]) -> Pair {
        let mut source = Dataset::new(2);
        source.record();
        for line in lines {
            let reply = run(&mut source, SOURCE_NOW, line);
            assert!(!reply.is_error(), "{line}: {reply:?}");
        }
        let read = Read {
            to: GroupId(512),
            target,
            first_database: 0,
            pass: Pass::Copy,
            page: 0,
            token: 0,
        };
        Pair { source, destination: Dataset::new(2), read }
    }

    fn read(&mut self, pass: Pass) -> Option<Page> {
        let response = self.source.export(SOURCE_NOW, 7, &Read { pass, ..self.read });
        let TransferResponse::Page(page) = decode_whole(response.encoded().into()).unwrap() else {
            return None;
        };
        self.read = Read { page: self.read.page + 1, token: page.token, ..self.read };
        Some(*page)
    }

    fn load(&mut self, values: &Values) -> TransferResponse {
        self.destination.begin_entry();
        self.destination.load_values(NOW, values, &mut Vec::new())
    }

    /// Returns the pages.
    fn pass(&mut self, pass: Pass, mut between: impl FnMut(&mut Dataset)) -> Vec<Page> {
        let mut pages: Vec<Page> = Vec::new();
        while pages.last().is_none_or(|page| page.counts.is_none()) {
            let page = self.read(pass).expect("the export continues");
            assert_eq!(self.load(&page.values), TransferResponse::Loaded, "{pass:?}");
            between(&mut self.source);
            pages.push(page);
        }
        pages
    }

    fn assert_same(&mut self, line: &str) {
        assert_eq!(
            run(&mut self.destination, NOW, line),
            run(&mut self.source, SOURCE_NOW, line),
            "{line}"
        );
    }
}

#[test]
fn each_kind_of_value_arrives_with_its_remaining_time() {
    let mut pair = Pair::new(
        LEADER,
        &[
            "SET text hello PX 5000",
            "HSET hash a 1 b 2",
            "HPEXPIRE hash 7000 FIELDS 1 b",
            "SADD set x y",
            "RPUSH list c b a",
            "PEXPIRE list 9000",
            "ZADD scores 1.5 a -inf b",
            "XADD stream 1-1 f v",
            "XADD stream 2-1 g w",
            "XDEL stream 2-1",
            "XGROUP CREATE stream group 0",
            "XREADGROUP GROUP group worker STREAMS stream >",
            "XGROUP CREATE empty group $ MKSTREAM",
            "LB.CREATE board",
            "LB.ADD board 5 ada",
        ],
    );
    pair.pass(Pass::Copy, |_| {});
    pair.pass(Pass::Compare, |_| {});
    for line in [
        "GET text",
        "PTTL text",
        "HGETALL hash",
        "HPTTL hash FIELDS 2 a b",
        "SMEMBERS set",
        "LRANGE list 0 -1",
        "PTTL list",
        "ZRANGE scores 0 -1 WITHSCORES",
        "XINFO STREAM stream",
        "XINFO GROUPS empty",
        "XINFO CONSUMERS stream group",
        "XPENDING stream group - + 10",
        "LB.INFO board",
        "DBSIZE",
    ] {
        pair.assert_same(line);
    }
}

#[test]
fn a_rate_limit_keeps_its_state_under_another_clock() {
    let mut pair = Pair::new(LEADER, &["CL.THROTTLE limit 9 1 60 3"]);
    pair.pass(Pass::Copy, |_| {});
    pair.assert_same("CL.THROTTLE limit 9 1 60");
}

#[test]
fn a_dry_run_changes_nothing_for_an_export() {
    let mut pair = Pair::new(LEADER, &[]);
    pair.pass(Pass::Copy, |_| {});
    pair.source.tentatively(|source| run(source, SOURCE_NOW, "SET of-another-shard 1"));
    assert!(pair.pass(Pass::Final, |_| {}).iter().all(|page| page.values.effects.is_empty()));
}

#[test]
fn the_last_pass_waits_for_a_prepared_transaction() {
    let mut pair = Pair::new(LEADER, &[]);
    pair.pass(Pass::Copy, |_| {});
    let id = TransactionId { coordinator: 3, term: Term(2), number: 1 };
    let commands = vec![Command::parse(vec!["INCR".into(), "late".into()], 0).unwrap()];
    pair.source
        .prepare(SOURCE_NOW, 0, id, &Transaction { watched: Vec::new(), commands }, usize::MAX)
        .unwrap();
    assert_eq!(pair.read(Pass::Final).unwrap().counts, None);
    pair.source.finish(id, true);
    pair.pass(Pass::Final, |_| {});
    assert_eq!(run(&mut pair.destination, NOW, "GET late"), Reply::text("1"));
}

fn write_at_random(rng: &mut Rng, dataset: &mut Dataset) {
    for _ in 0..rng.below(40) {
        let key = rng.below(6);
        let other = rng.below(6);
        let name = rng.below(8);
        let line = match rng.below(16) {
            0 => format!("DEL {key}"),
            1 => format!("SET {key} {name}"),
            2 => format!("RENAME {key} {other}"),
            3 => format!("PEXPIRE {key} 90000"),
            4 => format!("PERSIST {key}"),
            5 => format!("MOVE {key} 1"),
            6 => format!("RPUSH {key} {name}"),
            7 | 8 => format!("HSET {key} {name} {other} a 1 b 2 c 3"),
            9 => format!("HDEL {key} {name} a b c"),
            10 | 11 => format!("SADD {key} {name} a b c"),
            12 => format!("SREM {key} {name} a b c"),
            13 | 14 => format!("ZADD {key} {other} {name} 1 a 2 b 3 c"),
            _ => format!("ZREM {key} {name} a b c"),
        };
        run(dataset, SOURCE_NOW, &line);
    }
}

#[test]
fn the_destination_follows_writes_during_all_passes() {
    for seed in seeds(300) {
        let mut rng = Rng::new(seed);
        // Long values give a pass several pages.
        let filler: Vec<String> =
            (0..3).map(|key| format!("SET long{key} {}", "x".repeat(300_000))).collect();
        let mut pair = Pair::new(LEADER, &filler.iter().map(String::as_str).collect::<Vec<_>>());
        write_at_random(&mut rng, &mut pair.source);
        for pass in [Pass::Copy, Pass::Compare, Pass::Follow, Pass::Follow] {
            pair.pass(pass, |source| write_at_random(&mut rng, source));
        }
        let pages = pair.pass(Pass::Final, |_| {});
        assert_eq!(pages.last().unwrap().counts, Some(pair.destination.counts()), "seed {seed}");
        assert!(!pair.source.is_exporting());
        pair.pass(Pass::Compare, |_| {});
        (0..6).for_each(|key| pair.assert_same(&format!("PTTL {key}")));
    }
}

/// Commands that create a value of each kind with this many elements.
fn large_values(len: usize) -> Vec<String> {
    let pairs: String = (0..len).map(|number| format!(" {number} e{number}")).collect();
    let mut lines: Vec<String> = ["ZADD zset", "HSET hash", "SADD set", "RPUSH list"]
        .map(|start| start.to_owned() + &pairs)
        .into();
    lines.extend((1..=len).map(|number| format!("XADD stream {number} f v")));
    lines.extend([format!("SETRANGE text {len} x"), "XGROUP CREATE stream group 0".to_owned()]);
    lines
}

/// Commands that change a small part of these values.
const EDITS: [&str; 24] = [
    "ZINCRBY zset 1 e7",
    "ZREMRANGEBYRANK zset 0 3",
    "ZPOPMAX zset 3",
    "HINCRBY hash count 1",
    "HPEXPIRE hash 1 FIELDS 1 5",
    "SPOP set",
    "LPUSH list a b",
    "RPOP list",
    "LMOVE list list LEFT RIGHT",
    "LSET list 2 c",
    "LINSERT list BEFORE e9 d",
    "LREM list 1 e11",
    "LTRIM list 1 -2",
    "PEXPIRE list 90000",
    "PERSIST list",
    "XADD stream * f w",
    "XREADGROUP GROUP group worker COUNT 2 STREAMS stream >",
    "XAUTOCLAIM stream group other 0 0 COUNT 1",
    "XACK stream group 2-0",
    "XDEL stream 9-0",
    "XTRIM stream MINID 3",
    "XGROUP DELCONSUMER stream group other",
    "APPEND text more",
    "SETBIT text 3 1",
];

#[test]
fn a_small_change_of_a_large_value_sends_little() {
    let mut pair =
        Pair::new(LEADER, &large_values(10_000).iter().map(String::as_str).collect::<Vec<_>>());
    assert!(pair.pass(Pass::Copy, |_| {}).len() > 1, "large values have several pages");
    // With the last command, a field has expired.
    let late = (UnixMs(SOURCE_NOW.0 + 5), "HSET hash count 0");
    for (now, line) in EDITS.map(|line| (SOURCE_NOW, line)).into_iter().chain([late]) {
        assert!(!run(&mut pair.source, now, line).is_error(), "{line}");
        let pages = pair.pass(Pass::Follow, |_| {});
        assert!(pages.len() == 1 && (1..300).contains(&pages[0].values.len_bytes()), "{line}");
    }
    pair.pass(Pass::Compare, |_| {});
}

#[test]
fn a_value_is_sent_whole_once_its_edits_are_larger() {
    let line = format!("SETRANGE text 0 {}", "x".repeat(1000));
    let mut pair = Pair::new(LEADER, &[&line]);
    pair.pass(Pass::Copy, |_| {});
    for number in 0..100 {
        run(&mut pair.source, SOURCE_NOW, &format!("{line}{number}"));
    }
    assert!(pair.pass(Pass::Final, |_| {})[0].values.len_bytes() < 2000);
    pair.assert_same("GET text");
}

/// Followers and replicas without a leader apply effects that cannot be undone.
#[test]
fn an_export_follows_effects_that_are_not_recorded() {
    let mut pair = Pair::new(LEADER, &["RPUSH list 1 2 3 4 5"]);
    let mut leader = Pair::new(LEADER, &["RPUSH list 1 2 3 4 5"]).source;
    pair.source.stop_recording();
    pair.pass(Pass::Copy, |_| {});
    let command = Command::parse(vec!["LPOP".into(), "list".into()], 0).unwrap();
    for effect in leader.evaluate(SOURCE_NOW, 1, &command).effects {
        pair.source.apply(&effect);
    }
    pair.pass(Pass::Final, |_| {});
    assert_eq!(run(&mut pair.destination, NOW, "LLEN list"), Reply::Integer(4));
}

#[test]
fn edits_arrive_once_and_in_order_unless_they_are_undone() {
    let others = [
        "DEL list",
        "RENAME text list",
        "LTRIM list 0 1",
        "RPUSH list 1 2 3 4 5",
        "SADD list a",
        "DEL stream",
    ];
    for seed in seeds(300) {
        let mut rng = Rng::new(seed);
        let mut pair =
            Pair::new(LEADER, &large_values(12).iter().map(String::as_str).collect::<Vec<_>>());
        let mut edit = |source: &mut Dataset| {
            for _ in 0..rng.below(30) {
                let lines = if rng.chance(1, 30) { &others[..] } else { &EDITS };
                let before = source.savepoint();
                run(source, SOURCE_NOW, lines[rng.below(lines.len() as u64) as usize]);
                if rng.chance(1, 15) {
                    source.retract(before);
                }
            }
        };
        // Each comparison checks the digests of all values.
        for pass in [Pass::Copy, Pass::Compare, Pass::Follow, Pass::Follow, Pass::Compare] {
            pair.pass(pass, &mut edit);
        }
        pair.pass(Pass::Final, |_| {});
        for line in
            ["PTTL list", "LRANGE list 0 -1", "GET text", "XPENDING stream group - + 99", "DBSIZE"]
        {
            pair.assert_same(line);
        }
    }
}

#[test]
fn a_comparison_names_a_key_that_differs() {
    for damage in ["SET a 2", "DEL a", "PEXPIRE a 1000", "HSET h f 2", "HPEXPIRE h 1000 FIELDS 1 f"]
    {
        let mut pair = Pair::new(LEADER, &["SET a 1", "HSET h f 1"]);
        pair.pass(Pass::Copy, |_| {});
        run(&mut pair.destination, NOW, damage);
        let page = pair.read(Pass::Compare).unwrap();
        let key = damage.split(' ').nth(1).unwrap();
        assert_eq!(pair.load(&page.values), TransferResponse::Different(key.into()), "{damage}");
    }
}

#[test]
fn an_export_ends_if_it_could_miss_a_change() {
    let mut pair = Pair::new(LEADER, &["SET a 1"]);
    pair.pass(Pass::Copy, |_| {});
    let mut other_replica = Read { token: pair.read.token + 1, ..pair.read };
    assert_eq!(pair.source.export(SOURCE_NOW, 7, &other_replica), TransferResponse::Lost);
    other_replica.page = 0;
    assert!(matches!(pair.source.export(SOURCE_NOW, 8, &other_replica), TransferResponse::Page(_)));
    run(&mut pair.source, SOURCE_NOW, "FLUSHDB");
    assert_eq!(pair.read(Pass::Follow), None);

    let mut pair = Pair::new(LEADER, &[]);
    let before = pair.source.savepoint();
    run(&mut pair.source, SOURCE_NOW, "SET uncommitted 1");
    pair.pass(Pass::Copy, |_| {});
    pair.source.retract(before);
    assert_eq!(pair.read(Pass::Follow), None);
}

#[test]
fn what_a_target_cannot_hold_is_listed_and_left_out() {
    let target = Target { has_leader: false, is_sharded: false };
    let mut pair = Pair::new(target, &["SET a 1", "RPUSH list x", "HSET h f 1"]);
    let TransferResponse::Inspected { obstacles, next: None } =
        pair.source.inspect(target, Default::default())
    else {
        panic!("one step is enough")
    };
    assert_eq!(pair.pass(Pass::Copy, |_| {})[0].incompatible_keys, obstacles);
    assert_eq!(obstacles[0].obstacle, Obstacle::List);
    run(&mut pair.source, SOURCE_NOW, "HPEXPIRE h 1000 FIELDS 1 f");
    let last = pair.pass(Pass::Final, |_| {}).remove(0);
    assert_eq!(last.incompatible_keys[0].obstacle, Obstacle::FieldExpiry);
    assert_eq!(last.counts, Some(pair.destination.counts()));
    assert_eq!(pair.destination.counts().total(), 1);
}

#[test]
fn a_leaderboard_keeps_its_scores_when_its_rules_are_loaded_again() {
    let target = Target { has_leader: false, is_sharded: false };
    let mut pair = Pair::new(target, &["LB.CREATE board", "LB.ADD board 5 ann"]);
    let mut values = pair.read(Pass::Copy).unwrap().values;

    for _ in 0..2 {
        for command in super::as_commands(&values).unwrap() {
            pair.destination.evaluate(NOW, 1, &command);
        }
        assert_eq!(pair.destination.counts().total(), 2);
        values.retain(|_, key| key == b"board");
    }
}
