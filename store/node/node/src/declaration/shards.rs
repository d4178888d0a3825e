//! The shards of a keyspace.
//!
//! Each shard has its own members and replication. A keyspace that is not sharded has a single one.
//! A shard owns a range of Redis Cluster hash slots.

use super::{DEFAULT_WRITE_QUORUM, Data, DeclarationError, Keyspace, Level};
use quorate_router::ShardMap;
use quorate_types::{GroupId, ShardSet, bug};

/// The default of [`Keyspace::shards`]. More shards distribute the data more evenly, but each shard
/// sends its own messages.
pub const DEFAULT_LEADERLESS_SHARDS: u16 = 32;

/// The maximum number of shards of a keyspace without a leader.
pub const MAX_LEADERLESS_SHARDS: u16 = 64;
/// The maximum number of shards of a keyspace with a leader. Each one is a Raft group. The ids of
/// 256 groups belong to a keyspace.
pub const MAX_RAFT_SHARDS: u16 = 256;
/// The minimum of [`Keyspace::replicas`] with a leader. With fewer, it could not lose any node.
pub(super) const VOTERS: u8 = 3;
/// The maximum number of shards of all keyspaces together.
pub const MAX_SHARDS: usize = 4096;
/// The default of [`Keyspace::split_bytes`].
const DEFAULT_SPLIT_BYTES: u64 = 1 << 30;

impl Keyspace {
    /// Whether the keyspace is sharded. Each shard has its own replication.
    #[must_use]
    pub fn is_sharded(&self) -> bool {
        self.replicas.is_some() || self.shards.is_some()
    }

    /// Whether it has a leader, and nodes without a copy can serve its clients.
    #[must_use]
    pub fn is_placeable(&self) -> bool {
        self.level == Level::Linearizable && self.data == Data::Redis
    }

    /// Whether its shards can split.
    #[must_use]
    pub fn may_split(&self) -> bool {
        self.is_sharded() && self.level.has_leader()
    }

    /// Whether its shards split when they are large. Without `replicas`, all nodes have all
    /// shards, so they split only on command.
    #[must_use]
    pub fn splits_by_itself(&self) -> bool {
        self.may_split() && self.replicas.is_some()
    }

    /// The shards that are known to exist, for a router.
    #[must_use]
    pub fn shard_map(&self) -> ShardMap {
        let mut pending = self.splitting.map(usize::from);
        bug!(ROUTED_BY_CATALOG, pending = None);
        ShardMap {
            numbers: self.shard_set().iter().filter(|shard| Some(*shard) != pending).collect(),
            is_sharded: self.is_sharded(),
            have_leaders: self.level.has_leader(),
        }
    }

    /// The size above which a shard splits, if the keyspace [splits by
    /// itself](Keyspace::splits_by_itself).
    #[must_use]
    pub fn split_len_bytes(&self) -> u64 {
        self.split_bytes.map_or(DEFAULT_SPLIT_BYTES, |size| size.0)
    }

    /// How many nodes have each acknowledged write, if a session cannot wait for more: its position
    /// says nothing about the other shards.
    #[must_use]
    pub fn fixed_write_quorum(&self) -> Option<usize> {
        self.is_sharded().then(|| self.writes.unwrap_or(DEFAULT_WRITE_QUORUM).into())
    }

    /// The number of shards; 1 if the keyspace is not sharded.
    #[must_use]
    pub fn shard_count(&self) -> u16 {
        self.shard_set().len() as u16
    }

    /// The numbers of all shards, including one whose split is not complete.
    #[must_use]
    pub fn shard_set(&self) -> ShardSet {
        ShardSet::even(self.first_shard_count()).iter().chain(self.splits.iter()).collect()
    }

    /// The number of shards before any split.
    #[must_use]
    pub fn first_shard_count(&self) -> u16 {
        let default = if self.level.has_leader() { 1 } else { DEFAULT_LEADERLESS_SHARDS };
        if self.is_sharded() { self.shards.unwrap_or(default) } else { 1 }
    }

    /// The group ids of the keyspace, one per shard. Each shard has its own members and
    /// replication.
    #[must_use]
    pub fn shards(&self) -> Vec<GroupId> {
        self.shard_set().iter().map(|shard| self.id.shard(shard)).collect()
    }
}

