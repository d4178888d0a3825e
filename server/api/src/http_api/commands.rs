//! Any Redis command over HTTP: `POST /v1/keyspaces/NAME/commands`.
//!
//! The body is a command as a JSON array, such as `["GET", "greeting"]`, or an array of commands.
//! They run one after the other, with the permissions of the token's user. The body can also be a
//! conditional transaction: its commands take effect together, and only if some reads return what
//! the client expects. A digest can stand for a long result. With an `Idempotency-Key`, a repeated
//! request does not run again.

use super::redis_command::{bounded_json, code_of, failed, with_token};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::request::Parts;
use http::{HeaderMap, StatusCode};
use quorate_front_end::command_keys::{Keyed, RECORDS};
use quorate_front_end::gate::Caller;
use quorate_front_end::redis::RedisSession;
use quorate_front_end::server::Server;
use quorate_front_end::session;
use quorate_http::{ErrorCode, Response, json_error};
use quorate_idempotency::{Problem, fingerprint, optional_key_of};
use quorate_kv::{KeyRange, Need};
use quorate_node::declaration::DEFAULT_KEYSPACE;
use quorate_redis_data::Command;
use quorate_redis_server::{ReplyCode, Session};
use quorate_resp::{Reply, double_text};
use quorate_types::Bytes;
use ring::digest::{Context, SHA256};
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};
use std::borrow::Cow;
use std::io;
use std::sync::Arc;
use std::time::Duration;

const COMMANDS_MAX: usize = 1_000;
/// A command that waits for data gets an error after this time.
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(rename = "Commands")]
pub(super) enum Body {
    Many(Vec<Vec<Arg>>),
    One(Vec<Arg>),
    Conditional(Conditional),
    Digest(Digest),
}

/// A command of whose result the client needs only the digest.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub(super) struct Digest {
    digest: Vec<Arg>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(inline)]
pub(super) struct Conditional {
    compare: Vec<Comparison>,
    success: Vec<Vec<Arg>>,
}

/// A read, and the result that it must have.
#[derive(Deserialize, JsonSchema)]
#[schemars(inline)]
struct Comparison {
    command: Vec<Arg>,
    result: Value,
}

#[derive(Clone, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(rename = "Argument")]
pub(super) enum Arg {
    Text(String),
    Number(serde_json::Number),
    Binary {
        #[serde(deserialize_with = "from_base64")]
        #[schemars(with = "String")]
        base64: Vec<u8>,
    },
}

fn from_base64<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    STANDARD.decode(String::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}

fn arguments(args: Vec<Arg>) -> Vec<Bytes> {
    let bytes = |arg| match arg {
        Arg::Text(text) => text.into(),
        Arg::Number(number) => number.to_string().into(),
        Arg::Binary { base64 } => base64.into(),
    };
    args.into_iter().map(bytes).collect()
}

impl Body {
    fn may_write(&self, database: u16) -> bool {
        let commands = match self {
            Body::One(command) | Body::Digest(Digest { digest: command }) => {
                std::slice::from_ref(command)
            }
            Body::Many(commands) | Body::Conditional(Conditional { success: commands, .. }) => {
                commands
            }
        };
        let parsed = commands.iter().filter(|args| !args.is_empty());
        parsed
            .flat_map(|args| Command::parse(arguments(args.clone()), database))
            .any(|command| !command.only_reads())
    }
}

