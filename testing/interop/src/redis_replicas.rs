//! A Valkey and a Redis that follow a cluster through `quorate backup follow`, while `redis-diff`
//! kills its nodes and changes its shards.

use crate::redis_cluster::RedisCluster;
use quorate_processes::{Process, free_address};
use quorate_redis_oracle::Server;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};
use xtask::conda;

/// After a conversion, the backup needs new snapshots, and the replicas need a new dump.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(90);

pub struct Replicas<'a> {
    cluster: &'a RedisCluster,
    _follower: Process,
    servers: [Server; 2],
}

impl<'a> Replicas<'a> {
    /// Enables the backup of the cluster, with its files and the follower's log in `dir`.
    ///
    /// # Errors
    /// If a program cannot be installed, or a command fails.
    pub fn start(cluster: &'a RedisCluster, dir: &Path) -> Result<Replicas<'a>, String> {
        conda::install(&xtask::repository(), conda::VALKEY)?;
        cluster.run(&format!("backup enable {}", dir.join("bucket").display()))?;

        let address = free_address();
        let mut follow = cluster.command(&format!("backup follow redis --listen {address}"));
        let mut follower = Process::start(follow.env("TMPDIR", dir), &dir.join("follower.log"));
        follower.wait_for("REPLICAOF");

        // Otherwise, a replica only logs a command that it rejects.
        let (host, port) = address.rsplit_once(':').expect("an address has a port");
        let settings = ["--replicaof", host, port, "--propagation-error-behavior", "panic"];
        let [Some(valkey), Some(redis)] =
            [Server::valkey_with(&settings), Server::reference(&settings)]
        else {
            return Err("Valkey or Redis is not installed".to_owned());
        };
        Ok(Replicas { cluster, _follower: follower, servers: [valkey, redis] })
    }

    /// Compares all keys of each replica with those of the cluster.
    ///
    /// # Errors
    /// The differences, or why a replica does not catch up.
    pub fn compare(&self) -> Result<(), String> {
        for server in &self.servers {
            self.leave(server)?;
        }
        self.cluster.run("keyspace alter redis --unset read-only --yes")
    }

    fn leave(&self, server: &Server) -> Result<(), String> {
        let line = format!("backup leave redis --replica redis://{} --yes", server.address());
        let started = Instant::now();
        loop {
            match self.cluster.run(&line) {
                Err(error)
                    if error.contains("nothing was changed")
                        && started.elapsed() < CATCH_UP_TIMEOUT =>
                {
                    sleep(Duration::from_secs(1));
                }
                done => return done,
            }
        }
    }
}
