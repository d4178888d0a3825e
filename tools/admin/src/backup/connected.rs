//! Names the clients of a keyspace before an undo. They may remember what the undo takes back.

use crate::api::Api;
use quorate_command::output::counted;
use quorate_health::NodeStatus;
use std::collections::BTreeMap;

const ADVICE: &str = "Stop the programs that cache keys first, such as Kubernetes' controllers and \
                      Vault, and start them after the undo.";

/// The warning, with the connections to all nodes that respond. `is_root` says whether the statuses
/// name all users.
pub(super) async fn warning(api: &Api, keyspace: &str, is_root: bool) -> String {
    let statuses: Vec<NodeStatus> = match api.get("/v1/statuses?fresh").await {
        Ok(statuses) => statuses,
        Err(failure) => return format!("warning: the clients are unknown: {failure}. {ADVICE}"),
    };

    let mut users = BTreeMap::<Option<&str>, usize>::new();
    let all = statuses.iter().flat_map(|status| &status.keyspaces);
    let named = all.filter(|status| status.name == keyspace);
    for connections in named.flat_map(|status| &status.connections) {
        *users.entry(connections.user.as_deref()).or_default() += connections.count as usize;
    }

    let describe = |(user, count): (Option<&str>, usize)| {
        let count = counted(count, "connection", "connections");
        match user {
            Some(user) => format!("{count} of user {}", user.escape_debug()),
            None if is_root => format!("{count} without a login"),
            None => format!("{count} of other users"),
        }
    };
    let mut parts: Vec<String> = users.into_iter().map(describe).collect();
    if parts.is_empty() {
        parts.push("no open connection of a client".to_owned());
    }

    let members = statuses.first().map_or(0, |status| status.members.len());
    let silent = members.saturating_sub(statuses.len());
    if silent > 0 {
        parts.push(format!("and {} not respond", counted(silent, "node does", "nodes do")));
    }
    format!("warning: keyspace {keyspace} has {}. {ADVICE}", parts.join(", "))
}
