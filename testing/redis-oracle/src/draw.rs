//! Generates command sequences from a seed. They use few keys, so that each command meets values of
//! every type.

use crate::compare::reason;
use bytes::Bytes;
use quorate_redis_data::{Command, Dataset, Outcome, UnixMs};
use quorate_resp::Reply;
use quorate_types::Rng;

/// A step of a sequence.
#[derive(Clone, Debug)]
pub enum Step {
    /// One command.
    One(Vec<Bytes>),
    /// Commands between `MULTI` and `EXEC`.
    Together(Vec<Vec<Bytes>>),
}

const STEPS: u64 = 20;
const INCREMENTS: [&str; 8] = [
    "9223372036854775807",
    "-9223372036854775808",
    "9223372036854775808",
    "0",
    "10",
    "-7",
    "1000",
    "3",
];
/// Each is in the past, or so far away that no key expires while the sequence runs.
const EXTREME_TIMES: [&str; 5] =
    ["9223372036854775807", "-9223372036854775808", "0", "-7", "9223372036854775"];
const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];

/// Command templates with placeholders: K key, V value, F field, M member, I small integer, N any
/// integer, C count, X number with a fraction, E time to live, B bound of a time to live, T time of
/// expiry, G pattern, L side, S score, R end of a range of scores, A end of a range of members, Z
/// lowest or highest, P a score and a member, D a stream id, J an end of a range of ids, Y time to
/// live in milliseconds, H minimum idle time. A star after a placeholder repeats it.
const COMMANDS: &str = "\
SET K V|SET K V|SET K N|SET K X|SET K V NX|SET K V XX|SET K V GET|SET K V XX GET|SET K V NX GET|SET K V EX E|SET K V PX Y|SET K V EXAT T
SET K V KEEPTTL|SET K V KEEPTTL EX E|SET K V PXAT T|SET K V EX E EX E|SET K V EX E PX Y|SET K V EXAT 1|SET K V EX B
GET K|GET K|MGET K*|MSET K V K V|MSET K V K|MSETNX K V K V|SETNX K V|SETEX K E V|PSETEX K Y V|SETEX K B V|GETEX K|GETEX K EX E|GETEX K PERSIST
SET K V IFEQ V|SET K V IFNE V GET|SET K x IFEQ x EX E|SET K V IFDEQ aceee8f5de193e29|SET K V IFDNE ACEEE8F5DE193E29|SET K V IFDNE V|SET K w|SET K V XX IFEQ V|SET K V IFEQ V IFNE V
DIGEST K|DELEX K|DELEX K IFEQ V|DELEX K IFNE V|DELEX K IFDEQ aceee8f5de193e29|DELEX K IFDNE V|DELEX K V V|DELEX K IFEQ
MSETEX 2 K V K V EX E|MSETEX 2 K V K V NX PX Y|MSETEX 2 K V K V XX KEEPTTL|MSETEX 1 K V|MSETEX C K V K V|MSETEX 2 K V K V EX B|MSETEX 1 K V GET
GETEX K PXAT 5|GETEX K EXAT T PERSIST|GETDEL K|GETSET K V|APPEND K V|APPEND K V|STRLEN K|SETRANGE K C V|SETRANGE K I V|GETRANGE K I I|SUBSTR K I I
INCR K|DECR K|INCRBY K N|DECRBY K N|INCRBY K I|INCRBYFLOAT K X|INCRBYFLOAT K X|LCS K K|LCS K K LEN|LCS K K IDX|LCS K K IDX MINMATCHLEN C WITHMATCHLEN
DEL K|DEL K*|UNLINK K*|EXISTS K*|TOUCH K*|TYPE K|RENAME K K|RENAMENX K K|COPY K K|COPY K K REPLACE|COPY K K DB 1|COPY K K DB 1 REPLACE|MOVE K 1
EXPIRE K E|EXPIRE K E NX|EXPIRE K E XX|EXPIRE K E GT|EXPIRE K E LT|EXPIRE K 0|EXPIRE K -5|EXPIRE K B|PEXPIRE K Y|PEXPIRE K B|EXPIREAT K T|EXPIREAT K T GT
EXPIREAT K T LT|PEXPIREAT K T XX|PEXPIREAT K N|EXPIREAT K E|TTL K|PTTL K|EXPIRETIME K|PEXPIRETIME K|PERSIST K
KEYS G|DBSIZE|RANDOMKEY|SCAN 0 COUNT 1000|SCAN 0 COUNT 1000 MATCH G|SCAN 0 COUNT 1000 TYPE hash|SCAN 0 COUNT X|SCAN x|OBJECT ENCODING K|OBJECT REFCOUNT K
HSET K F V|HSET K F V F V F V|HSET K F N F X|HMSET K F V F V|HSETNX K F V|HGET K F|HMGET K F*|HDEL K F*|HLEN K|HSTRLEN K F|HEXISTS K F|HKEYS K
HVALS K|HGETALL K|HGETALL K|HINCRBY K F N|HINCRBY K F I|HINCRBYFLOAT K F X|HRANDFIELD K|HRANDFIELD K C|HRANDFIELD K C WITHVALUES|HRANDFIELD K N
HSCAN K 0 COUNT 1000|HSCAN K 0 COUNT 1000 NOVALUES|HSCAN K 0 COUNT 1000 MATCH G|SSCAN K 0 COUNT 1000|SSCAN K 0 COUNT 1000 MATCH G|FLUSHDB
SADD K M*|SADD K I*|SADD K I*|SADD K N|SREM K M*|SREM K I*|SCARD K|SISMEMBER K M|SMISMEMBER K M*|SMEMBERS K|SMEMBERS K|SMOVE K K M|SMOVE K K I|SPOP K
SPOP K C|SPOP K N|SRANDMEMBER K|SRANDMEMBER K C|SRANDMEMBER K N|SINTER K*|SINTER K K|SUNION K*|SDIFF K K|SDIFF K*|SINTERSTORE K K K|SUNIONSTORE K K K
SDIFFSTORE K K K|SINTERCARD 2 K K|SINTERCARD 2 K K LIMIT C|SINTERCARD C K K
LPUSH K V*|RPUSH K V*|RPUSH K M*|LPUSHX K V*|RPUSHX K V*|LPOP K|RPOP K|LPOP K C|RPOP K C|LLEN K|LINDEX K I|LINDEX K N|LSET K I V|LRANGE K I I
LRANGE K 0 -1|LTRIM K I I|LREM K I V|LREM K C M|LINSERT K BEFORE M V|LINSERT K AFTER V M|LINSERT K L M V|LPOS K M|LPOS K M RANK I|LPOS K V COUNT C
LPOS K M COUNT C RANK I|LPOS K M MAXLEN C COUNT 0|LMOVE K K L L|LMOVE K K L L|RPOPLPUSH K K|RPOPLPUSH K K|LMPOP 2 K K L|LMPOP 1 K L COUNT C|LMPOP C K K L";

