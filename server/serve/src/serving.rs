//! Common parts of `up` and `serve`: front ends, and when to stop.

use crate::redis_port::RedisPort;
use quorate_api::{AuthOptions, RedisStore, ServerOptions, serve};
use quorate_command::failure::Failure;
use quorate_driver::{Handle, NodeFailure};
use quorate_node::declaration::Declarations;
use quorate_tls::{Acceptor, ClientListener};
use std::io;
use std::net::TcpListener;
use std::path::Path;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;

/// How long open requests may take when the process stops.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a node whose log has stopped checks for free disk space.
const FREE_SPACE_INTERVAL: Duration = Duration::from_secs(1);

/// Runs a server's main task in its own runtime.
///
/// # Errors
/// The task's failure, or that the runtime cannot start.
pub fn run<T>(task: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(quorate_os::cores())
        .thread_keep_alive(quorate_os::THREAD_KEEP_ALIVE)
        .enable_all()
        .build()
        .map_err(no_threads)?;
    runtime.block_on(task)
}

#[expect(clippy::needless_pass_by_value, reason = "a closure for `map_err`")]
pub fn no_threads(error: io::Error) -> Failure {
    Failure::new(format!("cannot start threads: {error}"))
}

/// The failure if the driver of sagas does not start.
#[must_use]
#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
pub fn no_sagas(error: io::Error) -> Failure {
    Failure::new(format!("cannot drive sagas: {error}"))
}

/// Running front ends.
pub struct Served {
    stop: watch::Sender<bool>,
    /// Whether Redis clients may be served. Until then, their connections wait in the kernel's
    /// backlog.
    is_open: watch::Receiver<bool>,
    tasks: JoinSet<Result<(), Failure>>,
    nodes: Vec<Handle>,
}

impl Served {
    /// Serves each node on its listener, with the given settings.
    ///
    /// # Errors
    /// A [`Failure`] if a listener cannot be used.
    pub fn start(
        fronts: impl IntoIterator<Item = (Handle, TcpListener, ServerOptions)>,
    ) -> Result<Self, Failure> {
        let fronts = fronts.into_iter().map(|(node, listener, options)| {
            Ok((node, ClientListener::new(listener.into())?, options))
        });
        let fronts = fronts
            .collect::<io::Result<Vec<_>>>()
            .map_err(|error| Failure::new(format!("cannot listen for clients: {error}")))?;
        Ok(Self::start_when(watch::channel(true).1, fronts))
    }

    /// Like [`Served::start`], but serves no Redis client until `is_open` is true. The others wait
    /// at the barrier in their options.
    pub(crate) fn start_when(
        is_open: watch::Receiver<bool>,
        fronts: impl IntoIterator<Item = (Handle, ClientListener, ServerOptions)>,
    ) -> Self {
        let (stop, stopped) = watch::channel(false);
        let mut tasks = JoinSet::new();
        let mut nodes = Vec::new();
        for (node, listener, options) in fronts {
            nodes.push(node.clone());
            let mut stopped = stopped.clone();
            tasks.spawn(async move {
                let stop = async move {
                    let _ = stopped.wait_for(|stop| *stop).await;
                };
                let served = serve(listener, node, options, stop).await;
                served.map_err(|error| Failure::new(format!("cannot serve clients: {error}")))
            });
        }
        Served { stop, is_open, tasks, nodes }
    }

    /// Serves Redis clients, if the node has a keyspace with Redis data.
    ///
    /// # Errors
    /// A [`Failure`] if the listener cannot be used.
    pub fn serve_redis(
        &mut self,
        node: &Handle,
        port: RedisPort,
        tls: Option<Acceptor>,
    ) -> Result<(), Failure> {
        let (listener, config) = port.listen(tls)?;
        self.serve_redis_on(node, listener, config);
        Ok(())
    }

    /// Like [`Served::serve_redis`], for a port that the runtime has already.
    pub(crate) fn serve_redis_on(
        &mut self,
        node: &Handle,
        listener: ClientListener,
        config: quorate_redis_server::Config,
    ) {
        let redis = RedisStore::new(node, AuthOptions::default().bcrypt_cost);
        let mut stopped = self.stop.subscribe();
        let is_open = self.is_open.clone();
        self.tasks.spawn(async move {
            if !opens(is_open).await {
                return Ok(());
            }
            let stop = async move {
                let _ = stopped.wait_for(|stop| *stop).await;
            };
            let served = redis.serve(listener, config, stop).await;
            served.map_err(|error| Failure::new(format!("cannot serve Redis clients: {error}")))
        });
    }

    /// Returns as [`StopSignals::wait`], or when a front end cannot continue.
    ///
    /// # Errors
    /// The [`Failure`] of the node or of the front end.
    pub async fn until_stopped(
        &mut self,
        stop: &mut StopSignals,
        nodes: &[Handle],
    ) -> Result<(), Failure> {
        let first_failure = async {
            while let Some(ended) = self.tasks.join_next().await {
                if let Ok(Err(failure)) = ended {
                    return failure;
                }
            }
            std::future::pending().await
        };
        tokio::select! {
            stopped = stop.wait(nodes) => stopped,
            failure = first_failure => Err(failure),
        }
    }

    /// Accepts no new requests, waits a moment for open ones, and returns.
    pub async fn stop(mut self) {
        // First, so that nobody takes a closed port for a failure.
        for node in &self.nodes {
            node.announce_shutdown().await;
        }
        self.stop.send_replace(true);
        let drained = async { while self.tasks.join_next().await.is_some() {} };
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, drained).await;
    }
}

/// Waits until clients may be served. Returns false if the node stops before.
async fn opens(mut is_open: watch::Receiver<bool>) -> bool {
    is_open.wait_for(|is_open| *is_open).await.is_ok()
}

