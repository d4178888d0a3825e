//! What a change means for the data and the clients of a keyspace, according to the nodes that
//! respond.

use crate::api::Api;
use quorate_command::output::counted;
use quorate_health::status::NodeStatus;
use quorate_health::text::{bytes, time};
use quorate_health::{Health, KeyspaceHealth, SpanningScripts, assess};
use quorate_management::KeyspaceInfo;
use quorate_node::declaration::{Keyspace, Strength};
use std::collections::BTreeMap;

const UNKNOWN_CONTENT: &str = "an unknown number of keys";

pub(super) struct Impact {
    statuses: Vec<NodeStatus>,
    health: Health,
}

fn amount(keys: u64, len_bytes: u64, has_all_shards: bool) -> String {
    let at_least = if has_all_shards { "" } else { "at least " };
    format!("{at_least}{} ({})", counted(keys as usize, "key", "keys"), bytes(len_bytes))
}

impl Impact {
    /// Without statuses, the texts say that the figures are unknown.
    pub async fn fetch(api: &Api) -> Impact {
        let statuses: Vec<NodeStatus> = api.get("/v1/statuses?fresh").await.unwrap_or_default();
        Impact { health: assess(&statuses, &[]), statuses }
    }

    fn keyspace(&self, name: &str) -> Option<&KeyspaceHealth> {
        self.health.keyspaces.iter().find(|keyspace| keyspace.name == name)
    }

    /// Such as `5000 keys (312 KiB)`.
    pub fn content(&self, name: &str) -> String {
        let Some(keyspace) = self.keyspace(name) else { return UNKNOWN_CONTENT.to_owned() };
        amount(keyspace.keys, keyspace.len_bytes, keyspace.uncounted_shards.is_empty())
    }

    /// Like [`Impact::content`], for a deleted keyspace. The largest replica of each shard counts.
    pub fn deleted_content(&self, keyspace: &KeyspaceInfo) -> String {
        let replicas = self.statuses.iter().flat_map(|status| &status.deleted_replicas);
        let mut shards = BTreeMap::new();
        for replica in replicas.filter(|replica| replica.keyspace_id == keyspace.id) {
            let largest = shards.entry(replica.shard).or_insert(replica);
            if replica.keys > largest.keys {
                *largest = replica;
            }
        }
        if shards.is_empty() {
            return UNKNOWN_CONTENT.to_owned();
        }
        let keys = shards.values().map(|replica| replica.keys).sum();
        let len_bytes = shards.values().map(|replica| replica.len_bytes).sum();
        amount(keys, len_bytes, shards.len() == keyspace.shards.len())
    }

    /// The reasons to ask before a change, each in a line.
    pub fn risks(&self, was: &Keyspace, now: &Keyspace) -> Vec<String> {
        let name = &was.name;
        let mut risks = Vec::new();
        let differences = was.differences(now);
        if differences.iter().any(|difference| {
            difference.strength == Strength::Weaker && difference.setting != "read_only"
        }) {
            risks.push(format!(
                "Keyspace {name} has {}, and gets weaker guarantees.",
                self.content(name)
            ));
        }
        if (was.quota_bytes, was.eviction) != (now.quota_bytes, now.eviction) {
            risks.extend(self.overflow(name, now));
        }
        if now.may_split() && !was.may_split() {
            risks.push(
                "Only a conversion, which copies all keys, removes the shards again.".to_owned(),
            );
            risks.extend(self.unshardable(name));
        }
        if now.may_split() && (!was.may_split() || now.shard_count() > was.shard_count()) {
            risks.extend(self.spanning_scripts(name));
        }
        risks
    }

    /// What more shards would do to the scripts of the keyspace `name`. `None`: no known harm.
    pub fn spanning_scripts(&self, name: &str) -> Option<String> {
        let scripts = self.scripts_of(name)?;
        let keys = scripts.keys().map(|keys| format!(" Its keys: {keys}.")).unwrap_or_default();
        Some(scripts.effect() + &keys)
    }

    fn scripts_of(&self, name: &str) -> Option<SpanningScripts<'_>> {
        let reports = self.statuses.iter().filter_map(|status| status.keyspace(name));
        SpanningScripts::find(reports, self.health.unix_s)
    }

    /// What happens if the data of the keyspace `name` is too large for the declaration `now`.
    pub fn overflow(&self, name: &str, now: &Keyspace) -> Option<String> {
        let limit = now.quota_bytes?.0;
        let Some(keyspace) = self.keyspace(name) else {
            return Some(format!(
                "It is unknown whether keyspace {name} fits into {}.",
                bytes(limit)
            ));
        };
        let histories =
            self.statuses.iter().filter_map(|status| status.keyspace(name)?.history.as_ref());
        let len_bytes =
            keyspace.len_bytes + histories.map(|history| history.len_bytes).max().unwrap_or(0);
        let excess = len_bytes.checked_sub(limit).filter(|excess| *excess > 0)?;
        let percent = (excess * 100).div_ceil(len_bytes);
        let effect = match now.eviction.map(|policy| policy.0).filter(|policy| policy.evicts()) {
            None => "refuses writes that add data".to_owned(),
            Some(policy) if policy.takes_any() => format!("evicts about {percent} % of its data"),
            Some(_) => format!(
                "evicts keys with a time to live, up to {percent} % of its data, and then refuses writes"
            ),
        };
        Some(format!(
            "With a limit of {} for {}, keyspace {} {effect}.",
            bytes(limit),
            bytes(len_bytes),
            now.name
        ))
    }

    /// `None` if only a script has used such a command. It has its own warning.
    fn unshardable(&self, name: &str) -> Option<String> {
        let reports = self.statuses.iter().filter_map(|status| status.keyspace(name));
        let commands = reports
            .flat_map(|report| &report.shards)
            .filter_map(|shard| shard.replica.as_ref()?.unshardable.as_ref());
        if let Some(last) = commands.max_by_key(|command| command.unix_s) {
            let age = time(self.health.unix_s.saturating_sub(last.unix_s).max(1) * 1000);
            return Some(format!(
                "A client would fail: {age} ago, it used {} beyond the limits of shards.",
                last.name
            ));
        }
        if self.scripts_of(name).is_some_and(|scripts| scripts.would_fail()) {
            return None;
        }

        Some(match self.statuses.iter().map(|status| status.uptime_ms).min() {
            Some(ms) => {
                format!("In the last {}, the nodes that respond saw no such command.", time(ms))
            }
            None => "It is unknown whether clients use such commands.".to_owned(),
        })
    }
}
