//! What changes between two declarations of a keyspace.

use super::{DEFAULT_WRITE_QUORUM, DeclarationError, Durability, Keyspace, Level};
use quorate_types::GroupId;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::cmp::Ordering;
use std::collections::BTreeSet;

/// One setting that differs.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Difference {
    /// Its name in a declaration.
    pub setting: String,
    /// Null if it is not declared.
    pub was: Value,
    pub now: Value,
    pub strength: Strength,
}

/// How a change affects what clients can rely on.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Strength {
    Weaker,
    Same,
    /// The change is complete only when all members have confirmed it.
    Stronger,
}

impl Keyspace {
    /// This declaration for the data that was written with `was`. It gets its id, its splits and
    /// its other databases.
    ///
    /// # Errors
    /// [`DeclarationError`] if it is invalid, or changes a setting that decides where and how data
    /// is stored.
    pub fn replacing(&self, was: &Keyspace) -> Result<Keyspace, DeclarationError> {
        let other_databases = self.other_databases || was.other_databases && self.select.is_none();
        let now = Keyspace {
            id: was.id,
            splits: was.splits,
            splitting: was.splitting,
            restrictions: was.restrictions,
            lost_databases: was.lost_databases,
            other_databases,
            ..self.clone()
        };
        now.check()?;
        let fixed = [
            ("data", now.data == was.data),
            ("select", now.select == was.select),
            ("other_databases", now.other_databases == was.other_databases),
        ];
        if let Some((setting, _)) = fixed.into_iter().find(|(_, is_same)| !is_same) {
            return Err(DeclarationError::Fixed { name: now.name, setting });
        }
        let of_storage = [
            ("level", now.level.has_leader() == was.level.has_leader()),
            (
                "replicas",
                now.replicas.is_some() == was.replicas.is_some() || now.splits_by_itself(),
            ),
            (
                "shards",
                now.first_shard_count() == was.first_shard_count()
                    && (now.is_sharded() == was.is_sharded() || now.splits_by_itself()),
            ),
        ];
        match of_storage.into_iter().find(|(_, is_same)| !is_same) {
            Some((setting, _)) => {
                Err(DeclarationError::NeedsConversion { name: now.name, setting })
            }
            None => Ok(now),
        }
    }

    /// This declaration for a keyspace that gets the data of `was`, and replaces it.
    ///
    /// # Errors
    /// [`DeclarationError`] if it is invalid, or changes a setting that no conversion can change.
    pub fn converting(&self, was: &Keyspace) -> Result<Keyspace, DeclarationError> {
        match self.replacing(was) {
            Ok(_) | Err(DeclarationError::NeedsConversion { .. }) => {}
            Err(error) => return Err(error),
        }
        let mut now =
            Keyspace { id: GroupId(0), other_databases: was.other_databases, ..self.clone() };
        now.forget_history();
        Ok(now)
    }

    /// The settings that are different in `now`, sorted by name.
    #[must_use]
    pub fn differences(&self, now: &Keyspace) -> Vec<Difference> {
        let [before, after] =
            [self, now].map(|keyspace| serde_json::to_value(keyspace).unwrap_or_default());
        let settings =
            [&before, &after].into_iter().filter_map(Value::as_object).flat_map(|all| all.keys());
        let difference = |setting: &String| Difference {
            setting: setting.clone(),
            was: before[setting].clone(),
            now: after[setting].clone(),
            strength: match now.strength(setting).cmp(&self.strength(setting)) {
                Ordering::Less => Strength::Weaker,
                Ordering::Equal => Strength::Same,
                Ordering::Greater => Strength::Stronger,
            },
        };
        let differences = settings.collect::<BTreeSet<_>>().into_iter().map(difference);
        differences.filter(|difference| difference.was != difference.now).collect()
    }

    /// A number that is higher if the setting guarantees more.
    fn strength(&self, setting: &str) -> u64 {
        match setting {
            "level" => u64::MAX - self.level as u64,
            "durability" => (self.durability == Durability::Disk).into(),
            "max_staleness" if self.level == Level::Linearizable => u64::MAX,
            "max_staleness" => self.max_staleness_ms.map_or(0, |ms| u64::MAX - u64::from(ms)),
            "writes" => self.writes.unwrap_or(DEFAULT_WRITE_QUORUM).into(),
            "reads" => self.reads.unwrap_or(1).into(),
            "replicas" => self.replicas.unwrap_or(u8::MAX).into(),
            "eviction" => {
                match self.eviction.map(|policy| policy.0).filter(|policy| policy.evicts()) {
                    None => 2,
                    Some(policy) => (!policy.takes_any()).into(),
                }
            }
            // The size up to which all keys stay.
            "quota_bytes" => {
                let evicting = self.eviction().filter(|eviction| eviction.policy.evicts());
                evicting.map_or(u64::MAX, |eviction| eviction.max_memory_bytes)
            }
            "local_conditions" => (!self.local_conditions || self.level.has_leader()).into(),
            "read_only" => self.read_only.into(),
            _ => 0,
        }
    }
}
