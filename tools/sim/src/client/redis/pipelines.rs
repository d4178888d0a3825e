//! Pipelines that use all paths of the router. They have keys of their own, so their replies are
//! known in advance.

use super::{parse, scripts};
use crate::client::state::ClientMemory;
use quorate_redis_data::Command;
use quorate_resp::Reply;

/// Copies the value of a key to one that it does not declare.
const COPY: &str =
    "local value = redis.call('GET', KEYS[1]) redis.call('SET', ARGV[1], value) return value";

/// Commands and their replies. No other call has this `number`.
pub(super) fn with_replies(number: u64, knows: &ClientMemory) -> (Vec<Command>, Vec<Reply>) {
    let [a, b, c, d] = ["a", "b", "c", "d"].map(|name| format!("own/{name}/{number}"));
    let text = Reply::text;
    let integer = Reply::Integer;
    let texts = |all: &[&'static str]| Reply::Array(all.iter().copied().map(text).collect());
    let all = match number % 3 {
        0 => vec![
            (parse(&["INCR", &a]), integer(1)),
            (parse(&["INCRBY", &b, "2"]), integer(2)),
            (parse(&["INCRBY", &c, "3"]), integer(3)),
            (parse(&["MGET", &a, &b, &c]), texts(&["1", "2", "3"])),
            (parse(&["RENAME", &a, &d]), Reply::OK),
            (parse(&["INCR", &d]), integer(2)),
            (parse(&["DEL", &a, &b, &c, &d]), integer(3)),
        ],
        1 => vec![
            (parse(&["INCR", &a]), integer(1)),
            (scripts::call(0, COPY, &["1", &a, &b], knows), text("1")),
            (parse(&["INCR", &a]), integer(2)),
            (scripts::by_name(0, COPY, &["1", &a, &c]), text("2")),
            (parse(&["MGET", &a, &b, &c]), texts(&["2", "1", "2"])),
            (parse(&["DEL", &a, &b, &c]), integer(3)),
        ],
        _ => vec![
            (parse(&["LB.CREATE", &a, "SHARDS", "2"]), Reply::OK),
            (
                parse(&["LB.ADD", &a, "1", "one", "2", "two", "3", "three", "4", "four"]),
                scores(&[1.0, 2.0, 3.0, 4.0]),
            ),
            (parse(&["LB.AHEAD", &a, "2", "two"]), Reply::Array(vec![integer(2), integer(4)])),
            (parse(&["LB.DROP", &a]), integer(1)),
        ],
    };
    all.into_iter().unzip()
}

fn scores(all: &[quorate_resp::Double]) -> Reply {
    Reply::Array(all.iter().copied().map(Reply::Double).collect())
}
