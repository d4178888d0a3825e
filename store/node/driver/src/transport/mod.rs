//! Messages between nodes over TCP.
//!
//! Each worker connects twice to every other node, with one connection per
//! [`Priority`](quorate_node::Priority). It sends only on the connections that it opened. So a
//! heartbeat never waits behind a megabyte of log entries. A connection starts with a handshake
//! that contains the protocol version, the cluster, the sender and the receiver. So nodes of
//! different clusters or versions never exchange messages. After it, there are frames:
//!
//! ```text
//! ┌────────────────────┬───────────────────────┬─────────────────────────────────┐
//! │ 4 B LE: len, bytes │ 4 B LE: crc32c of     │ len bytes: one PeerMessage, and │
//! │ of what follows    │ what follows          │ when it was sent (`peer_clock`) │
//! └────────────────────┴───────────────────────┴─────────────────────────────────┘
//! ```
//!
//! The first frame is a ping in place of a message. It has the bootstrap id of the cluster, which
//! the dialer may not have known during the handshake. The dialer repeats it every second, with the
//! progress of its log, so that no connection is idle (`socket`). Its
//! [padding](quorate_node::links::Padding) blocks a connection whose link drops large packets.
//!
//! Members prove their membership with certificates, a shared secret, or both (`security`). With
//! certificates, TLS covers the whole connection. The handshake still identifies the nodes.
//!
//! If the link to a peer is broken, messages travel in envelopes through another member
//! ([`quorate_node::links`]).
//!
//! Delivery is not guaranteed. Messages are dropped if a queue is full or a connection fails, and
//! the protocols above handle that.
//!
//! | parts | task |
//! |---|---|
//! | `outgoing`, `link`, `socket` | keep a connection open, and write its queue |
//! | `incoming`, `workers` | accept connections, and pass their messages to the executors |
//! | `handshake`, `security` | check who is at the other end |
//! | `discovery`, `registration` | find a cluster, or start a new one |
//! | `frame`, `fuzzing` | encode and decode frames |
//!
//! **Threads.** Each connection is a task on the thread of an executor. The first executor accepts
//! connections, and passes each one to the executor of its worker. Any thread can write to an
//! outgoing connection. Long messages are encoded, written and read with `spawn_blocking`.
//!
//! **Locks.** The `Queue` of an outgoing connection comes before the TLS session of its `Link`.
//! Nobody waits for a socket while holding them.

mod discovery;
mod frame;
pub mod fuzzing;
mod handshake;
mod incoming;
mod link;
mod outgoing;
mod registration;
mod security;
mod socket;
pub(crate) mod workers;

pub use discovery::{Discovery, DiscoveryError, announce_failed_start, discover, overhear};
pub use frame::put_message;
pub use handshake::{DIALER_LEN_BYTES, Hello, PROTOCOL_VERSION, Seeker, dialer};
pub use incoming::{Accepted, accept_peers};
pub use outgoing::{Outgoing, PeerSender};
pub use registration::register_with_all;
pub use security::PeerSecurity;
