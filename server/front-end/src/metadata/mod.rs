//! The options that a client sends beside a request, as gRPC metadata or as HTTP headers.

pub(crate) mod member_option;
pub(crate) mod numbered;
pub mod session;
pub mod staleness;
