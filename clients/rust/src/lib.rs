//! A client for any etcd v3 endpoint.
//!
//! **Problem.** A failed call can have three outcomes that a program must treat differently:
//! nothing happened, the cluster rejected it, or the outcome is unknown. Most clients use one error
//! for all of them, and repeat writes that were already applied. **Idea.** Each kind of [`Error`]
//! has exactly one of these meanings. Reads continue with the next endpoint until their deadline. A
//! write is sent again only if it was certainly never sent, or if the cluster recognizes it by its
//! number. **Invariant.** No write is applied twice because of this crate. **Source.** etcd's
//! client design notes; gRPC's transparent retries ("the request never left the client").
//!
//! ```no_run
//! # async fn example() -> Result<(), quorate_client::Error> {
//! use quorate_client::{Client, Compare, Config, Op, Txn};
//!
//! let client = Client::connect(Config::new(["127.0.0.1:2379"]))?;
//! client.put("greeting", "hello").await?;
//! let found = client.get("greeting").await?.expect("just written");
//! let swap = Txn::new()
//!     .when(Compare::mod_revision("greeting").eq(found.mod_revision))
//!     .then(Op::put("greeting", "hello again"));
//! assert!(client.txn(swap).await?.succeeded);
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]

pub mod bench;
mod call;
mod client;
mod config;
mod error;
mod json;
mod keys;
mod keyspace;
pub mod leaderboard;
mod lease;
mod lock;
mod once;
mod rate_limit;
mod reason;
mod record_store;
mod snapshot;
mod txn;
mod watch;

pub use client::{CallFuture, Client};
pub use config::{Config, Routing, User};
pub use error::Error;
pub use keys::Keys;
pub use keyspace::Keyspace;
pub use lease::KeepAlive;
pub use lock::Guard;
pub use quorate_proto::{etcdserverpb as pb, mvccpb};
pub use quorate_tls::{Identity, TlsError, TlsOptions};
pub use quorate_types::FenceToken;
pub use rate_limit::Counted;
pub use snapshot::{SnapshotOptions, SnapshotStream};
pub use txn::{Compare, Op, Subject, Txn};
pub use watch::{Update, WatchOptions, Watcher};