/// Checks that the keyspace can be sharded as declared.
pub(super) fn check(keyspace: &Keyspace) -> Result<(), DeclarationError> {
    let name = keyspace.name.clone();
    let level = keyspace.level;
    if keyspace.split_bytes.is_some_and(|size| {
        !keyspace.splits_by_itself() || size.0 < quorate_membership::Usage::LEN_MIN_BYTES
    }) {
        return Err(DeclarationError::BadSplitSize { name });
    }
    if level.has_leader() {
        return match (keyspace.replicas, keyspace.shards) {
            (None, None) => Ok(()),
            _ if !keyspace.is_placeable() => Err(DeclarationError::NotIntoGroups { name }),
            (Some(0..VOTERS), _) => Err(DeclarationError::TooFewVoters { name }),
            (_, Some(shards)) if !(1..=MAX_RAFT_SHARDS).contains(&shards) => {
                Err(DeclarationError::BadGroups { name })
            }
            _ => Ok(()),
        };
    }
    let Some(replicas) = keyspace.replicas else {
        return match keyspace.shards {
            None => Ok(()),
            Some(_) if level != Level::Eventual => Err(DeclarationError::NotIntoGroups { name }),
            Some(_) => Err(DeclarationError::ShardsWithoutReplicas { name }),
        };
    };
    let quorum = keyspace.writes.unwrap_or(DEFAULT_WRITE_QUORUM).max(keyspace.reads.unwrap_or(1));
    if level != Level::Eventual {
        Err(DeclarationError::NotSharded { name, level })
    } else if replicas < DEFAULT_WRITE_QUORUM {
        Err(DeclarationError::OneReplica { name })
    } else if quorum > replicas {
        Err(DeclarationError::TooFewReplicas { name, replicas, quorum })
    } else if keyspace.shards.is_some_and(|shards| !(1..=MAX_LEADERLESS_SHARDS).contains(&shards)) {
        Err(DeclarationError::BadShards { name })
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::DEFAULT_LEADERLESS_SHARDS;
    use crate::declaration::{Declarations, Keyspace};

    fn one(name: &str, level: &str) -> String {
        format!("[[keyspace]]\nname = {name:?}\nlevel = {level:?}\n")
    }

    #[test]
    fn an_eventual_keyspace_can_be_sharded() {
        let carts = |more: &str| one("carts", "eventual") + "data = \"redis\"\n" + more;
        let sharded = Declarations::parse(&carts("replicas = 3\n")).unwrap();
        let keyspace = sharded.get("carts").unwrap();
        let shards = keyspace.shards();
        assert!(
            shards.len() == usize::from(DEFAULT_LEADERLESS_SHARDS)
                && shards.is_sorted_by(|previous, next| previous < next)
        );
        assert!(Keyspace { replicas: Some(4), ..keyspace.clone() }.replacing(keyspace).is_ok());
        for (replicas, shards) in [(None, None), (Some(3), Some(1))] {
            let other = Keyspace { replicas, shards, ..keyspace.clone() };
            assert!(other.replacing(keyspace).is_err(), "{other:?}: a key is in another shard");
        }
        let check = |more: &str, expect: &str| {
            let error = Declarations::parse(&carts(more)).unwrap_err().to_string();
            assert!(error.contains(expect), "{more}: {error}");
        };
        check("replicas = 1\n", "use 2 or more");
        check("replicas = 2\nreads = 3\n", "3 nodes cannot");
        check("replicas = 3\nshards = 65\n", "from 1 to 64");
        check("shards = 8\n", "only together with `replicas`");
    }

    #[test]
    fn a_linearizable_keyspace_can_have_a_group_for_each_shard() {
        let players = |level: &str, more: &str| {
            one("players", level) + "data = \"redis\"\nselect = 0\n" + more
        };
        let declared = Declarations::parse(&players("linearizable", "shards = 256\n")).unwrap();
        let keyspace = declared.get("players").unwrap();
        let shards = keyspace.shards();
        assert!(shards.len() == 256 && shards.is_sorted_by(|previous, next| previous < next));
        for shards in [None, Some(128)] {
            let other = Keyspace { shards, ..keyspace.clone() };
            assert!(
                other.replacing(keyspace).is_err() && keyspace.replacing(&other).is_err(),
                "{other:?}"
            );
        }
        let check = |text: &str, expect: &str| {
            let error = Declarations::parse(text).unwrap_err().to_string();
            assert!(error.contains(expect), "{text}: {error}");
        };
        let placed = |replicas: u8| {
            let declared =
                Declarations::parse(&players("linearizable", &format!("replicas = {replicas}\n")));
            declared.map(|declared| declared.get("players").unwrap().clone())
        };
        let three = placed(3).unwrap();
        let five = placed(5).unwrap();
        assert!(three.shards().len() == 1 && five.replacing(&three).is_ok());
        assert!(placed(2).unwrap_err().to_string().contains("use 3 or more"));
        check(&(one("orders", "linearizable") + "replicas = 3\n"), "need `data = \"redis\"`");
        check(&players("linearizable", "shards = 0\n"), "from 1 to 256");
        check(&players("linearizable", "shards = 257\n"), "from 1 to 256");
        check(&players("sequential", "shards = 2\n"), "linearizable or eventual");
        let all = std::array::from_fn::<_, 16, _>(|select| {
            one(&format!("k{select}"), "linearizable")
                + &format!("data = \"redis\"\nselect = {select}\nshards = 256\n")
        });
        check(&all.concat(), "more than 4096 shards");
        check(&(one("orders", "linearizable") + "shards = 2\n"), "need `data = \"redis\"`");
    }
}
