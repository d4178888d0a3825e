//! Values go from Redis to a dataset and back with `DUMP` and `RESTORE`, and stay the same.

use bytes::Bytes;
use quorate_redis_data::{Command, Dataset, Outcome, UnixMs};
use quorate_redis_oracle::{Connection, Server, Step, sequence};
use quorate_resp::{Protocol, Reply, ReplyLimits, ReplyParser, split_inline};

const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];
/// Commands that read a value of any type. Wrong types are errors on both sides.
const READS: [&str; 9] = [
    "TYPE K",
    "GET K",
    "HGETALL K",
    "SMEMBERS K",
    "LRANGE K 0 -1",
    "ZRANGE K 0 -1 WITHSCORES",
    "XRANGE K - +",
    "XINFO GROUPS K",
    "XPENDING K G1",
];

fn args(line: &str) -> Vec<Bytes> {
    split_inline(line.as_bytes()).unwrap()
}

/// The replies to all [`READS`] of a key, without the order of hash tables.
fn read_all(key: &str, mut send_request: impl FnMut(&[Bytes]) -> Reply) -> Vec<String> {
    let read = |read: &str| {
        let reply = send_request(&args(&read.replace('K', key)));
        let Reply::Array(all) = &reply else { return format!("{read}: {reply:?}") };
        let together = if read.starts_with("HGETALL") { 2 } else { all.len().max(1) };
        let together = if read.starts_with("SMEMBERS") { 1 } else { together };
        let mut all: Vec<String> = all.chunks(together).map(|part| format!("{part:?}")).collect();
        all.sort();
        format!("{read}: {all:?}")
    };
    READS.map(read).to_vec()
}

fn evaluate(dataset: &mut Dataset, args: &[Bytes]) -> Reply {
    let now = UnixMs(std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64);
    let command = Command::parse(args.to_vec(), 0).unwrap();
    let Outcome::Reply(reply) = dataset.evaluate(now, 1, &command).outcome else {
        panic!("nothing blocks")
    };
    let mut bytes = Vec::new();
    let mut parser = ReplyParser::new(ReplyLimits::default());
    reply.write(Protocol::Resp2, &mut bytes);
    parser.feed(&bytes);
    parser.next_reply().unwrap().unwrap()
}

fn fill(redis: &mut Connection, seed: u64) {
    redis.send_request(&args("FLUSHALL"));
    for step in sequence(seed) {
        let commands = match step {
            Step::One(command) => vec![command],
            Step::Together(commands) => commands,
        };
        // In a transaction, no command blocks.
        redis.send_request(&args("MULTI"));
        commands.iter().for_each(|command| drop(redis.send_request(command)));
        redis.send_request(&args("EXEC"));
    }
}

/// Returns how many values were compared.
pub fn check(server: &Server, seeds: u64) -> usize {
    let mut redis = server.connect(Protocol::Resp2);
    let mut compared = 0;
    let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    for seed in quorate_testkit::seeds(seeds) {
        fill(&mut redis, seed);
        for key in KEYS {
            let Reply::Bulk(theirs) = redis.send_request(&args(&format!("DUMP {key}"))) else {
                continue;
            };
            let mut dataset = Dataset::new(1);
            let restore = [bytes("RESTORE"), bytes(key), bytes("0"), theirs];
            assert_eq!(evaluate(&mut dataset, &restore), Reply::OK, "seed {seed}, key {key}");
            dataset.check_invariants();
            let expect = read_all(key, |args| redis.send_request(args));
            assert_eq!(
                read_all(key, |args| evaluate(&mut dataset, args)),
                expect,
                "seed {seed}, from Redis"
            );
            let Reply::Bulk(ours) = evaluate(&mut dataset, &args(&format!("DUMP {key}"))) else {
                panic!("there is a value")
            };
            let restore = [bytes("RESTORE"), bytes(key), bytes("0"), ours, bytes("REPLACE")];
            assert_eq!(redis.send_request(&restore), Reply::OK, "seed {seed}, key {key}");
            assert_eq!(
                read_all(key, |args| redis.send_request(args)),
                expect,
                "seed {seed}, to Redis"
            );
            compared += 1;
        }
    }
    check_functions(&mut redis);
    compared
}

fn check_functions(redis: &mut Connection) {
    let bytes = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    let code = "#!lua name=lib\nredis.register_function('f', function() return 1 end)";
    redis.send_request(&args("FUNCTION FLUSH"));
    redis.send_request(&["FUNCTION", "LOAD", code].map(bytes));
    let Reply::Bulk(theirs) = redis.send_request(&args("FUNCTION DUMP")) else {
        panic!("there is a library")
    };
    let mut dataset = Dataset::new(1);
    let restore = |dumped: &Bytes, policy| {
        [bytes("FUNCTION"), bytes("RESTORE"), dumped.clone(), bytes(policy)]
    };
    assert_eq!(evaluate(&mut dataset, &restore(&theirs, "APPEND")), Reply::OK);
    assert!(evaluate(&mut dataset, &restore(&theirs, "APPEND")).is_error(), "it exists");
    assert_eq!(evaluate(&mut dataset, &args("FCALL f 0")), Reply::Integer(1));
    let Reply::Bulk(ours) = evaluate(&mut dataset, &args("FUNCTION DUMP")) else {
        panic!("there is one")
    };
    assert_eq!(redis.send_request(&restore(&ours, "FLUSH")), Reply::OK);
    assert_eq!(redis.send_request(&args("FCALL f 0")), Reply::Integer(1));
}
