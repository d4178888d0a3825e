//! Keyspace declarations: the guarantees for each kind of data.
//!
//! **Problem:** the guarantees of a store are usually in its manual, and are found long after the code that relies on
//! them was written.
//!
//! **Idea:** each keyspace declares its consistency level in the configuration of the cluster. Everything that violates
//! the declaration is rejected: an unsupported level when the file is read, and an unsupported operation when it is
//! requested.
//!
//! **Invariant:** a [`Declarations`] value contains only keyspaces that this version can serve as declared, each with
//! its own group. `default` is always one of them.
//!
//! ```toml
//! [[keyspace]]
//! name = "orders"
//! level = "linearizable"
//!
//! [[keyspace]]
//! name = "catalogue"
//! level = "sequential"
//! max_staleness_ms = 500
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

mod cache;
mod error;
mod level;
mod shards;

pub use cache::{MemorySize, Policy};
pub use error::DeclarationError;
pub use level::Level;
pub use quorate_router::{route, slots};
pub use shards::{
    DEFAULT_LEADERLESS_SHARDS, DEFAULT_RAFT_SHARDS, MAX_LEADERLESS_SHARDS, MAX_RAFT_GROUPS, MAX_RAFT_SHARDS,
};

use quorate_types::GroupId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The keyspace of requests that name none. It always exists and is linearizable, because etcd clients rely on that.
pub const DEFAULT_KEYSPACE: &str = "default";
/// The default keyspace of Redis clients.
pub const REDIS_KEYSPACE: &str = "redis";
/// Redis clients can select databases with numbers below this one, as with the default of Redis.
pub const DATABASES_MAX: u16 = 16;
pub const DEFAULT_GROUP: GroupId = GroupId(1);
/// The default of [`Keyspace::writes`].
pub const DEFAULT_WRITE_QUORUM: u8 = 2;
/// Maximum number of keyspaces in a cluster. Each one needs its own Raft group with heartbeats.
pub const MAX_KEYSPACES: usize = 64;
/// Maximum length of a keyspace name, which is also the name of a directory.
pub const MAX_NAME_LEN_BYTES: usize = 63;

/// The keyword for `shards` in the canonical line of a keyspace with a leader.
const GROUPS_KEYWORD: &str = "groups";

quorate_types::named! {
    /// Where an acknowledged write is stored.
    #[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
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
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Data {
    /// Pairs with revisions, leases and watches, for etcd clients.
    #[default]
    Keys,
    /// Strings, hashes, lists, sets and sorted sets, for Redis clients.
    Redis,
}

/// One declared keyspace.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Keyspace {
    /// 1 to [`MAX_NAME_LEN_BYTES`] lowercase letters, digits and `-`, starting with a letter.
    pub name: String,
    pub level: Level,
    /// Where an acknowledged write is stored.
    #[serde(default)]
    pub durability: Durability,
    #[serde(default)]
    pub data: Data,
    /// The database number that Redis clients select. A keyspace with Redis data and without a number has all numbers
    /// that no other keyspace has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub select: Option<u16>,
    /// Maximum staleness of reads in milliseconds, for [`Level::Sequential`]. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_staleness_ms: Option<u32>,
    /// The number of nodes that must have a write before it is acknowledged, in keyspaces without a leader. Default:
    /// [`DEFAULT_WRITE_QUORUM`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub writes: Option<u8>,
    /// The number of nodes that a read contacts, for [`Level::Eventual`]. Default: 1. If `reads` and `writes` together
    /// are more than the number of nodes, reads see every acknowledged write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reads: Option<u8>,
    /// The number of nodes that store each shard of the data, for [`Level::Linearizable`] and [`Level::Eventual`].
    /// Default: all nodes store all data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replicas: Option<u8>,
    /// The number of shards. With [`Level::Linearizable`], each shard is a Raft group. With `replicas`, the default is
    /// [`DEFAULT_RAFT_SHARDS`], or [`DEFAULT_LEADERLESS_SHARDS`] without a leader. Without both, the keyspace is not
    /// sharded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards: Option<u16>,
    /// The size of the data at which keys are evicted or writes are rejected. Default: no limit. The value can have a
    /// unit, as in Redis: `"500mb"`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maxmemory: Option<MemorySize>,
    /// Which keys are evicted at `maxmemory`, with the names of Redis' policies. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub eviction: Option<Policy>,
    /// The preferred region of the leader.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader_region: Option<String>,
}

