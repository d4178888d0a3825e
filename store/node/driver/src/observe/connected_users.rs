//! Counts the connections of each user to each keyspace, so that an undo can name them.

use quorate_types::{GroupId, Lock};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// The [lineage](crate::Keyspace::lineage) of a keyspace, and a user. An idle connection therefore
/// still counts after a conversion.
type Key = (GroupId, Option<String>);

/// It has at most one entry for each connection and keyspace. Clones share it.
#[derive(Clone, Default, Debug)]
pub(crate) struct ConnectedUsers(Arc<Mutex<BTreeMap<Key, u64>>>);

/// A connection counts until this is dropped.
#[derive(Debug)]
pub(crate) struct ConnectedUser {
    all: ConnectedUsers,
    key: Key,
}

impl ConnectedUsers {
    pub fn add(&self, lineage: GroupId, user: Option<String>) -> ConnectedUser {
        let key = (lineage, user);
        *self.0.hold().entry(key.clone()).or_default() += 1;
        ConnectedUser { all: self.clone(), key }
    }

    pub fn of(&self, lineage: GroupId) -> Vec<(Option<String>, u64)> {
        let all = self.0.hold();
        let own = all.range((lineage, None)..).take_while(|((other, _), _)| *other == lineage);
        own.map(|((_, user), count)| (user.clone(), *count)).collect()
    }
}

impl ConnectedUser {
    pub fn lineage(&self) -> GroupId {
        self.key.0
    }

    pub fn set_user(&mut self, user: Option<String>) {
        *self = self.all.add(self.lineage(), user);
    }
}

impl Drop for ConnectedUser {
    fn drop(&mut self) {
        let mut all = self.all.0.hold();
        let count = all.get_mut(&self.key).expect("it was counted");
        *count -= 1;
        if *count == 0 {
            all.remove(&self.key);
        }
    }
}
