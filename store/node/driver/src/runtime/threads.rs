//! The threads of a node.

use crate::runtime::shared::{NodeFailure, NodeShared};
use std::sync::Arc;
use std::thread::JoinHandle;

/// The stack size of a thread. Scripts convert deeply nested data. Only the used part takes up
/// memory.
pub const STACK_LEN_BYTES: usize = 16 << 20;

/// Running threads. If one of them panics, the node fails.
pub struct Threads {
    /// The name of the node.
    node: String,
    shared: Arc<NodeShared>,
    running: Vec<JoinHandle<()>>,
}

impl Threads {
    pub fn new(node: &str, shared: &Arc<NodeShared>) -> Threads {
        Threads { node: node.to_owned(), shared: shared.clone(), running: Vec::new() }
    }

    /// Starts a thread for this component of the node.
    ///
    /// # Errors
    /// The system starts no thread.
    pub fn spawn(
        &mut self,
        part: &'static str,
        body: impl FnOnce() + Send + 'static,
    ) -> std::io::Result<()> {
        self.running.retain(|thread| !thread.is_finished());
        let guard = PanicGuard { part, shared: self.shared.clone() };
        let guarded = move || {
            let _guard = guard;
            body();
        };
        let thread = std::thread::Builder::new().name(format!("{}-{part}", self.node));
        self.running.push(thread.stack_size(STACK_LEN_BYTES).spawn(guarded)?);
        Ok(())
    }

    /// Waits until all threads have ended.
    pub fn join(&mut self) {
        for thread in self.running.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a thread of the node had panicked");
            }
        }
    }
}

/// Reports a failure if its thread panics.
struct PanicGuard {
    part: &'static str,
    shared: Arc<NodeShared>,
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.shared.fail(NodeFailure::Panicked { part: self.part });
        }
    }
}
