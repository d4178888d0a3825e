//! Runs the cores of the nodes, as the threads of the driver do.

pub(crate) mod apply_thread;
pub(crate) mod executor;
pub(crate) mod host;
pub(crate) mod hosts;
pub(crate) mod inline;
pub(crate) mod lifecycle;
pub(crate) mod links;
pub(crate) mod log_thread;
pub(crate) mod monitor;
pub(crate) mod running;
