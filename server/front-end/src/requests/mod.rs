//! The way of a gRPC call or an HTTP request, from its arrival to its response.
//!
//! A gRPC call, or its JSON form, passes these modules in turn:
//!
//! 1. `response` runs all steps, and reads the message.
//! 2. `admission` finds the user (`credentials`) and the keyspace, and checks right and quotas.
//! 3. A handler in `etcd` reads or writes through `call`. `large_requests` waits for memory.
//! 4. `exchange` records the outcome. Then `response` encodes it.
//!
//! An HTTP request passes `gate` before and after its handler. `http_request` reads its body, and
//! `home` selects the keyspace of a service. The way of a Redis command is in `redis::session`.

pub(crate) mod admission;
pub(crate) mod call;
pub(crate) mod credentials;
pub(crate) mod exchange;
pub mod gate;
pub mod home;
pub mod http_request;
pub mod large_requests;
pub mod response;