/// Runs the commands in `body` in a keyspace's database.
pub(super) async fn respond(
    caller: Caller,
    session: RedisSession,
    parts: Parts,
    keyspace: &str,
    database: u16,
    body: Bytes,
) -> Result<Response, Response> {
    let server = caller.server.clone();
    // A command can publish a message.
    server.handle.pubsub().informed().await;

    let key = optional_key_of(&parts.headers).map_err(Problem::buffered)?;
    let key = key.map(|key| (key, fingerprint(&[&database.to_string()], &body)));

    let text =
        "send a command as a JSON array, such as [\"GET\", \"key\"], or an array of commands";
    let commands: Body =
        serde_json::from_slice(&body).map_err(|_| json_error(ErrorCode::InvalidRequest, text))?;

    let mut runner = Runner { server: server.clone(), session, database, may_have_written: false };
    let Some((key, fingerprint)) = key.filter(|_| commands.may_write(database)) else {
        let response = runner.run_all(commands).await;
        return Ok(with_token(response, &mut runner.session, &parts.headers).await);
    };

    let records = KeyRange::prefix(RECORDS.as_bytes());
    let request = Keyed {
        user: caller.principal.name().unwrap_or_default().to_owned(),
        is_restricted: !caller.may(DEFAULT_KEYSPACE, &[Need::Write(&records)]),
        keyspace: server.handle.keyspace(keyspace).ok_or_else(|| {
            json_error(ErrorCode::KeyspaceNotFound, &format!("there is no keyspace {keyspace:?}"))
        })?,
        key,
        fingerprint,
    };
    let permit = server
        .command_keys
        .permit()
        .ok_or_else(|| json_error(ErrorCode::Overloaded, "too many requests"))?;

    // In a task of its own, it saves its response even if the client has given up. That client will
    // repeat it.
    let task = tokio::spawn(async move {
        let response = runner.run_once(&request, commands, &parts.headers).await;
        // The body holds the memory for the parsed commands.
        drop((permit, body));
        response
    });
    task.await.map_err(|_| json_error(ErrorCode::OutcomeUnknown, "the node is stopping"))
}

/// Runs the commands of one request.
struct Runner {
    server: Arc<Server>,
    session: RedisSession,
    database: u16,
    /// False as long as each command was refused before it ran.
    may_have_written: bool,
}

/// Why a command has failed: the code, and the text that a Redis client gets.
type Failure = (ErrorCode, Bytes);

impl Runner {
    /// Runs the commands, unless an earlier request with this idempotency key has done so.
    async fn run_once(&mut self, request: &Keyed, commands: Body, headers: &HeaderMap) -> Response {
        let keys = self.server.command_keys.clone();
        match keys.begin(request).await {
            Ok(attempt) => {
                let response = self.run_all(commands).await;
                let response = with_token(response, &mut self.session, headers).await;
                keys.end(request, &attempt, self.may_have_written.then_some(&response)).await;
                response
            }
            Err(response) => {
                // The client sees the first request's write now, and may have seen more since.
                if let Some(token) = response.headers().get(session::HEADER) {
                    drop(self.session.resume(token.as_bytes()));
                }
                with_token(response, &mut self.session, headers).await
            }
        }
    }

    async fn run_all(&mut self, commands: Body) -> Response {
        let refused = |(code, text): Failure| json_error(code, &String::from_utf8_lossy(&text));
        match commands {
            Body::One(args) => match self.run(args).await {
                Ok(reply) => self.json(&Outcomes::One(Outcome::of(&reply))),
                Err(failure) => refused(failure),
            },
            Body::Digest(Digest { digest }) => match self.run(digest).await {
                Ok(reply) => self.json(&json!({ "result": { "digest": digest_of(&reply) } })),
                Err(failure) => refused(failure),
            },
            Body::Conditional(conditional) => {
                let done = tokio::time::timeout(TIMEOUT, self.run_if(conditional)).await;
                let unknown = || {
                    failed(b"UNKNOWN no response in time: the transaction may have taken effect")
                };
                done.map_or_else(|_| unknown(), |done| done.unwrap_or_else(|refusal| refusal))
            }
            Body::Many(commands) if commands.len() > COMMANDS_MAX => too_many(),
            Body::Many(commands) => {
                let mut results = Vec::with_capacity(commands.len());
                let mut reply_budget = self.server.default_keyspace().keyspace.reply_budget();
                for args in commands {
                    let mut result = match reply_budget.refusal() {
                        Some(refusal) => refusal,
                        None => self.run(args).await.unwrap_or_else(|(_, text)| Reply::Error(text)),
                    };
                    reply_budget.keep(&mut result);
                    results.push(result);
                }
                self.json(&Outcomes::Many(results.iter().map(Outcome::of).collect()))
            }
        }
    }

