//! Valid, nearly valid and invalid requests: Redis and the parser read them alike, and stop at the
//! same byte with the same error.

use quorate_redis_data::Command;
use quorate_redis_oracle::Server;
use quorate_resp::{Protocol, Reply, RequestLimits, RequestParser};
use quorate_testkit::seeds;
use quorate_types::Rng;

const CHUNKS: [&str; 26] = [
    "PING\r\n",
    "PING\n",
    "*1\r\n$4\r\nPING\r\n",
    "*1\r\n$4\r\nPING\r\n",
    "*2\r\n$3\r\nfoo\r\n$0\r\n\r\n",
    "*0\r\n",
    "*-1\r\n",
    "\r\n",
    "\n",
    "*1\r\n",
    "*2\r\n",
    "$4\r\n",
    "$1\r\n",
    "PING",
    "foo 'a b' \"c\\x41\\n\"\r\n",
    "\"\\x50ING\"\r\n",
    " \t\r\n",
    "*x\r\n",
    "*+1\r\n",
    "$-1\r\n",
    "$01\r\n",
    ":1\r\n",
    "\"a\r\n",
    "'a'b\r\n",
    "*1\rx$4\rxPINGxx",
    "\r",
];

/// The bytes that a client gets for `input`, if that ends in an error. Only then does Redis close
/// the connection, so that the test has seen all output.
fn expected(input: &[u8]) -> Option<Vec<u8>> {
    let mut parser = RequestParser::new(RequestLimits::default());
    parser.feed(input);
    let mut out = Vec::new();
    loop {
        let args = match parser.next_request() {
            Ok(args) => args?,
            Err(error) => {
                error.reply().write(Protocol::Resp2, &mut out);
                return Some(out);
            }
        };
        if args[0].eq_ignore_ascii_case(b"PING") {
            match &args[1..] {
                [] => Reply::Status("PONG".into()).write(Protocol::Resp2, &mut out),
                [arg] => Reply::Bulk(arg.clone()).write(Protocol::Resp2, &mut out),
                _ => return None,
            }
        } else {
            Command::parse(args, 0).err()?.write(Protocol::Resp2, &mut out);
        }
    }
}

/// Draws `count` inputs, and compares those that end in an error. Returns their number.
pub fn check(server: &Server, count: u64) -> usize {
    let mut compared = 0;
    for seed in seeds(count) {
        let mut rng = Rng::new(seed);
        let items = (0..rng.between(1, 8)).map(|_| CHUNKS[rng.below(CHUNKS.len() as u64) as usize]);
        let input: String = items.collect();
        if let Some(expect) = expected(input.as_bytes()) {
            let got = server.all_for(input.as_bytes());
            assert_eq!(
                String::from_utf8_lossy(&got),
                String::from_utf8_lossy(&expect),
                "seed {seed}: {input:?}"
            );
            compared += 1;
        }
    }
    compared
}
