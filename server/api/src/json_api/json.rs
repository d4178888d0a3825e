//! Converts a message from and to JSON, using its descriptor.

use super::output::{self, Length, Text};
use http::HeaderValue;
use prost_reflect::{DeserializeOptions, DynamicMessage, MessageDescriptor};
use quorate_front_end::budget::UNKNOWN_LEN_BYTES;
use quorate_front_end::grpc::{CallError, PREFIX_LEN_BYTES, Status, encode};
use quorate_front_end::server::Server;
use quorate_types::Bytes;
use std::io;

pub(super) const CONTENT_TYPE: HeaderValue = HeaderValue::from_static("application/json");

const READ: DeserializeOptions = DeserializeOptions::new().deny_unknown_fields(false);
/// The conversion of a longer message would delay the other connections of its thread.
pub(super) const CONVERTED_AT_ONCE_LEN_BYTES: usize = 16 << 10;

/// The first message in `text` as a frame. Empty text is an empty message. As in etcd, any text
/// after the message is ignored.
pub(super) fn read(kind: &MessageDescriptor, text: &[u8]) -> Result<Bytes, CallError> {
    if text.iter().all(u8::is_ascii_whitespace) {
        return encode(&DynamicMessage::new(kind.clone()));
    }
    let mut deserializer = serde_json::Deserializer::from_slice(text);
    let message = DynamicMessage::deserialize_with_options(kind.clone(), &mut deserializer, &READ);
    encode(&message.map_err(|error| CallError::invalid_argument(error.to_string()))?)
}

/// Converts the messages in `frames`, each between `open` and `close`. The text counts for its
/// client's share until the client has read it. That does not wait, because
/// `frames` has waited for its memory.
pub(super) fn write(
    server: &Server,
    kind: &MessageDescriptor,
    frames: &[u8],
    open: &[u8],
    close: &[u8],
) -> Result<Bytes, Status> {
    let unencodable =
        |error| Status::internal(format!("the response cannot be encoded as JSON: {error}"));
    let mut length = Length::default();
    write_all(kind, frames, open, close, &mut length).map_err(unencodable)?;
    let budget =
        if length.0 > UNKNOWN_LEN_BYTES { &server.stages.reads } else { &server.stages.responses };
    let permit = budget.charge(server.client_id(), length.0 as u64);
    let mut text = Vec::with_capacity(length.0);
    write_all(kind, frames, open, close, &mut text).map_err(unencodable)?;
    Ok(permit.hold(text.into(), &server.connection))
}

fn write_all(
    kind: &MessageDescriptor,
    mut frames: &[u8],
    open: &[u8],
    close: &[u8],
    out: &mut impl Text,
) -> io::Result<()> {
    while let Some(([_, length @ ..], rest)) = frames.split_first_chunk::<PREFIX_LEN_BYTES>() {
        let message;
        (message, frames) = rest.split_at(u32::from_be_bytes(*length) as usize);
        out.write_all(open)?;
        output::write(kind, message, out)?;
        out.write_all(close)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::routes::find;
    use super::{output, read};
    use quorate_front_end::grpc::Code;

    /// Parses `text` and formats the result.
    fn again(path: &str, text: &str) -> String {
        let kind = &find(path).expect("a route").input;
        let frame = read(kind, text.as_bytes()).expect(text);
        let mut out = Vec::new();
        output::write(kind, &frame[5..], &mut out).expect("what was read");
        String::from_utf8(out).expect("JSON is text")
    }

    #[test]
    fn what_is_taken_and_how_it_is_written() {
        let check =
            |path: &str, text: &str, expect: &str| assert_eq!(again(path, text), expect, "{text}");
        // Field names in both forms; base64 in both alphabets, with or without padding.
        let range = r#"{"key":"+/8=","range_end":"YQ==","keys_only":true}"#;
        check("kv/range", r#"{"key":"+/8=","range_end":"YQ==","keys_only":true}"#, range);
        check("kv/range", r#"{"key":"-_8","rangeEnd":"YQ","keysOnly":true}"#, range);
        // 64-bit numbers as numbers or strings, up to the maximum.
        check("kv/range", r#"{"limit":7,"revision":"8"}"#, r#"{"limit":"7","revision":"8"}"#);
        check("lease/revoke", r#"{"ID":9223372036854775807}"#, r#"{"ID":"9223372036854775807"}"#);
        check("lease/revoke", r#"{"ID":"-1"}"#, r#"{"ID":"-1"}"#);
        // Enums by name or number. Fields with their default value are left out.
        check(
            "kv/range",
            r#"{"sort_order":"DESCEND","sort_target":4,"limit":0,"count_only":false}"#,
            r#"{"sort_order":"DESCEND","sort_target":"VALUE"}"#,
        );
        check("kv/range", r#"{"sort_order":"NONE","key":""}"#, "{}");
        // Unknown fields and null are ignored.
        check("kv/put", r#"{"key":"YQ==","later":{"a":[1]},"value":null}"#, r#"{"key":"YQ=="}"#);
        check("kv/put", "", "{}");
        check("kv/put", " \n", "{}");
        check("kv/put", r#"{"key":"YQ=="} {"key":"Yg=="}"#, r#"{"key":"YQ=="}"#);
        // A field of a oneof is printed even if it has its default value.
        check(
            "kv/txn",
            r#"{"compare":[{"target":"CREATE","key":"YQ==","createRevision":"0"}]}"#,
            r#"{"compare":[{"target":"CREATE","key":"YQ==","create_revision":"0"}]}"#,
        );
        check("watch", r#"{"create_request":{}}"#, r#"{"create_request":{}}"#);
        check(
            "cluster/member/add",
            r#"{"peerURLs":["http://a:1"]}"#,
            r#"{"peerURLs":["http://a:1"]}"#,
        );
    }

    #[test]
    fn what_is_no_message_is_refused() {
        let kind = &find("kv/put").expect("a route").input;
        for text in [
            "{",
            "x",
            "[]",
            "1",
            r#"{"key":"a"}"#,
            r#"{"key":"*"}"#,
            r#"{"key":1}"#,
            r#"{"lease":"x"}"#,
            r#"{"lease":9223372036854775808}"#,
            r#"{"lease":1.5}"#,
            r#"{"prev_kv":"true"}"#,
        ] {
            assert_eq!(
                read(kind, text.as_bytes()).expect_err(text).code(),
                Code::InvalidArgument,
                "{text}"
            );
        }
        let deep = |levels: usize| {
            let open = r#"{"success":[{"request_txn":"#.repeat(levels);
            format!("{open}{{}}{}", "}]}".repeat(levels))
        };
        let kind = &find("kv/txn").expect("a route").input;
        assert!(read(kind, deep(20).as_bytes()).is_ok());
        assert_eq!(
            read(kind, deep(5000).as_bytes()).expect_err("deep").code(),
            Code::InvalidArgument
        );
    }
}
