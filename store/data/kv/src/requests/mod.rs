//! Requests, responses and events, with their validation and their encoding. None of this needs
//! state.

pub(crate) mod alarm;
pub(crate) mod codec;
pub(crate) mod event;
pub(crate) mod request;
pub(crate) mod validate;
