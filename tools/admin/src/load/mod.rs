//! What restores, dump files and imports share: they send their data to a job of the cluster, and
//! report alike.
//!
//! **Invariant:** clients see the data only after the job has compared it with its source (ADR 51).

mod commands;
pub(crate) mod dumps;
pub(crate) mod feeder;
pub(crate) mod jobs;
pub(crate) mod memory;
pub(crate) mod pages;
pub(crate) mod redis;
pub(crate) mod redis_port;
pub(crate) mod report;

use quorate_command::failure::Failure;
use quorate_redis_data::UnixMs;

pub(crate) fn now() -> UnixMs {
    UnixMs(chrono::Utc::now().timestamp_millis())
}

pub(crate) fn failed(error: impl std::error::Error) -> Failure {
    Failure::new(error.to_string())
}

/// Runs work that blocks, so that signals and connections are served meanwhile. The process can end
/// before it does.
pub(crate) async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let (sender, result) = tokio::sync::oneshot::channel();
    std::thread::Builder::new().spawn(move || drop(sender.send(work())))?;
    result.await.map_err(|_| Failure::new("a thread of this command has failed"))?
}