/// Templates for sorted sets, which have many options.
const SORTED_SETS: &str = "\
ZADD K P*|ZADD K P*|ZADD K P*|ZADD K P|ZADD K I M I M I M I M I M|ZADD K 0 M 0 M 0 M 0 M|ZADD K NX P*|ZADD K XX P*|ZADD K GT P*|ZADD K LT CH P*
ZADD K CH P*|ZADD K XX GT CH P*|ZADD K INCR P|ZADD K INCR XX P|ZADD K NX INCR P|ZADD K GT INCR P|ZADD K LT INCR P|ZADD K NX XX P|ZADD K GT LT P|ZADD K INCR P P
ZINCRBY K S M|ZINCRBY K S M|ZINCRBY K I M|ZREM K M*|ZREM K M|ZCARD K|ZSCORE K M|ZSCORE K M|ZMSCORE K M*|ZRANK K M|ZRANK K M WITHSCORE|ZREVRANK K M WITHSCORE|ZREVRANK K M|ZCOUNT K R R|ZCOUNT K -inf R
ZLEXCOUNT K A A|ZLEXCOUNT K - A|ZREMRANGEBYRANK K I I|ZREMRANGEBYSCORE K R R|ZREMRANGEBYLEX K A A|ZPOPMIN K|ZPOPMAX K|ZPOPMIN K C|ZPOPMAX K C|ZMPOP 2 K K Z
ZMPOP 1 K Z COUNT C|ZMPOP C K K Z|ZRANGE K I I|ZRANGE K 0 -1|ZRANGE K 0 -1 WITHSCORES|ZRANGE K I I REV WITHSCORES|ZRANGE K R R BYSCORE|ZRANGE K R R BYSCORE REV
ZRANGE K R R BYSCORE LIMIT I I WITHSCORES|ZRANGE K R R REV BYSCORE LIMIT C I|ZRANGE K A A BYLEX|ZRANGE K A A BYLEX REV|ZRANGE K A A BYLEX LIMIT C I
ZRANGE K A A BYLEX REV LIMIT C C|ZRANGE K 0 -1 LIMIT 0 C|ZRANGE K A A BYLEX WITHSCORES|ZREVRANGE K I I|ZREVRANGE K I I WITHSCORES|ZRANGEBYSCORE K R R
ZRANGEBYSCORE K -inf +inf WITHSCORES LIMIT C C|ZREVRANGEBYSCORE K R R WITHSCORES|ZREVRANGEBYSCORE K +inf R LIMIT C I|ZRANGEBYLEX K A A|ZREVRANGEBYLEX K A A
ZRANGEBYLEX K - + LIMIT C I|ZREVRANGEBYLEX K + A LIMIT C C|ZRANGESTORE K K I I|ZRANGESTORE K K R R BYSCORE|ZRANGESTORE K K A A BYLEX REV LIMIT C C
ZRANGESTORE K K 0 C REV|ZRANGESTORE K K 0 -1 WITHSCORES|ZRANDMEMBER K|ZRANDMEMBER K C|ZRANDMEMBER K C WITHSCORES|ZSCAN K 0 COUNT 1000|ZSCAN K 0 MATCH G COUNT 1000
ZUNION 2 K K|ZUNION 2 K K WITHSCORES|ZUNION 3 K K K WEIGHTS S S S WITHSCORES|ZUNION 2 K K AGGREGATE MAX WITHSCORES|ZINTER 2 K K WITHSCORES|ZINTER 1 K WITHSCORES
ZINTER 2 K K WEIGHTS S S AGGREGATE MIN WITHSCORES|ZINTER 2 K K WEIGHTS S S WITHSCORES|ZDIFF 2 K K WITHSCORES|ZDIFF 3 K K K|ZINTERCARD 2 K K|ZINTERCARD 2 K K LIMIT C
ZUNIONSTORE K 2 K K|ZUNIONSTORE K 2 K K WEIGHTS S S|ZUNIONSTORE K C K K AGGREGATE MIN|ZINTERSTORE K 2 K K|ZINTERSTORE K 2 K K AGGREGATE MAX WEIGHTS S S
ZDIFFSTORE K 2 K K|ZUNION 2 K K WEIGHTS S|ZDIFF 1 K WEIGHTS 1|SCAN 0 COUNT 1000 TYPE zset|TYPE K|OBJECT ENCODING K|COPY K K REPLACE|RENAME K K";

