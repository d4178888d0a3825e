//! Single keys of keyspaces with Redis data, as JSON: `/v1/keyspaces/NAME/keys/KEY`.
//!
//! **Idea.** As for leaderboards, each request becomes one command, with the permissions of the
//! token's user. So it has the guarantees that the keyspace declares for Redis clients. With the
//! header `quorate-session`, they hold for the client's session on all nodes.

mod routes;

pub(super) use routes::ROUTES;

use super::redis_command::{self, Deleted, Done, StoredValue, bounded_json, failed, with_token};
use super::{commands, siblings};
use axum::extract::Request;
use http::{Method, StatusCode};
use quorate_front_end::gate::Caller;
use quorate_front_end::http_request::{body_of, to_parse};
use quorate_front_end::page::Page;
use quorate_front_end::redis::RedisSession;
use quorate_http::{ErrorCode, Query, Route, json_error, json_response, parsed_len_bytes};
use quorate_node::declaration::{Data, Declarations, Level};
use quorate_redis_server::{CommandFailure, Quorum, Session};
use quorate_resp::Reply;
use quorate_types::{Bytes, RequestFailure};
use routes::Action;
use std::time::Duration;

/// How many nodes have what the request wrote. A causal keyspace accepts writes even if that is
/// only one.
const COPIES_HEADER: &str = "quorate-copies";

/// Handles a request below `/v1/keyspaces` that is not for the catalog.
pub(super) async fn respond(
    caller: Caller,
    Route { action, arguments }: Route<Action>,
    request: Request,
) -> Result<Page, Page> {
    let server = caller.server.clone();
    let (mut parts, body) = request.into_parts();
    let mut session = redis_command::session(&caller, &parts.headers)?;
    let keyspace = &*arguments.text("keyspace");
    let key = arguments.bytes("key");
    let quorum =
        quorum(&arguments.query).map_err(|text| json_error(ErrorCode::InvalidRequest, text))?;

    match session.enter(keyspace).await {
        Ok(()) | Err(CommandFailure::Failed(RequestFailure::NoKeyspace)) => {}
        Err(CommandFailure::Failed(failure)) => {
            return Err(Page(json_error(ErrorCode::Unavailable, &failure.to_string())));
        }
        // The session has not recorded this denial, so the gate does.
        Err(denial) => {
            return Err(Page(json_error(ErrorCode::PermissionDenied, &denial.to_string())));
        }
    }

    let declarations = server.handle.declarations();
    if session.is_tenant() && declarations.get(keyspace).is_none() {
        return Err(Page(json_error(
            ErrorCode::KeyspaceNotFound,
            &format!("there is no keyspace {keyspace:?}"),
        )));
    }
    let (database, level) = database(&declarations, keyspace, arguments.query.value("database"))
        .map_err(|text| json_error(ErrorCode::KeyspaceNotFound, &text))?;

    if quorum != Quorum::default() && level.has_leader() {
        let text = format!(
            "`reads` and `writes` are only for causal and eventual keyspaces; {keyspace:?} is {level}, and \
             its writes always have copies on a majority of nodes: leave them out"
        );
        return Err(Page(json_error(ErrorCode::InvalidRequest, &text)));
    }

    let value = body_of(&mut parts, body, server.options.receive_limit_len_bytes()).await?;
    *session.quorum() = quorum;
    let arg = Bytes::from_static;
    let run = async |session: &mut RedisSession, args| match session
        .run(&server.options.memory, args, database)
        .await
    {
        Reply::Error(text) => failed(&text),
        Reply::Null => json_error(ErrorCode::KeyNotFound, "no such key"),
        Reply::Bulk(value) => bounded_json(&server, StatusCode::OK, &StoredValue::of(&value)),
        Reply::Integer(deleted) => json_response(StatusCode::OK, &Deleted { deleted }),
        _ => json_response(StatusCode::OK, &Done { ok: true }),
    };

    let mut page = match action {
        Action::GetKey => run(&mut session, vec![arg(b"get"), key]).await,
        Action::PutKey => run(&mut session, vec![arg(b"set"), key, value]).await,
        Action::DeleteKey => run(&mut session, vec![arg(b"del"), key]).await,
        Action::RunCommands => {
            let body = to_parse(&server, value.clone(), parsed_len_bytes(&value)).await?;
            return Ok(Page(
                commands::respond(caller, session, parts, keyspace, database, body).await?,
            ));
        }
        Action::PutSibling | Action::GetSiblings | Action::DeleteSiblings => {
            siblings::respond(
                &server,
                &mut session,
                &parts.method,
                &parts.headers,
                database,
                key,
                value,
            )
            .await
        }
    };

    let is_write = matches!(parts.method, Method::PUT | Method::DELETE);
    if level == Level::Causal && is_write && page.status() == StatusCode::OK {
        let others = session.wait_for_replicas(database, 0, Some(Duration::ZERO)).await;
        page.headers_mut().insert(COPIES_HEADER, (others + 1).into());
    }
    Ok(Page(with_token(page, &mut session, &parts.headers).await))
}

