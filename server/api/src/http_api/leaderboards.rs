//! Leaderboards as JSON: `/v1/leaderboards/…`, as described in `docs/using/leaderboards.md`.
//!
//! **Idea.** Each request becomes one `LB` command, and is handled like that of a Redis client,
//! with the permissions of the token's user.

mod json;
mod routes;

pub(super) use routes::ROUTES;

use super::redis_command::{self, failed, with_token};
use axum::extract::Request;
use http::StatusCode;
use json::{LeaderboardRules, Shape};
use quorate_front_end::gate::Caller;
use quorate_front_end::http_request::{body_of, to_parse};
use quorate_front_end::page::Page;
use quorate_http::{
    Arguments, ErrorCode, Response, Route, json_error, json_response, parsed_len_bytes,
};
use quorate_idempotency::{Problem, optional_key_of};
use quorate_redis_server::ReplyCode;
use quorate_redis_server::Session;
use quorate_redis_server::Store;
use quorate_resp::Reply;
use quorate_types::Bytes;
use routes::Action;
use serde::Deserialize;
use serde_json::{Map, Value};

const TOP_DEFAULT: &str = "10";
const AROUND_DEFAULT: &str = "5";
/// Options with the same names in the URL and in the command.
const OPTIONS: [&str; 2] = ["from", "season"];

/// The command for a request, and how to convert its reply.
struct LeaderboardCommand {
    args: Vec<Bytes>,
    shape: Shape,
}

/// Handles a request whose path starts with `/v1/leaderboards/`.
pub(super) async fn respond(
    caller: Caller,
    Route { action, arguments }: Route<Action>,
    request: Request,
) -> Result<Page, Page> {
    let server = caller.server.clone();
    let server = &*server;
    let (mut parts, body) = request.into_parts();
    let mut session = redis_command::session(&caller, &parts.headers)?;
    let body = body_of(&mut parts, body, server.options.receive_limit_len_bytes()).await?;
    let body = to_parse(server, body.clone(), parsed_len_bytes(&body)).await?;
    let key = optional_key_of(&parts.headers).map_err(Problem::buffered)?;
    let command = command_of(action, &arguments, key, &body)
        .map_err(|text| json_error(ErrorCode::InvalidRequest, &text))?;
    let Ok(database) =
        arguments.query.value("database").map_or(Ok(session.first_database()), str::parse)
    else {
        return Err(Page(json_error(
            ErrorCode::InvalidRequest,
            "the number of the database is invalid",
        )));
    };
    if database >= server.redis.databases() {
        return Err(Page(json_error(ErrorCode::InvalidRequest, "this database does not exist")));
    }
    let reply = session.run(&server.options.memory, command.args, database).await;
    Ok(Page(with_token(written(reply, &command.shape), &mut session, &parts.headers).await))
}

/// Converts a request to a command.
///
/// # Errors
/// What is wrong with the body.
fn command_of(
    action: Action,
    arguments: &Arguments,
    key: Option<String>,
    body: &[u8],
) -> Result<LeaderboardCommand, String> {
    let query = &arguments.query;
    let player = arguments.bytes("player");
    let parameter = |name, default| Bytes::from(query.value(name).unwrap_or(default).to_owned());
    let (command, rest, shape) = match action {
        Action::GetLeaderboard => ("lb.info", Vec::new(), Shape::Leaderboard),
        Action::CreateLeaderboard => ("lb.create", rules(body)?, Shape::Done),
        Action::DropLeaderboard => ("lb.drop", Vec::new(), Shape::Deleted),
        Action::AddScores => {
            let (pairs, players) = scores(body)?;
            let once = key.into_iter().flat_map(|key| [Bytes::from_static(b"once"), key.into()]);
            ("lb.add", once.chain(pairs).collect(), Shape::Scores(players))
        }
        Action::ListTopPlayers => ("lb.top", vec![parameter("count", TOP_DEFAULT)], Shape::Rows),
        Action::EstimateRank => ("lb.estimate", vec![parameter("score", "")], Shape::Estimate),
        Action::GetRank => ("lb.rank", vec![player], Shape::Rank),
        Action::RemovePlayer => ("lb.rem", vec![player], Shape::Removed),
        Action::ListNeighbors => {
            ("lb.around", vec![player, parameter("count", AROUND_DEFAULT)], Shape::Rows)
        }
    };
    let mut args = vec![Bytes::from_static(command.as_bytes()), arguments.bytes("leaderboard")];
    args.extend(rest);
    for option in OPTIONS.into_iter().filter(|option| query.has(option)) {
        args.extend([Bytes::from_static(option.as_bytes()), parameter(option, "")]);
    }
    Ok(LeaderboardCommand { args, shape })
}

