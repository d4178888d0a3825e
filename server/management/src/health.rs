//! `/health`, `/livez` and `/readyz`, compatible with etcd.

use crate::monitor;
use http::request::Parts;
use http::{StatusCode, Uri};
use quorate_driver::{Freshness, Keyspace, RequestOptions, ShardHandle};
use quorate_front_end::error;
use quorate_front_end::etcd::alarm;
use quorate_front_end::gate::Caller;
use quorate_front_end::grpc::CallError;
use quorate_front_end::page::Page;
use quorate_front_end::server::{Served, Server};
use quorate_health::{Kind, Severity};
use quorate_http::{JSON, Query, Response, response, text_response};
use quorate_kv::AlarmKind;
use quorate_node::declaration::Data;
use quorate_types::LogIndex;
use std::fmt::Write;
use std::sync::Arc;

/// Some tools look for this text.
const NO_LEADER: &str = "RAFT NO LEADER";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
    CaughtUp,
}

impl Check {
    fn name(self) -> &'static str {
        match self {
            Check::DataCorruption => "data_corruption",
            Check::SerializableRead => "serializable_read",
            Check::LinearizableRead => "linearizable_read",
            Check::NonLearner => "non_learner",
            Check::CaughtUp => "caught_up",
        }
    }

    async fn run(self, server: &Arc<Server>) -> Result<(), CallError> {
        // What stops another keyspace on all nodes must not empty a load balancer.
        let default = &server.default_keyspace().keyspace;
        match self {
            Check::DataCorruption if default.local_view().has_alarm(AlarmKind::Corrupt) => {
                Err(CallError::data_loss("alarm activated: CORRUPT"))
            }
            Check::DataCorruption | Check::SerializableRead => read(server, Freshness::Local).await,
            Check::LinearizableRead if server.handle.is_paused() => Err(CallError::unavailable(
                "this node pauses, because its disk or its memory is full: see `quorate status`",
            )),
            Check::LinearizableRead => {
                let view = default.view(Freshness::Linearizable, RequestOptions::default()).await;
                view.map(drop).map_err(|failure| error::failure(failure, false))
            }
            Check::CaughtUp => caught_up(server).await,
            Check::NonLearner if server.handle.is_learner() => {
                Err(CallError::failed_precondition("etcdserver: rpc not supported for learner"))
            }
            Check::NonLearner => Ok(()),
        }
    }
}

/// Fails from the start of the node until it has once had the data of all its shards.
async fn caught_up(server: &Arc<Server>) -> Result<(), CallError> {
    if *server.options.monitor.has_caught_up.borrow() {
        return Ok(());
    }

    let collected = monitor::collect_within(server, monitor::CATCHING_UP_INTERVAL).await;
    match monitor::note_progress(server, &collected) {
        0 => Ok(()),
        lagging => Err(CallError::unavailable(format!(
            "{lagging} of its shards may lack data that other nodes have"
        ))),
    }
}

/// Whether a keyspace has an alarm of this type. Only the default keyspace counts when it is full:
/// the node still serves the others.
fn has_alarm(server: &Server, kind: AlarmKind) -> bool {
    let counts = |served: &&Arc<Served>| {
        kind != AlarmKind::NoSpace || Arc::ptr_eq(served, server.default_keyspace())
    };
    server
        .keyspaces()
        .values()
        .filter(counts)
        .any(|served| served.keyspace.local_view().has_alarm(kind))
}

/// The first active alarm that is not excluded.
fn alarm(server: &Server, query: &Query) -> Option<String> {
    let kinds = [AlarmKind::NoSpace, AlarmKind::Corrupt].into_iter();
    let mut counted = kinds.filter(|kind| !query.contains("exclude", alarm::name(*kind)));
    let stands = counted.find(|kind| has_alarm(server, *kind))?;
    Some(format!("ALARM {}", alarm::name(stands)))
}

