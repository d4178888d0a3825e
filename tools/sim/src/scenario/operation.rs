//! The operations of clients.

use super::Keyspace;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// One call of one client. A client makes one call at a time: the call starts at `at_us` or when
/// the previous call ends, whichever is later.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Operation {
    pub at_us: u64,
    /// The client's number, from 1.
    pub client: u64,
    /// The node that receives the request.
    pub node: u64,
    #[serde(flatten)]
    pub call: ApiCall,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[serde(tag = "call", rename_all = "kebab-case")]
pub enum ApiCall {
    /// A linearizable read of a register.
    Get { key: u64 },
    /// A read of a register from the applied state of the node.
    GetLocal { key: u64 },
    /// A read of a register that may miss writes of the last `max_staleness_ms`.
    GetRecent { key: u64, max_staleness_ms: u64 },
    /// Writes a register. Values are unique in a scenario.
    Put { key: u64, value: u64 },
    /// Writes a register if its value is `from` (0: no value).
    CompareAndSet { key: u64, from: u64, to: u64 },
    /// An atomic transaction that reads some lists and appends to others, as (list, element).
    /// Elements are unique in a scenario. The client reads the lists, and then writes on condition
    /// that none of them has changed.
    Transact { reads: Vec<u64>, appends: Vec<(u64, u64)> },
    /// Reads a counter and then adds 1, on condition that it has not changed.
    Increment { counter: u64 },
    /// Deletes the registers from `key` (inclusive) to `end` (exclusive).
    Delete { key: u64, end: u64 },
    /// Creates a lease and a key that is attached to it. The numbers of leases are unique in a
    /// scenario.
    Grant { lease: u64, ttl_s: u64 },
    /// Renews a lease.
    Renew { lease: u64 },
    /// Revokes a lease.
    Revoke { lease: u64 },
    /// Acquires a lock under a new lease. Returns a fencing token, or that the lock is taken.
    Lock { lock: u64, lease: u64, ttl_s: u64 },
    /// Releases a lock, if this client still has it.
    Unlock { lock: u64 },
    /// Watches all registers, starting `back` revisions ago (0: now). A client has one watch: a new
    /// one replaces the old one.
    Watch { back: u64 },
    /// Requests the progress of the client's watch.
    WatchProgress,
    /// Compacts the history, except for the newest `keep` revisions.
    Compact { keep: u64 },
    /// Writes a register that expires after `ttl_ms`. Only with Redis data.
    PutFor { key: u64, value: u64, ttl_ms: u64 },
    /// Reads a counter. Only with Redis data.
    Count { counter: u64 },
    /// Increments a counter `times` times in one pipeline. In a causal keyspace, some increments
    /// are transactions. Only with Redis data.
    PipelineIncrements { counter: u64, times: u64 },
    /// Appends an element to a queue. Elements are unique in a scenario. Only with Redis data.
    Push { queue: u64, element: u64 },
    /// Removes the first element of a queue, if there is one. Only with Redis data.
    Pop { queue: u64 },
    /// Removes the first element of a queue, and waits up to `wait_ms` if the queue is empty (0:
    /// forever). The client disconnects after `leave_ms`. Only with Redis data.
    AwaitPop { queue: u64, wait_ms: u64, leave_ms: u64 },
    /// Sets the score of a player. All calls about rankings need Redis data. The second ranking is
    /// a declared leaderboard.
    Score { ranking: u64, player: u64, score: u64 },
    /// Adds to the score of a player.
    IncrementScore { ranking: u64, player: u64, by: u64 },
    /// Removes a player.
    RemovePlayer { ranking: u64, player: u64 },
    /// Returns how many players are ahead of this one.
    Rank { ranking: u64, player: u64 },
    /// Lists the best players.
    Top { ranking: u64, count: u64 },
    /// Moves money between two accounts in a transaction, unless the first one has too little. Only
    /// with Redis data.
    Transfer { from: u64, to: u64, amount: u64 },
    /// Reads the balances of all accounts at one moment. Only with Redis data.
    Balances,
    /// Sets all accounts to 0 with `FLUSHDB`. Only with Redis data.
    ClearAccounts,
    /// Adds a host to the members. Fails if it is a member or was removed. Only in a scenario with
    /// new members.
    AddMember { member: u64 },
    /// Adds a host as a learner. Fails like `AddMember`. Only in a scenario with new members.
    AddLearner { member: u64 },
    /// Promotes a learner to a voter. Only in a scenario with new members.
    Promote { member: u64 },
    /// Removes a member permanently. Only in a scenario with new members.
    RemoveMember { member: u64 },
}

impl ApiCall {
    /// Whether a keyspace supports this call.
    #[must_use]
    pub fn is_understood(&self, by: Keyspace) -> bool {
        match self {
            ApiCall::Get { .. }
            | ApiCall::Put { .. }
            | ApiCall::Delete { .. }
            | ApiCall::Increment { .. } => true,
            ApiCall::CompareAndSet { .. }
            | ApiCall::GetRecent { .. }
            | ApiCall::Transact { .. }
            | ApiCall::AddMember { .. }
            | ApiCall::AddLearner { .. }
            | ApiCall::Promote { .. }
            | ApiCall::RemoveMember { .. } => by.has_leader(),
            ApiCall::PutFor { .. }
            | ApiCall::Count { .. }
            | ApiCall::PipelineIncrements { .. }
            | ApiCall::Score { .. }
            | ApiCall::IncrementScore { .. }
            | ApiCall::RemovePlayer { .. }
            | ApiCall::Rank { .. }
            | ApiCall::Top { .. } => by != Keyspace::Default,
            ApiCall::Push { .. }
            | ApiCall::Pop { .. }
            | ApiCall::AwaitPop { .. }
            | ApiCall::Transfer { .. }
            | ApiCall::Balances
            | ApiCall::ClearAccounts => by == Keyspace::Redis,
            _ => by == Keyspace::Default,
        }
    }

    /// The time after which the client disconnects without waiting for the response, if it does.
    #[must_use]
    pub fn leave_after(&self) -> Option<Duration> {
        match self {
            ApiCall::AwaitPop { leave_ms, .. } => Some(Duration::from_millis(*leave_ms)),
            _ => None,
        }
    }

    /// The maximum staleness of the result, if the client requests one.
    #[must_use]
    pub fn max_staleness(&self) -> Option<Duration> {
        match self {
            ApiCall::GetRecent { max_staleness_ms, .. } => {
                Some(Duration::from_millis(*max_staleness_ms))
            }
            _ => None,
        }
    }

    /// The member that the call adds, promotes or removes.
    #[must_use]
    pub fn changed_member(&self) -> Option<u64> {
        self.clone().changed_member_mut().copied()
    }

    /// [`ApiCall::changed_member`], mutable.
    pub fn changed_member_mut(&mut self) -> Option<&mut u64> {
        match self {
            ApiCall::AddMember { member }
            | ApiCall::AddLearner { member }
            | ApiCall::Promote { member }
            | ApiCall::RemoveMember { member } => Some(member),
            _ => None,
        }
    }
}
