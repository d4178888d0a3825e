//! Keyspace declarations: the guarantees for each kind of data.
//!
//! **Problem:** the guarantees of a store are usually in its manual, and are found long after the
//! code that relies on them was written.
//!
//! **Idea:** each keyspace declares its consistency level in the catalog of the cluster. Everything
//! that violates the declaration is rejected: an unsupported level when it is declared, and an
//! unsupported operation when it is requested.
//!
//! **Invariant:** a [`Declarations`] value contains only keyspaces that this version can serve as
//! declared, each with its own group. `default` is always one of them.
//!
//! ```toml
//! [[keyspace]]
//! name = "orders"
//! level = "linearizable"
//!
//! [[keyspace]]
//! name = "catalogue"
//! level = "sequential"
//! max_staleness = '500ms'
//!
//! [[keyspace]]
//! name = "players"
//! level = "linearizable"
//! data = "redis"
//! select = 1
//!
//! [[keyspace]]
//! name = "carts"
//! level = "causal"
//! data = "redis"
//! select = 2
//! ```

mod admission;
mod cache;
mod catalog;
mod change;
mod difference;
mod error;
mod events;
mod job_step;
mod level;
mod milliseconds;
mod settings;
mod shards;

pub(crate) use admission::Admission;
pub use cache::{MemorySize, Policy};
pub use catalog::{Hidden, UnreadableCatalog};
pub use change::{Change, ChangeRefusal, PlannedChange, awaited_members};
pub use difference::{Difference, Strength};
pub use error::DeclarationError;
pub use events::Events;
pub use job_step::JobStep;
pub use level::Level;
pub use quorate_membership::KeyspaceState;
pub use settings::Settings;
pub use shards::{DEFAULT_LEADERLESS_SHARDS, MAX_LEADERLESS_SHARDS, MAX_RAFT_SHARDS, MAX_SHARDS};

use quorate_membership::{Catalog, Restrictions};
use quorate_redis_data::pubsub::Notifications;
use quorate_types::{GroupId, ShardSet};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

/// The keyspace of requests that name none. It always exists and is linearizable, because etcd
/// clients rely on that.
pub const DEFAULT_KEYSPACE: &str = "default";
/// The default keyspace of Redis clients.
pub const REDIS_KEYSPACE: &str = "redis";
/// Redis clients can select databases with numbers below this one, as with the default of Redis.
pub const DATABASES_MAX: u16 = 16;
pub const DEFAULT_GROUP: GroupId = GroupId(1);
/// The default of [`Keyspace::writes`].
pub const DEFAULT_WRITE_QUORUM: u8 = 2;
/// Maximum number of keyspaces in a cluster, including deleted ones that still have their data.
pub const MAX_KEYSPACES: usize = 1024;
/// Maximum length of a keyspace name.
pub const MAX_NAME_LEN_BYTES: usize = 63;

quorate_types::named! {
    /// Where an acknowledged write is stored.
    #[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "lowercase")]
    pub enum Durability (name, named) {
        /// Synced to the disks of a quorum.
        #[default]
        #[serde(alias = "quorum-fsync")]
        Disk = "disk",
        /// In the memory of a quorum. Their disks follow.
        #[serde(alias = "quorum-memory")]
        Memory = "memory",
    }
}

/// The kind of data in a keyspace, which determines its protocol.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Data {
    /// Pairs with revisions, leases and watches, for etcd clients.
    #[default]
    Keys,
    /// Strings, hashes, lists, sets and sorted sets, for Redis clients.
    Redis,
}

quorate_types::named! {
    /// Which requests of clients the audit log records, in addition to flushes and refusals.
    #[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
    #[serde(rename_all = "lowercase")]
    pub enum Audit (name, named) {
        /// Those that may remove data.
        Deletes = "deletes",
        /// All writes, including deletes.
        Writes = "writes",
    }
}

