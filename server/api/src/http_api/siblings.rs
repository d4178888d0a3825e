//! Keys that keep all concurrent values: `/v1/keyspaces/NAME/siblings/KEY`.
//!
//! **Problem.** Without a leader, two clients can write the same key at the same time, and the last
//! write wins. Some values, such as documents, need the application to merge them. **Idea.** As in
//! Dynamo, a read returns all values that no later write has replaced, called *siblings*, with a
//! context. A write with this context replaces exactly these.
//!
//! The key is a hash: each value has a field with a random name, and the context is the list of
//! these names. A write deletes the fields in its context, and adds one. So concurrent writes never
//! touch the same field.
//!
//! Another node may not have these fields yet, and its clock may be behind. Then they would arrive
//! as newer than their deletion, and return. So the context also has a session token, if other
//! nodes may lack anything: such a node first waits for what the client has read.

use super::redis_command::{StoredValue, failed};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use quorate_front_end::redis::RedisSession;
use quorate_front_end::server::Server;
use quorate_front_end::session::Seen;
use quorate_http::{ErrorCode, Response, json_error, json_response};
use quorate_idempotency::{fingerprint, optional_key_of};
use quorate_resp::Reply;
use quorate_types::{Bytes, ClusterId};
use schemars::JsonSchema;
use serde::Serialize;

/// The header for contexts in requests and responses.
const HEADER: &str = "quorate-context";
/// The length of a field's name, and of the random bytes that it stands for.
const FIELD_LEN_BYTES: usize = 16;
const RANDOM_LEN_BYTES: usize = 12;
/// No field contains it.
const TOKEN_START: u8 = b'.';
/// More are refused, so that clients that never read cannot fill the disk.
const SIBLINGS_MAX: i64 = 100;

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct Siblings {
    siblings: Vec<StoredValue>,
    /// A write with this context replaces these values.
    context: String,
}

#[derive(Serialize, JsonSchema)]
#[schemars(inline)]
pub(super) struct SiblingWritten {
    ok: bool,
    context: String,
}

/// Handles a request for the siblings of `key`.
pub(super) async fn respond(
    server: &Server,
    session: &mut RedisSession,
    method: &Method,
    headers: &HeaderMap,
    database: u16,
    key: Bytes,
    value: Bytes,
) -> Response {
    let context = headers.get(HEADER).map(HeaderValue::as_bytes).unwrap_or_default();
    let cluster = server.handle.cluster_id();
    let Some((seen, updates)) = decode(context, cluster) else {
        let text = format!("{HEADER}: this is not a context of this key: read the key first");
        return json_error(ErrorCode::InvalidRequest, &text);
    };
    session.resume_from(&updates);

    let token_of = |session: &RedisSession| token(&session.seen_updates(database), cluster);
    let arg = Bytes::from_static;
    let memory = &server.options.memory;
    match *method {
        Method::DELETE if seen.is_empty() => {
            let text =
                format!("{HEADER} is missing: read the key first, and delete what you have seen");
            json_error(ErrorCode::ContextRequired, &text)
        }
        Method::DELETE => {
            let args = [vec![arg(b"hdel"), key], seen].concat();
            written(&session.run(memory, args, database).await, &[])
        }
        Method::PUT => {
            match session.run(memory, vec![arg(b"hlen"), key.clone()], database).await {
                Reply::Error(text) => return failed(&text),
                Reply::Integer(count) if count - seen.len() as i64 >= SIBLINGS_MAX => {
                    let text = format!(
                        "the key has {count} siblings: read them, and write with their context"
                    );
                    return json_error(ErrorCode::Conflict, &text);
                }
                _ => {}
            }

            let field = match optional_key_of(headers) {
                // A repetition writes the same field.
                Ok(Some(key)) => Some(field_of(&key, context, &value)),
                Ok(None) => new_field(),
                Err(problem) => return problem.buffered(),
            };
            let Some(field) = field else {
                return json_error(ErrorCode::Internal, "the system has no random numbers");
            };

            let add = vec![arg(b"hset"), key.clone(), field.clone(), value];
            let delete = (!seen.is_empty()).then(|| [vec![arg(b"hdel"), key], seen].concat());
            // In this order, the hash is never empty, so it keeps its expiry.
            let commands = [add].into_iter().chain(delete).collect();
            let reply = session.run_together(memory, Vec::new(), commands, database).await;
            written(&reply, &[field.to_vec(), token_of(session)].concat())
        }
        _ => {
            let reply = session.run(memory, vec![arg(b"hgetall"), key], database).await;
            read(&reply, token_of(session))
        }
    }
}

/// Whether this can be the name of a value's field.
fn is_field(name: &[u8]) -> bool {
    BASE64.decode(name).is_ok_and(|bytes| bytes.len() == RANDOM_LEN_BYTES)
}

