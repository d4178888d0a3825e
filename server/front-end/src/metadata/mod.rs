//! The options that a client sends beside a request, as gRPC metadata or as HTTP headers.
//!
//! | name | module | meaning |
//! |---|---|---|
//! | `quorate-session` | `session` | the client never reads data older than what it has seen |
//! | `quorate-max-staleness-ms` | `staleness` | how old a read may be |
//! | `quorate-write` | `numbered` | a write is applied once, however often it is sent |
//! | `quorate-member` | `member_option` | options for changes of members |
//!
//! These modules only parse and encode. `Rpc::read` in `requests/call.rs` collects the options of a
//! gRPC call, and `docs/reference/etcd.md` describes them for users.

pub(crate) mod member_option;
pub(crate) mod numbered;
pub mod session;
pub mod staleness;