/// Templates for streams. Ids are explicit, because clocks differ.
const STREAMS: &str = "\
XADD K 5-* F V|XADD K 5-* F V|XADD K 5-* F V F V|XADD K 6-* F V|XADD K 7-* f V|XADD K D F V|XADD K D F V F|XADD K NOMKSTREAM 7-* F V|XADD K MAXLEN C 7-* F V
XADD K MAXLEN = C 7-* F V|XADD K MAXLEN ~ C 7-* F V|XADD K MINID D 7-* F V|XADD K MAXLEN ~ 0 LIMIT C 8-* F V|XADD K MAXLEN C LIMIT C 8-* F V|XADD K LIMIT C 7-* F V
XADD K MAXLEN C MINID D 7-* F V|XLEN K|XLEN K|XRANGE K - +|XRANGE K J J|XRANGE K J J COUNT C|XRANGE K J + COUNT 2|XREVRANGE K + -|XREVRANGE K J J|XREVRANGE K J J COUNT C
XDEL K D*|XDEL K 5-0|XDEL K 5-1 6-0|XTRIM K MAXLEN C|XTRIM K MAXLEN 2|XTRIM K MAXLEN ~ C|XTRIM K MINID D|XTRIM K MINID ~ D LIMIT C|XTRIM K MINID = D|XTRIM K
XREAD STREAMS K D|XREAD STREAMS K 0|XREAD COUNT C STREAMS K K D D|XREAD COUNT 2 STREAMS K K 0 D|XREAD STREAMS K $|XREAD STREAMS K >|XREAD STREAMS K K 0|XREAD COUNT 1 BLOCK x STREAMS K D
XREAD NOACK STREAMS K D|XREAD GROUP F M STREAMS K D|XSETID K D|XSETID K 9-9|XSETID K D ENTRIESADDED C|XSETID K 9-9 ENTRIESADDED 99 MAXDELETEDID D
XGROUP CREATE K G1 0|XGROUP CREATE K G1 0 MKSTREAM|XGROUP CREATE K G2 D MKSTREAM|XGROUP CREATE K G1 $ ENTRIESREAD C|XGROUP SETID K G1 D|XGROUP SETID K G1 0|XGROUP SETID K G1 $
XGROUP SETID K G2 D ENTRIESREAD C|XGROUP DESTROY K G2|XGROUP CREATECONSUMER K G1 M|XGROUP DELCONSUMER K G1 M|XGROUP K|XREADGROUP GROUP G1 M STREAMS K >|XREADGROUP GROUP G1 M STREAMS K >
XREADGROUP GROUP G1 M COUNT 1 STREAMS K >|XREADGROUP GROUP G1 M COUNT 2 STREAMS K K > >|XREADGROUP GROUP G1 M NOACK STREAMS K >|XREADGROUP GROUP G1 M STREAMS K 0|XREADGROUP GROUP G1 M STREAMS K D
XREADGROUP GROUP G1 M COUNT C STREAMS K K D >|XREADGROUP GROUP G2 M COUNT C STREAMS K >|XREADGROUP GROUP G2 M STREAMS K $|XACK K G1 D*|XACK K G1 5-0 5-1|XACK K G2 D
XPENDING K G1|XPENDING K G1|XPENDING K G1 - + 10|XPENDING K G1 J J C|XPENDING K G1 IDLE 0 - + C M|XPENDING K G1 IDLE 100000 - + 9|XPENDING K G2 - + 9 M
XCLAIM K G1 M 0 D*|XCLAIM K G1 M 0 5-0 5-1 6-0|XCLAIM K G1 M 0 D* JUSTID|XCLAIM K G1 M 100000 D*|XCLAIM K G1 M 0 D* FORCE|XCLAIM K G1 M 0 5-0 RETRYCOUNT C LASTID D|XCLAIM K G1 M H D FORCE JUSTID IDLE C
XCLAIM K G2 M 0 D TIME T|XAUTOCLAIM K G1 M 0 J|XAUTOCLAIM K G1 M 0 - COUNT C|XAUTOCLAIM K G1 M 0 0 COUNT 1 JUSTID|XAUTOCLAIM K G1 M 100000 0|XAUTOCLAIM K G2 M 0 D
XDELEX K IDS 2 D D|XDELEX K ACKED IDS 3 5-0 5-1 D|XDELEX K DELREF IDS 3 5-0 5-0 D|XDELEX K IDS C D KEEPREF|XDELEX K ACKED DELREF IDS 1 D|XREAD STREAMS K +
XACKDEL K G1 IDS 2 5-0 D|XACKDEL K G1 ACKED IDS 3 5-0 5-1 5-0|XACKDEL K G2 DELREF IDS 2 5-0 D|XACKDEL K G1 IDS C D D|XREADGROUP GROUP G1 M STREAMS K +
XTRIM K MAXLEN C ACKED|XTRIM K MAXLEN ~ 1 DELREF|XTRIM K MINID D ACKED|XTRIM K MINID ~ D LIMIT C DELREF|XADD K ACKED MAXLEN 1 7-* F V|XADD K KEEPREF MAXLEN C 7-* F V
XINFO STREAM K|XINFO STREAM K|XINFO STREAM K FULL|XINFO STREAM K FULL COUNT C|XINFO GROUPS K|XINFO GROUPS K|XINFO CONSUMERS K G1|XINFO CONSUMERS K G2
TYPE K|OBJECT ENCODING K|COPY K K REPLACE|RENAME K K|SCAN 0 COUNT 1000 TYPE stream|DEL K|SET K V";