/// Why requests here cannot use this keyspace.
fn no_such_keyspace(declarations: &Declarations, keyspace: &str) -> String {
    if declarations.get(keyspace).is_some() {
        return format!(
            "keyspace {keyspace:?} is for etcd clients: over HTTP, use /v3/kv/range and /v3/kv/put with the header \
             `quorate-keyspace: {keyspace}`"
        );
    }
    let redis = declarations.iter().filter(|declared| declared.data == Data::Redis);
    let names: Vec<&str> = redis.map(|declared| declared.name.as_str()).collect();
    format!("there is no keyspace {keyspace:?}; those with Redis data are {}", names.join(", "))
}

/// How many nodes the request needs.
///
/// # Errors
/// A description of the invalid query.
fn quorum(query: &Query) -> Result<Quorum, &'static str> {
    let nodes = |name| match query.value(name).map(str::parse) {
        None => Ok(None),
        Some(Ok(nodes)) if nodes > 0 => Ok(Some(nodes)),
        Some(_) => Err("`reads` and `writes` must be numbers of nodes from 1 on"),
    };
    Ok(Quorum { reads: nodes("reads")?, writes: nodes("writes")? })
}

/// The database numbers of a keyspace, and its level; none if it does not exist or has other data.
fn databases(declarations: &Declarations, keyspace: &str) -> impl Iterator<Item = (u16, Level)> {
    let found = declarations.get(keyspace).into_iter();
    found.flat_map(|found| declarations.databases_of(found).map(|number| (number, found.level)))
}

/// The requested database of a keyspace, or else its lowest one, and its level.
///
/// # Errors
/// What does not exist.
fn database(
    declarations: &Declarations,
    keyspace: &str,
    requested: Option<&str>,
) -> Result<(u16, Level), String> {
    let mut all = databases(declarations, keyspace).peekable();
    let first = *all.peek().ok_or_else(|| no_such_keyspace(declarations, keyspace))?;
    let Some(requested) = requested else { return Ok(first) };
    all.find(|(number, _)| requested.parse() == Ok(*number)).ok_or_else(|| {
        format!(
            "keyspace {keyspace:?} has no database {requested:?}: /v1/keyspaces lists its databases"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::{database, no_such_keyspace, quorum};
    use quorate_http::Query;
    use quorate_node::declaration::{Declarations, Level};
    use quorate_redis_server::Quorum;

    #[test]
    fn a_keyspace_has_a_database() {
        let carts =
            "[[keyspace]]\nname = \"carts\"\nlevel = \"causal\"\ndata = \"redis\"\nselect = 2\n";
        let declarations =
            Declarations::parse(carts).and_then(Declarations::with_redis).expect("valid");
        let check = |keyspace, requested, expect| {
            assert_eq!(database(&declarations, keyspace, requested).ok(), expect);
        };
        check("carts", None, Some((2, Level::Causal)));
        check("redis", None, Some((0, Level::Linearizable)));
        check("redis", Some("15"), Some((15, Level::Linearizable)));
        for other in ["2", "16", "x"] {
            check("redis", Some(other), None);
        }
        check("default", None, None);
        assert!(no_such_keyspace(&declarations, "default").contains("is for etcd clients"));
        assert!(
            no_such_keyspace(&declarations, "cart")
                .ends_with("those with Redis data are carts, redis")
        );
    }

    #[test]
    fn a_request_demands_numbers_of_nodes() {
        assert_eq!(quorum(&Query::parse("")), Ok(Quorum::default()));
        assert_eq!(
            quorum(&Query::parse("writes=3&reads=1")),
            Ok(Quorum { reads: Some(1), writes: Some(3) })
        );
        for invalid in ["writes=0", "writes", "reads=x", "reads=300"] {
            assert!(quorum(&Query::parse(invalid)).is_err(), "{invalid}");
        }
    }
}
