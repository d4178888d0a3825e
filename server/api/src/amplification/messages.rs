//! Builds extreme requests from the definition of a message.

use super::node::{LEASE, OLD_REVISION};
use prost::Message;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value};
use quorate_proto::ratelimit::rate_limit_descriptor::Entry;
use quorate_proto::ratelimit::{RateLimitDescriptor, RateLimitRequest};

/// A number of items that a list may have, even inside another list of this length.
pub(super) const MANY: usize = 32;
/// The longest message that a node accepts by default, without its margin.
const LONGEST_BYTES: usize = 3 << 19;
/// Longer than any key.
const LONG_BYTES: usize = 40_000;
/// How often a message may contain its own type when its fields are varied.
const NESTING_MAX: usize = 2;
/// How often a message contains its own type in a plain chain.
const CHAIN_LEN: usize = 45;

/// A message or value with its description.
type Named<T> = (String, T);

/// A request in both encodings.
pub(super) struct ExtremeRequest {
    pub(super) name: String,
    pub(super) encoded: Vec<u8>,
    pub(super) json: String,
}

impl ExtremeRequest {
    fn of((name, message): Named<DynamicMessage>) -> ExtremeRequest {
        ExtremeRequest {
            name,
            encoded: message.encode_to_vec(),
            json: serde_json::to_string(&message).unwrap(),
        }
    }
}

/// Messages that concern all data. Each has one extreme value, in one of its fields at any depth.
pub(super) fn extremes(kind: &MessageDescriptor) -> Vec<ExtremeRequest> {
    let mut all: Vec<ExtremeRequest> =
        varied(kind, &[]).into_iter().map(ExtremeRequest::of).collect();
    for field in kind.fields().filter(FieldDescriptor::is_list) {
        let one = with(kind, &field, Value::List(vec![Value::default_value(&field.kind())]))
            .encode_to_vec();
        let item = if field.kind().as_message().is_some() { "{}," } else { "\"\"," };
        all.push(ExtremeRequest {
            name: format!("the most empty {}", field.name()),
            encoded: one.repeat(LONGEST_BYTES / one.len()),
            json: format!(
                r#"{{"{}":[{}]}}"#,
                field.name(),
                item.repeat(LONGEST_BYTES / 2).trim_end_matches(',')
            ),
        });
        all.extend(
            chain(kind, &field)
                .map(|chain| ExtremeRequest::of((format!("a chain of {}", field.name()), chain))),
        );
    }
    all
}

/// Requests of Envoy, whose definitions are not part of the JSON API.
pub(super) fn rate_limit_extremes() -> Vec<ExtremeRequest> {
    let extreme = |(descriptors, entries)| {
        let descriptor = RateLimitDescriptor {
            entries: vec![Entry::default(); entries],
            ..RateLimitDescriptor::default()
        };
        let domain = "d".to_owned();
        let name = format!("{descriptors} descriptors of {entries} entries");
        let request = RateLimitRequest {
            domain,
            descriptors: vec![descriptor; descriptors],
            hits_addend: u32::MAX,
        };
        ExtremeRequest { name, encoded: request.encode_to_vec(), json: String::new() }
    };
    [(MANY, MANY), (1, LONGEST_BYTES / 2), (LONGEST_BYTES / 2, 0)].map(extreme).into()
}

/// A message that concerns all keys.
fn ordinary(kind: &MessageDescriptor) -> DynamicMessage {
    let mut message = DynamicMessage::new(kind.clone());
    for field in kind.fields().filter(|field| !field.is_list()) {
        match (field.name(), field.kind()) {
            ("key" | "name", Kind::Bytes) => message.set_field(&field, Value::Bytes("a".into())),
            ("range_end", Kind::Bytes) => message.set_field(&field, Value::Bytes("b".into())),
            ("ID", Kind::Int64) => message.set_field(&field, Value::I64(LEASE)),
            // All keys have a version, so the comparison reads all of them.
            ("result", Kind::Enum(_)) => message.set_field(&field, Value::EnumNumber(1)),
            _ => {}
        }
    }
    message
}