/// Templates for bitmaps, geo positions and HyperLogLogs. U is the type of a bit field, O a bit
/// offset, Q a position, W a unit. `PFCOUNT` with one key is omitted, because Redis stores the
/// result in the key.
const OTHERS: &str = "\
SETBIT K O 1|SETBIT K O 0|SETBIT K O C|SETBIT K N 1|GETBIT K O|GETBIT K N|BITCOUNT K|BITCOUNT K I I|BITCOUNT K I I BIT|BITCOUNT K I I BYTE|BITCOUNT K I
BITCOUNT K I I x|BITPOS K 1|BITPOS K 0|BITPOS K C|BITPOS K 1 I|BITPOS K 0 I|BITPOS K 1 I I|BITPOS K 0 I I|BITPOS K 1 I I BIT|BITPOS K 0 I I BIT|BITPOS K 0 I I BYTE
BITOP AND K K K|BITOP OR K K*|BITOP XOR K K K|BITOP NOT K K|BITOP NOT K K K|BITOP NAND K K|BITFIELD K|BITFIELD K GET U O|BITFIELD K SET U O N|BITFIELD K INCRBY U O I
BITFIELD K SET U O I GET U #C|BITFIELD K OVERFLOW SAT INCRBY U O N INCRBY U O N|BITFIELD K OVERFLOW FAIL INCRBY U O N SET U O I|BITFIELD K OVERFLOW x
BITFIELD K INCRBY U #C N OVERFLOW SAT SET U O I|BITFIELD K OVERFLOW SAT SET U O 9223372036854775807|BITFIELD_RO K GET U O|BITFIELD_RO K GET U O GET U #C|BITFIELD_RO K SET U O 1|SET K V|SET K N|APPEND K V|STRLEN K
GEOADD K Q M Q M|GEOADD K Q M|GEOADD K NX Q M|GEOADD K XX CH Q M Q M|GEOADD K NX XX Q M|GEOADD K S S M|GEODIST K M M|GEODIST K M M W|GEOPOS K M*|GEOHASH K M*
GEOSEARCH K FROMMEMBER M BYRADIUS E W ASC|GEOSEARCH K FROMLONLAT Q BYRADIUS E W WITHDIST|GEOSEARCH K FROMLONLAT Q BYBOX E E W WITHCOORD WITHHASH|GEOSEARCH K FROMMEMBER M
GEOSEARCH K FROMLONLAT Q BYBOX E E km DESC COUNT C|GEOSEARCH K FROMLONLAT Q BYRADIUS E km COUNT C ANY|GEOSEARCH K FROMLONLAT Q BYRADIUS E km ANY|GEOSEARCH K BYRADIUS 1 m ASC
GEOSEARCHSTORE K K FROMLONLAT Q BYRADIUS E km|GEOSEARCHSTORE K K FROMMEMBER M BYBOX E E km STOREDIST COUNT C|GEOSEARCHSTORE K K FROMLONLAT Q BYRADIUS E km WITHDIST
GEORADIUS K Q E W|GEORADIUS K Q E km WITHDIST WITHCOORD ASC|GEORADIUS K Q E km STORE K|GEORADIUS K Q E km STOREDIST K COUNT C|GEORADIUS_RO K Q E km WITHHASH|GEORADIUS K Q I W
GEORADIUSBYMEMBER K M E W|GEORADIUSBYMEMBER K M E km STORE K|GEORADIUSBYMEMBER_RO K M E km DESC WITHDIST|GEORADIUS_RO K Q E km STORE K|ZRANGE K 0 -1 WITHSCORES
PFADD K V*|PFADD K M* V*|PFADD K|PFCOUNT K K K|PFMERGE K K*|PFADD K N I C F V V V|PFCOUNT K K|OBJECT ENCODING K|COPY K K REPLACE|RENAME K K";

