//! Client-side caching: which clients have read which keys on this node.
//!
//! **Problem.** A client that caches values must learn when they change. **Idea.** Each node applies all changes
//! anyway. So it remembers what its own clients have read, and informs them without messages between nodes. As in
//! Redis, a client is informed once, until it reads the key again, and the number of the database does not matter.
//!
//! **Invariant:** after a client was added, it is informed about each key that it [reads](TrackedKeys::read), at the
//! next change of the key or earlier.

use quorate_types::{Bytes, Lock};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, Weak};

/// The memory for all keys. Beyond it, some are reported as changed.
const LEN_MAX_BYTES: usize = 64 << 20;
/// The memory that a key needs besides its name.
const KEY_LEN_BYTES: usize = 100;

/// A client that caches values.
pub trait CachingClient: Send + Sync {
    /// This key has changed, or all keys. It must not block.
    fn invalidate(&self, key: Option<&Bytes>);
}

/// The keys that each caching client has read. Without clients, a change only checks a flag.
#[derive(Default)]
pub struct TrackedKeys {
    are_there: AtomicBool,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    clients: BTreeMap<u64, Weak<dyn CachingClient>>,
    /// The clients that have read each key.
    readers: BTreeMap<Bytes, Vec<u64>>,
    len_bytes: usize,
}

impl Table {
    fn inform(&mut self, key: &Bytes) {
        let Some(readers) = self.readers.remove(key) else { return };
        self.len_bytes -= key.len() + KEY_LEN_BYTES;
        for client in readers.iter().filter_map(|id| self.clients.get(id)?.upgrade()) {
            client.invalidate(Some(key));
        }
    }
}

impl TrackedKeys {
    /// Whether there are clients.
    #[must_use]
    pub fn are_there(&self) -> bool {
        self.are_there.load(Ordering::SeqCst)
    }

    /// Adds a client, until it is [removed](TrackedKeys::remove).
    pub fn add(&self, id: u64, client: Weak<dyn CachingClient>) {
        self.table.hold().clients.insert(id, client);
        self.are_there.store(true, Ordering::SeqCst);
    }

    pub fn remove(&self, id: u64) {
        let mut table = self.table.hold();
        if table.clients.remove(&id).is_some() && table.clients.is_empty() {
            *table = Table::default();
            self.are_there.store(false, Ordering::SeqCst);
        }
    }

    /// The client is about to read these keys.
    pub fn read<'a>(&self, id: u64, keys: impl Iterator<Item = &'a Bytes>) {
        let mut table = self.table.hold();
        for key in keys {
            if let Some(readers) = table.readers.get_mut(key) {
                if !readers.contains(&id) {
                    readers.push(id);
                }
                continue;
            }
            // A slice would keep the whole buffer that the request came in.
            table.readers.insert(Bytes::copy_from_slice(key), vec![id]);
            table.len_bytes += key.len() + KEY_LEN_BYTES;
        }
        while table.len_bytes > LEN_MAX_BYTES
            && let Some(key) = table.readers.keys().next().cloned()
        {
            table.inform(&key);
        }
    }

    /// These keys have changed on this node. `None` stands for all keys.
    pub fn changed<'a>(&self, keys: impl Iterator<Item = Option<&'a Bytes>>) {
        if !self.are_there() {
            return;
        }
        let mut table = self.table.hold();
        for key in keys {
            let Some(key) = key else {
                (table.readers, table.len_bytes) = (BTreeMap::new(), 0);
                table.clients.values().filter_map(Weak::upgrade).for_each(|client| client.invalidate(None));
                continue;
            };
            table.inform(key);
        }
    }
}

impl fmt::Debug for TrackedKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TrackedKeys").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::{CachingClient, LEN_MAX_BYTES, TrackedKeys};
    use quorate_types::Bytes;
    use std::sync::{Arc, Mutex, Weak};

    #[derive(Default)]
    struct Client(Mutex<Vec<String>>);

    impl CachingClient for Client {
        fn invalidate(&self, key: Option<&Bytes>) {
            let key = key.map_or("all".to_owned(), |key| String::from_utf8_lossy(key).into_owned());
            self.0.lock().unwrap().push(key);
        }
    }

    #[test]
    fn clients_are_informed_once_about_what_they_have_read() {
        let tracked = TrackedKeys::default();
        let clients = [Arc::new(Client::default()), Arc::new(Client::default())];
        for (id, client) in (0..).zip(&clients) {
            let client: Weak<Client> = Arc::downgrade(client);
            tracked.add(id, client);
        }
        let [a, b] = ["a", "b"].map(|key| Bytes::from_static(key.as_bytes()));
        let check = |expect: [&[&str]; 2]| {
            let informed = clients.each_ref().map(|client| std::mem::take(&mut *client.0.lock().unwrap()));
            assert_eq!(informed, expect.map(|keys| keys.iter().map(ToString::to_string).collect::<Vec<_>>()));
        };
        tracked.read(0, [&a, &b].into_iter());
        tracked.read(1, [&a, &a].into_iter());
        tracked.changed([Some(&a), Some(&a)].into_iter());
        check([&["a"], &["a"]]);
        tracked.changed([Some(&a), Some(&b)].into_iter());
        check([&["b"], &[]]);
        tracked.read(1, [&a].into_iter());
        tracked.changed([None, Some(&a)].into_iter());
        check([&["all"], &["all"]]);
        // The two keys do not fit together.
        let long = Bytes::from(vec![b'c'; LEN_MAX_BYTES - 150]);
        tracked.read(1, [&a, &long].into_iter());
        check([&[], &["a"]]);
        tracked.remove(0);
        assert!(tracked.are_there());
        tracked.remove(1);
        assert!(!tracked.are_there());
    }
}
