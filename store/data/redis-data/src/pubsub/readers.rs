//! Which clients of this node cache which keys.
//!
//! As in Redis, a client is informed once, until it reads the key again, and the number of the database does not
//! matter. A client with prefixes (`BCAST`) is informed about every change of a key that starts with one of them.

use quorate_types::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;

/// The memory for all keys. Beyond it, some are reported as changed.
pub(crate) const LEN_MAX_BYTES: usize = 64 << 20;
/// The memory that a key needs besides its name.
const KEY_LEN_BYTES: usize = 100;

/// A client that caches values.
pub trait CachingClient: Send + Sync {
    /// This key has changed, or all keys. It must not block.
    fn invalidate(&self, key: Option<&Bytes>);
}

struct Client {
    receiver: Weak<dyn CachingClient>,
    prefixes: Vec<Bytes>,
}

#[derive(Default)]
pub(crate) struct Readers {
    clients: BTreeMap<u64, Client>,
    /// The clients that have read each key.
    keys: BTreeMap<Bytes, Vec<u64>>,
    len_bytes: usize,
    /// The clients of each prefix, by its length. So a change needs one lookup for each length.
    prefixes: BTreeMap<usize, BTreeMap<Bytes, BTreeSet<u64>>>,
}

impl Readers {
    pub(crate) fn has_clients(&self) -> bool {
        !self.clients.is_empty()
    }

    /// Adds a client, or replaces its prefixes.
    pub(crate) fn add(&mut self, id: u64, receiver: Weak<dyn CachingClient>, prefixes: &[Bytes]) {
        self.remove_client(id);
        for prefix in prefixes {
            self.prefixes.entry(prefix.len()).or_default().entry(prefix.clone()).or_default().insert(id);
        }
        self.clients.insert(id, Client { receiver, prefixes: prefixes.to_vec() });
    }

    pub(crate) fn remove(&mut self, id: u64) {
        self.remove_client(id);
        if self.clients.is_empty() {
            *self = Readers::default();
        }
    }

    fn remove_client(&mut self, id: u64) {
        for prefix in self.clients.remove(&id).into_iter().flat_map(|client| client.prefixes) {
            let Some(same_len) = self.prefixes.get_mut(&prefix.len()) else { continue };
            if same_len.get_mut(&prefix).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
                same_len.remove(&prefix);
            }
            if same_len.is_empty() {
                self.prefixes.remove(&prefix.len());
            }
        }
    }

    /// The client is about to read these keys.
    pub(crate) fn read<'a>(&mut self, id: u64, keys: impl Iterator<Item = &'a Bytes>) {
        for key in keys {
            if let Some(ids) = self.keys.get_mut(key) {
                if !ids.contains(&id) {
                    ids.push(id);
                }
                continue;
            }
            // A slice would keep the whole buffer that the request came in.
            self.keys.insert(Bytes::copy_from_slice(key), vec![id]);
            self.len_bytes += key.len() + KEY_LEN_BYTES;
        }
        while self.len_bytes > LEN_MAX_BYTES
            && let Some(key) = self.keys.keys().next().cloned()
        {
            let ids = self.forget(&key);
            self.inform(ids, Some(&key));
        }
    }

    /// These keys have changed. `None` stands for all keys.
    pub(crate) fn invalidate(&mut self, keys: Option<&[Bytes]>) {
        let Some(keys) = keys else {
            (self.keys, self.len_bytes) = (BTreeMap::new(), 0);
            return self.inform(self.clients.keys().copied(), None);
        };
        for key in keys {
            let mut ids = self.forget(key);
            let matching = self.prefixes.range(..=key.len()).filter_map(|(len, all)| all.get(&key[..*len]));
            ids.extend(matching.flatten());
            ids.sort_unstable();
            ids.dedup();
            self.inform(ids, Some(key));
        }
    }

    /// Any key may have changed. Clients are informed only if one of them may cache anything.
    pub(crate) fn invalidate_cached(&mut self) {
        if !self.keys.is_empty() || !self.prefixes.is_empty() {
            self.invalidate(None);
        }
    }

    /// Removes a key, and returns the clients that have read it.
    fn forget(&mut self, key: &Bytes) -> Vec<u64> {
        self.keys.remove(key).inspect(|_| self.len_bytes -= key.len() + KEY_LEN_BYTES).unwrap_or_default()
    }

    fn inform(&self, ids: impl IntoIterator<Item = u64>, key: Option<&Bytes>) {
        let receivers = ids.into_iter().filter_map(|id| self.clients.get(&id)?.receiver.upgrade());
        receivers.for_each(|receiver| receiver.invalidate(key));
    }
}