/// Templates for hash fields that expire. Their times are absolute, so that replies do not depend
/// on the clock.
const FIELDS: &str = "\
HSET K F V F V F V|HSET K F I F I|HSET K f 1 g 2 1 x|HSETNX K F V|HDEL K F*|HINCRBY K F I|HINCRBYFLOAT K F I|HLEN K|HMGET K F*
HEXPIREAT K T FIELDS 1 F|HEXPIREAT K T FIELDS 2 F F|HPEXPIREAT K T FIELDS 3 F F F|HEXPIREAT K T NX FIELDS 2 F F|HEXPIREAT K T XX FIELDS 2 F F
HEXPIREAT K T GT FIELDS 2 F F|HEXPIREAT K T LT FIELDS 2 F F|HEXPIREAT K T FIELDS C F*|HEXPIRE K B FIELDS 1 F|HPEXPIRE K B FIELDS 2 F F
HPERSIST K FIELDS 2 F F|HPERSIST K FIELDS C F*|HEXPIRETIME K FIELDS 3 F F F|HPEXPIRETIME K FIELDS 3 f g 1
HGETDEL K FIELDS 2 F F|HGETDEL K FIELDS C F*|HGETEX K FIELDS 1 F|HGETEX K EXAT T FIELDS 2 F F|HGETEX K PERSIST FIELDS 2 F F|HGETEX K EX B FIELDS 1 F
HSETEX K FIELDS 1 F V|HSETEX K EXAT T FIELDS 2 F V F V|HSETEX K FNX PXAT T FIELDS 1 F V|HSETEX K FXX KEEPTTL FIELDS 2 F V F V|HSETEX K FIELDS C F V
COPY K K REPLACE|RENAME K K|DEL K|EXPIREAT K T|SET K V";

/// Templates for `SORT`. Sorted sets are omitted, because `SORT` makes Redis convert them to the
/// large encoding. Without sorting, a set has the order of a hash table.
const SORTS: &str = "\
SORT K|SORT K ALPHA|SORT K DESC|SORT K ALPHA DESC LIMIT C C|SORT K LIMIT I I|SORT K GET # GET *|SORT K STORE K
SORT K BY *->f GET *->g|SORT K ALPHA STORE K LIMIT C C|SORT K BY nosort STORE K|SORT_RO K ALPHA|SORT_RO K STORE K|SORT K GET x LIMIT 0 C
RPUSH K I I I|RPUSH K M M I|SADD K I I I I|SADD K M M M|HSET K f I g I|DEL K|TYPE K|TYPE K";

