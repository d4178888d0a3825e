//! What a node has done for sagas.

use crate::{Saga, Status};
use std::sync::atomic::{AtomicU64, Ordering};

/// Counters since the start of the process, and the state at the last round of maintenance.
#[derive(Default, Debug)]
pub struct Counters {
    pub completed: AtomicU64,
    pub compensated: AtomicU64,
    /// Requests to services, with repetitions.
    pub calls: AtomicU64,
    /// Sagas that this node drives now.
    pub driven: AtomicU64,
    /// Driven sagas that make no progress by themselves.
    pub stuck: AtomicU64,
    /// Other sagas whose current call has been failing or waiting for several seconds, or that have needed a driver for
    /// so long.
    pub late: AtomicU64,
}

impl Counters {
    pub(crate) fn on_end(&self, saga: &Saga) {
        let counter = if saga.status == Status::Completed { &self.completed } else { &self.compensated };
        counter.fetch_add(1, Ordering::Relaxed);
    }
}
