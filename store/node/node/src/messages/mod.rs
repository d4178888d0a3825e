//! The messages between nodes, and their encoding.

pub(crate) mod envelope;
pub(crate) mod link_report;
pub(crate) mod peer;
pub(crate) mod priority;
pub(crate) mod redis_messages;
pub(crate) mod worker;
