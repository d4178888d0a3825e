//! Starts a node, and starts it again when that repairs it. Neither needs a supervisor.

use crate::serving::StopSignals;
use quorate_command::failure::Failure;
use quorate_driver::{NodeConfig, Running, StartError};
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Starts the node. One that rejoins waits until a majority runs. `None` if the process must stop
/// before.
pub(crate) async fn start(
    config: NodeConfig,
    stop: &mut StopSignals,
) -> Result<Option<Running>, Failure> {
    let (started, waiting) = tokio::sync::oneshot::channel();
    let attempts = move || loop {
        match quorate_driver::start(&config) {
            Err(error @ StartError::Rejoining { .. }) => tracing::warn!("{error}"),
            outcome => return drop(started.send(outcome)),
        }
    };
    // The runtime would wait for a thread of its own when the process ends.
    std::thread::Builder::new().name("start".to_owned()).spawn(attempts)?;
    tokio::select! {
        biased;
        outcome = waiting => outcome.expect("a start does not panic").map(Some).map_err(|error| Failure::new(error.to_string())),
        stopped = stop.wait(&[]) => stopped.map(|()| None),
    }
}

/// Replaces this process by a new one with the same id and settings. Returns only if that fails.
pub(crate) fn execute_again() -> Failure {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    // After an upgrade, the file of this process is gone.
    let program = std::env::current_exe()
        .ok()
        .filter(|path| path.exists())
        .unwrap_or_else(|| name.clone().into());
    // The operator has accepted a loss at the first start, not a later one.
    let arguments = arguments.filter(|argument| argument != "--accept-lost-writes");
    let error = Command::new(program)
        .arg0(name)
        .args(arguments)
        .env_remove("QUORATE_ACCEPT_LOST_WRITES")
        .exec();
    Failure::new(format!(
        "start this node again, so that it repairs itself: it cannot do that ({error})"
    ))
}
