//! Takes the requests of front ends and embedding programs, passes them to the shards, and waits
//! for their responses.
//!
//! | part | task |
//! |---|---|
//! | `keyspace` | [`Keyspace`](keyspace::Keyspace); reads and writes of etcd keys |
//! | `watch_stream` | watches of etcd keys |
//! | `redis` | Redis requests: without a router (`inline`), or with one (`routed`) |
//! | `quota`, `room`, `activity` | admit and count the requests of a keyspace |
//! | `catalog`, `jobs` | find and change keyspaces; start, cancel and await jobs |
//! | `member_statuses`, `defragment` | requests of operators |
//!
//! **Threads:** this code runs in the task of its caller, usually that of a client's connection. It
//! sends a request to the queue of an executor or a state machine, and awaits a completion. There
//! are three exceptions. `redis::inline` runs the state machine on the caller's thread. A router
//! whose client has disconnected finishes in a new task. `defragment` starts a thread.
//!
//! **Locks,** in the order in which they are taken:
//! 1. `HandleInner::changing` allows one change of the catalog at a time, and
//!    `NodeShared::defragmenting` one defragmentation. Only these two are held across an `await`,
//!    and no task holds both.
//! 2. The lock of a state machine, during an inline request. If it is not free within a moment, the
//!    request goes to the queue instead.
//! 3. Short locks: a stripe of `Waiters`, the status and the `RedisInfo` of a shard, the sampled
//!    keys, and `Monitoring::state`. This folder takes no other lock while it holds one of them.

pub(crate) mod activity;
pub(crate) mod catalog;
pub(crate) mod defragment;
pub(crate) mod jobs;
pub(crate) mod keyspace;
pub(crate) mod member_statuses;
pub(crate) mod quota;
pub(crate) mod redis;
pub(crate) mod room;
pub(crate) mod watch_stream;
