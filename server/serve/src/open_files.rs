//! The limit on open files and sockets, and how it is divided.
//!
//! Services often start with a soft limit of 1024, although the hard limit is much higher. Like
//! programs in Go, the process raises its soft limit at startup. It reserves some files for the
//! log, the tables and the other members, and allows client connections with the rest.

use quorate_api::Connections;
use quorate_redis_server::Config;

/// The files reserved for a node's tables, log, listeners and connections to members.
const RESERVED_PER_NODE: usize = 640;
/// The minimum number of files that a node needs, without those of its threads.
const NEEDED_PER_NODE: usize = 64;
/// The files that its threads need for each core.
const NEEDED_PER_CORE: usize = 8;
/// Maximum number of connections to the ports for metrics.
const METRICS_CLIENTS_MAX: usize = 64;
/// Maximum number of connections of etcd clients.
const CLIENTS_MAX: usize = 16_384;
/// Below this limit, the node logs a warning.
const LOW: usize = 8192;

/// How many connections of each kind the process accepts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OpenFiles {
    /// For each node itself.
    node_files_max: usize,
    clients_max: usize,
    metrics_clients_max: usize,
    /// The initial limit of each Redis port.
    redis_clients_max: usize,
    /// The maximum for each Redis port that `CONFIG SET maxclients` accepts.
    redis_files_max: usize,
}

impl OpenFiles {
    /// Raises the process's soft limit as far as possible, and divides it among this number of
    /// nodes and ports for Redis clients.
    pub fn raise(nodes: usize, redis_ports: usize) -> Self {
        let limit = match rlimit::increase_nofile_limit(u64::MAX) {
            Ok(limit) => usize::try_from(limit).unwrap_or(usize::MAX),
            Err(error) => {
                tracing::warn!(%error, "cannot raise the limit on open files");
                rlimit::Resource::NOFILE
                    .get_soft()
                    .map_or(LOW, |limit| usize::try_from(limit).unwrap_or(LOW))
            }
        };
        let files = OpenFiles::divide(limit, nodes, quorate_os::cores(), redis_ports);
        if limit < LOW {
            let OpenFiles { clients_max, redis_clients_max, .. } = files;
            tracing::warn!(
                limit,
                clients_max,
                redis_clients_max,
                "the limit on open files is low, so few clients can connect: raise it (ulimit -n, or LimitNOFILE= in a unit file)"
            );
        }
        files
    }

    fn divide(limit: usize, nodes: usize, cores: usize, redis_ports: usize) -> Self {
        let for_all = |files: usize| (files + NEEDED_PER_CORE * cores).saturating_mul(nodes);
        let needed = for_all(NEEDED_PER_NODE).min(limit - limit / 8);
        let reserved = for_all(RESERVED_PER_NODE).min(limit / 2).max(needed);
        let metrics_clients_max = (limit - reserved).div_ceil(8).min(METRICS_CLIENTS_MAX);
        let free = limit - reserved - metrics_clients_max;
        let of_each_port = |files: usize| files.checked_div(redis_ports).unwrap_or(0);
        // At first, Redis clients get at most half.
        let redis_clients_max = of_each_port(free / 2).min(Config::default().clients_max);
        let clients_max = (free - redis_clients_max * redis_ports).min(CLIENTS_MAX);
        let node_files_max = reserved / nodes.max(1);
        let redis_files_max = of_each_port(free - clients_max);
        OpenFiles {
            node_files_max,
            clients_max,
            metrics_clients_max,
            redis_clients_max,
            redis_files_max,
        }
    }

    /// How many files each node may open for itself.
    pub fn node_files_max(self) -> usize {
        self.node_files_max
    }

    /// The limit that all ports for etcd clients share.
    pub fn connections(self) -> Connections {
        Connections::new(self.clients_max)
    }

    /// The limit that all ports for metrics share.
    pub fn metrics_connections(self) -> Connections {
        Connections::new(self.metrics_clients_max)
    }

    /// Sets the limits of a port for Redis clients.
    pub fn limit_redis(self, config: &mut Config) {
        config.clients_max = self.redis_clients_max;
        config.open_files_max = self.redis_files_max;
    }
}

#[cfg(test)]
mod tests {
    use super::OpenFiles;

    #[test]
    fn the_limit_is_divided() {
        let check = |limit, nodes, redis_ports, expect: [usize; 5]| {
            let files = OpenFiles::divide(limit, nodes, 2, redis_ports);
            let OpenFiles { node_files_max, clients_max, metrics_clients_max, .. } = files;
            let redis = (files.redis_clients_max, files.redis_files_max);
            assert_eq!(
                [node_files_max, clients_max, metrics_clients_max, redis.0, redis.1],
                expect
            );
        };
        check(128, 1, 1, [80, 21, 6, 21, 21]);
        check(1024, 1, 0, [512, 448, 64, 0, 0]);
        check(1024, 1, 1, [512, 224, 64, 224, 224]);
        check(4096, 1, 1, [656, 1688, 64, 1688, 1688]);
        check(100_000, 1, 1, [656, 16_384, 64, 10_000, 82_896]);
        check(100_000, 3, 3, [656, 16_384, 64, 10_000, 27_194]);
    }

    #[test]
    fn clients_never_take_what_the_nodes_need() {
        for limit in (0..5000).chain([1 << 20, usize::MAX]) {
            for (nodes, cores, redis_ports) in [(1, 1, 0), (1, 64, 1), (3, 2, 3), (7, 8, 7)] {
                let files = OpenFiles::divide(limit, nodes, cores, redis_ports);
                let clients = files.clients_max
                    + files.metrics_clients_max
                    + files.redis_files_max * redis_ports;
                assert!(clients + files.node_files_max * nodes <= limit, "{limit}: {files:?}");
                assert!(files.redis_clients_max <= files.redis_files_max, "{limit}: {files:?}");
            }
        }
    }
}
