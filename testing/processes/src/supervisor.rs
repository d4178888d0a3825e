//! Restarts nodes that exit, as a service manager would.

use crate::cluster::Cluster;
use std::collections::BTreeMap;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

const POLL: Duration = Duration::from_millis(250);

/// A cluster whose nodes start again after a signal has killed them. All are stopped when this is
/// dropped.
pub struct Supervisor {
    cluster: Arc<Mutex<Cluster>>,
    stop: mpsc::Sender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Supervisor {
    /// Restarts each node once it has been down for `downtime`.
    #[must_use]
    pub fn start(cluster: Cluster, downtime: Duration) -> Supervisor {
        let cluster = Arc::new(Mutex::new(cluster));
        let supervised = cluster.clone();
        let (stop, stopped) = mpsc::channel();
        let thread = thread::spawn(move || {
            let mut exited_at = BTreeMap::new();
            while stopped.recv_timeout(POLL) == Err(RecvTimeoutError::Timeout) {
                for node in supervised.lock().expect("the test has not failed").iter_mut() {
                    if node.has_exited()
                        && exited_at.entry(node.pid()).or_insert_with(Instant::now).elapsed()
                            >= downtime
                    {
                        exited_at.remove(&node.pid());
                        node.spawn();
                    }
                }
            }
        });
        Supervisor { cluster, stop, thread: Some(thread) }
    }

    /// No node is restarted while the caller holds the result.
    pub fn cluster(&self) -> MutexGuard<'_, Cluster> {
        self.cluster.lock().expect("all restarts have succeeded")
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        // These fail only if the thread has panicked, which it has printed.
        let _ = self.stop.send(());
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
