//! Which groups belong to a keyspace.

use crate::GroupId;

impl GroupId {
    /// The number of ids that belong to each keyspace.
    pub const PER_KEYSPACE: u32 = 256;

    /// The id of the keyspace of this shard, if that is not the default keyspace.
    #[must_use]
    pub fn keyspace(self) -> GroupId {
        GroupId(self.0 - self.0 % GroupId::PER_KEYSPACE)
    }

    /// The number of this shard, if its keyspace is not the default keyspace.
    #[must_use]
    pub fn number(self) -> usize {
        (self.0 % GroupId::PER_KEYSPACE) as usize
    }

    /// The shard with this number in the keyspace with this id.
    #[must_use]
    pub fn shard(self, number: usize) -> GroupId {
        GroupId(self.0 + number as u32)
    }
}
