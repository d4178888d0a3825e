//! Which clients of this node cache which keys.
//!
//! As in Redis, a client is informed once, until it reads the key again, and the number of the
//! database does not matter. A client with prefixes (`BCAST`) is informed about every change of a
//! key that starts with one of them. A client learns nothing about keyspaces that it does not use.

use quorate_types::{Bytes, GroupId};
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
    /// With the keyspace that they belong to.
    prefixes: (GroupId, Vec<Bytes>),
    /// That keyspace, and those from which it has read.
    keyspaces: BTreeSet<GroupId>,
}

#[derive(Default)]
pub(crate) struct Readers {
    clients: BTreeMap<u64, Client>,
    /// The clients that have read each key.
    keys: BTreeMap<(GroupId, Bytes), Vec<u64>>,
    len_bytes: usize,
    /// The clients of each prefix, by its keyspace and length. So a change needs one lookup for
    /// each length.
    prefixes: BTreeMap<(GroupId, usize), BTreeMap<Bytes, BTreeSet<u64>>>,
}

impl Readers {
    pub(crate) fn has_clients(&self) -> bool {
        !self.clients.is_empty()
    }

    /// Adds a client, or replaces its prefixes.
    pub(crate) fn add(
        &mut self,
        id: u64,
        receiver: Weak<dyn CachingClient>,
        keyspace: GroupId,
        prefixes: &[Bytes],
    ) {
        let mut keyspaces = self.remove_client(id);
        keyspaces.insert(keyspace);
        for prefix in prefixes {
            self.prefixes
                .entry((keyspace, prefix.len()))
                .or_default()
                .entry(prefix.clone())
                .or_default()
                .insert(id);
        }
        self.clients
            .insert(id, Client { receiver, prefixes: (keyspace, prefixes.to_vec()), keyspaces });
    }

    pub(crate) fn remove(&mut self, id: u64) {
        self.remove_client(id);
        if self.clients.is_empty() {
            *self = Readers::default();
        }
    }

    /// Returns the keyspaces that it has used.
    fn remove_client(&mut self, id: u64) -> BTreeSet<GroupId> {
        let Some(Client { prefixes: (keyspace, prefixes), keyspaces, .. }) =
            self.clients.remove(&id)
        else {
            return BTreeSet::new();
        };
        for prefix in prefixes {
            let Some(same_len) = self.prefixes.get_mut(&(keyspace, prefix.len())) else { continue };
            if same_len.get_mut(&prefix).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
                same_len.remove(&prefix);
            }
            if same_len.is_empty() {
                self.prefixes.remove(&(keyspace, prefix.len()));
            }
        }
        keyspaces
    }

    /// The client is about to read these keys.
    pub(crate) fn read<'a>(
        &mut self,
        id: u64,
        keyspace: GroupId,
        keys: impl Iterator<Item = &'a Bytes>,
    ) {
        if let Some(client) = self.clients.get_mut(&id) {
            client.keyspaces.insert(keyspace);
        }
        for key in keys {
            if let Some(ids) = self.keys.get_mut(&(keyspace, key.clone())) {
                if !ids.contains(&id) {
                    ids.push(id);
                }
                continue;
            }
            // A slice would keep the whole buffer that the request came in.
            self.keys.insert((keyspace, Bytes::copy_from_slice(key)), vec![id]);
            self.len_bytes += key.len() + KEY_LEN_BYTES;
        }
        // Only the keyspace that needs more memory loses keys.
        while self.len_bytes > LEN_MAX_BYTES
            && let Some(key) = self.first_key(keyspace)
        {
            let ids = self.forget(keyspace, &key);
            self.inform(ids, Some(&key));
        }
    }

    /// These keys of a keyspace have changed. `None` stands for all its keys.
    pub(crate) fn invalidate(&mut self, keyspace: GroupId, keys: Option<&[Bytes]>) {
        let Some(keys) = keys else {
            while let Some(key) = self.first_key(keyspace) {
                self.forget(keyspace, &key);
            }
            let using =
                self.clients.iter().filter(|(_, client)| client.keyspaces.contains(&keyspace));
            return self.inform(using.map(|(id, _)| *id), None);
        };
        for key in keys {
            let mut ids = self.forget(keyspace, key);
            let shorter = self.prefixes.range((keyspace, 0)..=(keyspace, key.len()));
            ids.extend(shorter.filter_map(|((_, len), all)| all.get(&key[..*len])).flatten());
            ids.sort_unstable();
            ids.dedup();
            self.inform(ids, Some(key));
        }
    }

    /// Informs all clients that all their keys have changed.
    pub(crate) fn invalidate_all(&mut self) {
        self.keys = BTreeMap::new();
        self.len_bytes = 0;
        self.inform(self.clients.keys().copied(), None);
    }

    /// Any key of a keyspace may have changed. Clients are informed only if one of them may cache
    /// anything.
    pub(crate) fn invalidate_cached(&mut self, keyspace: GroupId) {
        let has_prefixes =
            self.prefixes.range((keyspace, 0)..=(keyspace, usize::MAX)).next().is_some();
        if has_prefixes || self.first_key(keyspace).is_some() {
            self.invalidate(keyspace, None);
        }
    }

    fn first_key(&self, keyspace: GroupId) -> Option<Bytes> {
        let ((of, key), _) = self.keys.range((keyspace, Bytes::new())..).next()?;
        (*of == keyspace).then(|| key.clone())
    }

    /// Removes a key, and returns the clients that have read it.
    fn forget(&mut self, keyspace: GroupId, key: &Bytes) -> Vec<u64> {
        let ids = self.keys.remove(&(keyspace, key.clone()));
        ids.inspect(|_| self.len_bytes -= key.len() + KEY_LEN_BYTES).unwrap_or_default()
    }

    fn inform(&self, ids: impl IntoIterator<Item = u64>, key: Option<&Bytes>) {
        let receivers = ids.into_iter().filter_map(|id| self.clients.get(&id)?.receiver.upgrade());
        receivers.for_each(|receiver| receiver.invalidate(key));
    }
}
