//! What a node measures and records about itself and its peers.

pub(crate) mod audit;
pub(crate) mod backup_progress;
pub(crate) mod client_meters;
pub(crate) mod disk_space;
pub(crate) mod history;
pub(crate) mod integrity;
pub(crate) mod load_meter;
pub(crate) mod meters;
pub(crate) mod monitoring;
pub(crate) mod peer_clock;
pub(crate) mod peer_monitor;
pub(crate) mod publish_order;
pub(crate) mod recovery_report;
pub(crate) mod responses;
pub(crate) mod round_trips;
pub(crate) mod traced;
pub(crate) mod usage;
pub(crate) mod wait_times;