    async fn run(&mut self, args: Vec<Arg>) -> Result<Reply, Failure> {
        if args.is_empty() {
            return Err((ErrorCode::InvalidRequest, "a command needs a name".into()));
        }
        let reply = self.session.run(&self.server.options.memory, arguments(args), self.database);
        let reply = tokio::time::timeout(TIMEOUT, reply).await;
        self.may_have_written |= !reply.as_ref().is_ok_and(is_refusal);
        match reply {
            Ok(Reply::Error(text)) => Err((code_of(&text), text)),
            Ok(reply) => Ok(reply),
            Err(_) => {
                let text = format!(
                    "no response within {} s: use a Redis client for commands that wait",
                    TIMEOUT.as_secs()
                );
                Err((ErrorCode::OutcomeUnknown, text.into()))
            }
        }
    }

    /// Does what a Redis client does with `WATCH`, `MULTI` and `EXEC`. Unlike a script, this needs
    /// permissions only for the keys that it names.
    async fn run_if(
        &mut self,
        Conditional { compare, success }: Conditional,
    ) -> Result<Response, Response> {
        let session = &mut self.session;
        let database = self.database;
        let memory = &self.server.options.memory;
        if compare.len() + success.len() > COMMANDS_MAX {
            return Err(too_many());
        }

        let checked =
            |reply| if let Reply::Error(text) = reply { Err(failed(&text)) } else { Ok(reply) };
        let refused = |reply| checked(reply).expect_err("it is an error");
        let (reads, expected): (Vec<_>, Vec<_>) = compare
            .into_iter()
            .map(|Comparison { command, result }| (arguments(command), result))
            .unzip();
        if reads.iter().any(Vec::is_empty) || success.iter().any(Vec::is_empty) {
            return Err(json_error(ErrorCode::InvalidRequest, "a command needs a name"));
        }

        // The keys are watched before they are read, so a change in between fails the transaction.
        let mut keys = Vec::new();
        for read in &reads {
            let read = Command::parse(read.clone(), database).map_err(refused)?;
            if !read.spec().only_reads() || read.keys().next().is_none() {
                let text = "a command in `compare` must name its keys, and only read them";
                return Err(json_error(ErrorCode::InvalidRequest, text));
            }
            keys.extend(read.keys().map(|key| (database, key.clone())));
        }
        let watched = session.watch(keys).await.map_err(refused)?;

        let text =
            "a comparison failed, or its key was changed at the same time; nothing was written";
        let changed = || json_error(ErrorCode::ComparisonFailed, text);
        for (read, expected) in reads.into_iter().zip(&expected) {
            if !is_same(&checked(session.run(memory, read, database).await)?, expected) {
                return Err(changed());
            }
        }

        let commands = success.into_iter().map(arguments).collect();
        // If the time runs out, it stays true.
        self.may_have_written = true;
        let reply = session.run_together(memory, watched, commands, database).await;
        self.may_have_written =
            !is_refusal(&reply) && !matches!(reply, Reply::Null | Reply::NullArray);
        let Reply::Array(replies) = checked(reply)? else { return Err(changed()) };
        Ok(self.json(&Outcomes::Many(replies.iter().map(Outcome::of).collect())))
    }

    fn json(&self, results: &impl Serialize) -> Response {
        bounded_json(&self.server, StatusCode::OK, results)
    }
}

/// Whether a reply says that its command or transaction did not run.
fn is_refusal(reply: &Reply) -> bool {
    use ErrorCode::{OutOfSpace, Overloaded, PermissionDenied, QuotaExceeded, Unavailable};
    let Reply::Error(text) = reply else { return false };
    ReplyCode::parse(text) == Some(ReplyCode::ExecAbort)
        || [PermissionDenied, QuotaExceeded, Unavailable, Overloaded, OutOfSpace]
            .contains(&code_of(text))
}

fn too_many() -> Response {
    json_error(
        ErrorCode::InvalidRequest,
        &format!("a request can have at most {COMMANDS_MAX} commands"),
    )
}