// The comments of the fields are also the help of their flags, and their descriptions in OpenAPI.
/// One declared keyspace.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "Declaration")]
pub struct Keyspace {
    /// The group of its first shard. [`Declarations`] assigns it, and never uses it for another
    /// keyspace.
    #[serde(skip)]
    pub id: GroupId,
    /// Lowercase letters, digits and `-`, starting with a letter.
    #[schemars(pattern("^[a-z][a-z0-9-]*$"), length(max = MAX_NAME_LEN_BYTES))]
    pub name: String,
    /// Consistency level. Causal and eventual need Redis data.
    pub level: Level,
    /// Where an acknowledged write is stored; the default is disk.
    #[serde(default)]
    pub durability: Durability,
    /// Kind of data: etcd keys, which is the default, or Redis data.
    #[serde(default)]
    pub data: Data,
    /// Database number for Redis clients. Without one, they reach the keyspace by its name or as
    /// their home.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub select: Option<u16>,
    /// Give the keyspace all database numbers that no other keyspace has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub other_databases: bool,
    /// Refuse sequential reads that could be older than this, such as 500ms.
    #[serde(
        default,
        rename = "max_staleness",
        with = "milliseconds",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "Option<String>", pattern("^([0-9.]+(ms|s|m|h))+$"))]
    pub max_staleness_ms: Option<u32>,
    /// Number of nodes that must have a causal or eventual write; the default is 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writes: Option<u8>,
    /// Number of nodes that an eventual read queries; the default is 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reads: Option<u8>,
    /// Let the contacted node of a causal or eventual keyspace decide conditions such as SET NX.
    /// Two nodes can both succeed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub local_conditions: bool,
    /// Number of nodes that store each linearizable or eventual shard; the default is all, or five
    /// with a leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u8>,
    /// Number of shards at the start. Without it and without `replicas`, the keyspace is not
    /// sharded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards: Option<u16>,
    /// The shards that splits have added. The catalog sets it.
    #[serde(skip)]
    pub splits: ShardSet,
    /// The one of them whose split is not complete.
    #[serde(skip)]
    pub splitting: Option<u8>,
    /// What jobs and fences demand of it. The catalog sets it.
    #[serde(skip)]
    pub restrictions: Restrictions,
    /// With `other_databases`: a bit for each number that another keyspace has. The catalog sets
    /// it.
    #[serde(skip)]
    pub lost_databases: u16,
    /// Size at which a shard of a linearizable keyspace with `replicas` splits; the default is 1gb.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub split_bytes: Option<MemorySize>,
    /// Size of the data at which writes are refused, or with `eviction`, keys are evicted, such as
    /// 500mb. Redis calls it maxmemory.
    #[serde(default, alias = "maxmemory", skip_serializing_if = "Option::is_none")]
    pub quota_bytes: Option<MemorySize>,
    /// Which keys are evicted at `quota_bytes`; the default is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub eviction: Option<Policy>,
    /// Which changes of Redis keys are published, such as Ex; the default is what CONFIG SET has
    /// set for the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub notify_keyspace_events: Option<Events>,
    /// Preferred region of the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_region: Option<String>,
    /// Refuse writes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// Requests per second that each node accepts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota_requests_per_s: Option<NonZeroU32>,
    /// Client connections that each node accepts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quota_connections: Option<NonZeroU32>,
    /// Also record all deletes, or all writes, in the audit log.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audit: Option<Audit>,
}

impl Keyspace {
    /// A linearizable keyspace with durability on disk.
    #[must_use]
    pub fn plain(name: &str, data: Data) -> Keyspace {
        let level = Level::Linearizable;
        let durability = Durability::default();
        Keyspace {
            id: if name == DEFAULT_KEYSPACE { DEFAULT_GROUP } else { GroupId(0) },
            name: name.to_owned(),
            level,
            durability,
            data,
            select: None,
            other_databases: false,
            max_staleness_ms: None,
            writes: None,
            reads: None,
            replicas: None,
            shards: None,
            splits: ShardSet::default(),
            splitting: None,
            restrictions: Restrictions::default(),
            lost_databases: 0,
            split_bytes: None,

            eviction: None,
            notify_keyspace_events: None,
            leader_region: None,
            read_only: false,
            local_conditions: false,
            quota_bytes: None,
            quota_requests_per_s: None,
            quota_connections: None,
            audit: None,
        }
    }

