//! Which differences between replicas change the state hash, and which do not.

#![expect(clippy::unwrap_used, reason = "helpers of tests may panic")]

use quorate_redis_data::{Command, Dataset, UnixMs};
use quorate_types::StateHash;

/// The state hash after these commands, each `database command`.
fn hash(lines: &[String]) -> StateHash {
    let mut dataset = Dataset::new(2);
    for line in lines {
        let mut args = line.split(' ');
        let database = args.next().unwrap().parse().unwrap();
        let command =
            Command::parse(args.map(|arg| arg.to_owned().into()).collect(), database).unwrap();
        assert!(
            !dataset.evaluate(UnixMs(0), 0, &command).effects.is_empty(),
            "{line} changes nothing"
        );
    }
    dataset.check_invariants();
    dataset.state_hash()
}

fn lines(text: &str) -> Vec<String> {
    text.split(';').map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect()
}

#[test]
fn a_difference_shows() {
    let differ = |left: &str, right: &str| {
        assert_ne!(hash(&lines(left)), hash(&lines(right)), "{left} | {right}");
    };
    differ("", "0 SET a 1");
    differ("0 SET a 1", "1 SET a 1");
    differ("0 SET a 1", "0 SET b 1");
    differ("0 SET a b; 0 SET b a", "0 SET a a; 0 SET b b");
    differ("0 SET a 1", "0 SET a 1 PXAT 9");
    differ("0 SET a 1 PXAT 8", "0 SET a 1 PXAT 9");
    // The same bytes, but `OBJECT ENCODING` distinguishes them.
    differ("0 SET a 12", "0 SET a 1; 0 APPEND a 2");
    differ("0 RPUSH a b", "0 SADD a b");
    // The order in which a small hash returns its fields.
    differ("0 HSET a f 1 g 2 h 3", "0 HSET a g 2 f 1 h 3");
    differ("0 HSET a f 1 g 2", "0 HSET a f 2 g 1");
    differ("0 SADD a 1 2", "0 SADD a 1 2 x; 0 SREM a x");
    differ("0 RPUSH a x y x z x", "0 RPUSH a x z x y x");
    differ("0 RPUSH a 1 1 0 1", "0 RPUSH a 1 0 1 1");
    differ("0 RPUSH a x", "0 RPUSH a x x");
    let long = "m".repeat(65);
    differ("0 ZADD a 1 x", "0 ZADD a 2 x");
    differ("0 ZADD a 1 x 2 y", "0 ZADD a 2 x 1 y");
    differ("0 ZADD a 1 x", &format!("0 ZADD a 1 x 1 {long}; 0 ZREM a {long}"));
    differ(&format!("0 ZADD a 0 {long}"), &format!("0 ZADD a -0 {long}"));
}

#[test]
fn another_way_to_the_same_state_does_not() {
    let agree = |left: &[String], right: &[String]| {
        assert_eq!(hash(left), hash(right), "{left:?} | {right:?}");
    };
    let texts = |left: &str, right: &str| agree(&lines(left), &lines(right));
    texts("0 SET a 1; 0 SET b 2", "0 SET b 2; 0 SET c 1; 0 RENAME c a");
    texts("0 SET a 1", "0 SET a 1 PXAT 9; 0 PERSIST a");
    texts("1 SET a 1", "0 SET a 1; 0 MOVE a 1");
    texts("0 HSET a f 1 g 2", "0 HSET a f 1 x 5 g 3; 0 HDEL a x; 0 HSET a g 2");
    texts("0 RPUSH a x y z", "0 RPUSH a y; 0 LPUSH a x; 0 RPUSH a w; 0 LSET a 2 z");
    texts("0 SET a 1", "0 SET b 1; 0 FLUSHDB; 0 SET a 1");
    texts(
        "0 ZADD a 1 x 3 y",
        "0 ZADD a 5 y; 0 ZINCRBY a 1 x; 0 ZADD a 9 z; 0 ZPOPMAX a; 0 ZADD a LT 3 y",
    );
    texts("0 ZADD a 0 x", "0 ZADD a -0 x");
    // Large values are in insertion order, and in another order after they were loaded from rows.
    let numbers = |numbers: &mut dyn Iterator<Item = usize>| -> String {
        numbers.map(|number| format!(" n{number} v{}", "x".repeat(number))).collect()
    };
    for command in ["HSET", "SADD"] {
        let one = vec![format!("0 {command} a{}", numbers(&mut (0..200)))];
        let other = vec![format!("0 {command} a{}", numbers(&mut (0..200).rev()))];
        agree(&one, &other);
    }
}
