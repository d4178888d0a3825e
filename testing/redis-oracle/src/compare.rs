//! Compares two replies. They must have the same bytes, except for the commands in [`FREE`].

use bytes::Bytes;
use quorate_redis_data::{Command, Dataset, Outcome, UnixMs};
use quorate_resp::{Protocol, Reply, ReplyLimits, ReplyParser, double_text, parse_double};

/// The maximum difference between two clocks that are read one after the other.
const CLOCK_SLACK_MS: i64 = 10_000;

#[derive(Clone, Copy, PartialEq)]
enum Freedom {
    /// Any order.
    Order,
    /// Any order, unless the key's value is small, so that Redis keeps its order.
    OrderIfLarge,
    /// Any selection of the key's members, with the same count and shape. All of them must exist.
    Choice,
    /// Any of the keys.
    AnyKey,
    /// Any number.
    Number,
    /// A number that may be larger than ours.
    More,
    /// Numbers that differ by at most this much.
    Near(i64),
    /// Equal except for times, and for statistics of a tree that only Redis has.
    Times,
    /// `raw` instead of `embstr`, for a string of more than 32 bytes.
    Embedded,
}

/// The commands whose replies are not deterministic in Redis, with the reasons.
const FREE: [(&str, Freedom, &str); 26] = [
    ("keys", Freedom::Order, "Redis walks a hash table whose seed is random"),
    ("scan", Freedom::Order, "as `KEYS`"),
    (
        "sinter",
        Freedom::Order,
        "a table's order; of integers, the order in which Redis looks at the sets",
    ),
    ("sunion", Freedom::Order, "gathered in a table"),
    ("sdiff", Freedom::Order, "gathered in a table"),
    ("smembers", Freedom::OrderIfLarge, "a table's order, unless all members are integers"),
    ("sscan", Freedom::OrderIfLarge, "as `SMEMBERS`"),
    ("hgetall", Freedom::OrderIfLarge, "a table's order, unless the hash is small"),
    ("hkeys", Freedom::OrderIfLarge, "as `HGETALL`"),
    ("hvals", Freedom::OrderIfLarge, "as `HGETALL`"),
    ("hscan", Freedom::OrderIfLarge, "as `HGETALL`"),
    ("spop", Freedom::Choice, "drawn by chance"),
    ("srandmember", Freedom::Choice, "drawn by chance"),
    ("hrandfield", Freedom::Choice, "drawn by chance"),
    ("zrandmember", Freedom::Choice, "drawn by chance"),
    ("zscan", Freedom::OrderIfLarge, "as `HGETALL`"),
    ("randomkey", Freedom::AnyKey, "drawn by chance"),
    (
        "object encoding",
        Freedom::Embedded,
        "Redis and Valkey have different limits, which include the key",
    ),
    ("object refcount", Freedom::Number, "a queued command counts as a holder of its value"),
    ("dbsize", Freedom::More, "Redis counts keys whose time has come until it removes them"),
    ("ttl", Freedom::Near(CLOCK_SLACK_MS / 1000), "clocks are read one after the other"),
    ("pttl", Freedom::Near(CLOCK_SLACK_MS), "as `TTL`"),
    ("expiretime", Freedom::Near(CLOCK_SLACK_MS / 1000), "as `TTL`, if the expiry was relative"),
    ("pexpiretime", Freedom::Near(CLOCK_SLACK_MS), "as `EXPIRETIME`"),
    ("xpending", Freedom::Times, "as `TTL`"),
    ("xinfo", Freedom::Times, "as `TTL`"),
];

/// Why the reply to this command is not deterministic in Redis; `None` if it is.
#[must_use]
pub fn reason(command: &str) -> Option<&'static str> {
    FREE.iter().find(|(free, ..)| *free == command).map(|(.., why)| *why)
}

pub struct Responses<'a> {
    pub args: &'a [Bytes],
    pub theirs: &'a [u8],
    pub ours: &'a [u8],
    /// The dataset when the command was evaluated, or later.
    pub dataset: &'a Dataset,
    pub now: UnixMs,
}

