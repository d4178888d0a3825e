//! Settings that an operator or a test can choose.

use quorate_types::NodeId;
use std::fmt;
use std::time::Duration;

/// When a replica has a copy of an update.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Durability {
    /// When the update is on its disk.
    Disk,
    /// When the update is in its memory. A crash can lose it.
    Memory,
}

/// The settings of a core. Start with [`Config::new`] and change what is different. `durability`,
/// `write_quorum` and `read_quorum` give their guarantees once they are equal on all replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Config {
    pub node: NodeId,
    pub durability: Durability,
    /// W: an update is replicated when this many replicas have a copy, or all if there are fewer.
    pub write_quorum: usize,
    /// Whether a write needs `write_quorum` even if fewer replicas are reachable. If not, copies on
    /// all reachable replicas are enough.
    pub is_strict: bool,
    /// R: how many replicas a read needs, including this one, or all if there are fewer.
    pub read_quorum: usize,
    /// How often a replica announces its version.
    pub announce_interval: Duration,
    /// How often it does so while a write or a read waits. Also the delay before a missing update
    /// is fetched, because it is usually on its way.
    pub retry_interval: Duration,
    /// After this time without a message, a replica counts as unreachable. A read without enough
    /// responses fails, and a fetch is repeated.
    pub response_timeout: Duration,
    /// Bytes of updates in one message. A larger update is sent alone.
    pub max_message_bytes: usize,
    /// Bytes of updates that are kept in memory for replicas that lack them. A replica that lacks
    /// older ones gets rows. Only a part of this is kept for replicas that are silent.
    pub max_recent_bytes: usize,
    /// Bytes of updates that wait for their causes. More are dropped and fetched later.
    pub max_waiting_bytes: usize,
    /// Bytes of updates that are not yet durable in the log. Beyond this, the replica accepts no
    /// more updates.
    pub max_unsynced_bytes: usize,
}

impl Config {
    /// The defaults, for node `node`.
    #[must_use]
    pub fn new(node: NodeId) -> Self {
        Config {
            node,
            durability: Durability::Disk,
            write_quorum: 2,
            is_strict: false,
            read_quorum: 1,
            announce_interval: Duration::from_millis(500),
            retry_interval: Duration::from_millis(100),
            response_timeout: Duration::from_secs(1),
            max_message_bytes: 1 << 20,
            max_recent_bytes: 64 << 20,
            max_waiting_bytes: 16 << 20,
            max_unsynced_bytes: 64 << 20,
        }
    }

    /// Checks every number.
    ///
    /// # Errors
    /// The first thing that is wrong.
    pub fn validate(&self) -> Result<(), InvalidConfig> {
        if self.node == NodeId(0) {
            return Err(InvalidConfig::NodeIsZero);
        }
        if self.response_timeout <= self.announce_interval {
            return Err(InvalidConfig::ResponseTimeoutTooShort);
        }
        let bounds = [
            ("write_quorum", self.write_quorum),
            ("read_quorum", self.read_quorum),
            ("retry_interval", self.retry_interval.as_nanos().min(1) as usize),
            ("announce_interval", self.announce_interval.as_nanos().min(1) as usize),
            ("max_message_bytes", self.max_message_bytes),
            ("max_waiting_bytes", self.max_waiting_bytes),
            ("max_unsynced_bytes", self.max_unsynced_bytes),
        ];
        match bounds.iter().find(|(_, bound)| *bound == 0) {
            Some((field, _)) => Err(InvalidConfig::Zero { field }),
            None => Ok(()),
        }
    }
}

/// Why a [`Config`] cannot be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum InvalidConfig {
    /// `node` is 0, which stands for "none".
    NodeIsZero,
    /// This number must be above 0.
    Zero { field: &'static str },
    /// `response_timeout` is not above `announce_interval`: replicas that work would count as
    /// unreachable.
    ResponseTimeoutTooShort,
}

impl fmt::Display for InvalidConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            InvalidConfig::NodeIsZero => write!(f, "the node's id is 0"),
            InvalidConfig::Zero { field } => write!(f, "`{field}` is 0"),
            InvalidConfig::ResponseTimeoutTooShort => {
                write!(f, "`response_timeout` is not above `announce_interval`")
            }
        }
    }
}

impl std::error::Error for InvalidConfig {}

#[cfg(test)]
mod tests {
    use super::{Config, InvalidConfig};
    use quorate_types::NodeId;
    use std::time::Duration;

    #[test]
    fn each_error_is_reported() {
        let check = |change: fn(&mut Config), expect| {
            let mut config = Config::new(NodeId(1));
            change(&mut config);
            assert_eq!(config.validate(), expect);
        };
        check(|_| (), Ok(()));
        check(|c| c.node = NodeId(0), Err(InvalidConfig::NodeIsZero));
        check(|c| c.write_quorum = 0, Err(InvalidConfig::Zero { field: "write_quorum" }));
        check(
            |c| c.retry_interval = Duration::ZERO,
            Err(InvalidConfig::Zero { field: "retry_interval" }),
        );
        check(
            |c| c.response_timeout = c.announce_interval,
            Err(InvalidConfig::ResponseTimeoutTooShort),
        );
    }
}