impl Keyspace {
    /// A linearizable keyspace with durability on disk.
    fn plain(name: &str, data: Data) -> Keyspace {
        let (level, durability) = (Level::Linearizable, Durability::default());
        let name = name.to_owned();
        Keyspace {
            name,
            level,
            durability,
            data,
            select: None,
            max_staleness_ms: None,
            writes: None,
            reads: None,
            replicas: None,
            shards: None,
            maxmemory: None,
            eviction: None,
            leader_region: None,
        }
    }

    /// The maximum staleness of reads; `None` if there is no limit.
    #[must_use]
    pub fn max_staleness(&self) -> Option<Duration> {
        self.max_staleness_ms.map(|ms| Duration::from_millis(ms.into()))
    }

    /// The declaration in one line. Equal declarations have equal lines.
    #[must_use]
    pub fn canonical_line(&self) -> String {
        let mut line = format!("{} {} {}", self.name, self.level, self.durability.name());
        if self.data == Data::Redis {
            line += " redis";
        }
        if let Some(number) = self.select {
            line += &format!(" select {number}");
        }
        if let Some(ms) = self.max_staleness_ms {
            line += &format!(" max-staleness-ms {ms}");
        }
        if let Some(copies) = self.writes {
            line += &format!(" writes {copies}");
        }
        if let Some(nodes) = self.reads {
            line += &format!(" reads {nodes}");
        }
        if let Some(nodes) = self.replicas {
            line += &format!(" replicas {nodes}");
        }
        if let Some(shards) = self.shards {
            line += &format!(" {} {shards}", if self.level.has_leader() { GROUPS_KEYWORD } else { "shards" });
        }
        if let Some(Policy(policy)) = self.eviction {
            line += &format!(" eviction {}", policy.name());
        }
        if let Some(MemorySize(bytes)) = self.maxmemory {
            line += &format!(" maxmemory {bytes}");
        }
        if let Some(region) = &self.leader_region {
            line += &format!(" leader-region {region}");
        }
        line
    }

    /// Parses a [canonical line](Keyspace::canonical_line); `None` if it is invalid.
    #[must_use]
    pub fn of_canonical_line(line: &str) -> Option<Keyspace> {
        let mut words = line.split(' ');
        let mut keyspace = Keyspace::plain(words.next()?, Data::Keys);
        let (level, durability) = (words.next()?, words.next()?);
        keyspace.level = Level::named(level)?;
        keyspace.durability = Durability::named(durability)?;
        while let Some(word) = words.next() {
            match word {
                "redis" => keyspace.data = Data::Redis,
                "select" => keyspace.select = Some(words.next()?.parse().ok()?),
                "max-staleness-ms" => keyspace.max_staleness_ms = Some(words.next()?.parse().ok()?),
                "writes" => keyspace.writes = Some(words.next()?.parse().ok()?),
                "reads" => keyspace.reads = Some(words.next()?.parse().ok()?),
                "replicas" => keyspace.replicas = Some(words.next()?.parse().ok()?),
                "shards" | GROUPS_KEYWORD => keyspace.shards = Some(words.next()?.parse().ok()?),
                "eviction" => keyspace.eviction = Some(Policy::parse(words.next()?)?),
                "maxmemory" => keyspace.maxmemory = Some(MemorySize(words.next()?.parse().ok()?)),
                "leader-region" => keyspace.leader_region = Some(words.next()?.to_owned()),
                _ => return None,
            }
        }
        Some(keyspace)
    }

    /// Whether data that was written with the declaration `was` can be used with this one. Level and durability can
    /// change, but not the kind of data or the number with which clients select it.
    #[must_use]
    pub fn can_follow(&self, was: &Keyspace) -> bool {
        let replicates_alike = self.level.has_leader() == was.level.has_leader();
        let is_sharded_alike = self.shards() == was.shards();
        replicates_alike
            && is_sharded_alike
            && (&self.name, self.data, self.select) == (&was.name, was.data, was.select)
    }

