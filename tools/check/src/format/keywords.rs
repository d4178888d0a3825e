//! Interns keywords and other short strings.
//!
//! **Idea.** A history may contain `:append` a million times. Short strings are looked up in a
//! table, so that equal strings share one allocation. The size of the table is limited, because
//! some histories contain many different values.

use rustc_hash::FxHashMap;
use std::sync::Arc;

/// Longer strings are not shared.
const MAX_LENGTH: usize = 32;
/// Maximum number of strings in the table.
const MAX_ENTRIES: usize = 1 << 14;
/// Names of processes with smaller numbers are kept in an array.
const MAX_NUMBER: usize = 1 << 12;

#[derive(Debug, Default)]
pub struct Keywords {
    table: FxHashMap<Arc<str>, ()>,
    numbers: Vec<Option<Arc<str>>>,
}

impl Keywords {
    /// Returns the string. It shares its allocation with earlier occurrences, if possible.
    pub fn share(&mut self, word: &str) -> Arc<str> {
        if word.len() > MAX_LENGTH {
            return word.into();
        }
        if let Some((known, ())) = self.table.get_key_value(word) {
            return Arc::clone(known);
        }
        let fresh: Arc<str> = word.into();
        if self.table.len() < MAX_ENTRIES {
            self.table.insert(Arc::clone(&fresh), ());
        }
        fresh
    }

    /// The number as text.
    pub fn number(&mut self, number: i64) -> Arc<str> {
        let Some(at) = usize::try_from(number).ok().filter(|at| *at < MAX_NUMBER) else {
            return self.share(&number.to_string());
        };
        if self.numbers.len() <= at {
            self.numbers.resize(at + 1, None);
        }
        Arc::clone(self.numbers[at].get_or_insert_with(|| number.to_string().into()))
    }
}
