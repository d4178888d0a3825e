//! The overview of the cluster, which all readers share.

use crate::console::Overview;
use quorate_driver::Handle;
use quorate_types::{Bytes, Lock};
use std::sync::Mutex;
use std::time::{Duration, Instant};

const KEPT_FOR: Duration = Duration::from_millis(500);

/// The newest overview. All readers share it, so more readers cost almost nothing.
#[derive(Default)]
pub(crate) struct Overviews(Mutex<Option<(Instant, Bytes)>>);

impl Overviews {
    /// The overview as JSON in one line, at most half a second old.
    pub(crate) fn newest(&self, node: &Handle) -> Bytes {
        let mut newest = self.0.hold();
        if let Some((at, text)) = &*newest
            && at.elapsed() < KEPT_FOR
        {
            return text.clone();
        }
        let text = serde_json::to_vec(&Overview::of(node)).expect("the overview has only text and numbers");
        let text = Bytes::from(text);
        *newest = Some((Instant::now(), text.clone()));
        text
    }
}