    /// Resets what the catalog has set, except the id.
    fn forget_history(&mut self) {
        self.splits = ShardSet::default();
        self.splitting = None;
        self.restrictions = Restrictions::default();
        self.lost_databases = 0;
    }

    /// Which changes are published, unless the setting of the cluster applies.
    #[must_use]
    pub fn notifications(&self) -> Option<Notifications> {
        self.notify_keyspace_events.map(|events| events.0)
    }

    /// The maximum staleness of reads; `None` if there is no limit.
    #[must_use]
    pub fn max_staleness(&self) -> Option<Duration> {
        self.max_staleness_ms.map(|ms| Duration::from_millis(ms.into()))
    }

    /// The declaration in one line, for logs: the name, and then the settings as in a file.
    #[must_use]
    pub fn line(&self) -> String {
        let settings =
            toml::to_string(self).unwrap_or_default().replace(" = ", "=").replace('"', "");
        settings.lines().skip(1).fold(self.name.clone(), |line, setting| line + " " + setting)
    }

    /// The keyspaces in the TOML text of a declaration file, as they are written. They are not
    /// checked.
    ///
    /// # Errors
    /// [`DeclarationError::NotADeclaration`].
    pub fn parse_all(text: &str) -> Result<Vec<Keyspace>, DeclarationError> {
        toml::from_str(text)
            .map(|file: File| file.keyspace)
            .map_err(DeclarationError::NotADeclaration)
    }

    /// Whether clients select it with a database number.
    #[must_use]
    pub fn has_numbers(&self) -> bool {
        self.select.is_some() || self.other_databases
    }

    fn may_have_other_databases(&self) -> bool {
        self.data == Data::Redis && self.select.is_none()
    }

    fn shares_databases_with(&self, other: &Keyspace) -> bool {
        self.select.is_some() && self.select == other.select
            || self.other_databases && other.other_databases
    }

    /// Whether each read contacts a node with the newest acknowledged write. This is only known
    /// with `replicas`. Otherwise, it depends on the number of nodes.
    pub(crate) fn reads_meet_writes(&self) -> bool {
        let needed =
            self.reads.unwrap_or(1).saturating_add(self.writes.unwrap_or(DEFAULT_WRITE_QUORUM));
        self.replicas.is_some_and(|replicas| needed > replicas)
    }
}

/// The keyspaces of a cluster, or those that a new one starts with.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Declarations {
    /// Those that serve clients, by name.
    keyspaces: BTreeMap<String, Keyspace>,
    hidden: Vec<Hidden>,
    version: u64,
    last_id: GroupId,
}

/// The content of a declaration file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    #[serde(default)]
    keyspace: Vec<Keyspace>,
}

impl Default for Declarations {
    /// Only the default keyspace.
    fn default() -> Self {
        let default = Keyspace::plain(DEFAULT_KEYSPACE, Data::Keys);
        let keyspaces = BTreeMap::from([(default.name.clone(), default)]);
        Declarations { keyspaces, hidden: Vec::new(), version: 0, last_id: DEFAULT_GROUP }
    }
}

impl Declarations {
    /// Parses the TOML text of a declaration file for a new cluster. Unless the file says
    /// otherwise, the keyspace with Redis data and without `select` gets [the other
    /// databases](Keyspace::other_databases). Of several, that is [`REDIS_KEYSPACE`].
    ///
    /// # Errors
    /// The first invalid or unsupported declaration.
    pub fn parse(text: &str) -> Result<Declarations, DeclarationError> {
        let mut keyspaces = Keyspace::parse_all(text)?;
        let count = keyspaces.iter().filter(|keyspace| keyspace.may_have_other_databases()).count();
        if !keyspaces.iter().any(|keyspace| keyspace.other_databases) {
            for keyspace in
                keyspaces.iter_mut().filter(|keyspace| keyspace.may_have_other_databases())
            {
                keyspace.other_databases = count == 1 || keyspace.name == REDIS_KEYSPACE;
            }
        }
        Declarations::of(keyspaces)
    }

