//! What health needs from the files of a node: the events of earlier runs, and whether the next
//! start would work.
//!
//! It has its own thread, because a failing disk can block it.

use quorate_api::Monitor;
use quorate_driver::{Handle, check_data_dir};
use quorate_types::Lock;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, thread};
use tracing::subscriber::{NoSubscriber, with_default};

const EVENTS_FILE: &str = "events.json";
const INTERVAL: Duration = Duration::from_secs(5);

/// Records the start, and keeps probing until the process ends. `check_settings` reads the files
/// that a start reads.
pub(crate) fn start(
    node: &Handle,
    monitor: Arc<Monitor>,
    check_settings: impl Fn() -> Result<(), String> + Send + 'static,
) {
    let Some(dir) = node.data_dir().map(Path::to_owned) else { return };
    let path = dir.join(EVENTS_FILE);
    // The events only inform operators, so a damaged file is ignored.
    let earlier = fs::read(&path).ok().and_then(|json| serde_json::from_slice(&json).ok());
    monitor.tracker.hold().start(
        node.name(),
        node.unix_s(),
        node.has_crashed(),
        earlier.unwrap_or_default(),
    );
    let run = move || {
        // The start has logged their warnings.
        let check_settings = || with_default(NoSubscriber::new(), &check_settings);
        // A pipe can be read only once.
        let can_check = check_settings().is_ok();
        let mut saved = Vec::new();
        loop {
            let events = monitor.tracker.hold().events().to_vec();
            if events != saved && save(&path, &events).is_ok() {
                saved = events;
            }
            thread::sleep(INTERVAL);
            let checks = [check_data_dir(&dir)].into_iter().chain(can_check.then(check_settings));
            let obstacles = checks.filter_map(Result::err).collect();
            *monitor.start_obstacles.hold() = obstacles;
        }
    };
    if let Err(error) = thread::Builder::new().name("file-checks".to_owned()).spawn(run) {
        tracing::warn!(%error, "cannot start a thread: health does not check the files of this node");
    }
}

fn save(path: &Path, events: &impl serde::Serialize) -> std::io::Result<()> {
    let temporary = path.with_extension("tmp");
    fs::write(&temporary, serde_json::to_vec(events)?)?;
    fs::rename(temporary, path)
}