    /// Whether each read contacts a node with the newest acknowledged write. This is only known with `replicas`.
    /// Otherwise, it depends on the number of nodes.
    pub(crate) fn reads_meet_writes(&self) -> bool {
        let needed = self.reads.unwrap_or(1).saturating_add(self.writes.unwrap_or(DEFAULT_WRITE_QUORUM));
        self.replicas.is_some_and(|replicas| needed > replicas)
    }
}

/// The declared keyspaces of a cluster. Must be equal on all members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Declarations {
    /// By name.
    keyspaces: BTreeMap<String, Keyspace>,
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
        Declarations { keyspaces: BTreeMap::from([(default.name.clone(), default)]) }
    }
}

impl Declarations {
    /// Parses the TOML text of a declaration file.
    ///
    /// # Errors
    /// The first invalid or unsupported declaration.
    pub fn parse(text: &str) -> Result<Declarations, DeclarationError> {
        let file: File = toml::from_str(text).map_err(DeclarationError::NotADeclaration)?;
        let mut declared = Declarations { keyspaces: BTreeMap::new() };
        for keyspace in file.keyspace {
            declared.add(keyspace)?;
        }
        for (name, keyspace) in Declarations::default().keyspaces {
            declared.keyspaces.entry(name).or_insert(keyspace);
        }
        declared.check_size()?;
        Ok(declared)
    }

    fn check_size(&self) -> Result<(), DeclarationError> {
        let groups = self
            .iter()
            .filter(|keyspace| keyspace.level.has_leader())
            .map(|keyspace| keyspace.shards().len());
        if self.keyspaces.len() > MAX_KEYSPACES {
            Err(DeclarationError::TooMany)
        } else if groups.sum::<usize>() > MAX_RAFT_GROUPS {
            Err(DeclarationError::TooManyGroups)
        } else {
            Ok(())
        }
    }

    /// Adds the keyspace [`REDIS_KEYSPACE`] if no keyspace has database 0.
    ///
    /// # Errors
    /// [`DeclarationError`] if there are too many keyspaces, if another keyspace has this name, or if the database
    /// numbers have a gap.
    pub fn with_redis(mut self) -> Result<Declarations, DeclarationError> {
        if self.selected(0).is_none() {
            self.add(Keyspace::plain(REDIS_KEYSPACE, Data::Redis))?;
        }
        // Clients can select all numbers below the number of databases.
        let free = (0..DATABASES_MAX).find(|number| self.selected(*number).is_none());
        if let Some(free) = free
            && let Some(above) = self.iter().find(|keyspace| keyspace.select > Some(free))
        {
            return Err(DeclarationError::SelectGap { name: above.name.clone(), free });
        }
        self.check_size()?;
        Ok(self)
    }

    /// The keyspace that has the Redis database `number`, if there is one.
    #[must_use]
    pub fn selected(&self, number: u16) -> Option<&Keyspace> {
        let holder =
            |select| self.iter().find(|keyspace| keyspace.data == Data::Redis && keyspace.select == select);
        holder(Some(number)).or_else(|| holder(None))
    }

    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Keyspace> {
        self.keyspaces.get(name)
    }

