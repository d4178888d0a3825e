//! Starts a node, and starts it again when that repairs it. Neither needs a supervisor.

use crate::ready::notify_systemd;
use crate::serving::StopSignals;
use quorate_command::failure::Failure;
use quorate_driver::{NodeConfig, OpenError, Running, StartError};
use std::convert::Infallible;
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// How often a node that waits for memory looks whether its container has grown.
const MEMORY_INTERVAL: Duration = Duration::from_secs(2);

/// A node that waits to rejoin closes up to this many connections of a port at this interval.
const CLOSED_MAX: usize = 1_024;
const CLOSE_INTERVAL: Duration = Duration::from_millis(20);

/// How a start has ended, unless it has failed.
pub(crate) enum Start {
    Running(Box<Running>),
    /// The process was told to stop.
    Stopped,
    /// The data does not fit into this much memory, and was unloaded.
    NoMemory {
        available_bytes: u64,
    },
}

/// Starts the node. One that rejoins waits until a majority runs. Meanwhile, it closes the
/// connections to its `ports`, whose clients would otherwise wait longer than for a dead node.
pub(crate) async fn start(
    config: NodeConfig,
    ports: &[&TcpListener],
    stop: &mut StopSignals,
) -> Result<Start, Failure> {
    let (started, waiting) = tokio::sync::oneshot::channel();
    let is_waiting = Arc::new(Notify::new());
    let has_failed = is_waiting.clone();
    let attempts = move || loop {
        match quorate_driver::start(&config) {
            Err(error @ StartError::Rejoining { .. }) => {
                tracing::warn!("{error}");
                has_failed.notify_one();
            }
            outcome => return drop(started.send(outcome)),
        }
    };
    // The runtime would wait for a thread of its own when the process ends.
    std::thread::Builder::new().name("start".to_owned()).spawn(attempts)?;
    let outcome = tokio::select! {
        biased;
        outcome = waiting => outcome.expect("a start does not panic"),
        stopped = stop.wait(&[]) => return stopped.map(|()| Start::Stopped),
        never = turn_clients_away(ports, &is_waiting) => match never {},
    };

    match outcome {
        Ok(running) => Ok(Start::Running(Box::new(running))),
        Err(StartError::Open(error @ OpenError::NoMemory { available_bytes, .. })) => {
            tracing::error!("{error}");
            notify_systemd(&format!("STATUS={error}"));
            Ok(Start::NoMemory { available_bytes })
        }
        Err(error) => Err(Failure::new(error.to_string())),
    }
}

/// Closes each new connection to these ports, once the node is known to wait.
async fn turn_clients_away(ports: &[&TcpListener], is_waiting: &Notify) -> Infallible {
    is_waiting.notified().await;
    loop {
        for port in ports.iter().filter(|port| port.set_nonblocking(true).is_ok()) {
            port.incoming().take(CLOSED_MAX).map_while(Result::ok).for_each(drop);
        }
        tokio::time::sleep(CLOSE_INTERVAL).await;
    }
}

/// Starts the program again once it has more than `available_bytes` of memory. An exit would make a
/// supervisor repeat the same start, which reads the whole disk each time.
pub(crate) async fn wait_for_memory(
    available_bytes: u64,
    stop: &mut StopSignals,
) -> Result<(), Failure> {
    let has_grown = async {
        while quorate_os::available_memory_bytes() <= Some(available_bytes) {
            tokio::time::sleep(MEMORY_INTERVAL).await;
        }
    };
    tokio::select! {
        () = has_grown => Err(execute_again()),
        stopped = stop.wait(&[]) => stopped,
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

#[cfg(test)]
mod tests {
    use super::{Notify, TcpListener, turn_clients_away};
    use tokio::io::AsyncReadExt;

    #[tokio::test]
    async fn a_waiting_node_closes_the_connections_of_clients() {
        let port = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = port.local_addr().expect("it is bound");
        let mut client = tokio::net::TcpStream::connect(address).await.expect("it listens");
        let is_waiting = Notify::new();
        is_waiting.notify_one();

        let ports = [&port];
        let response = tokio::time::timeout(std::time::Duration::from_secs(60), client.read_u8());
        tokio::select! {
            never = turn_clients_away(&ports, &is_waiting) => match never {},
            response = response => assert!(response.expect("it does not hang").is_err()),
        }
    }
}