    /// These keyspaces and the default one. They get their ids in the order of their names.
    ///
    /// # Errors
    /// The first invalid or unsupported declaration.
    pub fn of(mut keyspaces: Vec<Keyspace>) -> Result<Declarations, DeclarationError> {
        let mut declared = Declarations::default();
        if keyspaces.iter().any(|keyspace| keyspace.name == DEFAULT_KEYSPACE) {
            declared.keyspaces.clear();
        }
        keyspaces.sort_by(|left, right| left.name.cmp(&right.name));
        for keyspace in keyspaces {
            declared.add(keyspace)?;
        }
        declared.check_size()?;
        Ok(declared)
    }

    fn check_size(&self) -> Result<(), DeclarationError> {
        if self.hosted().count() > MAX_KEYSPACES {
            Err(DeclarationError::TooMany)
        } else if self.hosted().map(|keyspace| usize::from(keyspace.shard_count())).sum::<usize>()
            > MAX_SHARDS
        {
            Err(DeclarationError::TooManyShards)
        } else {
            Ok(())
        }
    }

    pub(crate) fn has_room_for_shard(&self) -> bool {
        self.hosted().map(|keyspace| keyspace.shards().len()).sum::<usize>() < MAX_SHARDS
    }

    /// Adds the keyspace [`REDIS_KEYSPACE`] if no keyspace has database 0.
    ///
    /// # Errors
    /// [`DeclarationError`] if there are too many keyspaces, or if another keyspace has this name.
    pub fn with_redis(mut self) -> Result<Declarations, DeclarationError> {
        if self.selected(0).is_none()
            && self.get(REDIS_KEYSPACE).is_none_or(|declared| declared.data != Data::Redis)
        {
            self.add(Keyspace {
                other_databases: true,
                ..Keyspace::plain(REDIS_KEYSPACE, Data::Redis)
            })?;
        }
        self.check_size()?;
        Ok(self)
    }

    /// The keyspace that has the Redis database `number`, if there is one. The number of a
    /// [hidden](Self::hidden) keyspace has none, so that its clients do not write to another
    /// keyspace.
    #[must_use]
    pub fn selected(&self, number: u16) -> Option<&Keyspace> {
        let is_reserved =
            || self.hidden.iter().any(|hidden| hidden.keyspace.select == Some(number));
        let other = || {
            self.holder_of_other_databases().filter(|_| number < DATABASES_MAX && !is_reserved())
        };
        self.iter().find(|keyspace| keyspace.select == Some(number)).or_else(other)
    }

    /// The databases of a keyspace that serves clients. With Redis data and without numbers, it has
    /// all for itself.
    pub fn databases_of<'a>(&'a self, keyspace: &'a Keyspace) -> impl Iterator<Item = u16> + 'a {
        (0..DATABASES_MAX).filter(|number| match keyspace.has_numbers() {
            true => self.selected(*number).is_some_and(|selected| selected.id == keyspace.id),
            false => keyspace.data == Data::Redis,
        })
    }

    /// The keyspace with [`Keyspace::other_databases`].
    #[must_use]
    pub fn holder_of_other_databases(&self) -> Option<&Keyspace> {
        self.iter().find(|keyspace| keyspace.other_databases)
    }

    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Keyspace> {
        self.keyspaces.get(name)
    }

    /// All keyspaces, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &Keyspace> {
        self.keyspaces.values()
    }

    /// Adds a keyspace with the next id.
    fn add(&mut self, mut keyspace: Keyspace) -> Result<&Keyspace, DeclarationError> {
        keyspace.check()?;
        self.check_conflicts(&keyspace)?;
        keyspace.id = if keyspace.name == DEFAULT_KEYSPACE {
            DEFAULT_GROUP
        } else {
            Catalog::id_after(self.last_id)
        };
        keyspace.forget_history();
        self.last_id = self.last_id.max(keyspace.id);
        Ok(self.keyspaces.entry(keyspace.name.clone()).or_insert(keyspace))
    }

    /// Checks that no keyspace that serves clients has the name or a database of `keyspace`.
    fn check_conflicts(&self, keyspace: &Keyspace) -> Result<(), DeclarationError> {
        let name = keyspace.name.clone();
        if self.keyspaces.contains_key(&name) {
            return Err(DeclarationError::DeclaredTwice { name });
        }
        match self.iter().find(|other| other.shares_databases_with(keyspace)) {
            Some(other) => Err(DeclarationError::SelectedTwice { name, other: other.name.clone() }),
            None => Ok(()),
        }
    }
}

