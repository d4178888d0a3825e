//! Requests, responses and events, with their validation and their encoding. None of this needs
//! state.
//!
//! `request`, `event` and `alarm` have the types. `validate` checks a request, and `codec` encodes
//! a command for the log.

pub(crate) mod alarm;
pub(crate) mod codec;
pub(crate) mod event;
pub(crate) mod request;
pub(crate) mod validate;
