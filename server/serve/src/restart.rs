//! Starts a node, and starts it again when that repairs it. Neither needs a supervisor.

use crate::serving::StopSignals;
use crate::start_report::{load_phase, report};
use quorate_api::StartingPort;
use quorate_command::failure::Failure;
use quorate_driver::{NodeConfig, OpenError, Running, StartError, is_disk_low};
use quorate_health::StartPhase;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How often a node that waits for memory or disk space looks whether it has more.
const ROOM_INTERVAL: Duration = Duration::from_secs(2);

/// Starts the node. One that rejoins waits until a majority runs, and one whose data does not fit
/// waits for memory or disk space. Meanwhile, the `ports` say so. Returns `None` if the process was
/// told to stop.
pub(crate) async fn start(
    config: NodeConfig,
    ports: &mut [StartingPort<'_>],
    stop: &mut StopSignals,
) -> Result<Option<Running>, Failure> {
    let progress = config.load_progress.clone();
    let is_rejoining = Arc::new(AtomicBool::new(false));
    let has_failed = is_rejoining.clone();
    let phase = || match is_rejoining.load(Ordering::Relaxed) {
        true => StartPhase::WaitingToRejoin,
        false => load_phase(progress.counts()),
    };

    let (started, waiting) = tokio::sync::oneshot::channel();
    let attempted = config.clone();
    let attempts = move || loop {
        match quorate_driver::start(&attempted) {
            Err(error @ StartError::Rejoining { .. }) => {
                tracing::warn!("{error}");
                has_failed.store(true, Ordering::Relaxed);
            }
            outcome => return drop(started.send(outcome)),
        }
    };
    // The runtime would wait for a thread of its own when the process ends.
    std::thread::Builder::new().name("start".to_owned()).spawn(attempts)?;
    let outcome = tokio::select! {
        biased;
        outcome = waiting => outcome.expect("a start does not panic"),
        stopped = stop.wait(&[]) => return stopped.map(|()| None),
        never = report(ports, phase) => match never {},
    };

    match outcome {
        Ok(running) => Ok(Some(running)),
        Err(StartError::Open(error @ OpenError::NoMemory { available_bytes, .. })) => {
            tracing::error!("{error}");
            let has_room = || quorate_os::available_memory_bytes() > Some(available_bytes);
            wait_for_room(StartPhase::WaitingForMemory, has_room, ports, stop).await.map(|()| None)
        }
        // If the reserve seems free, as under a quota, nothing would show when to try again.
        Err(StartError::Open(error)) if error.is_disk_full() && is_disk_low(&config) => {
            tracing::error!(
                "{error}. Nothing was deleted. This node starts by itself when its reserve is free; \
                 see docs/operating/data.md"
            );
            let has_room = || !is_disk_low(&config);
            wait_for_room(StartPhase::WaitingForSpace, has_room, ports, stop).await.map(|()| None)
        }
        Err(error) => Err(Failure::new(error.to_string())),
    }
}

/// Starts the program again once it has room. An exit would make a supervisor repeat the same
/// start, which reads the whole disk each time.
async fn wait_for_room(
    phase: StartPhase,
    has_room: impl Fn() -> bool,
    ports: &mut [StartingPort<'_>],
    stop: &mut StopSignals,
) -> Result<(), Failure> {
    let has_grown = async {
        while !has_room() {
            tokio::time::sleep(ROOM_INTERVAL).await;
        }
    };
    tokio::select! {
        () = has_grown => Err(execute_again()),
        stopped = stop.wait(&[]) => stopped,
        never = report(ports, || phase) => match never {},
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
