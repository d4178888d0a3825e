//! A minimal gRPC server over HTTP/2.
//!
//! **Problem.** Most of a small request's cost is in the layers around it. **Idea.** This module reads the frames and
//! length prefixes itself: a request in a single frame is decoded from the frame's memory, a response is encoded only
//! once into the buffer that is sent, and a call needs one boxed future. The responses of a stream come from a task
//! through a small bounded channel. **Invariant.** Every call ends with exactly one status, which is counted.
//! **Source.** The gRPC protocol over HTTP/2. Requests can be compressed with gzip.

mod body;
mod frame;
mod gzip;
mod incoming;
mod message;
mod operations;
mod reply;
mod timeout;

pub(crate) use body::{Body, Handled, ok_trailers, write_status};
pub(crate) use frame::{PREFIX_LEN_BYTES, decode, encode, encode_into};
pub(crate) use incoming::Incoming;
pub(crate) use message::Messages;
pub(crate) use operations::{OPERATION_LEN_BYTES, operation_count};
pub(crate) use reply::{Reply, Responses, Streamed};
pub(crate) use timeout::timeout;

pub(crate) use tonic::{Code, Status};
