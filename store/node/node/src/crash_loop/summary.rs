//! Describes the sender of a log entry and its changes. A summary contains names of keys, but no
//! values.

use crate::machine::redis::{RedisEntry, take_senders};
use quorate_crdt::DecodedUpdate;
use quorate_kv::{By, Command, Envelope, Operation};
use quorate_leaderless::Update;
use quorate_types::{Bytes, NodeId};

/// How many keys a summary names, and how much of each one.
const KEYS_MAX: usize = 3;
const KEY_LEN_MAX_BYTES: usize = 48;

/// A description of an entry for operators.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct EntrySummary {
    /// The nodes whose clients have sent it.
    pub nodes: Vec<NodeId>,
    /// Whether it may also contain requests of the leader's own clients.
    pub may_be_from_leader: bool,
    /// Only entries with etcd requests name a user, and only while access control is enabled.
    pub user: Option<String>,
    /// Its kind and its first keys.
    pub content: String,
    pub len_bytes: usize,
}

impl EntrySummary {
    /// The summary of an entry of a Raft group.
    #[must_use]
    pub fn of_command(command: &Bytes) -> EntrySummary {
        let summary = match RedisEntry::is_one(command) {
            true => RedisEntry::decode(command.clone()).map(EntrySummary::of_effects),
            false => Envelope::decode(command.clone()).map(EntrySummary::of_request),
        };
        EntrySummary { len_bytes: command.len(), ..summary.unwrap_or_default() }
    }

    pub(crate) fn of_update(Update { dot, time, body, .. }: &Update) -> EntrySummary {
        let decoded = DecodedUpdate::new(*dot, *time, body, u16::MAX);
        let content = with_keys("Redis writes", decoded.iter().flat_map(DecodedUpdate::keys));
        EntrySummary {
            nodes: vec![dot.replica.node],
            content,
            len_bytes: body.len(),
            ..EntrySummary::default()
        }
    }

    fn of_effects(RedisEntry { at, mut effects, .. }: RedisEntry) -> EntrySummary {
        let nodes = take_senders(&mut effects);
        let keys = effects.iter().filter_map(|effect| effect.change.key()).map(|key| &key[..]);
        let content = with_keys(&format!("Redis writes at Unix time {} ms", at.0), keys);
        EntrySummary { nodes, may_be_from_leader: true, content, ..EntrySummary::default() }
    }

    fn of_request(Envelope { id, by, command, .. }: Envelope) -> EntrySummary {
        let content = match &command {
            Command::Put(put) => with_keys("a put", [&put.key[..]]),
            Command::Delete(delete) => with_keys("a delete", [&delete.range.key[..]]),
            Command::Txn(txn) => with_keys(
                "a transaction",
                txn.success.iter().chain(&txn.failure).filter_map(key_of),
            ),
            Command::Compact { revision } => format!("a compaction at revision {}", revision.0),
            Command::LeaseGrant { id, .. } => format!("the grant of lease {:x}", id.0),
            Command::LeaseRevoke { id } => format!("the revocation of lease {:x}", id.0),
            Command::LeaseRenew { .. } => "a renewal of leases".to_owned(),
            Command::LeaseExpire { .. } => "the expiry of leases".to_owned(),
            Command::Copy(copied) => {
                with_keys("a copy", copied.pairs.iter().map(|pair| &pair.key[..]))
            }
            Command::Tick => "the log time".to_owned(),
            Command::Merge { job, .. } => format!("a step of job {job}"),
            Command::Fence { .. } => "a fence".to_owned(),
            Command::BackupSettings(_) => "the settings of the backup".to_owned(),
            Command::SessionOpen | Command::SessionClose { .. } => {
                "a change of a session".to_owned()
            }
            Command::Alarm(_) => "a change of an alarm".to_owned(),
            Command::Members(_) => "a change of members".to_owned(),
            Command::Auth(_) => "a change of users or roles".to_owned(),
        };
        let user =
            if let Some(By::User { name, .. }) = by { Some(shown(name.as_bytes())) } else { None };
        EntrySummary { nodes: vec![id.origin], user, content, ..EntrySummary::default() }
    }
}

fn key_of(operation: &Operation) -> Option<&[u8]> {
    match operation {
        Operation::Range(read) => Some(&read.range.key),
        Operation::Put(put) => Some(&put.key),
        Operation::Delete(delete) => Some(&delete.range.key),
        Operation::Txn(_) => None,
    }
}

fn with_keys<'a>(kind: &str, keys: impl IntoIterator<Item = &'a [u8]>) -> String {
    let mut first: Vec<&[u8]> = Vec::new();
    let mut keys = keys.into_iter();
    let has_more = keys.any(|key| {
        let is_new = !first.contains(&key);
        first.extend((is_new && first.len() <= KEYS_MAX).then_some(key));
        first.len() > KEYS_MAX
    });
    let names: Vec<String> = first.into_iter().take(KEYS_MAX).map(shown).collect();
    format!("{kind}, keys [{}{}]", names.join(", "), if has_more { ", ..." } else { "" })
}

/// A name that a client has chosen, as one line of ASCII.
fn shown(name: &[u8]) -> String {
    let start = &name[..name.len().min(KEY_LEN_MAX_BYTES)];
    format!("'{}{}'", start.escape_ascii(), if start.len() < name.len() { "..." } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_few_short_and_escaped() {
        let long = [b'x'; 1000];
        let keys: [&[u8]; 5] = [b"a\n", b"a\n", &long, b"b", b"c"];
        let expect =
            format!("a put, keys ['a\\n', '{}...', 'b', ...]", "x".repeat(KEY_LEN_MAX_BYTES));
        assert_eq!(with_keys("a put", keys), expect);
    }
}
