//! Client-side caching: shares the [`ChangeFeed`] between the clients, the replicas and the network
//! of a node.
//!
//! **Invariant:** after a client was added, it is informed about each key that it
//! [reads](TrackedKeys::read), at the next change of the key or earlier.

use crate::pubsub::change_feed::{ChangeFeed, FeedMessage, Outbox};
use crate::pubsub::readers::CachingClient;
use quorate_types::{Bytes, GroupId, Lock, LogIndex, NodeId, Time};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};

/// The keys that each caching client has read. While no client of any node caches, a log entry only
/// checks a flag.
#[derive(Default)]
pub struct TrackedKeys {
    /// [`ChangeFeed::is_active`].
    is_active: AtomicBool,
    shared: Mutex<Shared>,
}

#[derive(Default)]
struct Shared {
    feed: ChangeFeed,
    /// The last entry that each replica has applied.
    applied: BTreeMap<GroupId, Arc<AtomicU64>>,
}

impl TrackedKeys {
    /// Adds a client, until it is [removed](TrackedKeys::remove). It is also informed about all
    /// keys with these prefixes in this keyspace. Call
    /// [`Broker::begin_tracking`](super::Broker::begin_tracking) first.
    pub fn add(
        &self,
        id: u64,
        client: Weak<dyn CachingClient>,
        keyspace: GroupId,
        prefixes: &[Bytes],
    ) {
        self.feed(|feed| feed.readers.add(id, client, keyspace, prefixes));
    }

    pub fn remove(&self, id: u64) {
        self.feed(|feed| feed.readers.remove(id));
    }

    /// The client is about to read these keys.
    pub fn read<'a>(&self, id: u64, keyspace: GroupId, keys: impl Iterator<Item = &'a Bytes>) {
        self.feed(|feed| feed.readers.read(id, keyspace, keys));
    }

    /// Informs the clients of this node that these keys of a keyspace have changed. `None` stands
    /// for all its keys.
    pub fn changed(&self, keyspace: GroupId, keys: Option<&[Bytes]>) {
        self.feed(|feed| feed.readers.invalidate(keyspace, keys));
    }

    /// Makes all clients of this node empty their caches.
    pub fn invalidate_all(&self) {
        self.feed(|feed| feed.readers.invalidate_all());
    }

    /// Whether clients should be added now. If one is added earlier, its first values may be
    /// invalidated needlessly.
    #[must_use]
    pub fn is_ready(&self, now: Time) -> bool {
        self.feed(|feed| feed.is_ready(now))
    }

    /// The last entry of a shard whose keys this node has invalidated. A read that arrives now must
    /// see it.
    #[must_use]
    pub fn heard(&self, group: GroupId) -> LogIndex {
        if self.is_active() { self.feed(|feed| feed.heard(group)) } else { LogIndex(0) }
    }

    pub(crate) fn follow(&self, now: Time) {
        self.activate(|feed| feed.follow(now));
    }

    pub(crate) fn on_message(
        &self,
        now: Time,
        from: NodeId,
        message: FeedMessage,
        out: &mut Outbox,
    ) {
        match message {
            FeedMessage::Poll(poll) => self.activate(|feed| feed.on_poll(now, from, poll, out)),
            FeedMessage::Response(response) => {
                self.feed(|feed| feed.on_response(now, from, response, out));
            }
        }
    }

    pub(crate) fn tick(&self, now: Time, peers: &[NodeId], out: &mut Outbox) {
        if self.feed(|feed| feed.readers.has_clients()) {
            self.follow(now);
        }
        self.feed(|feed| {
            feed.tick(now, peers, out);
            self.is_active.store(feed.is_active(), Ordering::SeqCst);
        });
    }

    /// Adds a replica. It stores the index of each applied entry, and then checks
    /// [`TrackedKeys::is_active`].
    pub(crate) fn register(&self, group: GroupId) -> Arc<AtomicU64> {
        self.shared.hold().applied.entry(group).or_default().clone()
    }

    /// Removes a replica, unless another one has registered for the same shard.
    pub(crate) fn unregister(&self, group: GroupId, own: &Arc<AtomicU64>) {
        let Shared { feed, applied } = &mut *self.shared.hold();
        if Arc::strong_count(own) == 2 {
            applied.remove(&group);
            feed.on_closed(group);
        }
    }

    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::SeqCst)
    }

    pub(crate) fn feed<T>(&self, work: impl FnOnce(&mut ChangeFeed) -> T) -> T {
        work(&mut self.shared.hold().feed)
    }

    /// Does `work`, which makes the feed active.
    fn activate(&self, work: impl FnOnce(&mut ChangeFeed)) {
        let Shared { feed, applied } = &mut *self.shared.hold();
        // The flag is set first. So a replica reports each entry after the index that is read here.
        if !self.is_active.swap(true, Ordering::SeqCst) {
            applied.iter().for_each(|(group, index)| {
                feed.restart(*group, LogIndex(index.load(Ordering::SeqCst)));
            });
        }
        work(feed);
    }
}

impl fmt::Debug for TrackedKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TrackedKeys").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::{CachingClient, TrackedKeys};
    use crate::pubsub::readers::LEN_MAX_BYTES;
    use quorate_types::{Bytes, GroupId};
    use std::sync::{Arc, Mutex, Weak};

    const OWN: GroupId = GroupId(256);
    const OTHER: GroupId = GroupId(512);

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
            tracked.add(id, client, OWN, &[]);
        }
        let [a, b] = ["a", "b"].map(|key| Bytes::from_static(key.as_bytes()));
        let check = |expect: [&[&str]; 2]| {
            let informed =
                clients.each_ref().map(|client| std::mem::take(&mut *client.0.lock().unwrap()));
            assert_eq!(
                informed,
                expect.map(|keys| keys.iter().map(ToString::to_string).collect::<Vec<_>>())
            );
        };
        tracked.read(0, OWN, [&a, &b].into_iter());
        tracked.read(1, OWN, [&a, &a].into_iter());
        tracked.changed(OWN, Some(&[a.clone(), a.clone()]));
        check([&["a"], &["a"]]);
        tracked.changed(OWN, Some(&[a.clone(), b.clone()]));
        check([&["b"], &[]]);
        tracked.read(1, OWN, [&a].into_iter());
        tracked.changed(OWN, None);
        tracked.changed(OWN, Some(std::slice::from_ref(&a)));
        check([&["all"], &["all"]]);
        // The two keys do not fit together.
        let long = Bytes::from(vec![b'c'; LEN_MAX_BYTES - 150]);
        tracked.read(1, OWN, [&a, &long].into_iter());
        check([&[], &["a"]]);
        let client: Weak<Client> = Arc::downgrade(&clients[0]);
        tracked.add(0, client, OWN, &["a".into(), "ab".into()]);
        tracked.changed(OWN, Some(&["abc".into(), b, a.clone(), a.clone()]));
        check([&["abc", "a", "a"], &[]]);
        tracked.changed(OTHER, Some(&[a.clone(), long]));
        tracked.changed(OTHER, None);
        check([&[], &[]]);
        tracked.remove(0);
        tracked.changed(OWN, Some(&[a]));
        check([&[], &[]]);
    }
}
