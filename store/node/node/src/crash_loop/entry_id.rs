//! Names a log entry for operators.

use quorate_types::{Dot, GroupId, LogIndex, NodeId, ReplicaId, Term};
use std::fmt;
use std::str::FromStr;

/// Names a log entry on all replicas of its shard.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EntryId {
    /// Written as `shard:term:index`.
    Raft { group: GroupId, term: Term, index: LogIndex },
    /// In a keyspace without a leader. Written as `shard:node:incarnation:number`.
    Update { group: GroupId, dot: Dot },
}

/// A text is not an [`EntryId`].
#[derive(Debug, thiserror::Error)]
#[error("this is not the id of a log entry: copy it from the message of the node that crashed")]
pub struct InvalidEntryId;

impl EntryId {
    /// The shard.
    #[must_use]
    pub fn group(self) -> GroupId {
        match self {
            EntryId::Raft { group, .. } | EntryId::Update { group, .. } => group,
        }
    }

    /// Whether a replica that has applied this entry is also past `other`.
    #[must_use]
    pub fn includes(self, other: EntryId) -> bool {
        let is_later = match (self, other) {
            (EntryId::Raft { index, .. }, EntryId::Raft { index: other, .. }) => index >= other,
            (EntryId::Update { dot, .. }, EntryId::Update { dot: other, .. }) => {
                dot.replica == other.replica && dot.sequence >= other.sequence
            }
            _ => false,
        };
        is_later && self.group() == other.group()
    }

    fn parse(text: &str) -> Option<EntryId> {
        let parts: Vec<&str> = text.split(':').collect();
        let group = GroupId(parts.first()?.parse().ok()?);
        let number = parts.last()?.parse().ok()?;
        match parts[..] {
            [_, term, _] => Some(EntryId::Raft {
                group,
                term: Term(term.parse().ok()?),
                index: LogIndex(number),
            }),
            [_, node, incarnation, _] => {
                let node = NodeId(u64::from_str_radix(node, 16).ok()?);
                let replica = ReplicaId { node, incarnation: incarnation.parse().ok()? };
                Some(EntryId::Update { group, dot: Dot { replica, sequence: number } })
            }
            _ => None,
        }
    }
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            EntryId::Raft { group, term, index } => write!(f, "{group}:{term}:{index}"),
            EntryId::Update { group, dot: Dot { replica, sequence } } => {
                write!(f, "{group}:{}:{}:{sequence}", replica.node, replica.incarnation)
            }
        }
    }
}

impl FromStr for EntryId {
    type Err = InvalidEntryId;

    fn from_str(text: &str) -> Result<EntryId, InvalidEntryId> {
        EntryId::parse(text).ok_or(InvalidEntryId)
    }
}

#[cfg(test)]
mod tests {
    use super::EntryId;

    #[test]
    fn an_id_is_read_as_it_is_written() {
        for text in ["1:4:1207", "4294967295:7fe0:2:9"] {
            assert_eq!(text.parse::<EntryId>().unwrap().to_string(), text);
        }
        for text in ["", "7", "1:7", "1:x:7", "1:2:3:4:5", "default:1:7"] {
            assert!(text.parse::<EntryId>().is_err(), "{text}");
        }
    }
}
