//! Commands that grow collections beyond every small form, and shrink them again.

use bytes::Bytes;
use quorate_redis_data::Command;
use quorate_types::Rng;

/// S set, H hash, L list, T text, Z sorted set, X stream, K any of them; M members, P pairs, R
/// pairs the other way round, V values, each several; N and N1 numbers from 0 and from 1 on, B long
/// bytes.
const COMMANDS: [&str; 102] = [
    "SADD S M",
    "SADD S M",
    "SADD S M",
    "SADD S V",
    "SREM S M",
    "SPOP S N",
    "SMOVE S S n7",
    "SUNIONSTORE S S S",
    "SDIFFSTORE S S S",
    "HSET H P",
    "HSET H P",
    "HSET H P",
    "HSET H n1 B",
    "HDEL H M",
    "HDEL H M",
    "HINCRBY H n2 N",
    "RPUSH L V",
    "RPUSH L V",
    "LPUSH L V",
    "LPUSH L V",
    "RPUSH L B",
    "LPOP L N",
    "RPOP L N",
    "LPOP L",
    "RPOP L",
    "LSET L N changed",
    "LREM L 0 7",
    "LREM L -3 8",
    "LINSERT L BEFORE 5 new",
    "LINSERT L AFTER 6 new",
    "LTRIM L N -1",
    "LTRIM L 0 -9",
    "RPOPLPUSH L L",
    "SET T B",
    "APPEND T B",
    "SETRANGE T N B",
    "RENAME K K",
    "RENAME K K",
    "COPY K K REPLACE",
    "COPY K K DB 1 REPLACE",
    "MOVE K 1",
    "DEL K",
    "PEXPIRE K N",
    "PERSIST K",
    "GETDEL T",
    "SMEMBERS S",
    "SRANDMEMBER S N",
    "SSCAN S 0 COUNT 30",
    "SSCAN S 4503599627370496 COUNT N1",
    "HGETALL H",
    "HRANDFIELD H",
    "HSCAN H 2251799813685248",
    "LRANGE L 0 -1",
    "LINDEX L N",
    "LPOS L 5 COUNT 0",
    "GETRANGE T N -1",
    "OBJECT ENCODING K",
    "ZADD Z R",
    "ZADD Z R",
    "ZADD Z R",
    "ZADD Z GT R",
    "ZADD Z N B",
    "ZADD Z N n3",
    "ZINCRBY Z N1 n4",
    "ZINCRBY Z -0 n4",
    "ZREM Z M",
    "ZREM Z M",
    "ZREM Z n5",
    "ZPOPMIN Z N",
    "ZPOPMAX Z",
    "ZREMRANGEBYRANK Z 2 N",
    "ZREMRANGEBYRANK Z 0 -1",
    "ZREMRANGEBYSCORE Z 4 5",
    "ZUNIONSTORE Z 2 Z S",
    "ZRANGESTORE Z Z N -1",
    "ZRANGE Z 0 -1 WITHSCORES",
    "ZRANDMEMBER Z N",
    "ZSCAN Z 0 COUNT 30",
    "ZSCAN Z 4503599627370496 COUNT N1",
    "XADD X N-* f N",
    "XADD X 100-* f N g B",
    "XADD X 100-* f N",
    "XADD X 100-* f N",
    "XADD X 100-* f N",
    "XADD X MAXLEN 99 100-* f N",
    "XGROUP CREATE X g 0 MKSTREAM",
    "XGROUP SETID X g 0",
    "XREADGROUP GROUP g c1 COUNT N STREAMS X >",
    "XREADGROUP GROUP g c2 COUNT N STREAMS X >",
    "XCLAIM X g c1 0 100-N 100-N1 FORCE",
    "XACK X g 100-N 100-N1 100-N N-0",
    "XGROUP DELCONSUMER X g c1",
    "XGROUP DESTROY X g",
    "XDEL X N-0 100-N 100-N1",
    "XTRIM X MAXLEN ~ 90",
    "XTRIM X MAXLEN 80 ACKED",
    "XACKDEL X g DELREF IDS 2 100-N 100-N",
    "XADD i IDMP N1 N * f v",
    "XADD i IDMP p N * f v",
    "COPY i i DB 1 REPLACE",
    "XRANGE X 100-N + COUNT 20",
    "XREVRANGE X 100-N - COUNT 20",
];

pub fn command(rng: &mut Rng) -> Command {
    if rng.chance(1, 300) {
        return parse(vec!["FLUSHDB".to_owned()], 0);
    }
    let template = COMMANDS[rng.below(COMMANDS.len() as u64) as usize];
    let args = template.split(' ').flat_map(|arg| match arg.split_once('-') {
        Some((ms, number)) if template.starts_with('X') => {
            vec![[fill(rng, ms).concat(), fill(rng, number).concat()].join("-")]
        }
        _ => fill(rng, arg),
    });
    let args = args.collect();
    // Few go to the second database, to which keys are copied and moved.
    let database = u16::from(rng.chance(1, 10) && !template.contains("MOVE"));
    parse(args, database)
}

fn parse(args: Vec<String>, database: u16) -> Command {
    let args: Vec<Bytes> = args.into_iter().map(Bytes::from).collect();
    Command::parse(args.clone(), database).unwrap_or_else(|refusal| panic!("{args:?}: {refusal:?}"))
}

fn fill(rng: &mut Rng, arg: &str) -> Vec<String> {
    let several = rng.between(1, 60);
    let twin = rng.between(1, 2);
    match arg {
        "S" | "H" | "L" | "T" | "Z" | "X" => vec![format!("{}{twin}", arg.to_lowercase())],
        "K" => {
            let kind = ["s", "h", "l", "t", "z", "x"][rng.below(6) as usize];
            vec![format!("{kind}{twin}")]
        }
        "M" => (0..several).map(|_| format!("n{}", rng.below(300))).collect(),
        "P" => (0..several)
            .flat_map(|_| [format!("n{}", rng.below(300)), rng.below(9).to_string()])
            .collect(),
        "R" => (0..several)
            .flat_map(|_| [rng.below(9).to_string(), format!("n{}", rng.below(300))])
            .collect(),
        "V" => (0..several).map(|_| rng.below(700).to_string()).collect(),
        "N" => vec![rng.below(100).to_string()],
        "N1" => vec![rng.between(1, 100).to_string()],
        "B" => vec!["b".repeat(rng.below(6000) as usize)],
        arg => vec![arg.to_owned()],
    }
}