fn parsed(bytes: &[u8]) -> Reply {
    let mut parser = ReplyParser::new(ReplyLimits::default());
    parser.feed(bytes);
    parser.next_reply().unwrap().unwrap()
}

/// The reply, with long numbers in their shortest form. The algorithm of Redis, Grisu2, sometimes
/// needs more digits for the same double, or ends with another one.
fn shortest(bytes: &[u8]) -> Reply {
    fn shorten(reply: Reply) -> Reply {
        match reply {
            Reply::Bulk(text) => {
                let digits = text
                    .iter()
                    .take_while(|byte| **byte != b'e')
                    .filter(|byte| byte.is_ascii_digit());
                let is_long =
                    (16..=17).contains(&digits.skip_while(|digit| **digit == b'0').count());
                let number = parse_double(&text).filter(|_| is_long && text.contains(&b'.'));
                Reply::Bulk(number.map_or(text, |number| double_text(number).into()))
            }
            Reply::Array(items) => Reply::Array(items.into_iter().map(shorten).collect()),
            other => other,
        }
    }
    shorten(parsed(bytes))
}

pub fn compare(responses: &Responses<'_>) -> Result<(), String> {
    // The reader of `theirs` keeps the value of a double, not its digits.
    if responses.theirs == responses.ours || shortest(responses.theirs) == shortest(responses.ours)
    {
        return Ok(());
    }
    let mut name = String::from_utf8_lossy(&responses.args[0]).to_lowercase();
    if name == "object" && responses.args.len() > 1 {
        name = format!("{name} {}", String::from_utf8_lossy(&responses.args[1]).to_lowercase());
    }
    let Some((_, freedom, why)) = FREE.iter().find(|(free, ..)| *free == name) else {
        return Err("the bytes differ".to_owned());
    };
    let theirs = shortest(responses.theirs);
    let ours = shortest(responses.ours);
    let is_same = match freedom {
        Freedom::Order => sorted(&theirs) == sorted(&ours),
        Freedom::OrderIfLarge => is_large(responses) && sorted(&theirs) == sorted(&ours),
        Freedom::Choice => {
            shape(&theirs) == shape(&ours)
                && bulks(&theirs).iter().all(|member| is_member(responses, member))
        }
        Freedom::AnyKey => {
            let Reply::Bulk(key) = &theirs else { return Err("no key was drawn".to_owned()) };
            responses.dataset.keys(0, responses.now).any(|stored| stored == key)
                && shape(&theirs) == shape(&ours)
        }
        Freedom::Number => matches!((&theirs, &ours), (Reply::Integer(_), Reply::Integer(_))),
        Freedom::More => {
            matches!((&theirs, &ours), (Reply::Integer(theirs), Reply::Integer(ours)) if theirs > ours)
        }
        Freedom::Near(slack) => match (&theirs, &ours) {
            (Reply::Integer(one), Reply::Integer(other)) => {
                one.min(other) >= &0 && one.abs_diff(*other) <= slack.unsigned_abs()
            }
            _ => false,
        },
        Freedom::Embedded => {
            let len = send_request(responses, &[b"STRLEN", &responses.args[2]]);
            (theirs, ours) == (Reply::text("raw"), Reply::text("embstr"))
                && matches!(len, Reply::Integer(33..))
        }
        Freedom::Times => timeless(&theirs) == timeless(&ours),
    };
    if is_same { Ok(()) } else { Err(format!("the replies differ more than permitted ({why})")) }
}

fn send_request(responses: &Responses<'_>, args: &[&[u8]]) -> Reply {
    let args = args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect();
    let command = Command::parse(args, 0).unwrap();
    match responses.dataset.clone().evaluate(responses.now, 0, &command).outcome {
        Outcome::Reply(reply) => reply,
        Outcome::WouldBlock { .. } => panic!("looking does not wait"),
    }
}

/// Whether the key's value no longer has its compact encoding.
fn is_large(responses: &Responses<'_>) -> bool {
    let encoding = send_request(responses, &[b"OBJECT", b"ENCODING", &responses.args[1]]);
    ["hashtable", "skiplist"].map(Reply::text).contains(&encoding)
}

