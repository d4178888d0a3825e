//! The way of a gRPC call or an HTTP request, from its arrival to its response.

pub(crate) mod admission;
pub(crate) mod call;
pub(crate) mod credentials;
pub(crate) mod exchange;
pub mod gate;
pub mod home;
pub mod http_request;
pub mod large_requests;
pub mod response;
