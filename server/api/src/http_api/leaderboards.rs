//! Leaderboards as JSON: `/v1/leaderboards/…`, as described in `docs/using/leaderboards.md`.
//!
//! **Idea.** Each request becomes one `LB` command, and is handled like that of a Redis client, with the permissions of
//! the token's user.

mod json;

use super::extract::{Node, Page};
use super::redis_command::{self, failed, with_token};
use super::{body_of, to_parse};
use axum::extract::Request;
use http::{Method, StatusCode};
use json::Shape;
use percent_encoding::percent_decode_str;
use quorate_http::{ErrorCode, Query, Response, json_error, json_response, parsed_len_bytes};
use quorate_idempotency::{Problem, optional_key_of};
use quorate_redis_data::OTHER_SCORES;
use quorate_redis_server::Session;
use quorate_redis_server::Store;
use quorate_resp::Reply;
use quorate_types::Bytes;
use serde_json::{Map, Value};

const PREFIX: &str = "/v1/leaderboards/";
const TOP_DEFAULT: &str = "10";
const AROUND_DEFAULT: &str = "5";
/// Options with the same names in the URL and in the command.
const OPTIONS: [&str; 2] = ["from", "season"];

/// The command for a request, and how to convert its reply.
struct LeaderboardCommand {
    args: Vec<Bytes>,
    shape: Shape,
}

/// Why a request is invalid.
enum BadRequest {
    /// The path does not exist.
    Path,
    /// The path does not support this method.
    Method,
    /// A description of the problem.
    Request(String),
}

/// Handles a request whose path starts with [`PREFIX`].
pub(super) async fn respond(Node(server): Node, request: Request) -> Result<Page, Page> {
    let (server, (mut parts, body)) = (&*server, request.into_parts());
    let mut session = redis_command::session(server, &parts.headers)?;
    let body = body_of(&mut parts, body, server.options.receive_limit_len_bytes()).await?;
    let body = to_parse(server, body.clone(), parsed_len_bytes(&body)).await?;
    let path = parts.uri.path().strip_prefix(PREFIX).unwrap_or_default();
    let query = Query::of(&parts.uri);
    let key = optional_key_of(&parts.headers).map_err(Problem::buffered)?;
    let command = command_of(&parts.method, path, &query, key, &body).map_err(|bad| match bad {
        BadRequest::Path => json_error(ErrorCode::PathNotFound, "this path does not exist"),
        BadRequest::Method => {
            json_error(ErrorCode::MethodNotAllowed, "this path does not support this method")
        }
        BadRequest::Request(text) => json_error(ErrorCode::InvalidRequest, &text),
    })?;
    let Ok(database) = query.value("database").map_or(Ok(session.first_database()), str::parse) else {
        return Err(Page(json_error(ErrorCode::InvalidRequest, "the number of the database is invalid")));
    };
    if database >= server.redis.databases() {
        return Err(Page(json_error(ErrorCode::InvalidRequest, "this database does not exist")));
    }
    let reply = session.run(&server.options.memory, command.args, database).await;
    Ok(Page(with_token(written(reply, &command.shape), &mut session, &parts.headers).await))
}

/// Converts a request to a command.
fn command_of(
    method: &Method,
    path: &str,
    query: &Query,
    key: Option<String>,
    body: &[u8],
) -> Result<LeaderboardCommand, BadRequest> {
    let decoded = |text| percent_decode_str(text).collect::<Bytes>();
    let segments: Vec<Bytes> = path.split('/').map(decoded).collect();
    let name = segments[0].clone();
    if name.is_empty() {
        return Err(BadRequest::Path);
    }
    let below: Vec<&[u8]> = segments[1..].iter().map(|segment| &segment[..]).collect();
    let parameter = |name, default| Bytes::from(query.value(name).unwrap_or(default).to_owned());
    let (command, rest, shape) = match (method.as_str(), &below[..]) {
        ("GET", []) => ("lb.info", Vec::new(), Shape::AsItIs),
        ("PUT", []) => ("lb.create", rules(body)?, Shape::Done),
        ("DELETE", []) => ("lb.drop", Vec::new(), Shape::Count("deleted")),
        ("POST", [b"scores"]) => {
            let (pairs, players) = scores(body)?;
            let once = key.into_iter().flat_map(|key| [Bytes::from_static(b"once"), key.into()]);
            ("lb.add", once.chain(pairs).collect(), Shape::Scores(players))
        }
        ("GET", [b"top"]) => ("lb.top", vec![parameter("count", TOP_DEFAULT)], Shape::Rows),
        ("GET", [b"estimate"]) => ("lb.estimate", vec![parameter("score", "")], Shape::Estimate),
        ("GET", [b"players", _]) => ("lb.rank", vec![segments[2].clone()], Shape::Rank),
        ("DELETE", [b"players", _]) => ("lb.rem", vec![segments[2].clone()], Shape::Count("removed")),
        ("GET", [b"players", _, b"around"]) => {
            ("lb.around", vec![segments[2].clone(), parameter("count", AROUND_DEFAULT)], Shape::Rows)
        }
        (_, [] | [b"scores" | b"top" | b"estimate"] | [b"players", _] | [b"players", _, b"around"]) => {
            return Err(BadRequest::Method);
        }
        _ => return Err(BadRequest::Path),
    };
    let mut args = vec![Bytes::from_static(command.as_bytes()), name];
    args.extend(rest);
    for option in OPTIONS.into_iter().filter(|option| method == Method::GET && query.has(option)) {
        args.extend([Bytes::from_static(option.as_bytes()), parameter(option, "")]);
    }
    Ok(LeaderboardCommand { args, shape })
}

