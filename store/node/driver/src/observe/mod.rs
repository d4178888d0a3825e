//! Measures and records the state of a node, its clients and its peers.
//!
//! | part | subject | written by |
//! |---|---|---|
//! | `audit`, `responses`, `client_meters`, `usage`, `password_uses` | requests of clients | their connections |
//! | `meters`, `wait_times` | durations and traffic | each thread that waits or sends |
//! | `load_meter` | the load of a shard, for its placement | the thread that runs its state machine |
//! | `round_trips`, `traced` | heartbeats and traced requests | the executor that owns them |
//! | `peer_monitor` | the failure detector and the links | mostly the first executor |
//! | `history` | one sample of each member per second | the first executor |
//! | `monitoring`, `recovery_report` | messages for operators | executors, and callers |
//! | `peer_clock`, `publish_order` | the age and order of messages | the connections of peers |
//! | `disk_space` | free space | mostly the thread `disk` |
//! | `integrity`, `backup_progress` | damaged data; the continuous backup | `maintenance` |
//!
//! **Threads:** this folder starts none. Any thread may read the shared parts, and most counters
//! are atomics.
//!
//! **Locks:** each part has its own mutexes. The audit log holds one while it writes a line, and
//! the others protect only memory. Code in this folder never holds two at once. Its callers nest
//! them in this order:
//! - `Monitoring::surveying` comes first. It is the only one that is held across an `await`.
//! - The mutex of `PeerMonitor` comes last: after `Integrity::report`, after the known members of
//!   the `PeerDirectory`, and after `MembersChanged::executors`.
//! - The mutex of a `LoadMeter` comes after the lock of its state machine.

pub(crate) mod audit;
pub(crate) mod backup_progress;
pub(crate) mod client_meters;
pub(crate) mod connected_users;
pub(crate) mod disk_space;
pub(crate) mod history;
pub(crate) mod integrity;
pub(crate) mod load_meter;
pub(crate) mod meters;
pub(crate) mod monitoring;
pub(crate) mod password_uses;
pub(crate) mod peer_clock;
pub(crate) mod peer_monitor;
pub(crate) mod publish_order;
pub(crate) mod recovery_report;
pub(crate) mod responses;
pub(crate) mod round_trips;
pub(crate) mod traced;
pub(crate) mod usage;
pub(crate) mod user_meters;
pub(crate) mod wait_times;