    /// All keyspaces, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = &Keyspace> {
        self.keyspaces.values()
    }

    /// The declarations in canonical form, independent of the order and the comments in the file. Equal declarations
    /// have equal texts.
    #[must_use]
    pub fn canonical_text(&self) -> String {
        self.iter().map(|keyspace| keyspace.canonical_line() + "\n").collect()
    }

    fn add(&mut self, keyspace: Keyspace) -> Result<(), DeclarationError> {
        let name = keyspace.name.clone();
        if !is_name(&name) {
            return Err(DeclarationError::BadName { name });
        }
        if !keyspace.level.has_leader() && keyspace.data == Data::Keys && name != DEFAULT_KEYSPACE {
            return Err(DeclarationError::KeysNeedLeader { name, level: keyspace.level });
        }
        if keyspace.writes.is_some() && keyspace.level.has_leader() {
            return Err(DeclarationError::AlwaysQuorum { name, level: keyspace.level });
        }
        if keyspace.reads.is_some() && keyspace.level != Level::Eventual {
            return Err(DeclarationError::NoReadQuorum { name, level: keyspace.level });
        }
        if keyspace.writes == Some(0) || keyspace.reads == Some(0) {
            return Err(DeclarationError::ZeroQuorum { name });
        }
        shards::check(&keyspace)?;
        cache::check(&keyspace)?;
        if let Some(region) = &keyspace.leader_region {
            if !keyspace.level.has_leader() {
                return Err(DeclarationError::NoLeader { name, level: keyspace.level });
            }
            if !is_name(region) {
                return Err(DeclarationError::BadRegion { name, region: region.clone() });
            }
        }
        if keyspace.durability == Durability::Memory && keyspace.data == Data::Keys {
            return Err(DeclarationError::KeysInMemory { name });
        }
        if name == DEFAULT_KEYSPACE && keyspace.level != Level::Linearizable {
            return Err(DeclarationError::DefaultIsLinearizable { level: keyspace.level });
        }
        if keyspace.max_staleness_ms.is_some() && keyspace.level != Level::Sequential {
            return Err(DeclarationError::NoBoundedStaleness { name, level: keyspace.level });
        }
        if keyspace.max_staleness_ms == Some(0) {
            return Err(DeclarationError::NoStaleness { name });
        }
        self.check_data(&keyspace)?;
        let shards = keyspace.shards();
        let collides = |other: &&Keyspace| other.shards().iter().any(|shard| shards.contains(shard));
        if let Some(other) = self.iter().find(|other| other.name != name && collides(other)) {
            return Err(DeclarationError::NamesCollide { name, other: other.name.clone() });
        }
        if self.keyspaces.insert(name.clone(), keyspace).is_some() {
            return Err(DeclarationError::DeclaredTwice { name });
        }
        Ok(())
    }
}

