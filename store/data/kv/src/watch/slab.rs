//! Entries at fixed positions, identified by a small number.
//!
//! Watchers, streams and groups refer to each other. A slot needs only four bytes and one array
//! access.
//!
//! **Invariant:** a slot is reused only after its entry was removed. Before that, all references to
//! the entry must be removed.

use std::marker::PhantomData;
use std::ops::{Index, IndexMut};

/// A position in a [`Slab`]. Each kind of entry has its own type.
pub(super) trait Slot: Copy {
    /// The first slot.
    const MIN: Self;
    /// The last slot, which is never used.
    const MAX: Self;
    fn from_position(position: u32) -> Self;
    fn position(self) -> u32;

    /// The next slot.
    fn successor(self) -> Self {
        Self::from_position(self.position() + 1)
    }
}

macro_rules! slot {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
        pub(super) struct $name(u32);

        impl Slot for $name {
            const MIN: Self = $name(0);
            const MAX: Self = $name(u32::MAX);
            fn from_position(position: u32) -> Self {
                $name(position)
            }
            fn position(self) -> u32 {
                self.0
            }
        }
    };
}
pub(super) use slot;

/// A [`slab::Slab`] with typed slots of four bytes. It reuses the slot that was freed last, so it
/// is deterministic.
#[derive(Debug)]
pub(super) struct Slab<S, T>(slab::Slab<T>, PhantomData<S>);

fn slot_at<S: Slot>(key: usize) -> S {
    S::from_position(u32::try_from(key).expect("fewer than 2^32 entries: all kinds are limited"))
}

impl<S: Slot, T> Slab<S, T> {
    pub(super) fn new() -> Self {
        Slab(slab::Slab::new(), PhantomData)
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn insert(&mut self, entry: T) -> S {
        slot_at(self.0.insert(entry))
    }

    pub(super) fn remove(&mut self, slot: S) -> T {
        self.0.remove(slot.position() as usize)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (S, &T)> {
        self.0.iter().map(|(key, entry)| (slot_at(key), entry))
    }
}

impl<S: Slot, T> Index<S> for Slab<S, T> {
    type Output = T;
    fn index(&self, slot: S) -> &T {
        &self.0[slot.position() as usize]
    }
}

impl<S: Slot, T> IndexMut<S> for Slab<S, T> {
    fn index_mut(&mut self, slot: S) -> &mut T {
        &mut self.0[slot.position() as usize]
    }
}

slot!(
    /// The position of a watcher in the hub.
    WatcherSlot
);
slot!(
    /// The position of a stream in the hub.
    StreamSlot
);
slot!(
    /// The position of a group in the matcher.
    GroupSlot
);
