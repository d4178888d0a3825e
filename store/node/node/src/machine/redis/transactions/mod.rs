//! Cross-shard transactions within a keyspace.
//!
//! **Problem:** each shard has its own log, but a transaction must take effect atomically: in all
//! of its shards or in none, at one moment. **Idea:** two-phase commit. The leader of the last
//! shard is the [`Coordinator`]:
//!
//! 1. **Prepare.** The coordinator sends a prepare request to each other shard. A prepared
//!    transaction is in the log of its shard, and locks its keys. The requests are sent in
//!    parallel, and none of them waits for a lock. If a key is locked, they are sent again, one
//!    after the other in the order of the shard numbers, and wait for locks.
//! 2. **Decide.** When all other shards have prepared, the coordinator executes its own commands.
//!    Their effects and the decision are one entry. Once that is committed, the client gets its
//!    response.
//! 3. **Finish.** The coordinator notifies the other shards, which apply their prepared effects.
//!    Then the decision is forgotten.
//!
//! The [`Participant`] of each leader lets requests wait for locks, and queries the outcomes of old
//! prepared transactions. Both objects are in memory, and only read the data. The replica executes
//! what they return.
//!
//! **Invariant:** only the leader that has begun a transaction can decide to commit it. So a leader
//! knows the state of all transactions of its shard: a transaction that is neither in its log nor
//! in its memory was aborted. So a transaction stays open only while one of its shards has no
//! leader.
//!
//! **Invariant:** a waiting transaction holds locks only on lower-numbered shards. So there are no
//! deadlocks.
//!
//! Source: ADR 0026.

mod coordinator;
mod lock_queue;
mod participant;
mod router_locks;

pub(super) use coordinator::{Action, Coordinator, MESSAGE_TIMEOUT};
pub(super) use participant::Participant;
