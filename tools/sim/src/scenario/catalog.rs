//! Changes of the catalog that an operator makes during a run.

use super::check::{Flaw, Mistake, field};
use super::{Keyspace, Scenario};
use quorate_node::declaration::{Durability, Level};
use serde::{Deserialize, Serialize};

/// An operator changes a keyspace. The product decides whether that is allowed, so a refused change
/// is no mistake.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct KeyspaceChange {
    pub at_us: u64,
    /// The node that gets the request first. If that fails, the operator tries the next ones for a
    /// while.
    pub node: u64,
    pub keyspace: Keyspace,
    pub change: ChangeKind,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum ChangeKind {
    /// Creates the keyspace with the settings of the scenario. If this is its first change, the
    /// cluster starts without it. Clients only use the first keyspace that has the name.
    Create,
    Alter(Alteration),
    /// The buckets from `at` on become a new shard.
    Split {
        at: u8,
    },
    /// The leader purges the keyspace after `keep_s` seconds.
    Delete {
        keep_s: u32,
    },
    Undelete,
    /// Removes the data of the oldest deleted keyspace with this name.
    Purge,
    /// Starts a job that replaces the keyspace by a copy of this kind. Its clients continue there.
    Convert(Layout),
    /// Starts a job that makes a copy of this kind, without the keys that it cannot hold. The copy
    /// has no clients.
    Copy(Layout),
    /// Runs a command that restores some keys in place, or only the missing ones of them. Clients
    /// use other keys. In the default keyspace, it also selects their locks.
    Undo {
        missing: bool,
    },
    /// Starts a job that replaces a member. It belongs to the default keyspace.
    Replace {
        old: u64,
        new: u64,
    },
    /// Cancels the running job of the keyspace.
    Cancel,
}

/// How a keyspace with Redis data keeps it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Layout {
    pub level: Level,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards: Option<u16>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u8>,
}

/// New settings of a keyspace. Those that are absent stay as they are.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Alteration {
    /// Also resets `max_staleness_ms` and `reads`, which only some levels have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub level: Option<Level>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_staleness_ms: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub durability: Option<Durability>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writes: Option<u8>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reads: Option<u8>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u8>,
}

impl Scenario {
    /// The level and the durability with which `keyspace` is created. `None` unless it is one with
    /// Redis data that the scenario has.
    fn first_settings(&self, keyspace: Keyspace) -> Option<(Level, Durability)> {
        if keyspace == Keyspace::Redis {
            return self.redis.as_ref().map(|redis| (redis.level, redis.durability));
        }
        let settings = self.leaderless.iter().find(|settings| settings.keyspace() == keyspace)?;
        Some((settings.level, settings.durability))
    }

    fn changes_of(&self, keyspace: Keyspace) -> impl Iterator<Item = ChangeKind> + '_ {
        self.catalog
            .iter()
            .filter(move |planned| planned.keyspace == keyspace)
            .map(|planned| planned.change)
    }

    pub(crate) fn is_altered(
        &self,
        keyspace: Keyspace,
        is_wanted: impl Fn(Alteration) -> bool,
    ) -> bool {
        self.changes_of(keyspace)
            .any(|change| matches!(change, ChangeKind::Alter(to) if is_wanted(to)))
    }

    /// What `keyspace` can be converted to.
    pub fn conversions(&self, keyspace: Keyspace) -> impl Iterator<Item = Layout> + '_ {
        self.changes_of(keyspace).filter_map(|change| match change {
            ChangeKind::Convert(layout) => Some(layout),
            _ => None,
        })
    }

    /// Whether a job converts or copies a keyspace in a run with faults.
    #[must_use]
    pub fn has_faults_and_copies(&self) -> bool {
        let copies = |planned: &KeyspaceChange| {
            matches!(
                planned.change,
                ChangeKind::Convert(_) | ChangeKind::Copy(_) | ChangeKind::Undo { .. }
            )
        };
        !self.faults.is_empty() && self.catalog.iter().any(copies)
    }

    /// Whether the run can have a keyspace without a leader.
    #[must_use]
    pub fn has_leaderless(&self) -> bool {
        let is_leaderless = |planned: &KeyspaceChange| matches!(planned.change, ChangeKind::Copy(to) if !to.level.has_leader());
        !self.leaderless.is_empty() || self.catalog.iter().any(is_leaderless)
    }

    /// Whether `keyspace` can have several shards with leaders at some time of the run.
    #[must_use]
    pub fn may_have_shards(&self, keyspace: Keyspace) -> bool {
        let is_sharded = self.redis.as_ref().is_some_and(|redis| redis.shards.is_some());
        keyspace == Keyspace::Redis
            && (is_sharded || self.conversions(keyspace).any(|to| to.shards.is_some()))
    }

    /// Whether the cluster starts without `keyspace`.
    #[must_use]
    pub fn is_created_later(&self, keyspace: Keyspace) -> bool {
        self.changes_of(keyspace).next() == Some(ChangeKind::Create)
    }

    /// Whether `keyspace` gets `replicas` during the run.
    #[must_use]
    pub fn gets_replicas(&self, keyspace: Keyspace) -> bool {
        self.is_altered(keyspace, |to| to.replicas.is_some())
    }

    /// Whether shards can move although the members stay the same.
    #[must_use]
    pub fn changes_placement(&self) -> bool {
        self.gets_replicas(Keyspace::Redis)
            || self.settings.size_factor > 0
            || self.nodes > quorate_membership::VOTERS_MAX.into()
            || self
                .changes_of(Keyspace::Redis)
                .any(|change| matches!(change, ChangeKind::Split { .. }))
    }

    /// Whether `keyspace` can have this level at some time of the run.
    #[must_use]
    pub fn may_have_level(&self, keyspace: Keyspace, level: Level) -> bool {
        self.first_settings(keyspace).is_some_and(|(first, _)| first == level)
            || self.is_altered(keyspace, |to| to.level == Some(level))
            || self.conversions(keyspace).any(|to| to.level == level)
    }

    /// Whether `keyspace` can acknowledge writes from memory at some time of the run.
    #[must_use]
    pub fn may_be_in_memory(&self, keyspace: Keyspace) -> bool {
        self.first_settings(keyspace).is_some_and(|(_, first)| first == Durability::Memory)
            || self.is_altered(keyspace, |to| to.durability == Some(Durability::Memory))
    }

    pub(super) fn validate_catalog(&self) -> Result<(), Flaw> {
        let wrong = |what| field("catalog", what);
        let mut before_us = 0;
        for KeyspaceChange { at_us, node, keyspace, change } in &self.catalog {
            self.timely(*at_us, &mut before_us).map_err(wrong)?;
            self.known(*node).map_err(wrong)?;
            match (keyspace, change) {
                (Keyspace::Default, ChangeKind::Cancel | ChangeKind::Undo { .. }) => {}
                (Keyspace::Default, ChangeKind::Replace { old, new }) => {
                    self.known(*old).and(self.known(*new)).map_err(wrong)?;
                }
                (other, ChangeKind::Undo { .. }) if *other != Keyspace::Redis => {
                    return Err(wrong(Mistake::NotChangeable(other.name())));
                }
                // Its clients use commands that need a leader.
                (Keyspace::Redis, ChangeKind::Convert(to)) if !to.level.has_leader() => {
                    return Err(wrong(Mistake::NoSuchRedisData(to.level)));
                }
                _ => {
                    self.first_settings(*keyspace)
                        .ok_or(wrong(Mistake::NotChangeable(keyspace.name())))?;
                }
            }
        }
        Ok(())
    }
}
