//! The recent samples of all members.

use quorate_driver::{Handle, Resolution, Sample};
use quorate_health::Health;
use quorate_types::NodeId;
use std::collections::BTreeMap;

pub(crate) struct Info {
    /// In seconds, by the clocks of most members.
    pub now_s: u64,
    /// Sorted by name.
    pub members: Vec<MemberInfo>,
    /// Their names, sorted.
    pub keyspaces: Vec<String>,
    /// One sample per second of each member, oldest first. Members that do not respond, or were
    /// first queried a moment ago, are missing.
    pub history: BTreeMap<NodeId, Vec<Sample>>,
}

pub(crate) struct MemberInfo {
    pub id: NodeId,
    pub name: String,
}

impl Info {
    /// The information about the last `window_s` seconds, for the nodes and keyspaces of `health`.
    pub fn of(node: &Handle, health: &Health, window_s: u64) -> Info {
        let ids: BTreeMap<_, _> =
            node.members().iter().map(|member| (member.id.to_string(), member.id)).collect();
        let members = health.nodes.iter().filter_map(|member| {
            Some(MemberInfo { id: *ids.get(&member.id)?, name: member.name.clone() })
        });
        let keyspaces = health.keyspaces.iter().map(|keyspace| keyspace.name.clone()).collect();
        let history = node.history(Resolution::Second, node.unix_s().saturating_sub(window_s));
        let newest = history.get(&node.node_id()).and_then(|samples| samples.last());
        let now_s = newest.map_or(health.unix_s, |last| last.unix_s);
        Info { now_s, members: members.collect(), keyspaces, history }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::{Info, MemberInfo};
    use quorate_driver::{Availability, KeyspaceSample, Sample};
    use quorate_types::NodeId;

    pub(crate) fn keyspace(name: &str) -> KeyspaceSample {
        let availability = Availability::ReadsAndWrites;
        KeyspaceSample {
            name: name.as_bytes().to_vec().into(),
            availability,
            ..KeyspaceSample::default()
        }
    }

    pub(crate) fn sample(unix_s: u64, keyspaces: impl Into<Vec<KeyspaceSample>>) -> Sample {
        Sample { unix_s, keyspaces: keyspaces.into(), ..Sample::default() }
    }

    /// Nodes n1, n2, … with their samples, and the keyspace `orders`.
    pub(crate) fn info(history: &[(u64, Vec<Sample>)]) -> Info {
        let member = |id: u64| MemberInfo { id: NodeId(id), name: format!("n{id}") };
        Info {
            now_s: history
                .iter()
                .flat_map(|(_, samples)| samples)
                .map(|sample| sample.unix_s)
                .max()
                .unwrap_or(0),
            members: history.iter().map(|(id, _)| member(*id)).collect(),
            keyspaces: vec!["orders".to_owned()],
            history: history.iter().map(|(id, samples)| (NodeId(*id), samples.clone())).collect(),
        }
    }
}