/// The fields in a context, and what their reader has seen; `None` if it is malformed.
fn decode(context: &[u8], cluster: ClusterId) -> Option<(Vec<Bytes>, Seen)> {
    let end = context.iter().position(|byte| *byte == TOKEN_START).unwrap_or(context.len());
    let (fields, token) = context.split_at(end);
    let fields = fields.chunks(FIELD_LEN_BYTES);
    let fields = fields.map(|field| is_field(field).then(|| Bytes::copy_from_slice(field)));
    Some((
        fields.collect::<Option<_>>()?,
        Seen::decode(token.get(1..).unwrap_or_default(), cluster).ok()?,
    ))
}

/// The token after the fields in a context; empty if every node has what was read.
fn token(seen: &Seen, cluster: ClusterId) -> Vec<u8> {
    let is_everywhere = *seen == Seen::default();
    if is_everywhere {
        Vec::new()
    } else {
        [&[TOKEN_START], seen.token(cluster).as_bytes()].concat()
    }
}

/// The field for a write with an idempotency key. Sixteen hexadecimal digits are a valid name, too.
fn field_of(key: &str, context: &[u8], value: &[u8]) -> Bytes {
    let mut field = fingerprint(&[key, &String::from_utf8_lossy(context)], value);
    field.truncate(FIELD_LEN_BYTES);
    field.into()
}

fn new_field() -> Option<Bytes> {
    let mut bytes = [0; RANDOM_LEN_BYTES];
    getrandom::fill(&mut bytes).ok()?;
    Some(BASE64.encode(bytes).into())
}

fn read(reply: &Reply, token: Vec<u8>) -> Response {
    let pairs = match reply {
        Reply::Error(text) => return failed(text),
        Reply::Map(pairs) if !pairs.is_empty() => pairs,
        _ => return json_error(ErrorCode::KeyNotFound, "no such key"),
    };
    if !pairs.iter().all(|(field, _)| matches!(field, Reply::Bulk(field) if is_field(field))) {
        let text = "the key has a hash that was written with Redis commands: read it with these";
        return json_error(ErrorCode::WrongType, text);
    }
    let text =
        |reply: &Reply| if let Reply::Bulk(text) = reply { text.clone() } else { Bytes::new() };
    // Each node has the fields in an order of its own.
    let mut siblings: Vec<(Bytes, Bytes)> =
        pairs.iter().map(|(field, value)| (text(field), text(value))).collect();
    siblings.sort_unstable();
    let context: Vec<u8> =
        siblings.iter().flat_map(|(field, _)| field.to_vec()).chain(token).collect();
    let siblings = siblings.iter().map(|(_, value)| StoredValue::of(value)).collect();
    with_context(
        &Siblings { siblings, context: String::from_utf8_lossy(&context).into() },
        &context,
    )
}

/// `reply` is that of one command, or of several that were executed together.
fn written(reply: &Reply, context: &[u8]) -> Response {
    let replies =
        if let Reply::Array(replies) = reply { replies } else { std::slice::from_ref(reply) };
    let failure = replies
        .iter()
        .find_map(|reply| if let Reply::Error(text) = reply { Some(text) } else { None });
    match failure {
        Some(text) => failed(text),
        None => with_context(
            &SiblingWritten { ok: true, context: String::from_utf8_lossy(context).into() },
            context,
        ),
    }
}

fn with_context(body: &impl Serialize, context: &[u8]) -> Response {
    let mut response = json_response(StatusCode::OK, body);
    if let Ok(context) = HeaderValue::from_bytes(context) {
        response.headers_mut().insert(HEADER, context);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::{FIELD_LEN_BYTES, decode, new_field, token};
    use quorate_front_end::session::Seen;
    use quorate_types::{ClusterId, NodeId, ReplicaId};

    const CLUSTER: ClusterId = ClusterId(7);

    #[test]
    fn a_context_has_fields_and_what_their_reader_has_seen() {
        let new: Vec<_> = (0..3).map(|_| new_field().expect("random numbers")).collect();
        let context = new.concat();
        let mut seen = Seen::default();
        assert_eq!(token(&seen, CLUSTER), b"", "every node has all of it");
        assert_eq!(decode(&context, CLUSTER), Some((new.clone(), seen.clone())));
        assert_eq!(decode(b"", CLUSTER), Some((Vec::new(), Seen::default())));
        for malformed in [&context[1..], b"sixteen letters!", b".token", b"x."] {
            assert_eq!(decode(malformed, CLUSTER), None);
        }
        let update = (ReplicaId { node: NodeId(3), incarnation: 1 }, 12);
        seen.note_updates(
            quorate_types::GroupId(512),
            &[(0, [update].into_iter().collect())].into_iter().collect(),
        );
        let whole = [&context[..], &token(&seen, CLUSTER)].concat();
        assert!(whole.len() > 3 * FIELD_LEN_BYTES);
        assert_eq!(decode(&whole, CLUSTER), Some((new, seen)));
    }
}
