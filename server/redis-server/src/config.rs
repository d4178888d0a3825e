//! Options of a Redis port.

use crate::memory::Memory;
use crate::slow_log::SlowLog;
use quorate_resp::RequestLimits;
use quorate_tls::Acceptor;
use std::sync::Arc;
use std::time::Duration;

/// The defaults are those of Redis, where Redis has the same setting.
#[derive(Clone, Debug)]
pub struct Config {
    /// The maximum number of clients. Further ones get an error and are disconnected.
    pub clients_max: usize,
    /// How many clients the limit on open files allows. `CONFIG SET maxclients` refuses more.
    pub open_files_max: usize,
    /// The memory limit of the process. Beyond it, commands that need more memory are rejected.
    pub memory: Memory,
    /// Close clients that are idle for this long; `None` means never.
    pub idle_timeout: Option<Duration>,
    /// The idle time after which TCP keepalive probes start; `None` disables them.
    pub keepalive: Option<Duration>,
    /// Limits for the size of a request.
    pub limits: RequestLimits,
    /// Whether clients must connect to the leader themselves, as in Redis Cluster: the reply to a
    /// command with a key is `MOVED` with the leader's address, if that is another node. Otherwise,
    /// this node forwards the command.
    pub redirects: bool,
    /// The number of threads that serve connections. Each connection stays on one thread.
    pub threads: usize,
    /// These threads call this whenever they are about to sleep.
    pub before_sleep: crate::BeforeSleep,
    /// They call this with the time whenever a connection has new input or messages, or runs a
    /// command by itself.
    pub while_busy: fn(std::time::Instant),
    /// With it, the port only accepts TLS; without it, plain text.
    pub tls: Option<Acceptor>,
    /// When the node has been [cut off](crate::Store::is_cut_off) for this long, it closes the
    /// connections that it cannot serve.
    pub outage_timeout: Duration,
    /// How long commands in progress may continue after a shutdown has started.
    pub shutdown_grace: Duration,
    pub slow_log: Arc<SlowLog>,
}

impl Default for Config {
    fn default() -> Self {
        Config {
            clients_max: 10_000,
            open_files_max: usize::MAX,
            memory: Memory::default(),
            idle_timeout: None,
            keepalive: Some(Duration::from_secs(300)),
            limits: RequestLimits::default(),
            redirects: false,
            threads: quorate_os::cores().div_ceil(2),
            before_sleep: || None,
            while_busy: |_| (),
            tls: None,
            outage_timeout: Duration::from_secs(5),
            shutdown_grace: Duration::from_secs(2),
            slow_log: Arc::default(),
        }
    }
}

impl Config {
    /// The server mode that clients see.
    pub(crate) fn mode(&self) -> &'static str {
        if self.redirects { "cluster" } else { "standalone" }
    }
}