impl Keyspace {
    /// Checks the declaration by itself.
    ///
    /// # Errors
    /// The first setting that is invalid or unsupported.
    pub fn check(&self) -> Result<(), DeclarationError> {
        let name = self.name.clone();
        if !is_name(&name) {
            return Err(DeclarationError::BadName { name });
        }

        if !self.level.has_leader() && self.data == Data::Keys && name != DEFAULT_KEYSPACE {
            return Err(DeclarationError::KeysNeedLeader { name, level: self.level });
        }
        if self.writes.is_some() && self.level.has_leader() {
            return Err(DeclarationError::AlwaysQuorum { name, level: self.level });
        }
        if self.reads.is_some() && self.level != Level::Eventual {
            return Err(DeclarationError::NoReadQuorum { name, level: self.level });
        }
        if self.writes == Some(0) || self.reads == Some(0) {
            return Err(DeclarationError::ZeroQuorum { name });
        }

        shards::check(self)?;
        cache::check(self)?;
        if let Some(region) = &self.leader_region {
            if !self.level.has_leader() {
                return Err(DeclarationError::NoLeader { name, level: self.level });
            }
            if !is_name(region) {
                return Err(DeclarationError::BadRegion { name, region: region.clone() });
            }
        }

        if self.durability == Durability::Memory && self.data == Data::Keys {
            return Err(DeclarationError::KeysInMemory { name });
        }
        if name == DEFAULT_KEYSPACE && self.level != Level::Linearizable {
            return Err(DeclarationError::DefaultIsLinearizable { level: self.level });
        }

        if self.max_staleness_ms.is_some() && self.level != Level::Sequential {
            return Err(DeclarationError::NoBoundedStaleness { name, level: self.level });
        }
        if self.max_staleness_ms == Some(0) {
            return Err(DeclarationError::NoStaleness { name });
        }

        self.check_databases()
    }

    fn check_databases(&self) -> Result<(), DeclarationError> {
        let name = self.name.clone();
        if self.data == Data::Keys && self.select.is_some() {
            Err(DeclarationError::SelectWithoutRedis { name })
        } else if self.data == Data::Keys && self.notify_keyspace_events.is_some() {
            Err(DeclarationError::EventsWithoutRedis { name })
        } else if self.data == Data::Redis && name == DEFAULT_KEYSPACE {
            Err(DeclarationError::DefaultHoldsKeys)
        } else if self.select.is_some_and(|number| number >= DATABASES_MAX) {
            Err(DeclarationError::SelectTooHigh { name })
        } else if self.other_databases && !self.may_have_other_databases() {
            Err(DeclarationError::OtherDatabases { name })
        } else {
            Ok(())
        }
    }
}

/// Whether this is a valid name for keyspaces and regions.
#[must_use]
pub fn is_name(name: &str) -> bool {
    let starts_with_letter = name.starts_with(|c: char| c.is_ascii_lowercase());
    let is_plain = name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
    starts_with_letter && is_plain && name.len() <= MAX_NAME_LEN_BYTES
}

#[cfg(test)]
mod tests {
    use super::{DEFAULT_GROUP, Declarations, Level, MAX_KEYSPACES};
    use std::fmt::Write;

    fn check(text: &str, expect: &str) {
        let outcome = match Declarations::parse(text) {
            Ok(declared) => declared.iter().map(|keyspace| keyspace.line() + "\n").collect(),
            Err(error) => format!("{error}\n"),
        };
        assert_eq!(outcome, expect, "{text}");
    }

    fn one(name: &str, level: &str) -> String {
        format!("[[keyspace]]\nname = {name:?}\nlevel = {level:?}\n")
    }

