//! Records which saga the coordinator is working on, in case that saga crashes the node.
//!
//! Only sagas that have changed their driver are recorded. A saga that has killed its first driver
//! is among them, and all others cost nothing.

use crate::record::Saga;
use std::sync::Arc;

/// Keeps the id of a saga where it survives the process.
pub(crate) trait SagaRecorder: Send + Sync {
    /// The node works on this saga from now on. The id is empty for none.
    fn record(&self, id: &str);
}

#[derive(Default)]
pub(super) struct CurrentSaga {
    recorder: Option<Arc<dyn SagaRecorder>>,
    /// What was recorded last.
    id: String,
}

impl CurrentSaga {
    pub(super) fn new(recorder: Arc<dyn SagaRecorder>) -> CurrentSaga {
        CurrentSaga { recorder: Some(recorder), id: String::new() }
    }

    pub(super) fn set_if_taken_over(&mut self, saga: &Saga) {
        self.set(if saga.drivers.len() > 1 { &saga.id } else { "" });
    }

    pub(super) fn clear(&mut self) {
        self.set("");
    }

    /// Records this saga, regardless of its driver.
    pub(super) fn set(&mut self, id: &str) {
        if let Some(recorder) = self.recorder.as_ref().filter(|_| self.id != id) {
            id.clone_into(&mut self.id);
            recorder.record(id);
        }
    }
}
