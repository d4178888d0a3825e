//! The state that all connections of a port share.

use crate::clients::Clients;
use crate::config::Config;
use crate::monitors::Monitors;
use crate::statistics::Statistics;
use bytes::Bytes;
use quorate_redis_data::pubsub::ScriptMonitor;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};

pub(crate) struct Port {
    pub(crate) config: Config,
    pub(crate) address: SocketAddr,
    pub(crate) clients: Arc<Clients>,
    pub(crate) since: Instant,
    /// The same moment in wall-clock time.
    pub(crate) since_date: SystemTime,
    /// Settings that clients can change with `CONFIG SET`.
    pub(crate) changeable: RuntimeSettings,
    pub(crate) statistics: Statistics,
    pub(crate) monitors: Monitors,
}

/// They start with the values in [`Config`]. Zero means none.
pub(crate) struct RuntimeSettings {
    pub(crate) clients_max: AtomicUsize,
    pub(crate) idle_timeout_s: AtomicU64,
    pub(crate) keepalive_s: AtomicU64,
}

impl RuntimeSettings {
    /// When to close idle clients.
    pub(crate) fn idle_timeout(&self) -> Option<Duration> {
        seconds(&self.idle_timeout_s)
    }

    /// The idle time after which keepalive probes start.
    pub(crate) fn keepalive(&self) -> Option<Duration> {
        seconds(&self.keepalive_s)
    }
}

fn seconds(setting: &AtomicU64) -> Option<Duration> {
    Some(setting.load(Ordering::Relaxed)).filter(|seconds| *seconds > 0).map(Duration::from_secs)
}

impl ScriptMonitor for Port {
    fn show(&self, database: u16, arguments: &[Bytes]) -> bool {
        self.monitors.show("lua", database, arguments);
        self.monitors.are_there()
    }
}

impl Port {
    pub(crate) fn new(config: Config, address: SocketAddr, statistics: Statistics) -> Port {
        let seconds =
            |time: Option<Duration>| AtomicU64::new(time.map_or(0, |time| time.as_secs().max(1)));
        let changeable = RuntimeSettings {
            clients_max: AtomicUsize::new(config.clients_max),
            idle_timeout_s: seconds(config.idle_timeout),
            keepalive_s: seconds(config.keepalive),
        };
        Port {
            clients: config.slow_log.clients.get_or_init(Arc::default).clone(),
            config,
            address,
            since: Instant::now(),
            since_date: SystemTime::now(),
            changeable,
            statistics,
            monitors: Monitors::default(),
        }
    }
}
