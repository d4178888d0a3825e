//! Background work.

pub(crate) mod archiving;
pub(crate) mod configured_keyspaces;
pub(crate) mod control;
pub(crate) mod healing;
pub(crate) mod maintenance_thread;
pub(crate) mod members_file;
pub(crate) mod recovery_survey;
pub(crate) mod sampling;
pub(crate) mod scrub;
