//! What operators and jobs do with a whole store: quotas, alarms, checks and merges.

pub(crate) mod alarm_rule;
pub(crate) mod backup_settings;
pub(crate) mod hash;
pub(crate) mod merge;
pub(crate) mod quota;
pub(crate) mod revision_floor;
pub(crate) mod verify;