fn with(kind: &MessageDescriptor, field: &FieldDescriptor, value: Value) -> DynamicMessage {
    let mut message = ordinary(kind);
    message.set_field(field, value);
    message
}

/// `outer` has the types of the messages around this one.
fn varied(kind: &MessageDescriptor, outer: &[MessageDescriptor]) -> Vec<Named<DynamicMessage>> {
    let mut all = vec![("ordinary values".to_owned(), ordinary(kind))];
    let outer = [outer, std::slice::from_ref(kind)].concat();
    let nesting = outer.iter().filter(|other| *other == kind).count();
    let mut kinds = Vec::new();
    for field in kind.fields().filter(|_| nesting <= NESTING_MAX) {
        // Further lists of one type add nothing.
        if field.is_list() && kinds.contains(&field.kind()) {
            continue;
        }
        kinds.push(field.kind());
        let values = values(&field, &outer);
        let write = values
            .iter()
            .find(|(name, _)| name.starts_with("request_put"))
            .map(|(_, put)| put.clone());
        for (name, value) in values {
            let name = format!("{}: {name}", field.name());
            if !field.is_list() {
                all.push((name, with(kind, &field, value)));
                continue;
            }
            let items = vec![value; MANY];
            // With a write, a transaction is executed from the log.
            if let Some(write) = write.clone().filter(|_| outer.len() == 1) {
                let items = [&[write], &items[..]].concat();
                all.push((
                    format!("a put and {MANY} {name}"),
                    with(kind, &field, Value::List(items)),
                ));
            }
            all.push((format!("{MANY} {name}"), with(kind, &field, Value::List(items))));
        }
    }
    all
}

fn values(field: &FieldDescriptor, outer: &[MessageDescriptor]) -> Vec<Named<Value>> {
    // Long values cannot be repeated, and the ends of numbers need only be tried once.
    let is_alone = outer.len() == 1;
    let values = match field.kind() {
        Kind::Message(kind) => {
            let all = varied(&kind, outer).into_iter();
            return all.map(|(name, message)| (name, Value::Message(message))).collect();
        }
        Kind::Bytes if is_alone => {
            return vec![("long".to_owned(), Value::Bytes(vec![0; LONG_BYTES].into()))];
        }
        Kind::String if is_alone => {
            return vec![("long".to_owned(), Value::String("a".repeat(LONG_BYTES)))];
        }
        Kind::Bytes | Kind::String => Vec::new(),
        Kind::Bool => vec![Value::Bool(true)],
        Kind::Int64 if is_alone => [1, OLD_REVISION, -1, i64::MAX, i64::MIN].map(Value::I64).into(),
        Kind::Int64 => vec![Value::I64(OLD_REVISION)],
        Kind::Uint64 => vec![Value::U64(u64::MAX)],
        Kind::Uint32 => vec![Value::U32(u32::MAX)],
        Kind::Enum(values) => values
            .values()
            .last()
            .map(|last| Value::EnumNumber(last.number()))
            .into_iter()
            .collect(),
        other => panic!("add extreme values for {other:?}"),
    };
    values.into_iter().map(|value| (format!("{value:?}"), value)).collect()
}

/// Messages of one type within each other, if `list` allows that.
fn chain(kind: &MessageDescriptor, list: &FieldDescriptor) -> Option<DynamicMessage> {
    let item = list.kind().as_message()?.clone();
    let back = item.fields().find(|field| field.kind().as_message() == Some(kind))?;
    let around = |inner, _| {
        with(
            kind,
            list,
            Value::List(vec![Value::Message(with(&item, &back, Value::Message(inner)))]),
        )
    };
    Some((0..CHAIN_LEN).fold(ordinary(kind), around))
}