/// Whether the key holds `member`, as a member, a score, a field or a field's value.
fn is_member(responses: &Responses<'_>, member: &Bytes) -> bool {
    let key = &responses.args[1];
    let all = match send_request(responses, &[b"TYPE", key]) {
        Reply::Status(kind) if &kind[..] == b"set" => send_request(responses, &[b"SMEMBERS", key]),
        Reply::Status(kind) if &kind[..] == b"zset" => {
            send_request(responses, &[b"ZRANGE", key, b"0", b"-1", b"WITHSCORES"])
        }
        _ => send_request(responses, &[b"HGETALL", key]),
    };
    let mut written = Vec::new();
    all.write(Protocol::Resp2, &mut written);
    bulks(&parsed(&written)).contains(member)
}

fn bulks(reply: &Reply) -> Vec<Bytes> {
    match reply {
        Reply::Bulk(bytes) => vec![bytes.clone()],
        Reply::Array(items) | Reply::Set(items) => items.iter().flat_map(bulks).collect(),
        Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::Table(pairs) => {
            pairs.iter().flat_map(|(a, b)| [bulks(a), bulks(b)].concat()).collect()
        }
        _ => Vec::new(),
    }
}

/// The reply without times, and without the fields that came after Redis 7.4. A pending entry has
/// its id, perhaps its consumer, a time, and how often it was delivered.
fn timeless(reply: &Reply) -> Reply {
    const TIMES: [&str; 5] = ["idle", "inactive", "seen-time", "active-time", "radix-tree-nodes"];
    const NEWER: [&str; 7] = [
        "idmp-duration",
        "idmp-maxsize",
        "pids-tracked",
        "iids-tracked",
        "iids-added",
        "iids-duplicates",
        "nacked-count",
    ];
    let is_newer = |name: &Reply| NEWER.iter().any(|newer| *name == Reply::text(newer));
    // -1 stands for never.
    let any_time =
        |time: &Reply| if *time == Reply::Integer(-1) { time.clone() } else { Reply::Null };
    let is_time = |name: &Reply| TIMES.iter().any(|time| *name == Reply::text(time));
    match reply {
        Reply::Array(items) => {
            let is_pending =
                matches!(&items[..], [Reply::Bulk(_), .., Reply::Integer(_), Reply::Integer(_)])
                    && matches!(items.len(), 3 | 4);
            let item = |(at, item): (usize, &Reply)| {
                let is_time = if is_pending {
                    at == items.len() - 2
                } else {
                    at > 0 && is_time(&items[at - 1])
                };
                if is_time { any_time(item) } else { timeless(item) }
            };
            let is_compared = |(at, _): &(usize, &Reply)| !is_newer(&items[at - at % 2]);
            Reply::Array(items.iter().enumerate().filter(is_compared).map(item).collect())
        }
        Reply::Map(pairs) => {
            let pair = |(name, value): &(Reply, Reply)| {
                (name.clone(), if is_time(name) { any_time(value) } else { timeless(value) })
            };
            Reply::Map(pairs.iter().filter(|(name, _)| !is_newer(name)).map(pair).collect())
        }
        other => other.clone(),
    }
}

/// The reply with all random parts replaced by constants.
fn shape(reply: &Reply) -> Reply {
    match reply {
        Reply::Bulk(_) => Reply::Bulk(Bytes::new()),
        Reply::Double(_) => Reply::Double(0.0),
        Reply::Array(items) => Reply::Array(items.iter().map(shape).collect()),
        Reply::Set(items) => Reply::Set(items.iter().map(shape).collect()),
        other => other.clone(),
    }
}

/// The reply with its items sorted. Pairs stay together.
fn sorted(reply: &Reply) -> Reply {
    let sort = |items: &[Reply]| -> Vec<Reply> {
        let mut items: Vec<Reply> = items.iter().map(sorted).collect();
        items.sort_by_key(|item| format!("{item:?}"));
        items
    };
    match reply {
        Reply::Array(items) => Reply::Array(sort(items)),
        Reply::Set(items) => Reply::Set(sort(items)),
        Reply::Map(pairs) => {
            let mut pairs = pairs.clone();
            pairs.sort_by_key(|pair| format!("{pair:?}"));
            Reply::Map(pairs)
        }
        other => other.clone(),
    }
}