/// These commands block if there is no data, so they are sent only in transactions.
const WAITING: &str = "\
BLPOP K 0|BLPOP K K E|BRPOP K K 0|BRPOP K X|BLMOVE K K L L 0|BRPOPLPUSH K K 0|BLMPOP 0 2 K K L|BLMPOP 0 1 K L COUNT C
BZPOPMIN K 0|BZPOPMAX K K 0|BZPOPMIN K K X|BZMPOP 0 2 K K Z|BZMPOP 0 1 K Z COUNT C|XREAD BLOCK 0 STREAMS K $|XREAD BLOCK E COUNT C STREAMS K K 0 D";

/// Scripts that execute the command in their arguments and return its reply in several ways.
const SCRIPTS: [&str; 5] = [
    "return redis.call(unpack(ARGV))",
    "redis.setresp(3) return redis.call(unpack(ARGV))",
    "return redis.pcall(unpack(ARGV))",
    "local reply = redis.pcall(unpack(ARGV)) return {type(reply), reply}",
    "local done, reply = pcall(redis.call, unpack(ARGV)) return {tostring(done), reply}",
];

/// Commands that read the whole state at the end of a sequence.
const FINAL_READS: [&str; 11] = [
    "TYPE K",
    "OBJECT ENCODING K",
    "GET K",
    "HGETALL K",
    "SMEMBERS K",
    "LRANGE K 0 -1",
    "ZRANGE K 0 -1 WITHSCORES",
    "XRANGE K - +",
    "XINFO STREAM K FULL",
    "PEXPIRETIME K",
    "EXISTS K",
];

/// The same after [`FIELDS`]. Redis changes the order and the encoding of a hash for good when a
/// field gets an expiry.
const FINAL_FIELD_READS: [&str; 5] = [
    "TYPE K",
    "HLEN K",
    "HMGET K f g 1 2 a-field",
    "HPEXPIRETIME K FIELDS 5 f g 1 2 a-field",
    "PEXPIRETIME K",
];

struct Draw {
    rng: Rng,
    /// The templates for single commands.
    commands: String,
}

/// The sequence for a seed.
#[must_use]
pub fn sequence(seed: u64) -> Vec<Step> {
    let mut rng = Rng::new(seed);
    // Either mostly commands of one type, so that they meet values of this type, or a mix of all.
    let commands = match rng.below(8) {
        0 | 1 => COMMANDS.to_owned(),
        2 => SORTED_SETS.to_owned(),
        3 => STREAMS.to_owned(),
        4 => OTHERS.to_owned(),
        5 => SORTS.to_owned(),
        6 => FIELDS.to_owned(),
        _ => [COMMANDS, SORTED_SETS, STREAMS].join("\n"),
    };
    let reads = if commands == FIELDS { &FINAL_FIELD_READS[..] } else { &FINAL_READS };
    let mut draw = Draw { rng, commands };
    let mut steps = Vec::new();
    if draw.rng.chance(1, 10) && draw.commands != SORTS {
        steps.push(Step::One(draw.large()));
        // In large sorted sets with different scores, Redis leaves the result of lexicographic
        // ranges unspecified.
        let is_certain = |command: &&str| !command.contains("LEX");
        draw.commands =
            draw.commands.split(['|', '\n']).filter(is_certain).collect::<Vec<_>>().join("|");
    }
    for _ in 0..STEPS {
        steps.push(if draw.rng.chance(1, 12) {
            let count = draw.rng.between(0, 4);
            Step::Together((0..count).map(|_| draw.queued()).collect())
        } else {
            let command = draw.command(&draw.commands.clone());
            Step::One(if draw.rng.chance(1, 8) { draw.scripted(command) } else { command })
        });
    }
    for key in KEYS {
        steps.extend(reads.iter().map(|read| Step::One(args(&read.replace('K', key)))));
    }
    steps
}

fn args(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|arg| Bytes::copy_from_slice(arg.as_bytes())).collect()
}

/// Whether Redis refuses to queue this command because of its subcommand.
fn ends_transaction(command: &[Bytes]) -> bool {
    if ![&b"XGROUP"[..], b"XINFO"].contains(&&command[0][..]) {
        return false;
    }
    let Ok(parsed) = Command::parse(command.to_vec(), 0) else { return true };
    let Outcome::Reply(reply) = Dataset::new(1).evaluate(UnixMs(0), 0, &parsed).outcome else {
        return false;
    };
    let errors = [&b"ERR wrong number"[..], b"ERR unknown subcommand '"];
    matches!(reply, Reply::Error(text) if errors.iter().any(|error| text.starts_with(error)))
}

