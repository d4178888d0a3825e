//! Responses as JSON.
//!
//! Keys and values are bytes. They are strings in `key` and `value` if they are text, and otherwise
//! base64 in `key_base64` and `value_base64`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_client::mvccpb::event::EventType;
use quorate_client::mvccpb::{Event, KeyValue};
use quorate_client::pb;
use serde_json::{Map, Value, json};

/// A key-value pair as JSON.
pub(super) fn kv_json(kv: &KeyValue) -> Value {
    let mut object = Map::new();
    insert_bytes(&mut object, "key", &kv.key);
    insert_bytes(&mut object, "value", &kv.value);
    object.insert("create_revision".to_owned(), kv.create_revision.into());
    object.insert("mod_revision".to_owned(), kv.mod_revision.into());
    object.insert("version".to_owned(), kv.version.into());
    if kv.lease != 0 {
        object.insert("lease".to_owned(), format!("{:x}", kv.lease).into());
    }
    object.into()
}

/// A range response as JSON.
pub(super) fn range_json(response: &pb::RangeResponse) -> Value {
    json!({
        "revision": revision(response.header.as_ref()),
        "count": response.count,
        "more": response.more,
        "kvs": response.kvs.iter().map(kv_json).collect::<Vec<_>>(),
    })
}

/// A put response as JSON.
pub(super) fn put_json(response: &pb::PutResponse) -> Value {
    json!({
        "revision": revision(response.header.as_ref()),
        "prev_kv": response.prev_kv.as_ref().map(kv_json),
    })
}

/// A delete response as JSON.
pub(super) fn delete_json(response: &pb::DeleteRangeResponse) -> Value {
    json!({
        "revision": revision(response.header.as_ref()),
        "deleted": response.deleted,
        "prev_kvs": response.prev_kvs.iter().map(kv_json).collect::<Vec<_>>(),
    })
}

/// A watch event as JSON.
pub(super) fn event_json(event: &Event) -> Value {
    json!({
        "type": event_name(event),
        "kv": event.kv.as_ref().map(kv_json),
        "prev_kv": event.prev_kv.as_ref().map(kv_json),
    })
}

pub(super) fn event_name(event: &Event) -> &'static str {
    if event.r#type() == EventType::Delete { "DELETE" } else { "PUT" }
}

/// The revision in a response header.
pub(super) fn revision(header: Option<&pb::ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

/// Inserts bytes into a JSON object as `name`, or as `name_base64` if they are not text.
fn insert_bytes(object: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    match std::str::from_utf8(bytes) {
        Ok(text) => object.insert(name.to_owned(), text.into()),
        Err(_) => object.insert(format!("{name}_base64"), STANDARD.encode(bytes).into()),
    };
}

#[cfg(test)]
mod tests {
    use quorate_client::mvccpb::KeyValue;

    #[test]
    fn bytes_that_are_not_text_are_told_apart() {
        let kv = KeyValue {
            key: "k".into(),
            value: vec![0xff].into(),
            lease: 255,
            ..Default::default()
        };
        let json = super::kv_json(&kv).to_string();
        assert!(json.contains(r#""key":"k""#), "{json}");
        assert!(json.contains(r#""value_base64":"/w==""#), "{json}");
        assert!(json.contains(r#""lease":"ff""#), "{json}");
    }
}