    #[test]
    fn without_declarations_there_is_only_the_default_keyspace() {
        check("", "default level=linearizable durability=disk data=keys\n");
        assert_eq!(Declarations::parse("").unwrap(), Declarations::default());
        assert_eq!(
            Declarations::default().get("default").map(super::Keyspace::shards),
            Some(vec![DEFAULT_GROUP])
        );
    }

    #[test]
    fn declared_keyspaces_are_sorted_by_name() {
        let both = one("orders", "linearizable") + &one("catalogue", "sequential");
        check(
            &both,
            "catalogue level=sequential durability=disk data=keys\ndefault level=linearizable durability=disk data=keys\norders level=linearizable durability=disk data=keys\n",
        );
        check(
            &one("default", "linearizable"),
            "default level=linearizable durability=disk data=keys\n",
        );
    }

    #[test]
    fn locks_cannot_have_durability_in_memory() {
        check(
            "[[keyspace]]\nname = \"a\"\nlevel = \"linearizable\"\ndurability = \"memory\"\n",
            "keyspace \"a\": `durability = \"memory\"` needs `data = \"redis\"`, because locks and leases \
             must survive any crash: remove it here\n",
        );
    }

    #[test]
    fn writes_and_reads_are_only_for_keyspaces_without_a_leader() {
        let causal = |more: &str| one("carts", "causal") + more;
        check(
            &causal(""),
            "keyspace \"carts\": level causal needs `data = \"redis\"`, because revisions, leases and watches \
             need one order of writes: add it, or declare the keyspace sequential\n",
        );
        check(
            &causal("data = \"redis\"\nwrites = 3\n"),
            "carts level=causal durability=disk data=redis other_databases=true writes=3\ndefault level=linearizable durability=disk data=keys\n",
        );
        check(
            &(one("visits", "eventual") + "data = \"redis\"\nreads = 2\nwrites = 2\n"),
            "default level=linearizable durability=disk data=keys\nvisits level=eventual durability=disk data=redis other_databases=true writes=2 reads=2\n",
        );
        check(
            &causal("data = \"redis\"\nreads = 2\n"),
            "keyspace \"carts\": `reads` is only for eventual keyspaces; in a causal keyspace, the contacted \
             node serves reads alone: remove it\n",
        );
        check(
            &causal("data = \"redis\"\nwrites = 0\n"),
            "keyspace \"carts\": `writes` and `reads` are numbers of nodes: use 1 or more\n",
        );
        check(
            &(one("orders", "linearizable") + "writes = 3\n"),
            "keyspace \"orders\": `writes` is only for causal and eventual keyspaces; a write to a linearizable keyspace \
             always has copies on a majority of nodes: remove it\n",
        );
    }

    #[test]
    fn names_are_checked() {
        let rule = "use 1 to 63 lowercase letters, digits and '-', and start with a letter";
        for name in ["", "Orders", "1st", "a b", "a/b", "..", &"a".repeat(64)] {
            check(
                &one(name, "linearizable"),
                &format!("keyspace name {name:?} is invalid: {rule}\n"),
            );
        }
        let twice = one("orders", "linearizable") + &one("orders", "sequential");
        check(&twice, "keyspace \"orders\" is declared twice\n");
        check(
            &one("default", "sequential"),
            "keyspace \"default\" is always linearizable, not sequential: declare another keyspace with \
             that level\n",
        );
    }

    #[test]
    fn only_sequential_keyspaces_have_a_maximum_staleness() {
        let bounded = |level, ms| one("a", level) + &format!("max_staleness = '{ms}ms'\n");
        check(
            &bounded("sequential", 500),
            "a level=sequential durability=disk data=keys max_staleness=500ms\ndefault level=linearizable durability=disk data=keys\n",
        );
        check(
            &bounded("linearizable", 500),
            "keyspace \"a\": `max_staleness` is only for sequential keyspaces; reads of a linearizable \
             keyspace are never stale: remove it\n",
        );
        check(
            &bounded("sequential", 0),
            "keyspace \"a\": `max_staleness` must be at least 1ms; if reads must never be stale, declare \
             the keyspace linearizable\n",
        );
    }

