//! Replaces values by small numbers, so that states and calls are cheap to compare and to hash.

use crate::history::Value;
use rustc_hash::FxHashMap;

/// Numbers values in the order of their first use.
#[derive(Clone, Debug, Default)]
pub struct Interner {
    ids: FxHashMap<Value, u32>,
    values: Vec<Value>,
}

impl Interner {
    /// The number of a value.
    ///
    /// # Panics
    /// If there are more than `u32::MAX` values. A history of [`crate::history::MAX_OPS`]
    /// operations cannot have so many within memory.
    pub fn id(&mut self, value: &Value) -> u32 {
        if let Some(id) = self.ids.get(value) {
            return *id;
        }
        let id = u32::try_from(self.values.len()).expect("a history has fewer distinct values");
        self.ids.insert(value.clone(), id);
        self.values.push(value.clone());
        id
    }

    /// The value with this number.
    ///
    /// # Panics
    /// If the number does not come from this interner.
    pub fn value(&self, id: u32) -> &Value {
        &self.values[id as usize]
    }

    /// The value as the name of an object. Empty for nil.
    ///
    /// # Panics
    /// If the number does not come from this interner.
    pub fn name(&self, id: u32) -> String {
        let value = self.value(id);
        if value.is_nil() { String::new() } else { value.to_string() }
    }

    pub fn len(&self) -> usize {
        self.values.len()
    }

    pub fn is_empty(&self) -> bool {
        self.values.is_empty()
    }
}