/// Reads from every keyspace. A replica that differs from its leader rejects even a local read.
///
/// A keyspace that never had a leader is skipped, because it was just created.
async fn read(server: &Server, freshness: Freshness) -> Result<(), CallError> {
    let is_default = |served: &Arc<Served>| Arc::ptr_eq(served, server.default_keyspace());
    let counts = |served: &Arc<Served>| is_default(served) || served.has_begun();
    for served in server.keyspaces().values().filter(|served| counts(served)) {
        let view = served.keyspace.view(freshness, RequestOptions::default()).await;
        view.map_err(|failure| error::failure(failure, false))?;
    }
    Ok(())
}

/// Whether shards with Redis data have had no quorum for some seconds. Like [`read`], it skips new
/// keyspaces.
fn has_dead_shards(server: &Server) -> bool {
    let has_begun = |keyspace: Keyspace| {
        let has_applied = |shard: &ShardHandle| shard.status().borrow().applied > LogIndex(0);
        keyspace.data() == Data::Redis && keyspace.shards().any(has_applied)
    };
    server.options.monitor.has_finding(|finding| {
        let keyspace =
            finding.subject.keyspace.as_ref().and_then(|name| server.handle.keyspace(name));
        [Kind::NoLeader, Kind::TooFewReplicas].contains(&finding.kind)
            && finding.severity == Severity::Critical
            && keyspace.is_some_and(has_begun)
    })
}

/// One line of JSON.
pub(super) async fn health(Caller { server, .. }: Caller, Parts { uri, .. }: Parts) -> Page {
    let server = &server;
    let query = &Query::of(&uri);
    let serializable = query.contains("serializable", "true");
    let reason = if let Some(reason) = alarm(server, query) {
        reason
    } else if !serializable && (!server.default_keyspace().has_leader() || has_dead_shards(server))
    {
        NO_LEADER.to_owned()
    } else {
        let freshness = if serializable { Freshness::Local } else { Freshness::Linearizable };
        let failed = read(server, freshness).await.err();
        failed.map_or_else(String::new, |status| format!("RANGE ERROR:{}", status.message()))
    };
    let is_healthy = reason.is_empty();
    let status = if is_healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    // The reasons are constant texts without characters that need escapes.
    Page(response(status, JSON, format!(r#"{{"health":"{is_healthy}","reason":"{reason}"}}"#)))
}

/// Whether the process should keep running.
pub(super) async fn live(Caller { server, .. }: Caller, Parts { uri, .. }: Parts) -> Page {
    Page(checks(&server, &[Check::SerializableRead], &uri).await)
}

/// Whether the process should get requests.
pub(super) async fn ready(Caller { server, .. }: Caller, Parts { uri, .. }: Parts) -> Page {
    let all = [
        Check::DataCorruption,
        Check::SerializableRead,
        Check::LinearizableRead,
        Check::NonLearner,
        Check::CaughtUp,
    ];
    Page(checks(&server, &all, &uri).await)
}

/// Runs all checks of a path except the excluded ones, or the single check in the path.
async fn checks(server: &Arc<Server>, checks: &[Check], uri: &Uri) -> Response {
    let query = Query::of(uri);
    let only = uri.path().splitn(3, '/').nth(2).filter(|name| !name.is_empty());
    if only.is_some_and(|name| checks.iter().all(|check| check.name() != name)) {
        return Page::not_found().0;
    }
    let mut lines = String::new();
    let mut failed = false;
    for check in checks.iter().filter(|check| only.is_none_or(|name| name == check.name())) {
        let name = check.name();
        let excluded = only.is_none() && query.contains("exclude", name);
        let _ = if excluded {
            writeln!(lines, "[+]{name} excluded: ok")
        } else {
            match check.run(server).await {
                Ok(()) => writeln!(lines, "[+]{name} ok"),
                Err(status) => {
                    failed = true;
                    writeln!(lines, "[-]{name} failed: {}", status.message())
                }
            }
        };
    }
    match failed {
        true => text_response(StatusCode::SERVICE_UNAVAILABLE, lines),
        false if query.has("verbose") => text_response(StatusCode::OK, lines + "ok\n"),
        false => text_response(StatusCode::OK, "ok\n"),
    }
}