impl Declarations {
    /// Checks that each database number belongs to one keyspace.
    fn check_data(&self, keyspace: &Keyspace) -> Result<(), DeclarationError> {
        let name = || keyspace.name.clone();
        if keyspace.data == Data::Keys {
            return match keyspace.select {
                Some(_) => Err(DeclarationError::SelectWithoutRedis { name: name() }),
                None => Ok(()),
            };
        }
        if keyspace.name == DEFAULT_KEYSPACE {
            return Err(DeclarationError::DefaultHoldsKeys);
        }
        if keyspace.select.is_some_and(|number| number >= DATABASES_MAX) {
            return Err(DeclarationError::SelectTooHigh { name: name() });
        }
        let holds_same = |other: &&Keyspace| other.data == Data::Redis && other.select == keyspace.select;
        match self.iter().find(|other| holds_same(other) && other.name != keyspace.name) {
            Some(other) => Err(DeclarationError::SelectedTwice { name: name(), other: other.name.clone() }),
            None => Ok(()),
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
    use super::{DEFAULT_GROUP, Declarations, Keyspace, Level, MAX_KEYSPACES};
    use std::fmt::Write;

    fn check(text: &str, expect: &str) {
        let outcome = match Declarations::parse(text) {
            Ok(declared) => declared.canonical_text(),
            Err(error) => format!("{error}\n"),
        };
        assert_eq!(outcome, expect, "{text}");
    }

    fn one(name: &str, level: &str) -> String {
        format!("[[keyspace]]\nname = {name:?}\nlevel = {level:?}\n")
    }

    #[test]
    fn without_declarations_there_is_only_the_default_keyspace() {
        check("", "default linearizable disk\n");
        assert_eq!(Declarations::parse("").unwrap(), Declarations::default());
        assert_eq!(
            Declarations::default().get("default").map(super::Keyspace::shards),
            Some(vec![DEFAULT_GROUP])
        );
    }

    #[test]
    fn declared_keyspaces_are_sorted_by_name() {
        let both = one("orders", "linearizable") + &one("catalogue", "sequential");
        check(&both, "catalogue sequential disk\ndefault linearizable disk\norders linearizable disk\n");
        check(&one("default", "linearizable"), "default linearizable disk\n");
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
            "carts causal disk redis writes 3\ndefault linearizable disk\n",
        );
        check(
            &(one("visits", "eventual") + "data = \"redis\"\nreads = 2\nwrites = 2\n"),
            "default linearizable disk\nvisits eventual disk redis writes 2 reads 2\n",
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
            check(&one(name, "linearizable"), &format!("keyspace name {name:?} is invalid: {rule}\n"));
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
        let bounded = |level, ms| one("a", level) + &format!("max_staleness_ms = {ms}\n");
        check(
            &bounded("sequential", 500),
            "a sequential disk max-staleness-ms 500\ndefault linearizable disk\n",
        );
        check(
            &bounded("linearizable", 500),
            "keyspace \"a\": `max_staleness_ms` is only for sequential keyspaces; reads of a linearizable \
             keyspace are never stale: remove it\n",
        );
        check(
            &bounded("sequential", 0),
            "keyspace \"a\": `max_staleness_ms` must be at least 1; if reads must never be stale, declare \
             the keyspace linearizable\n",
        );
    }

    #[test]
    fn the_level_can_change_but_the_kind_of_data_cannot() {
        let read = |line: &str| Keyspace::of_canonical_line(line).unwrap();
        let keyspace = read("a sequential disk redis select 1");
        for line in
            ["a linearizable memory redis select 1", "a sequential disk redis select 1 max-staleness-ms 5"]
        {
            assert_eq!(read(line).canonical_line(), line);
            assert!(keyspace.can_follow(&read(line)), "{line}");
        }
        // With another number, clients would select another database.
        for line in [
            "a linearizable disk",
            "b linearizable disk redis select 1",
            "redis linearizable disk",
            "a linearizable disk redis",
            "a linearizable disk redis select 2 leader-region eu",
            // Replicas without a leader have other rows.
            "a causal disk redis select 1",
        ] {
            assert_eq!(read(line).canonical_line(), line);
            assert!(!keyspace.can_follow(&read(line)), "{line}");
        }
        for line in [
            "",
            "a",
            "a strong disk",
            "a sequential tape",
            "a sequential disk redis select",
            "a sequential disk more",
        ] {
            assert_eq!(Keyspace::of_canonical_line(line), None, "{line}");
        }
    }

    #[test]
    fn each_redis_database_belongs_to_a_keyspace() {
        let redis = |name: &str, more: &str| one(name, "linearizable") + "data = \"redis\"\n" + more;
        let players = Declarations::parse(&redis("players", "select = 1\n")).unwrap();
        check(
            &redis("players", "select = 1\n"),
            "default linearizable disk\nplayers linearizable disk redis select 1\n",
        );
        assert_eq!(players.selected(0), None);
        let all = players.with_redis().unwrap();
        let name = |number| all.selected(number).map(|keyspace| keyspace.name.as_str());
        assert_eq!([name(0), name(1), name(2)], [Some("redis"), Some("players"), Some("redis")]);
        let own = Declarations::parse(&redis("mine", "")).unwrap();
        assert_eq!(own.clone().with_redis(), Ok(own), "there is one already");
        let gap = redis("a", "select = 0\n") + &redis("b", "select = 2\n");
        let error = Declarations::parse(&gap).unwrap().with_redis().unwrap_err();
        assert_eq!(error, super::DeclarationError::SelectGap { name: "b".to_owned(), free: 1 });
        check(
            &(redis("a", "") + &redis("b", "")),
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
            ("[[keyspace]]\nname = \"a\"\nlevel = \"causal\"\ncopies = 3\n", "unknown field `copies`"),
            ("keyspaces = 1\n", "unknown field `keyspaces`"),
            ("[[keyspace", "line 1"),
        ] {
            let error = Declarations::parse(text).unwrap_err().to_string();
            assert!(
                error.starts_with("this is not a valid declaration file: ") && error.contains(shard),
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
        check(&text, "more than 64 keyspaces are declared\n");
    }

    #[test]
    fn groups_depend_only_on_the_name() {
        let (a, b) = (one("a", "linearizable"), one("b", "linearizable"));
        let ab = Declarations::parse(&(a.clone() + &b)).unwrap();
        let ba = Declarations::parse(&(b + &a)).unwrap();
        assert_eq!(ab, ba);
        let groups: Vec<_> = ab.iter().flat_map(super::Keyspace::shards).collect();
        assert!(
            groups[0] != groups[1] && groups.iter().filter(|group| **group == DEFAULT_GROUP).count() == 1
        );
    }

    #[test]
    fn a_request_can_only_weaken_the_level() {
        assert!(Level::Linearizable.allows_read_at(Level::Sequential));
        assert!(!Level::Sequential.allows_read_at(Level::Linearizable));
        assert!(
            Level::Linearizable.allows_conditional_writes() && !Level::Sequential.allows_conditional_writes()
        );
    }
}