/// Hashes what is written.
struct Hasher(Context);

impl io::Write for Hasher {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The SHA-256 of a reply as JSON, in base64.
fn digest_of(reply: &Reply) -> String {
    let mut hasher = Hasher(Context::new(&SHA256));
    serde_json::to_writer(&mut hasher, &Json(reply)).expect("a hasher takes everything");
    STANDARD.encode(hasher.0.finish())
}

/// Whether a reply is this string, number or `null`, or has this digest.
fn is_same(reply: &Reply, expected: &Value) -> bool {
    if let Some(digest) = expected.get("digest") {
        return *digest == digest_of(reply);
    }
    match (reply, Arg::deserialize(expected)) {
        (Reply::Memoized(memoized), _) => is_same(memoized.reply(), expected),
        (Reply::Null | Reply::NullArray, _) => expected.is_null(),
        (Reply::Integer(number), _) => expected.as_i64() == Some(*number),
        (Reply::Double(number), _) => expected.as_str() == Some(&double_text(*number)),
        (Reply::Status(bytes) | Reply::Bulk(bytes), Ok(arg)) => arguments(vec![arg])[0] == *bytes,
        _ => false,
    }
}

/// The result of a command.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum Outcome<'a> {
    Result(#[schemars(with = "Value")] Json<'a>),
    Error(Cow<'a, str>),
}

impl Outcome<'_> {
    fn of(reply: &Reply) -> Outcome<'_> {
        match reply {
            Reply::Error(text) => Outcome::Error(String::from_utf8_lossy(text)),
            reply => Outcome::Result(Json(reply)),
        }
    }
}

/// The results of one command, or of several.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
#[schemars(inline)]
pub(super) enum Outcomes<'a> {
    One(Outcome<'a>),
    Many(Vec<Outcome<'a>>),
}

/// A reply as JSON. Bytes that are not text become `{"base64": "…"}`.
pub(super) struct Json<'a>(&'a Reply);

impl Serialize for Json<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Reply::Error(error) => {
                serializer.collect_map([("error", String::from_utf8_lossy(error))])
            }
            Reply::Integer(number) => serializer.serialize_i64(*number),
            Reply::Null | Reply::NullArray => serializer.serialize_unit(),
            Reply::Array(items) | Reply::Set(items) | Reply::Push(items) => {
                serializer.collect_seq(items.iter().map(Json))
            }
            Reply::Map(pairs) | Reply::Pairs(pairs) | Reply::Table(pairs) => {
                serializer.collect_seq(pairs.iter().map(|(key, item)| (Json(key), Json(item))))
            }
            Reply::Bool(flag) => serializer.serialize_bool(*flag),
            Reply::Double(number) => serializer.serialize_str(&double_text(*number)),
            Reply::Status(bytes)
            | Reply::Bulk(bytes)
            | Reply::BigNumber(bytes)
            | Reply::Verbatim { text: bytes, .. } => match str::from_utf8(bytes) {
                Ok(text) => serializer.serialize_str(text),
                Err(_) => serializer.collect_map([("base64", STANDARD.encode(bytes))]),
            },
            Reply::Memoized(memoized) => Json(memoized.reply()).serialize(serializer),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Json;
    use quorate_resp::Reply;

    #[test]
    fn replies_as_json() {
        let check = |reply: Reply, expect: &str| {
            assert_eq!(serde_json::to_string(&Json(&reply)).unwrap(), expect);
        };
        check(Reply::OK, r#""OK""#);
        check(Reply::Null, "null");
        check(Reply::Integer(-1), "-1");
        check(Reply::Bulk(vec![0xff].into()), r#"{"base64":"/w=="}"#);
        check(
            Reply::Array(vec![Reply::text("a"), Reply::error("ERR b")]),
            r#"["a",{"error":"ERR b"}]"#,
        );
        check(Reply::Pairs(vec![(Reply::text("a"), Reply::Integer(1))]), r#"[["a",1]]"#);
        check(Reply::Set(vec![Reply::text("a")]).memoized(), r#"["a"]"#);
    }
}