fn object(body: &[u8], example: &str) -> Result<Map<String, Value>, String> {
    let object = if body.is_empty() { Some(Map::new()) } else { serde_json::from_slice(body).ok() };
    object.ok_or_else(|| format!("the body must be JSON such as {example}"))
}

/// Converts rules to options of `LB.CREATE`.
fn rules(body: &[u8]) -> Result<Vec<Bytes>, String> {
    let mut options = Vec::new();
    let rules = object(body, r#"{"merge": "max", "season": "week"}"#)?;
    LeaderboardRules::deserialize(&rules).map_err(|error| format!("invalid rules: {error}"))?;
    for (name, value) in rules {
        let value = match value {
            Value::Null => continue,
            Value::String(text) => text,
            other => other.to_string(),
        };
        options.extend([name.into(), value.into()]);
    }
    Ok(options)
}

/// Scores followed by their players, and the list of players.
fn scores(body: &[u8]) -> Result<(Vec<Bytes>, Vec<String>), String> {
    let example = r#"{"ann": 1200, "bob": 900.5}"#;
    let mut pairs = Vec::new();
    let mut players = Vec::new();
    for (player, score) in object(body, example)? {
        let Value::Number(score) = score else {
            return Err(format!("the score of {player:?} must be a number, as in {example}"));
        };
        pairs.extend([Bytes::from(score.to_string()), player.clone().into()]);
        players.push(player);
    }
    if players.is_empty() {
        return Err(format!("the body contains no players, unlike {example}"));
    }
    Ok((pairs, players))
}

fn written(reply: Reply, shape: &Shape) -> Response {
    match reply {
        Reply::Error(text) if ReplyCode::parse(&text) == Some(ReplyCode::IdReused) => {
            Problem::Mismatch.buffered()
        }
        Reply::Error(text) => failed(&text),
        Reply::Null | Reply::NullArray => json_error(ErrorCode::PlayerNotFound, "no such player"),
        reply => match shape.write(reply) {
            Ok(body) => json_response(StatusCode::OK, &body),
            Err(error) => json_error(
                ErrorCode::Internal,
                &format!("the reply has an unexpected form: {error}"),
            ),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::{ROUTES, command_of};

    async fn args(
        method: &str,
        path: &str,
        query: &str,
        body: &str,
    ) -> Result<String, &'static str> {
        let uri = format!("/v1/leaderboards/{path}?{query}").parse().expect("a URL");
        let found = ROUTES.resolve(&method.parse().expect("a method"), &uri).await;
        let super::Route { action, arguments } =
            found.map_err(|refusal| match refusal.status().as_u16() {
                404 => "path",
                405 => "method",
                _ => "request",
            })?;
        let command =
            command_of(action, &arguments, None, body.as_bytes()).map_err(|_| "request")?;
        Ok(command
            .args
            .iter()
            .map(|arg| String::from_utf8_lossy(arg))
            .collect::<Vec<_>>()
            .join(" "))
    }

    #[tokio::test]
    async fn requests_are_commands() {
        let check = async |method: &str,
                           path: &str,
                           query: &str,
                           body: &str,
                           expect: Result<&str, &'static str>| {
            let found = args(method, path, query, body).await;
            assert_eq!(
                found.as_deref().map_err(|wrong| *wrong),
                expect,
                "{method} {path}?{query} {body}"
            );
        };
        check("GET", "game", "", "", Ok("lb.info game")).await;
        check(
            "PUT",
            "a%20b",
            "",
            r#"{"merge":"max","keep":3}"#,
            Ok("lb.create a b keep 3 merge max"),
        )
        .await;
        check("PUT", "game", "", r#"{"shards":2}"#, Ok("lb.create game shards 2")).await;
        check("POST", "game/scores", "", r#"{"ann":1.5}"#, Ok("lb.add game 1.5 ann")).await;
        check("GET", "game/top", "season=-1&from=3", "", Ok("lb.top game 10 from 3 season -1"))
            .await;
        check("GET", "game/players/a%2Fb", "", "", Ok("lb.rank game a/b")).await;
        check("GET", "game/players/ann/around", "count=2", "", Ok("lb.around game ann 2")).await;
        check("GET", "game/estimate", "score=1e%2B3", "", Ok("lb.estimate game 1e+3")).await;
        check("DELETE", "game/players/ann", "", "", Ok("lb.rem game ann")).await;
        check("DELETE", "game/players/ann", "season=-1", "", Err("request")).await;
        check("GET", "", "", "", Err("path")).await;
        check("GET", "game/bottom", "", "", Err("path")).await;
        check("POST", "game/top", "", "", Err("method")).await;
        check("POST", "game/scores", "", "", Err("request")).await;
        check("POST", "game/scores", "", r#"{"ann":"high"}"#, Err("request")).await;
        check("PUT", "game", "", "[]", Err("request")).await;
    }
}