fn object(body: &[u8], example: &str) -> Result<Map<String, Value>, BadRequest> {
    let object = if body.is_empty() { Some(Map::new()) } else { serde_json::from_slice(body).ok() };
    object.ok_or_else(|| BadRequest::Request(format!("the body must be JSON such as {example}")))
}

/// Converts rules to options of `LB.CREATE`.
fn rules(body: &[u8]) -> Result<Vec<Bytes>, BadRequest> {
    let mut options = Vec::new();
    for (name, value) in object(body, r#"{"merge": "max", "season": "week"}"#)? {
        let value = match value {
            Value::String(text) => text,
            other => other.to_string(),
        };
        options.extend([name.into(), value.into()]);
    }
    Ok(options)
}

/// Scores followed by their players, and the list of players.
fn scores(body: &[u8]) -> Result<(Vec<Bytes>, Vec<String>), BadRequest> {
    let example = r#"{"ann": 1200, "bob": 900.5}"#;
    let (mut pairs, mut players) = (Vec::new(), Vec::new());
    for (player, score) in object(body, example)? {
        let Value::Number(score) = score else {
            return Err(BadRequest::Request(format!(
                "the score of {player:?} must be a number, as in {example}"
            )));
        };
        pairs.extend([Bytes::from(score.to_string()), player.clone().into()]);
        players.push(player);
    }
    if players.is_empty() {
        return Err(BadRequest::Request(format!("the body contains no players, unlike {example}")));
    }
    Ok((pairs, players))
}

fn written(reply: Reply, shape: &Shape) -> Response {
    match reply {
        Reply::Error(text) if text == OTHER_SCORES.as_bytes() => Problem::Mismatch.buffered(),
        Reply::Error(text) => failed(&text),
        Reply::Null | Reply::NullArray => json_error(ErrorCode::PlayerNotFound, "no such player"),
        reply => json_response(StatusCode::OK, &shape.write(reply)),
    }
}

#[cfg(test)]
mod tests {
    use super::{BadRequest, Method, Query, command_of};

    fn args(method: &str, path: &str, query: &str, body: &str) -> Result<String, &'static str> {
        let method = Method::from_bytes(method.as_bytes()).expect("a method");
        match command_of(&method, path, &Query::parse(query), None, body.as_bytes()) {
            Ok(command) => {
                let args = command.args.iter().map(|arg| String::from_utf8_lossy(arg).into_owned());
                Ok(args.collect::<Vec<_>>().join(" "))
            }
            Err(BadRequest::Path) => Err("path"),
            Err(BadRequest::Method) => Err("method"),
            Err(BadRequest::Request(_)) => Err("request"),
        }
    }

    #[test]
    fn requests_are_commands() {
        let check = |method: &str,
                     path: &str,
                     query: &str,
                     body: &str,
                     expect: Result<&str, &'static str>| {
            let found = args(method, path, query, body);
            assert_eq!(found.as_deref().map_err(|wrong| *wrong), expect, "{method} {path}?{query} {body}");
        };
        check("GET", "game", "", "", Ok("lb.info game"));
        check("PUT", "a%20b", "", r#"{"merge":"max","keep":3}"#, Ok("lb.create a b keep 3 merge max"));
        check("PUT", "game", "", r#"{"shards":2}"#, Ok("lb.create game shards 2"));
        check("POST", "game/scores", "", r#"{"ann":1.5}"#, Ok("lb.add game 1.5 ann"));
        check("GET", "game/top", "season=-1&from=3", "", Ok("lb.top game 10 from 3 season -1"));
        check("GET", "game/players/a%2Fb", "", "", Ok("lb.rank game a/b"));
        check("GET", "game/players/ann/around", "count=2", "", Ok("lb.around game ann 2"));
        check("GET", "game/estimate", "score=1e%2B3", "", Ok("lb.estimate game 1e+3"));
        check("DELETE", "game/players/ann", "season=-1", "", Ok("lb.rem game ann"));
        check("GET", "", "", "", Err("path"));
        check("GET", "game/bottom", "", "", Err("path"));
        check("POST", "game/top", "", "", Err("method"));
        check("POST", "game/scores", "", "", Err("request"));
        check("POST", "game/scores", "", r#"{"ann":"high"}"#, Err("request"));
        check("PUT", "game", "", "[]", Err("request"));
    }
}
