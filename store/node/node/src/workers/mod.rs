//! What the groups of one worker do together (ADR 58).

pub(crate) mod elections;
pub(crate) mod heartbeats;
pub(crate) mod pace;
pub(crate) mod rounds;