    #[test]
    fn each_redis_database_belongs_to_a_keyspace() {
        let redis =
            |name: &str, more: &str| one(name, "linearizable") + "data = \"redis\"\n" + more;
        let players = Declarations::parse(&redis("players", "select = 1\n")).unwrap();
        check(
            &redis("players", "select = 1\n"),
            "default level=linearizable durability=disk data=keys\nplayers level=linearizable durability=disk data=redis select=1\n",
        );
        assert_eq!(players.selected(0), None);
        let all = players.with_redis().unwrap();
        let name = |number| all.selected(number).map(|keyspace| keyspace.name.as_str());
        assert_eq!([name(0), name(1), name(2)], [Some("redis"), Some("players"), Some("redis")]);
        let own = Declarations::parse(&redis("mine", "")).unwrap();
        assert_eq!(own.clone().with_redis(), Ok(own), "there is one already");
        let teams = Declarations::parse(&(redis("a", "") + &redis("b", ""))).unwrap();
        assert_eq!(teams.selected(0), None, "neither has a number");
        check(
            &(redis("a", "select = 1\n") + &redis("b", "select = 1\n")),
            "keyspaces \"b\" and \"a\" have the same `select` number: give each keyspace its own\n",
        );
        check(&redis("a", "select = 16\n"), "keyspace \"a\": `select` must be from 0 to 15\n");
        check(
            &(one("a", "linearizable") + "select = 1\n"),
            "keyspace \"a\": `select` is only for keyspaces with `data = \"redis\"`\n",
        );
        check(
            &redis("default", ""),
            "keyspace \"default\" contains the keys of etcd clients: declare another keyspace for Redis \
             data\n",
        );
    }

    #[test]
    fn errors_name_the_invalid_line_or_field() {
        for (text, shard) in [
            ("[[keyspace]]\nname = \"a\"\n", "missing field `level`"),
            ("[[keyspace]]\nname = \"a\"\nlevel = \"strong\"\n", "unknown variant `strong`"),
            (
                "[[keyspace]]\nname = \"a\"\nlevel = \"causal\"\ncopies = 3\n",
                "unknown field `copies`",
            ),
            ("keyspaces = 1\n", "unknown field `keyspaces`"),
            ("[[keyspace", "line 1"),
        ] {
            let error = Declarations::parse(text).unwrap_err().to_string();
            assert!(
                error.starts_with("this is not a valid declaration file: ")
                    && error.contains(shard),
                "{text}: {error}"
            );
        }
    }

    #[test]
    fn the_limit_of_keyspaces_includes_the_default_one() {
        let mut text = String::new();
        for number in 1..MAX_KEYSPACES {
            write!(text, "{}", one(&format!("k{number}"), "sequential")).unwrap();
        }
        assert_eq!(Declarations::parse(&text).unwrap().iter().count(), MAX_KEYSPACES);
        text += &one("last", "sequential");
        check(
            &text,
            "a cluster has at most 1024 keyspaces, including deleted ones that still have their data\n",
        );
    }

    #[test]
    fn ids_do_not_depend_on_the_order_of_the_file() {
        let a = one("a", "linearizable");
        let b = one("b", "linearizable");
        let ab = Declarations::parse(&(a.clone() + &b)).unwrap();
        let ba = Declarations::parse(&(b + &a)).unwrap();
        assert_eq!(ab, ba);
        let groups: Vec<_> = ab.iter().flat_map(super::Keyspace::shards).collect();
        assert!(
            groups[0] != groups[1]
                && groups.iter().filter(|group| **group == DEFAULT_GROUP).count() == 1
        );
    }

    #[test]
    fn a_request_can_only_weaken_the_level() {
        assert!(Level::Linearizable.allows_read_at(Level::Sequential));
        assert!(!Level::Sequential.allows_read_at(Level::Linearizable));
        assert!(
            Level::Linearizable.allows_conditional_writes()
                && !Level::Sequential.allows_conditional_writes()
        );
    }
}
