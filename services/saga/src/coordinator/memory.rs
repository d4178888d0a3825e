//! Limits the memory of the sagas that a node drives.
//!
//! Small sagas are limited by their number in each [queue](super::backlog). Each larger one is
//! charged for its record and for the requests that it can have in flight, whenever a client
//! changes it or this node takes it over.

use super::Refusal;
use super::live::ActiveSaga;
use crate::definition::Step;
use crate::sizes::{VALUE_LEN_MAX_BYTES, memory_len_bytes};
use crate::template::{filled_len_bytes, paths, paths_of_value};
use std::collections::BTreeMap;

/// A smaller saga is not charged.
const SMALL_LEN_BYTES: usize = 8 << 10;
/// The memory for all larger ones.
const ALL_LEN_MAX_BYTES: usize = 256 << 20;
/// The memory for one of them.
const SAGA_LEN_MAX_BYTES: usize = 64 << 20;

#[derive(Default)]
pub(super) struct Memory {
    /// By id. Also has sagas that this node no longer drives.
    large: BTreeMap<String, usize>,
    len_bytes: usize,
}

impl Memory {
    /// Charges a saga that joins `sagas`, or replaces one of them. `has_new_values`: a client has
    /// changed its input, its results or its definition.
    ///
    /// # Errors
    /// If there is no memory for it. Nothing was charged.
    pub(super) fn admit(
        &mut self,
        live: &ActiveSaga,
        sagas: &BTreeMap<String, ActiveSaga>,
        has_new_values: bool,
    ) -> Result<(), Refusal> {
        let id = &live.saga.id;
        let len_bytes = len_bytes(live);
        let before = self.large.get(id).copied().filter(|_| sagas.contains_key(id)).unwrap_or(0);
        if len_bytes <= SMALL_LEN_BYTES {
            return Ok(());
        }
        // Results of services can have made it larger. Others must still be able to take it over,
        // or to cancel it.
        if len_bytes > SAGA_LEN_MAX_BYTES && has_new_values {
            return Err(Refusal::TooLarge);
        }
        let is_full =
            |charged: usize| charged > before && charged - before + len_bytes > ALL_LEN_MAX_BYTES;
        if is_full(self.len_bytes) {
            self.large.retain(|id, _| sagas.contains_key(id));
            self.len_bytes = self.large.values().sum();
        }
        // An order adds a note, which must not stop an operator.
        if is_full(self.len_bytes) && (before == 0 || len_bytes > before + SMALL_LEN_BYTES) {
            return Err(Refusal::Overloaded);
        }
        self.len_bytes += len_bytes;
        self.len_bytes -= self.large.insert(id.clone(), len_bytes).unwrap_or(0);
        Ok(())
    }
}

/// The memory of the record, and of the largest requests that are sent at the same time.
fn len_bytes(live: &ActiveSaga) -> usize {
    let values = live.saga.values();
    let input_len_bytes = memory_len_bytes(&live.saga.input);
    let filled =
        |paths: Vec<&str>| filled_len_bytes(&paths, &values).unwrap_or(VALUE_LEN_MAX_BYTES);
    let request = |step: &Step| {
        let urls = std::iter::once(&step.call).chain(&step.undo);
        let url =
            urls.map(|url| url.len() + filled(paths(url).unwrap_or_default())).max().unwrap_or(0);
        let body = |body: &serde_json::Value| {
            memory_len_bytes(&body.clone().into())
                + filled(paths_of_value(body).unwrap_or_default())
        };
        let headers = step
            .headers
            .values()
            .map(|value| value.len() + filled(paths(value).unwrap_or_default()));
        let undo_body = step.undo_body.as_ref().map_or(0, body);
        url + headers.sum::<usize>()
            + step.body.as_ref().map_or(input_len_bytes, body).max(undo_body)
    };
    let groups = live.definition.steps.chunk_by(|_, next| next.parallel);
    live.saga.memory_len_bytes()
        + groups.map(|steps| steps.iter().map(request).sum()).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::{ActiveSaga, Memory, Refusal};
    use crate::definition::Definition;
    use crate::json::{Json, json};
    use crate::record::{Driver, Saga};
    use std::collections::BTreeMap;
    use std::sync::Arc;

    /// A saga whose steps are all called at once.
    fn saga(id: usize, steps: usize, input: Json) -> ActiveSaga {
        let step = |n| json!({ "name": format!("s{n}"), "kind": "read-only", "call": "http://a/", "parallel": n > 0 });
        let text =
            json!({ "saga": { "name": "d" }, "step": (0..steps).map(step).collect::<Vec<_>>() });
        let definition = Arc::new(Definition::parse(&text.to_string()).expect("valid"));
        let driver = Driver { node: "n".to_owned(), epoch: 1, ..Driver::default() };
        ActiveSaga::new(Saga::new(id.to_string(), &definition, 1, input, driver), 0, definition)
    }

    #[test]
    fn large_sagas_share_the_memory_with_their_requests() {
        let mut memory = Memory::default();
        let mut sagas = BTreeMap::new();
        let large = |id| saga(id, 31, json!("x".repeat(250 << 10)));
        for id in 0..32 {
            assert_eq!(memory.admit(&large(id), &sagas, true), Ok(()));
            sagas.insert(id.to_string(), large(id));
        }
        assert_eq!(memory.admit(&large(32), &sagas, true), Err(Refusal::Overloaded));
        assert_eq!(
            memory.admit(&saga(32, 3, json!({ "a": 1 })), &sagas, true),
            Ok(()),
            "small ones still start"
        );
        assert_eq!(
            memory.admit(&large(0), &sagas, true),
            Ok(()),
            "an operator can still change one"
        );
        sagas.remove("0");
        assert_eq!(memory.admit(&large(32), &sagas, true), Ok(()));
        let objects = json!(vec![json!({ "a": 0 }); 5000]);
        assert_eq!(
            Memory::default().admit(&saga(0, 32, objects), &sagas, true),
            Err(Refusal::TooLarge)
        );
    }
}
