//! What a session has seen of each keyspace, so that it never sees anything older.
//!
//! **Problem.** After a session has moved to another node, that node may lack what the session has
//! seen. **Idea.** For a keyspace with a leader, the session remembers a log index. Without a
//! leader, the updates would have to come with each response. So they are recorded only from the
//! moment when the client requests a token: before that, it cannot continue on another node.
//! **Invariant.** What was seen is kept until every replica has it, or it is lost.

use crate::metadata::session::{self, Seen};
use quorate_driver::{
    Handle, Keyspace, RedisOptions, RequestFailure, SeenUpdates, SessionPosition, ShardPositions,
};
use quorate_node::declaration::{self, Level};
use quorate_types::{GroupId, LogIndex};
use std::collections::{BTreeMap, BTreeSet};

/// Keyspaces are identified by their positions in the list of the store.
pub(super) struct SeenKeyspaces {
    /// The newest log index in each keyspace.
    positions: Vec<LogIndex>,
    /// The same for each shard with a leader. Tokens do not contain them.
    shards: Vec<ShardPositions>,
    /// Whether the session continues another one.
    is_resumed: bool,
    /// The updates in keyspaces without a leader, once the session has a token.
    updates: BTreeMap<usize, SeenUpdates>,
    has_token: bool,
    /// The keyspaces without a leader that the session has used before that.
    used: BTreeSet<GroupId>,
    /// What the sessions that this one continues have seen, and what it has seen before it chose
    /// other keyspaces. That includes keyspaces that Redis clients cannot use.
    resumed: Seen,
}

impl SeenKeyspaces {
    pub fn new(keyspaces: usize) -> SeenKeyspaces {
        SeenKeyspaces {
            positions: vec![LogIndex(0); keyspaces],
            updates: BTreeMap::new(),
            shards: vec![ShardPositions::default(); keyspaces],
            is_resumed: false,
            has_token: false,
            used: BTreeSet::new(),
            resumed: Seen::default(),
        }
    }

    /// The list of keyspaces has changed. What was seen of a keyspace is kept as long as it exists.
    pub fn rearrange(&mut self, handle: &Handle, before: &[Keyspace], now: &[Keyspace]) {
        let seen = self.seen_so_far(before);
        if seen != Seen::default() || !self.used.is_empty() {
            self.resumed = Seen::default();
            self.keep(handle, &seen);
            self.used =
                handle.keyspaces().map(|it| it.id()).filter(|id| self.used.contains(id)).collect();
        }

        let moved = |position: usize| {
            now.iter().position(|keyspace| keyspace.id() == before[position].id())
        };
        let positions = std::mem::replace(&mut self.positions, vec![LogIndex(0); now.len()]);
        for (position, seen) in positions.into_iter().enumerate() {
            moved(position).into_iter().for_each(|position| self.positions[position] = seen);
        }
        let updates = std::mem::take(&mut self.updates).into_iter();
        self.updates =
            updates.filter_map(|(position, updates)| Some((moved(position)?, updates))).collect();
        let shards =
            std::mem::replace(&mut self.shards, vec![ShardPositions::default(); now.len()]);
        for (position, seen) in shards.into_iter().enumerate() {
            if let Some(position) = moved(position) {
                self.shards[position] = seen;
            }
        }

        for (position, keyspace) in now.iter().enumerate() {
            // The token of the session can be newer than the catalog of this node was.
            if before.iter().all(|known| known.id() != keyspace.id()) {
                self.positions[position] =
                    self.positions[position].max(self.resumed.position(keyspace.id()));
                if let Some(updates) = self.resumed.updates(keyspace.id()) {
                    session::merge(self.updates.entry(position).or_default(), updates);
                }
            }
        }
    }

    pub fn is_resumed(&self) -> bool {
        self.is_resumed
    }

    /// Whether the session has seen a conversion of this keyspace that the node has missed.
    #[inline]
    pub fn has_replaced(&self, declared: &declaration::Keyspace) -> bool {
        self.resumed.conversions.has_replaced(declared.lineage(), declared.id)
    }

    /// The node has got a catalog that is newer than all tokens, and has these keyspaces.
    pub fn on_newest_catalog(&mut self, keyspaces: &[Keyspace]) {
        keyspaces.iter().for_each(|keyspace| self.resumed.conversions.forget(keyspace.lineage()));
    }

    pub fn position(&self, keyspace: usize) -> LogIndex {
        self.positions[keyspace]
    }

