//! The bytes of a Redis connection. The requests in them are executed.

use crate::replicas::Replicas;
use crate::repository::{self, NUMBERS};
use quorate_resp::{
    ReplyLimits, ReplyParser, RequestLimits, RequestParser, put_request, split_inline,
};
use quorate_types::Bytes;
use std::collections::BTreeSet;

pub(crate) fn run(input: &[u8]) {
    let whole = requests(input, usize::MAX);
    assert_eq!(whole, requests(input, 7), "the requests depend on how their bytes arrive");
    let mut replicas = Replicas::new();
    for request in whole {
        replicas.execute(request);
    }
    replicas.check();
    // Services read the replies of other servers.
    let mut parser = ReplyParser::new(ReplyLimits::default());
    parser.feed(input);
    while let Ok(Some(_)) = parser.next_reply() {}
}

/// The requests before the first error.
fn requests(input: &[u8], chunk_len_bytes: usize) -> Vec<Vec<Bytes>> {
    let mut parser = RequestParser::new(RequestLimits::default());
    let mut requests = Vec::new();
    for chunk in input.chunks(chunk_len_bytes) {
        parser.feed(chunk);
        while let Some(request) = parser.next_request().transpose() {
            let Ok(request) = request else { return requests };
            requests.push(request);
        }
    }
    requests
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let paragraphs = repository::redis_commands("");
    // Inline commands stay valid if their length changes.
    let mut seeds: Vec<Vec<u8>> =
        paragraphs.iter().map(|lines| (lines.join("\n") + "\n").into()).collect();
    let mut framed = Vec::new();
    for arguments in paragraphs[0].iter().filter_map(|line| split_inline(line.as_bytes())) {
        put_request(&mut framed, &arguments);
    }
    seeds.push(framed);
    seeds.push(
        b"%1\r\n+a\r\n~2\r\n:1\r\n,1.5\r\n>1\r\n=5\r\ntxt:a\r\n#t\r\n_\r\n(12\r\n-ERR a\r\n"
            .to_vec(),
    );
    // Some commands are in no scenario.
    let data = "SET k 10\nRPUSH l 1 2\nSADD s 1 b\nHSET h 1 2\nZADD z 1 a 2 b\nXADD x 1-1 a b\n";
    for spec in quorate_redis_data::commands() {
        let numbers = " 1".repeat(usize::from(spec.arity.unsigned_abs()).saturating_sub(2));
        let calls = ["k", "l", "s", "h", "z", "x", "new"]
            .map(|key| format!("{} {key}{numbers}\n", spec.name));
        seeds.push((data.to_owned() + &calls.concat()).into());
    }
    seeds
}

pub(crate) fn words() -> Vec<String> {
    let text = repository::redis_commands("").concat().join(" ");
    let is_keyword = |arg: &&str| arg.bytes().all(|byte| byte.is_ascii_uppercase());
    let more = "inf -inf nan ( [ * + - $ > ~ = i64 u63 #1 km GET SET INCRBY OVERFLOW SAT FAIL BIT BYTE AND NOT BY \
                ALPHA STORE STOREDIST FROMMEMBER FROMLONLAT BYRADIUS BYBOX ANY WITHDIST WITHHASH IDX MINMATCHLEN";
    let args = text.split(' ').filter(is_keyword).chain(NUMBERS.split(' ')).chain(more.split(' '));
    args.collect::<BTreeSet<&str>>().iter().map(|arg| format!(" {arg} ")).collect()
}
