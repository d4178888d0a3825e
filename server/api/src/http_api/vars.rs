//! `GET /debug/vars`: etcd's variables that scripts read, as far as they apply.

use crate::server::Server;
use serde_json::{Map, Value, json};

const LIMITS: &str = "/proc/self/limits";

/// The variables as JSON. Ids are hexadecimal strings, as in etcd.
pub(super) fn vars(server: &Server) -> String {
    let mut vars = Map::new();
    vars.insert("cmdline".to_owned(), std::env::args().collect::<Vec<_>>().into());
    if let Some(limit) = open_files_max() {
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

/// The limit on open files.
pub(super) fn open_files_max() -> Option<u64> {
    std::fs::read_to_string(LIMITS).ok().and_then(|text| open_files(&text))
}

/// Parses it from Linux' table of limits.
fn open_files(limits: &str) -> Option<u64> {
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    line.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::open_files;

    #[test]
    fn the_limit_of_open_files_is_found() {
        let text = "Limit                     Soft Limit           Hard Limit           Units\n\
                    Max open files            1024                 524288               files\n";
        assert_eq!(open_files(text), Some(1024));
        assert_eq!(open_files("Max open files  unlimited  unlimited files"), None);
    }
}