/// The declarations in a file, if any, and the keyspaces that always exist: one for etcd clients
/// and one for Redis clients.
///
/// # Errors
/// A [`Failure`] that names the file.
pub fn declarations(file: Option<&Path>) -> Result<Declarations, Failure> {
    let Some(file) = file else { return with_redis(Declarations::default()) };
    let text = std::fs::read_to_string(file)
        .map_err(|error| Failure::new(format!("cannot read {}: {error}", file.display())))?;
    let in_file =
        |error: &dyn std::fmt::Display| Failure::new(format!("{}: {error}", file.display()));
    let declared = Declarations::parse(&text).map_err(|error| in_file(&error))?;
    declared.with_redis().map_err(|error| in_file(&error))
}

/// Adds a keyspace for Redis clients, if there is none.
///
/// # Errors
/// A [`Failure`] if there are too many keyspaces.
pub fn with_redis(declarations: Declarations) -> Result<Declarations, Failure> {
    declarations.with_redis().map_err(|error| Failure::new(error.to_string()))
}

/// The signals that stop the process. Create this before the process reports that it is ready:
/// otherwise, an early signal kills it.
pub struct StopSignals {
    interrupt: Signal,
    terminate: Signal,
    /// The terminal was closed. `None` if the process ignores that, as `nohup` demands.
    hangup: Option<Signal>,
}

impl StopSignals {
    ///
    /// # Errors
    /// A [`Failure`] if the system does not allow it.
    pub fn listen() -> Result<Self, Failure> {
        let listen = |kind| {
            signal(kind)
                .map_err(|error| Failure::new(format!("cannot listen for signals: {error}")))
        };
        let interrupt = listen(SignalKind::interrupt())?;
        let terminate = listen(SignalKind::terminate())?;
        let ignored = quorate_os::Process::current().ignored_signals().ok();
        let hangup =
            ends_with_terminal(ignored).then(|| listen(SignalKind::hangup())).transpose()?;
        Ok(StopSignals { interrupt, terminate, hangup })
    }

    /// For a service: SIGHUP reloads the certificates, and does not stop it.
    ///
    /// # Errors
    /// A [`Failure`] if the system does not allow it.
    pub fn of_service() -> Result<Self, Failure> {
        let mut hangup = signal(SignalKind::hangup())?;
        tokio::spawn(async move {
            while hangup.recv().await.is_some() {
                tracing::info!(
                    "SIGHUP: new connections use the certificates that the files have now"
                );
                quorate_tls::reload_all();
            }
        });
        Ok(StopSignals { hangup: None, ..StopSignals::listen()? })
    }

    /// Returns when the process receives a signal to stop, or with an error when a node cannot
    /// continue.
    ///
    /// # Errors
    /// A [`Failure`] with the node's message.
    pub async fn wait(&mut self, nodes: &[Handle]) -> Result<(), Failure> {
        let mut failures = JoinSet::new();
        for node in nodes {
            let name = node.name().to_owned();
            failures.spawn(fatal_failure(name, node.failure()));
        }

        // Ends with the first failure, or when the last node has stopped cleanly; never if there
        // were no nodes.
        let first_failure = async {
            if failures.is_empty() {
                std::future::pending::<()>().await;
            }
            while let Some(ended) = failures.join_next().await {
                if let Ok(Some(failure)) = ended {
                    return Err(Failure::new(failure));
                }
            }
            Ok(())
        };

        tokio::select! {
            _ = self.interrupt.recv() => Ok(()),
            _ = self.terminate.recv() => Ok(()),
            Some(_) = async { self.hangup.as_mut()?.recv().await } => Ok(()),
            ended = first_failure => ended,
            name = until_disk_has_space(nodes) => Err(Failure::new(format!(
                "{name}: the disk was full, and has space again: start the node again, so that it accepts writes"
            ))),
        }
    }
}

/// Waits for a failure that ends the process. `None` if the node has stopped cleanly.
async fn fatal_failure(
    name: String,
    mut failure: watch::Receiver<Option<NodeFailure>>,
) -> Option<String> {
    let is_fatal =
        |failure: &Option<NodeFailure>| failure.as_ref().is_some_and(NodeFailure::stops_node);
    let failure = failure.wait_for(is_fatal).await.ok()?;

    match &*failure {
        // The node has nothing left to do, and a restart would not help.
        Some(NodeFailure::Removed) | None => None,
        Some(failure) => Some(format!("{name}: {failure}")),
    }
}

/// Whether the process would end if its terminal is closed, according to the mask of its ignored
/// signals. If that is unknown, the signal keeps its meaning.
fn ends_with_terminal(ignored: Option<u64>) -> bool {
    // The lowest bit stands for SIGHUP.
    ignored.is_some_and(|mask| mask & 1 == 0)
}

/// Returns the name of the first node whose log has stopped on a full disk, as soon as the disk has
/// space again. The node then needs a restart.
async fn until_disk_has_space(nodes: &[Handle]) -> &str {
    let mut were_full = vec![false; nodes.len()];
    loop {
        tokio::time::sleep(FREE_SPACE_INTERVAL).await;
        for (node, was_full) in nodes.iter().zip(&mut were_full) {
            let has_stopped = matches!(*node.failure().borrow(), Some(NodeFailure::Log { .. }));
            let is_full = has_stopped && node.own_disk_is_low();
            if *was_full && !is_full {
                return node.name();
            }
            // The disk may have been full only between two of these checks.
            *was_full |= is_full || has_stopped && node.has_full_tables();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ends_with_terminal;

    #[test]
    fn nohup_is_respected() {
        assert!(ends_with_terminal(Some(0x1000)));
        assert!(!ends_with_terminal(Some(0x1001)));
        assert!(!ends_with_terminal(None));
    }
}
