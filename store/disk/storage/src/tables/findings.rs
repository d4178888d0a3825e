//! The damage that reads have met.

use quorate_table::TableError;
use quorate_types::Lock;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// The first damage in the directory of each generation. Clones share it.
#[derive(Clone, Default)]
pub(super) struct Findings(Arc<Mutex<BTreeMap<PathBuf, Arc<str>>>>);

impl Findings {
    /// Records `error` if it means that `file` is damaged.
    pub(super) fn add(&self, file: &Path, error: &TableError) {
        if let (Some(generation), TableError::Corrupt { detail }) = (file.parent(), error) {
            self.0.hold().entry(generation.to_owned()).or_insert_with(|| detail.clone());
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.hold().is_empty()
    }

    pub(super) fn of(&self, generation: &Path) -> Option<Arc<str>> {
        self.0.hold().get(generation).cloned()
    }

    pub(super) fn forget(&self, space: &Path) {
        self.0.hold().retain(|generation, _| !generation.starts_with(space));
    }
}