impl Draw {
    fn pick<'a>(&mut self, from: &[&'a str]) -> &'a str {
        from[self.rng.below(from.len() as u64) as usize]
    }

    /// A command that grows its value beyond the compact encoding, or nearly.
    fn large(&mut self) -> Vec<Bytes> {
        let key = self.pick(&KEYS).to_owned();
        if self.rng.chance(1, 5) {
            let count = self.rng.between(90, 250);
            let len = [3, 70][self.rng.below(2) as usize];
            let script = format!(
                "for i = 1, {count} do redis.call('XADD', KEYS[1], '4-' .. i, 'f', i, 'g', string.rep('x', i % {len})) end"
            );
            return ["EVAL".to_owned(), script, "1".to_owned(), key].map(Bytes::from).to_vec();
        }
        if self.rng.chance(1, 2) {
            // One long member is enough.
            return ["ZADD".to_owned(), key, self.score(), "m".repeat(65)]
                .map(Bytes::from)
                .to_vec();
        }
        let kinds = [("SADD", 1, 512), ("HSET", 2, 512), ("ZADD", 2, 128)];
        let (name, per_item, bound) = kinds[self.rng.below(3) as usize];
        let count = self.rng.between(bound - 2, bound + 2);
        let items = (0..count * per_item).map(|number| (number / per_item).to_string());
        [name.to_owned(), key].into_iter().chain(items).map(Bytes::from).collect()
    }

    /// The same command in a script, if its reply is deterministic. Scripts cannot use other
    /// databases.
    fn scripted(&mut self, command: Vec<Bytes>) -> Vec<Bytes> {
        let name = String::from_utf8_lossy(&command[0]).to_lowercase();
        let is_other = reason(&name).is_some() || ["object", "move", "copy"].contains(&&name[..]);
        if is_other || ends_transaction(&command) {
            return command;
        }
        let script = self.pick(&SCRIPTS);
        ["EVAL", script, "0"]
            .map(|arg| Bytes::from_static(arg.as_bytes()))
            .into_iter()
            .chain(command)
            .collect()
    }

    fn queued(&mut self) -> Vec<Bytes> {
        loop {
            let from =
                if self.rng.chance(1, 2) { WAITING.to_owned() } else { self.commands.clone() };
            let command = self.command(&from);
            // A command with a wrong number of arguments aborts the transaction before it starts.
            // Commands with random replies have their own test.
            let is_chance = |name: &[u8]| {
                [&b"SPOP"[..], b"SRANDMEMBER", b"HRANDFIELD", b"ZRANDMEMBER", b"RANDOMKEY"]
                    .contains(&name)
            };
            // The same applies to a subcommand, whose arguments a dataset checks later.
            let is_object = &command[0][..] == b"OBJECT"
                && (command.len() != 3
                    || ![&b"ENCODING"[..], b"REFCOUNT"].contains(&&command[1][..]));
            let is_known = !is_object
                && !ends_transaction(&command)
                && Command::parse(command.clone(), 0).is_ok();
            if is_known && !is_chance(&command[0]) {
                return command;
            }
        }
    }

    fn command(&mut self, from: &str) -> Vec<Bytes> {
        let all: Vec<&str> = from.split(['|', '\n']).collect();
        let template = self.pick(&all).to_owned();
        let mut arguments = Vec::new();
        for arg in template.split(' ') {
            let (hole, repeats) = match arg.strip_suffix('*') {
                Some(hole) => (hole, self.rng.between(1, 4)),
                None => (arg, 1),
            };
            for _ in 0..repeats {
                let holes = match hole {
                    "P" => &["S", "M"][..],
                    "Q" => &["Q", "Q"],
                    _ => &[hole],
                };
                arguments.extend(holes.iter().map(|hole| self.fill(hole)));
            }
        }
        if self.rng.chance(1, 40) {
            let at = self.rng.below(arguments.len() as u64) as usize;
            match self.rng.below(3) {
                0 => drop(arguments.pop()),
                1 => arguments.push("extra".to_owned()),
                // A cursor that no server returned is meaningless.
                _ if template.contains("SCAN") => arguments[at] = "junk".to_owned(),
                _ => arguments[at] = self.pick(&["junk", "", "-1", "0", "\u{e9}"]).to_owned(),
            }
        }
        if arguments.is_empty() {
            arguments.push("PING2".to_owned());
        }
        arguments.into_iter().map(Bytes::from).collect()
    }

    fn fill(&mut self, hole: &str) -> String {
        match hole {
            "K" => self.pick(&KEYS).to_owned(),
            "F" => self.pick(&["f", "g", "1", "2", "", "a-field"]).to_owned(),
            "M" => self.pick(&["x", "y", "z", "1", "2", "x", "7"]).to_owned(),
            "I" => (self.rng.between(0, 14) as i64 - 7).to_string(),
            "C" => (self.rng.between(0, 8) as i64 - 3).to_string(),
            "G" => self
                .pick(&["*", "?", "[a-c]", "[^a]", "x*", "*1*", "a\\*", "[12]", "*e*d"])
                .to_owned(),
            "Z" => self.pick(&["MIN", "MAX", "max"]).to_owned(),
            "S" => self.score(),
            "R" => match self.rng.below(6) {
                0 => self
                    .pick(&["-inf", "+inf", "", "(", " 1", "(-inf", "1e400", "(0x1p3"])
                    .to_owned(),
                1 | 2 => format!("({}", self.score()),
                _ => self.score(),
            },
            "A" => self
                .pick(&[
                    "-", "+", "[x", "(x", "[y", "(1", "[2", "[", "(", "[7", "[zz", "(a", "x", "--",
                    "-", "+",
                ])
                .to_owned(),
            "D" => match self.rng.below(5) {
                0 => self
                    .pick(&[
                        "0-0",
                        "0",
                        "+",
                        "-",
                        "x",
                        "5-x",
                        "05",
                        "18446744073709551615-*",
                        "3-",
                        "4-*",
                    ])
                    .to_owned(),
                1 => self.rng.between(0, 10).to_string(),
                _ => format!("{}-{}", self.rng.between(4, 9), self.rng.below(4)),
            },
            "J" => match self.rng.below(4) {
                0 => self
                    .pick(&["-", "+", "(", "(-", "(18446744073709551615", "(0-0", "(0", "x"])
                    .to_owned(),
                1 => format!("({}", self.fill("D")),
                _ => self.fill("D"),
            },
            "U" => self
                .pick(&["u8", "i8", "u1", "i64", "u63", "i5", "u17", "i33", "u64", "i0", "x"])
                .to_owned(),
            "O" => {
                self.pick(&["0", "7", "8", "13", "100", "3", "#2", "-1", "4294967296"]).to_owned()
            }
            "#C" => format!("#{}", self.rng.below(5)),
            "Q" => match self.rng.below(12) {
                0 => self
                    .pick(&["181", "86", "-85.05112878", "0", "x", "-179.99999", "85"])
                    .to_owned(),
                _ => {
                    format!("{}.{:04}", self.rng.between(0, 80) as i64 - 40, self.rng.below(10_000))
                }
            },
            "W" => self.pick(&["m", "km", "KM", "ft", "mi", "km", "parsec"]).to_owned(),
            "L" => self.pick(&["LEFT", "RIGHT", "left"]).to_owned(),
            "E" => self.rng.between(100, 100_000).to_string(),
            // No reply may depend on whether the servers need microseconds or seconds.
            "Y" => (self.rng.between(100, 100_000) * 1_000).to_string(),
            "H" => self.pick(&["-3", "0", "1000000"]).to_owned(),
            "T" => self.pick(&["4000000000", "4100000000", "4100000000000", "1"]).to_owned(),
            "N" => self.pick(&INCREMENTS).to_owned(),
            "B" => self.pick(&EXTREME_TIMES).to_owned(),
            "X" => self.number(),
            "V" => self.value(),
            arg => arg.to_owned(),
        }
    }

    fn number(&mut self) -> String {
        let digits = self.rng.below(10u64.pow(self.rng.clone().below(18) as u32 + 1));
        let places = self.rng.below(20) as usize;
        let exponent = self.rng.between(0, 60) as i64 - 30;
        match self.rng.below(7) {
            0 => self
                .pick(&[
                    "inf", "-inf", "nan", "1e4930", "-1e4930", "1e-4000", "0x1.8p3", "1e400", ".5",
                    "5.",
                ])
                .to_owned(),
            1 => format!("{digits}e{exponent}"),
            2 => format!("-{digits}e{exponent}"),
            3 => format!("-0.{digits:0places$}"),
            4 => format!("{}.{digits:0places$}", self.rng.below(1000)),
            5 => format!("{}", self.rng.next_u64()),
            _ => format!("0.{digits:0places$}"),
        }
    }

    fn score(&mut self) -> String {
        match self.rng.below(12) {
            0 => self
                .pick(&["inf", "-inf", "nan", "-0", "1e400", "0x1.8p3", "1e-400", "1e17", "x"])
                .to_owned(),
            1 => self.number(),
            2 => format!("{}.{}", self.rng.below(3), self.rng.below(100)),
            _ => (self.rng.between(0, 8) as i64 - 3).to_string(),
        }
    }

    fn value(&mut self) -> String {
        match self.rng.below(10) {
            0 => String::new(),
            1 => "v".repeat(self.rng.between(40, 70) as usize),
            2 => self.rng.below(20_000).to_string(),
            3 => self.number(),
            4 => format!("{:05}", self.rng.below(100)),
            _ => self
                .pick(&["x", "y", "hello", "world", "ohmytext", "mynewtext", "\u{e4}\r\n"])
                .to_owned(),
        }
    }
}
