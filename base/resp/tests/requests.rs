//! Requests as they arrive over the network: split anywhere, malformed, or too large.

use bytes::Bytes;
use proptest::prelude::*;
use quorate_resp::{Protocol, ProtocolError, RequestLimits, RequestParser};

type Parsed = (Vec<Vec<Bytes>>, Option<ProtocolError>);

fn encoded(arguments: &[Vec<u8>]) -> Vec<u8> {
    let mut out = format!("*{}\r\n", arguments.len()).into_bytes();
    for argument in arguments {
        out.extend(format!("${}\r\n", argument.len()).bytes());
        out.extend(argument);
        out.extend(b"\r\n");
    }
    out
}

/// Feeds `chunks` one by one, and takes the complete requests after each.
fn parsed<'a>(limits: RequestLimits, chunks: impl Iterator<Item = &'a [u8]>) -> Parsed {
    let mut parser = RequestParser::new(limits);
    let mut requests = Vec::new();
    for chunk in chunks {
        parser.feed(chunk);
        loop {
            match parser.next_request() {
                Ok(Some(request)) => requests.push(request),
                Ok(None) => break,
                Err(error) => return (requests, Some(error)),
            }
        }
    }
    (requests, None)
}

fn whole(input: &[u8]) -> Parsed {
    parsed(RequestLimits::default(), std::iter::once(input))
}

/// Small limits, so that tests hit them.
fn small() -> RequestLimits {
    RequestLimits {
        arguments_max: 3,
        argument_len_max_bytes: 10,
        request_len_max_bytes: 28,
        line_len_max_bytes: 16,
        is_unauthenticated: false,
    }
}

proptest! {
    #![proptest_config(quorate_testkit::cases(256))]

    #[test]
    fn arrays_round_trip(requests in prop::collection::vec(prop::collection::vec(any::<Vec<u8>>(), 1..5), 0..5)) {
        let input: Vec<u8> = requests.iter().flat_map(|request| encoded(request)).collect();
        let expect: Vec<Vec<Bytes>> =
            requests.into_iter().map(|request| request.into_iter().map(Bytes::from).collect()).collect();
        prop_assert_eq!(whole(&input), (expect.clone(), None));
        prop_assert_eq!(parsed(RequestLimits::default(), input.chunks(1)), (expect, None));
    }

    /// Valid and invalid requests parse the same however they are split, up to the first error.
    #[test]
    fn chunk_boundaries_change_nothing(input in "([*$]-?[0-3]\r\n|GET a\r\n|\"|'|a|\r\n|:1\r\n|[*$]2\r\n){0,12}", size in 1usize..7) {
        let once = parsed(small(), std::iter::once(input.as_bytes()));
        prop_assert_eq!(parsed(small(), input.as_bytes().chunks(size)), once);
    }

    #[test]
    fn noise_never_panics(noise: Vec<u8>) {
        let _ = whole(&noise);
        let _ = whole(&[b"*3\r\n$", &noise[..]].concat());
    }
}

#[test]
fn inline_commands_and_arrays_take_turns() {
    let (requests, error) = whole(
        b"\r\n\nPING\r\n*0\r\n*-5\r\n*1\r\n$4\r\nECHO\r\n set 'a b' \"\\x00\"\n*1\rx$1\rxaxx",
    );
    let expect: [&[&[u8]]; 4] = [&[b"PING"], &[b"ECHO"], &[b"set", b"a b", b"\0"], &[b"a"]];
    assert_eq!(error, None);
    assert_eq!(
        requests,
        expect.map(|args| args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect::<Vec<_>>())
    );
}

/// Each text is the reply of Redis 7.0.15.
#[test]
fn malformed_requests_get_the_texts_of_redis() {
    let check = |input: &[u8], expect: &str| {
        let (_, error) = whole(input);
        let mut out = Vec::new();
        error.unwrap_or_else(|| panic!("{expect}")).reply().write(Protocol::Resp2, &mut out);
        assert_eq!(String::from_utf8_lossy(&out), format!("-ERR Protocol error: {expect}\r\n"));
    };
    for input in ["*abc\r\n", "*2147483648\r\n", "*+1\r\n", "*1xx\r\n", "*\r\n", "* 1\r\n"] {
        check(input.as_bytes(), "invalid multibulk length");
    }
    for input in ["*1\r\n$-1\r\n", "*1\r\n$536870913\r\n", "*1\r\n$01\r\n", "*1\r\n$a\r\n"] {
        check(input.as_bytes(), "invalid bulk length");
    }
    check(b"*1\r\n+a\r\n", "expected '$', got '+'");
    check(b"*1\r\n\r\n", "expected '$', got ' '");
    check(&[b"*", &[b'1'; 65_600][..]].concat(), "too big mbulk count string");
    check(&[b"*1\r\n$", &[b'1'; 65_600][..]].concat(), "too big bulk count string");
    check(&[b'a'; 65_600], "too big inline request");
    check(b"a \"b\r\n", "unbalanced quotes in request");
}

#[test]
fn limits_are_hit() {
    let check = |limits: RequestLimits, input: &str, expect: Option<ProtocolError>| {
        assert_eq!(parsed(limits, std::iter::once(input.as_bytes())).1, expect, "{input}");
    };
    check(small(), "*3\r\n", None);
    check(small(), "*4\r\n", Some(ProtocolError::InvalidArgumentCount));
    check(small(), "*1\r\n$10\r\n", None);
    let too_long = |max_len_bytes| Some(ProtocolError::LongRequest { max_len_bytes });
    check(small(), "*1\r\n$11\r\n01234567890\r\n", too_long(10));
    check(small(), "*3\r\n$10\r\n0123456789\r\n$3\r\n", None);
    check(small(), "*2\r\n$10\r\n0123456789\r\n$4\r\n0123\r\n", too_long(28));
    check(small(), "0123456789012345", None);
    check(small(), "01234567890123456", Some(ProtocolError::LongInline));
    let unknown = RequestLimits::unauthenticated();
    check(unknown, "*10\r\n$16384\r\n", None);
    check(unknown, "*11\r\n", Some(ProtocolError::UnauthenticatedArgumentCount));
    check(unknown, "*1\r\n$16385\r\n", Some(ProtocolError::UnauthenticatedArgumentLength));
}

#[test]
fn a_request_that_is_too_long_is_skipped() {
    let mut parser = RequestParser::new(small());
    let long = b"*3\r\n$1\r\na\r\n$11\r\n01234567890\r\n$1\r\n*\r\n*1\r\n$1\r\nb\r\n";
    for chunk in long.chunks(3) {
        assert!(parser.buffer().len() < 20, "it is not kept");
        parser.feed(chunk);
        match parser.next_request() {
            Ok(None) => {}
            Ok(request) => return assert_eq!(request, Some(vec![Bytes::from_static(b"b")])),
            Err(error) => assert!(error.is_skipped()),
        }
    }
    panic!("the next request is complete");
}

#[test]
fn a_long_argument_says_how_much_is_missing() {
    let mut parser = RequestParser::new(RequestLimits::default());
    parser.feed(b"*1\r\n$1000\r\nabc");
    assert_eq!(parser.next_request(), Ok(None));
    assert_eq!(parser.missing_len_bytes(), 999);
    parser.buffer().extend_from_slice(&[b'x'; 999]);
    assert_eq!(parser.next_request().unwrap().unwrap()[0].len(), 1000);
}