    /// For a keyspace with a leader, and a client that requests no staleness.
    pub fn session_position(&mut self, index: usize) -> SessionPosition<'_> {
        SessionPosition {
            seen: &mut self.positions[index],
            positions: Some(&mut self.shards[index]),
            max_staleness: None,
        }
    }

    pub fn note_position(&mut self, keyspace: usize, position: LogIndex) {
        self.positions[keyspace] = self.positions[keyspace].max(position);
    }

    /// What a request to the keyspace at `index` must see, and to which its response adds. Updates
    /// are not needed as long as the session stays on this node.
    pub fn options(&mut self, index: usize, id: GroupId, level: Level) -> RedisOptions<'_> {
        let mut options = RedisOptions { seen: self.positions[index], ..RedisOptions::default() };
        if level.has_leader() {
            options.positions = Some(&mut self.shards[index]);
        } else if self.has_token {
            options.updates = Some(self.updates.entry(index).or_default());
        } else {
            self.used.insert(id);
        }
        options
    }

    /// Adds what another session has seen.
    fn note_updates(&mut self, keyspace: usize, updates: &SeenUpdates) {
        session::merge(self.updates.entry(keyspace).or_default(), updates);
    }

    /// Whether a request may have to wait until the node has what the session has seen.
    pub fn may_be_ahead(&self, keyspace: usize, level: Level, is_read: bool) -> bool {
        match level {
            Level::Linearizable => false,
            Level::Sequential => {
                self.has_token && is_read && self.positions[keyspace] > LogIndex(0)
            }
            Level::Causal | Level::Eventual => {
                self.has_token
                    && self.updates.get(&keyspace).is_some_and(|updates| !updates.is_empty())
            }
        }
    }

    /// What the session has seen of one keyspace, if that has no leader and other nodes may lack
    /// any of it.
    pub fn of_leaderless(&self, index: usize, keyspace: &Keyspace) -> Seen {
        let mut seen = Seen::default();
        seen.conversions.note(keyspace.lineage(), keyspace.id());
        if let Some(updates) = self.updates.get(&index) {
            seen.note_updates(keyspace.id(), updates);
        }
        seen
    }

    /// Whether the session can add what a token has seen. Otherwise, a client could make it grow
    /// with one token after the other.
    pub fn has_room_for(&self, seen: &Seen) -> bool {
        self.resumed.entries() + seen.entries() <= session::ENTRIES_MAX
    }

    /// The session continues another one, which has seen this.
    pub fn resume(&mut self, handle: &Handle, keyspaces: &[Keyspace], seen: &Seen) {
        self.has_token = true;
        self.is_resumed = true;
        self.keep(handle, seen);
        for (position, keyspace) in keyspaces.iter().enumerate() {
            self.note_position(position, seen.position(keyspace.id()));
            if let Some(updates) = seen.updates(keyspace.id()) {
                self.note_updates(position, updates);
            }
        }
    }

    /// Adds what was seen of the keyspaces that exist. So a session cannot grow without a bound.
    fn keep(&mut self, handle: &Handle, seen: &Seen) {
        for keyspace in handle.keyspaces() {
            let lineage = keyspace.lineage();
            self.resumed.add(keyspace.id(), seen);
            self.resumed.conversions.note(lineage, seen.conversions.newest(lineage));
        }
    }

    /// Everything that the session has seen. From now on, it can continue on other nodes. `all` are
    /// the keyspaces of the node.
    ///
    /// # Errors
    /// [`RequestFailure`] if a keyspace does not respond. Then the session has no token yet.
    pub async fn for_token(
        &mut self,
        keyspaces: &[Keyspace],
        all: impl Iterator<Item = Keyspace>,
    ) -> Result<Seen, RequestFailure> {
        let used: Vec<Keyspace> = all.filter(|it| self.used.contains(&it.id())).collect();
        for keyspace in used {
            let mut shown = SeenUpdates::new();
            keyspace.note_updates(&mut shown).await?;
            match keyspaces.iter().position(|listed| listed.id() == keyspace.id()) {
                Some(position) => self.note_updates(position, &shown),
                None => self.resumed.note_updates(keyspace.id(), &shown),
            }
        }

        self.used.clear();
        self.has_token = true;
        Ok(self.seen_so_far(keyspaces))
    }

    /// What is recorded, which lacks the keyspaces in `used`.
    fn seen_so_far(&self, keyspaces: &[Keyspace]) -> Seen {
        let mut seen = self.resumed.clone();
        for (position, keyspace) in keyspaces.iter().enumerate() {
            seen.conversions.note(keyspace.lineage(), keyspace.id());
            if keyspace.level().has_leader() {
                seen.note_position(keyspace.id(), self.positions[position]);
            } else if let Some(updates) = self.updates.get(&position) {
                // Responses have dropped the updates that are everywhere or lost. Otherwise, a
                // token would only grow.
                seen.clear_updates(keyspace.id());
                seen.note_updates(keyspace.id(), updates);
            }
        }
        seen
    }
}

#[cfg(test)]
mod tests {
    use super::{Seen, SeenKeyspaces};
    use quorate_node::declaration::Level;
    use quorate_types::{GroupId, LogIndex, VersionVector};

    #[test]
    fn tokens_cannot_make_a_session_grow_without_a_bound() {
        let keyspace = GroupId(512);
        let mut session = SeenKeyspaces::new(0);
        let mut accepted = 0;
        for first in (0..100).map(|number| 1_000 * number) {
            let mut token = Seen::default();
            let shards = (first..first + 1_000).map(|shard| (shard, VersionVector::new()));
            token.note_updates(keyspace, &shards.collect());
            if session.has_room_for(&token) {
                session.resumed.add(keyspace, &token);
                accepted += 1;
            }
        }
        assert_eq!(accepted, 32);
    }

    #[tokio::test]
    async fn only_a_session_with_a_token_can_be_ahead_of_a_node() {
        let mut seen = SeenKeyspaces::new(2);
        seen.note_position(0, LogIndex(7));
        seen.note_position(0, LogIndex(3));
        assert_eq!(seen.position(0), LogIndex(7));
        assert!(
            seen.options(0, GroupId(256), Level::Sequential).updates.is_none(),
            "a log index is enough with a leader"
        );
        assert!(!seen.may_be_ahead(0, Level::Sequential, true));
        seen.for_token(&[], std::iter::empty()).await.expect("no keyspace has to respond");
        assert!(seen.may_be_ahead(0, Level::Sequential, true));
        assert!(!seen.may_be_ahead(0, Level::Sequential, false), "the leader executes writes");
        assert!(!seen.may_be_ahead(0, Level::Linearizable, true));
        assert!(!seen.may_be_ahead(1, Level::Sequential, true), "the session has not used it");
        assert_eq!(
            seen.options(1, GroupId(512), Level::Eventual).updates,
            Some(&mut Default::default())
        );
        assert!(!seen.may_be_ahead(1, Level::Eventual, true));
    }
}
