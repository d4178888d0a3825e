//! Replies round-trip in both versions, however the input is split. Random input is rejected.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_resp::{Malformed, Protocol, Reply, ReplyLimits, ReplyParser};

fn read<'a>(
    limits: ReplyLimits,
    chunks: impl Iterator<Item = &'a [u8]>,
) -> Result<Vec<Reply>, Malformed> {
    let mut parser = ReplyParser::new(limits);
    let mut replies = Vec::new();
    for chunk in chunks {
        parser.feed(chunk);
        while let Some(reply) = parser.next_reply()? {
            replies.push(reply);
        }
    }
    Ok(replies)
}

fn written(reply: &Reply, protocol: Protocol) -> Vec<u8> {
    let mut out = Vec::new();
    reply.write(protocol, &mut out);
    out
}

fn bytes() -> impl Strategy<Value = Bytes> {
    any::<Vec<u8>>().prop_map(Bytes::from)
}

fn reply() -> impl Strategy<Value = Reply> {
    let line = || "[a-zA-Z ]{0,9}".prop_map(Bytes::from);
    let leaf = prop_oneof![
        line().prop_map(Reply::Status),
        line().prop_map(Reply::Error),
        any::<i64>().prop_map(Reply::Integer),
        any::<f64>()
            .prop_filter("equal to itself", |double| !double.is_nan())
            .prop_map(Reply::Double),
        bytes().prop_map(Reply::Bulk),
        Just(Reply::Null),
        Just(Reply::NullArray),
        (any::<[u8; 3]>(), bytes()).prop_map(|(kind, text)| Reply::Verbatim { kind, text }),
        any::<bool>().prop_map(Reply::Bool),
        "-?[0-9]{1,30}".prop_map(|digits| Reply::BigNumber(digits.into())),
    ];
    leaf.prop_recursive(3, 24, 4, |inner| {
        let pairs = || prop::collection::vec((inner.clone(), inner.clone()), 0..4);
        let items = || prop::collection::vec(inner.clone(), 0..4);
        prop_oneof![
            items().prop_map(Reply::Array),
            items().prop_map(Reply::Set),
            items().prop_map(Reply::Push),
            pairs().prop_map(Reply::Map),
            pairs().prop_map(Reply::Pairs),
        ]
    })
}

/// `reply` as a parser reads it in version 3.
fn as_read(reply: &Reply) -> Reply {
    let all = |items: &[Reply]| items.iter().map(as_read).collect();
    match reply {
        Reply::NullArray => Reply::Null,
        Reply::Array(items) => Reply::Array(all(items)),
        Reply::Set(items) => Reply::Set(all(items)),
        Reply::Push(items) => Reply::Push(all(items)),
        Reply::Map(pairs) => {
            Reply::Map(pairs.iter().map(|(key, value)| (as_read(key), as_read(value))).collect())
        }
        Reply::Pairs(pairs) => {
            let pair = |(first, second): &(Reply, Reply)| {
                Reply::Array(vec![as_read(first), as_read(second)])
            };
            Reply::Array(pairs.iter().map(pair).collect())
        }
        other => other.clone(),
    }
}

proptest! {
    #![proptest_config(quorate_testkit::cases(256))]

    #[test]
    fn version_3_round_trips(reply in reply()) {
        let bytes = written(&reply, Protocol::Resp3);
        let expect = Ok(vec![as_read(&reply)]);
        prop_assert_eq!(&read(ReplyLimits::default(), std::iter::once(&bytes[..])), &expect);
        prop_assert_eq!(&read(ReplyLimits::default(), bytes.chunks(1)), &expect);
    }

    /// Version 2 has fewer types, but a parsed reply encodes to the same bytes again.
    #[test]
    fn version_2_is_written_as_it_was_read(reply in reply()) {
        let bytes = written(&reply, Protocol::Resp2);
        let back = read(ReplyLimits::default(), bytes.chunks(3)).unwrap();
        prop_assert_eq!(back.len(), 1);
        prop_assert_eq!(written(&back[0], Protocol::Resp2), bytes);
    }

    #[test]
    fn noise_never_panics(reply in reply(), noise: Vec<u8>, at: prop::sample::Index, flip in 1u8..) {
        let _ = read(ReplyLimits::default(), std::iter::once(&noise[..]));
        let mut bytes = written(&reply, Protocol::Resp3);
        let at = at.index(bytes.len());
        bytes[at] ^= flip;
        let _ = read(ReplyLimits::default(), bytes.chunks(2));
    }
}

#[test]
fn attributes_are_passed_over_and_errors_may_be_long() {
    let input = b"|1\r\n+ttl\r\n:3\r\n*2\r\n|1\r\n+a\r\n+b\r\n:1\r\n!5\r\nERR a\r\n";
    let expect = Reply::Array(vec![Reply::Integer(1), Reply::error("ERR a")]);
    assert_eq!(read(ReplyLimits::default(), input.chunks(1)), Ok(vec![expect]));
}

#[test]
fn malformed_replies_and_limits() {
    let limits =
        ReplyLimits { items_max: 3, bulk_len_max_bytes: 5, line_len_max_bytes: 8, depth_max: 2 };
    let check = |input: &str, expect: Result<usize, Malformed>| {
        let count = read(limits, std::iter::once(input.as_bytes())).map(|replies| replies.len());
        assert_eq!(count, expect, "{input}");
    };
    check("?1\r\n", Err(Malformed::UnknownKind(b'?')));
    check(":a\r\n", Err(Malformed::BadNumber));
    check("#x\r\n", Err(Malformed::BadNumber));
    check("$-2\r\n", Err(Malformed::BadNumber));
    check("+a\n", Err(Malformed::BadEnd));
    check("\r\n", Err(Malformed::BadEnd));
    check("$1\r\nabc", Err(Malformed::BadEnd));
    check("=3\r\ntxt\r\n", Err(Malformed::BadEnd));
    check("*3\r\n", Ok(0));
    check("*4\r\n", Err(Malformed::BadNumber));
    check("%1\r\n", Ok(0));
    check("%2\r\n", Err(Malformed::BadNumber));
    check("$5\r\nabcde\r\n", Ok(1));
    check("$6\r\n", Err(Malformed::BadNumber));
    check("+1234567", Ok(0));
    check("+12345678", Err(Malformed::BadEnd));
    check("*1\r\n*1\r\n:1\r\n", Ok(1));
    check("*1\r\n*1\r\n*1\r\n", Err(Malformed::TooDeep));
}
