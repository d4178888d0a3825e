//! The limit of a keyspace that is a cache, and which keys are evicted there.

use super::{Data, DeclarationError, Keyspace};
use quorate_redis_data::{Eviction, EvictionPolicy};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use std::borrow::Cow;

/// [`EvictionPolicy`] in declarations: its name in Redis.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Policy(pub EvictionPolicy);

impl Policy {
    pub(super) fn parse(name: &str) -> Option<Policy> {
        EvictionPolicy::named(name).map(Policy)
    }
}

impl Serialize for Policy {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.0.name())
    }
}

impl<'de> Deserialize<'de> for Policy {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Policy, D::Error> {
        let name = String::deserialize(deserializer)?;
        let names = || EvictionPolicy::ALL.map(EvictionPolicy::name).join(", ");
        let unknown = || {
            de::Error::custom(format!("unknown eviction policy `{name}`: use one of {}", names()))
        };
        Policy::parse(&name).ok_or_else(unknown)
    }
}

impl JsonSchema for Policy {
    fn schema_name() -> Cow<'static, str> {
        "EvictionPolicy".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": "string", "enum": EvictionPolicy::ALL.map(EvictionPolicy::name) })
    }
}

/// A size in bytes: a number, or a text with a unit, such as `"500mb"`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub struct MemorySize(pub u64);

impl<'de> Deserialize<'de> for MemorySize {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<MemorySize, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Written {
            Number(u64),
            String(String),
        }
        let bytes = match Written::deserialize(deserializer) {
            Ok(Written::Number(bytes)) => Some(bytes),
            Ok(Written::String(text)) => quorate_types::units::size(&text).ok(),
            Err(_) => None,
        };
        let bytes = bytes.filter(|bytes| *bytes > 0);
        bytes
            .map(MemorySize)
            .ok_or_else(|| de::Error::custom("this must be a size above 0, such as \"1500mb\""))
    }
}

impl JsonSchema for MemorySize {
    fn schema_name() -> Cow<'static, str> {
        "Size".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({ "type": ["integer", "string"], "minimum": 1 })
    }
}

impl Keyspace {
    /// The limit for the size of its data. `None`: only the memory of the node limits it.
    #[must_use]
    pub fn eviction(&self) -> Option<Eviction> {
        let MemorySize(max_memory_bytes) = self.quota_bytes.filter(|_| self.data == Data::Redis)?;
        let policy = self.eviction.map_or(EvictionPolicy::NoEviction, |Policy(policy)| policy);
        Some(Eviction { policy, max_memory_bytes })
    }

    /// Whether it can grow only while its replicas have free memory. etcd keys are on disk, and the
    /// leader of a cache evicts keys instead.
    #[must_use]
    pub fn needs_free_memory(&self) -> bool {
        let evicts = self.eviction().is_some_and(|eviction| eviction.policy.evicts());
        self.data == Data::Redis && !(evicts && self.level.has_leader())
    }

    /// The size at which it refuses writes. `None` for a cache, which evicts keys instead.
    #[must_use]
    pub fn hard_quota(&self) -> Option<MemorySize> {
        self.quota_bytes.filter(|_| !self.eviction.is_some_and(|Policy(policy)| policy.evicts()))
    }
}

/// Whether the keyspace can have the limit that it declares.
pub(super) fn check(keyspace: &Keyspace) -> Result<(), DeclarationError> {
    let name = keyspace.name.clone();
    let is_cache = keyspace.eviction.is_some();
    if is_cache && keyspace.data != Data::Redis {
        Err(DeclarationError::CacheWithoutRedis { name })
    } else if is_cache && keyspace.quota_bytes.is_none() {
        Err(DeclarationError::CacheWithoutLimit { name })
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::declaration::{Declarations, Keyspace};

    fn check(more: &str, expect: &str) {
        let text = format!("[[keyspace]]\nname = \"a\"\n{more}");
        let found = match Declarations::parse(&text) {
            Ok(declared) => declared.get("a").map(Keyspace::line).unwrap_or_default(),
            Err(error) => error.to_string(),
        };
        assert!(found.contains(expect), "{more}: {found}");
    }

    #[test]
    fn a_cache_has_a_limit_and_a_policy() {
        let redis = |more: &str| format!("level = \"sequential\"\ndata = \"redis\"\n{more}\n");
        check(
            &redis("eviction = \"allkeys-lru\"\nmaxmemory = \"500mb\""),
            "quota_bytes=524288000 eviction=allkeys-lru",
        );
        check(&redis("maxmemory = 1000"), "quota_bytes=1000");
        check(&redis("eviction = \"volatile-ttl\""), "declare `quota_bytes` too");
        check(
            &redis("eviction = \"lru\"\nmaxmemory = 1"),
            "unknown eviction policy `lru`: use one of noeviction, ",
        );
        check(&redis("maxmemory = \"lots\""), "must be a size");
        check(&redis("maxmemory = 0"), "must be a size");
        check(
            "level = \"linearizable\"\nmaxmemory = 5\neviction = 'allkeys-lru'",
            "only for keyspaces with `data = \"redis\"`",
        );
        check("level = \"causal\"\ndata = \"redis\"\nmaxmemory = 5", "quota_bytes=5");
    }
}
