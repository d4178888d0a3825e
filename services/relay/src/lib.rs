//! Publishes the events of an outbox table in PostgreSQL, and applies the messages of a topic
//! ([`Consumer`]).
//!
//! **Problem.** A service changes its database and notifies other services. If it crashes in
//! between, the notification is lost. So it writes the event into a table, in the same transaction,
//! and a relay publishes it. Many relays read the rows after the last one that they have seen. They
//! lose events, because a slow transaction commits a lower number later. **Idea.** The relay reads
//! all committed rows, and deletes those that were published.
//!
//! **Invariant.** Each event is published at least once, and only after the earlier ones of its
//! aggregate.
//!
//! **Source.** The columns are those of Debezium's outbox event router.

#![forbid(unsafe_code)]

mod cap;
mod consumer;
mod dead;
mod kafka;
mod log;
mod outbox;
mod parking;
mod pgoutput;
mod redis;
mod relay;
mod routes;
mod schedule;
mod secret;
mod server_url;
mod target;

pub use consumer::{
    Action, ActionError, Consumer, ConsumerMetrics, ConsumerOptions, Failure, Gap, Message,
    Partition, Source,
};
pub use dead::{DeadLetter, DeadLetters};
pub use log::Slot;
pub use outbox::{INBOX_SQL, OUTBOX_SQL, Table};
pub use relay::{Metrics, Options, RelayError, retarget, run};
pub use routes::RouteConflict;
pub use schedule::{Aggregate, Event, Format, GiveUp, Outcome};
pub use secret::{SecretError, url_with_secrets};
pub use target::{Credentials, CredentialsError, Target, TargetError};
