//! A minimal gRPC server over HTTP/2.
//!
//! **Problem.** Most of a small request's cost is in the layers around it. **Idea.** This module
//! reads the frames and length prefixes itself: a request in a single frame is decoded from the
//! frame's memory, a response is encoded only once into the buffer that is sent, and a call needs
//! one boxed future. The responses of a stream come from a task through a small bounded channel.
//! **Invariant.** Every call ends with exactly one status, which is counted.
//! **Source.** The gRPC protocol over HTTP/2. Requests can be compressed with gzip.

mod body;
mod frame;
mod gzip;
mod incoming;
mod message;
mod operations;
mod reply;
mod timeout;

pub use body::{Body, Handled};
pub(crate) use body::{ok_trailers, write_status};
pub(crate) use frame::encode_into;
pub use frame::{PREFIX_LEN_BYTES, decode, encode};
pub use incoming::Incoming;
pub use message::Messages;
pub(crate) use operations::{OPERATION_LEN_BYTES, operation_count};
pub use reply::Reply;
pub(crate) use reply::{Responses, Streamed};
pub use timeout::timeout;

pub use crate::call_error::CallError;
pub use tonic::{Code, Status};
