//! Clients that see the commands of scripts (`MONITOR`).
//!
//! A script runs in the dataset, which knows no clients. So it shows its commands to all monitors
//! that are registered here.

use quorate_types::{Bytes, Lock};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, Weak};

/// Shows commands to clients.
pub trait ScriptMonitor: Send + Sync {
    /// A script executes this command in a database. It must not block. Returns false if no client
    /// sees it.
    fn show(&self, database: u16, arguments: &[Bytes]) -> bool;
}

/// The registered monitors. Without clients, a command only checks a flag.
#[derive(Default)]
pub struct ScriptMonitors {
    are_there: AtomicBool,
    monitors: Mutex<Vec<Weak<dyn ScriptMonitor>>>,
}

impl ScriptMonitors {
    /// Shows all following commands, until no client sees them anymore.
    pub fn add(&self, monitor: Weak<dyn ScriptMonitor>) {
        let mut monitors = self.monitors.hold();
        if !monitors.iter().any(|known| known.ptr_eq(&monitor)) {
            monitors.push(monitor);
        }
        self.are_there.store(true, Ordering::Relaxed);
    }

    /// A script on this node executes a command.
    pub fn show(&self, database: u16, arguments: &[Bytes]) {
        if !self.are_there.load(Ordering::Relaxed) {
            return;
        }
        let mut monitors = self.monitors.hold();
        monitors.retain(|known| {
            known.upgrade().is_some_and(|monitor| monitor.show(database, arguments))
        });
        self.are_there.store(!monitors.is_empty(), Ordering::Relaxed);
    }
}

impl fmt::Debug for ScriptMonitors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScriptMonitors").finish_non_exhaustive()
    }
}
