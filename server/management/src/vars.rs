//! `GET /debug/vars`: etcd's variables that scripts read, as far as they apply.

use quorate_front_end::server::Server;
use serde_json::{Map, Value, json};

/// The variables as JSON. Ids are hexadecimal strings, as in etcd.
pub(super) fn vars(server: &Server) -> String {
    let mut vars = Map::new();
    vars.insert("cmdline".to_owned(), std::env::args().collect::<Vec<_>>().into());
    if let Some(limit) = quorate_os::Process::current().open_file_limit() {
        vars.insert("file_descriptor_limit".to_owned(), limit.into());
    }
    let status = server.default_keyspace().status();
    let leader = status.leader.map_or_else(|| "0".to_owned(), |leader| leader.to_string());
    let raft = json!({
        "id": server.handle.node_id().to_string(),
        "term": status.term.0,
        "lead": leader,
        "raftState": status.role.map(|role| format!("State{role:?}")),
        "commit": status.commit.0,
        "applied": server.default_keyspace().keyspace.local_view().applied().0.0,
    });
    vars.insert("raft.status".to_owned(), raft);
    Value::Object(vars).to_string()
}
