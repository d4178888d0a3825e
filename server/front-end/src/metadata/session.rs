//! Session tokens, which guarantee that a client never sees older data than it has already seen.
//!
//! A token contains what its client has seen of each keyspace: a log index, or the updates if there
//! is no leader. A request with this token waits until its node has them. So read-your-writes,
//! monotonic reads, monotonic writes and writes-follow-reads hold on all nodes, over gRPC, HTTP and
//! the Redis protocol. The format is private:
//!
//! ```text
//! base64url( cluster varint | count, (keyspace id | kind u8 | seen)* | crc32c of all before u32 LE )
//! seen  =  position varint, if the kind is 1   or   count, (shard | version vector)*, if it is 2
//!          or   the id of the keyspace that has replaced it, if it is 3
//! ```

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use http::HeaderValue;
use quorate_driver::{SeenConversions, SeenUpdates};
use quorate_node::declaration::MAX_KEYSPACES;
use quorate_types::codec::{Codec, DecodeError, Reader, Write};
use quorate_types::{Bytes, ClusterId, GroupId, LogIndex};
use std::collections::BTreeMap;

/// The header for tokens in requests and responses. An empty value requests the first token.
pub const HEADER: &str = "quorate-session";

const POSITION: u8 = 1;
const UPDATES: u8 = 2;
const CONVERSION: u8 = 3;
const CHECKSUM_LEN_BYTES: usize = 4;
/// A longer token is refused before it is decoded.
const TOKEN_LEN_MAX_BYTES: usize = 64 << 10;
/// The most [entries](Seen::entries) that a session takes from tokens. Any single token has fewer.
pub(crate) const ENTRIES_MAX: usize = 32 << 10;

/// Why a token is invalid.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum BadToken {
    /// The format is wrong.
    #[error("this is not a session token: start a new session")]
    Malformed,
    /// It is too long, alone or together with the earlier tokens of its connection.
    #[error("the session token is too long: start a new session")]
    TooLong,
    /// It belongs to another cluster.
    #[error("the session token belongs to another cluster: start a new session")]
    OtherCluster,
}

/// What a client has seen of each keyspace, by id. A position means nothing in the keyspace that
/// gets the name next.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Seen {
    /// For keyspaces with a leader.
    positions: BTreeMap<GroupId, LogIndex>,
    /// For keyspaces without a leader.
    updates: BTreeMap<GroupId, SeenUpdates>,
    pub(crate) conversions: SeenConversions,
}

impl Seen {
    /// Decodes a token. An empty token has seen nothing.
    pub fn decode(token: &[u8], cluster: ClusterId) -> Result<Seen, BadToken> {
        if token.is_empty() {
            return Ok(Seen::default());
        }
        if token.len() > TOKEN_LEN_MAX_BYTES {
            return Err(BadToken::TooLong);
        }

        let bytes = BASE64.decode(token).map_err(|_| BadToken::Malformed)?;
        let (bytes, checksum) =
            bytes.split_last_chunk::<CHECKSUM_LEN_BYTES>().ok_or(BadToken::Malformed)?;
        if crc32c::crc32c(bytes) != u32::from_le_bytes(*checksum) {
            return Err(BadToken::Malformed);
        }
        let (of_cluster, seen) = Seen::read(Reader::new(Bytes::copy_from_slice(bytes)))
            .map_err(|_| BadToken::Malformed)?;
        if of_cluster == cluster.0 { Ok(seen) } else { Err(BadToken::OtherCluster) }
    }

    fn read(mut reader: Reader) -> Result<(u64, Seen), DecodeError> {
        let malformed = DecodeError::Invalid { field: "session token" };
        let cluster = reader.varint()?;
        let count = reader.count()?;
        let mut seen = Seen::default();
        // A converted keyspace has two entries.
        if count > 2 * MAX_KEYSPACES {
            return Err(malformed);
        }
        for _ in 0..count {
            let id = reader.read()?;
            match reader.u8()? {
                POSITION => drop(seen.positions.insert(id, LogIndex(reader.varint()?))),
                UPDATES => {
                    let shard = |reader: &mut Reader| {
                        let position = usize::try_from(reader.varint()?).map_err(|_| malformed)?;
                        Ok((position, reader.read()?))
                    };
                    seen.updates.insert(id, reader.list(shard)?.into_iter().collect());
                }
                CONVERSION => seen.conversions.note(id, reader.read()?),
                _ => return Err(malformed),
            }
        }
        reader.finish()?;
        Ok((cluster, seen))
    }

    /// The token for a client that has seen this.
    pub fn token(&self, cluster: ClusterId) -> HeaderValue {
        let mut bytes = Vec::new();
        bytes.put_varint(cluster.0);
        let count = self.positions.len() + self.updates.len() + self.conversions.iter().len();
        bytes.put_varint(count as u64);

        for (id, position) in &self.positions {
            id.encode(&mut bytes);
            bytes.put_u8(POSITION);
            bytes.put_varint(position.0);
        }
        for (id, shards) in &self.updates {
            id.encode(&mut bytes);
            bytes.put_u8(UPDATES);
            bytes.put_varint(shards.len() as u64);
            for (position, version) in shards {
                bytes.put_varint(*position as u64);
                version.encode(&mut bytes);
            }
        }
        for (lineage, id) in self.conversions.iter() {
            lineage.encode(&mut bytes);
            bytes.put_u8(CONVERSION);
            id.encode(&mut bytes);
        }

        let checksum = crc32c::crc32c(&bytes);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        HeaderValue::try_from(BASE64.encode(bytes))
            .expect("base64 has only characters that a header may have")
    }

    /// The number of shards and replicas that it names, in keyspaces without a leader.
    pub(crate) fn entries(&self) -> usize {
        let versions = self.updates.values().flat_map(SeenUpdates::values);
        versions.map(|version| 1 + version.len()).sum()
    }

    /// Adds what another session has seen of one keyspace.
    pub fn add(&mut self, keyspace: GroupId, other: &Seen) {
        self.note_position(keyspace, other.position(keyspace));
        if let Some(updates) = other.updates(keyspace) {
            self.note_updates(keyspace, updates);
        }
    }

    /// The log index that the client has seen; 0 if it has not used the keyspace.
    pub fn position(&self, keyspace: GroupId) -> LogIndex {
        self.positions.get(&keyspace).copied().unwrap_or_default()
    }

    /// The updates that the client has seen, if it has used the keyspace.
    pub fn updates(&self, keyspace: GroupId) -> Option<&SeenUpdates> {
        self.updates.get(&keyspace)
    }

    /// The client has seen the log up to here.
    pub(crate) fn note_position(&mut self, keyspace: GroupId, position: LogIndex) {
        if position == LogIndex(0) {
            return;
        }
        let seen = self.positions.entry(keyspace).or_default();
        *seen = position.max(*seen);
    }

    /// Forgets the updates of a keyspace.
    pub(crate) fn clear_updates(&mut self, keyspace: GroupId) {
        self.updates.remove(&keyspace);
    }

    /// The client has seen these updates.
    pub fn note_updates(&mut self, keyspace: GroupId, updates: &SeenUpdates) {
        if !updates.is_empty() {
            merge(self.updates.entry(keyspace).or_default(), updates);
        }
    }
}

/// Adds what was seen elsewhere.
pub fn merge(seen: &mut SeenUpdates, others: &SeenUpdates) {
    for (shard, version) in others {
        // A client chooses the entries. In sorted order, each one is appended and moves no others.
        let known = seen.entry(*shard).or_default();
        let mut entries: Vec<_> = known.iter().chain(version.iter()).collect();
        entries.sort_unstable();
        *known = entries.into_iter().collect();
    }
}

#[cfg(test)]
mod tests {
    use super::{BadToken, Seen};
    use quorate_types::{ClusterId, LogIndex, NodeId, ReplicaId, VersionVector};

    const CLUSTER: ClusterId = ClusterId(u64::MAX >> 1);

    fn seen() -> Seen {
        let mut seen = Seen::default();
        let mut version = VersionVector::new();
        version.raise(ReplicaId { node: NodeId(u64::MAX >> 1), incarnation: 1 }, 300);
        seen.note_position(quorate_types::GroupId(256), LogIndex(u64::MAX));
        seen.note_position(quorate_types::GroupId(256), LogIndex(7));
        seen.note_updates(
            quorate_types::GroupId(512),
            &[(0, version.clone()), (31, version)].into_iter().collect(),
        );
        seen.conversions.note(quorate_types::GroupId(768), quorate_types::GroupId(1024));
        seen
    }

    #[test]
    fn one_token_covers_all_keyspaces() {
        let token = seen().token(CLUSTER);
        let back = Seen::decode(token.as_bytes(), CLUSTER).expect("valid");
        assert_eq!(back, seen());
        assert_eq!(back.position(quorate_types::GroupId(256)), LogIndex(u64::MAX));
        assert_eq!(
            (back.position(quorate_types::GroupId(512)), back.updates(quorate_types::GroupId(256))),
            (LogIndex(0), None)
        );
        assert!(back.updates(quorate_types::GroupId(512)).is_some());
        assert_eq!(Seen::decode(b"", CLUSTER), Ok(Seen::default()));
        assert_eq!(Seen::decode(token.as_bytes(), ClusterId(1)), Err(BadToken::OtherCluster));
    }

    #[test]
    fn a_long_token_is_refused() {
        let token = |count| {
            let replicas =
                (1..=count).map(|incarnation| ReplicaId { node: NodeId(1), incarnation });
            let version = replicas.map(|replica| (replica, 1)).collect();
            let mut seen = Seen::default();
            seen.note_updates(quorate_types::GroupId(512), &[(0, version)].into());
            seen.token(CLUSTER)
        };
        let decoded = |count| Seen::decode(token(count).as_bytes(), CLUSTER);
        assert_eq!(decoded(10_000).map(|seen| seen.entries()), Ok(10_001));
        assert_eq!(decoded(50_000), Err(BadToken::TooLong));
    }

    #[test]
    fn a_changed_token_is_malformed() {
        let whole = seen().token(CLUSTER).as_bytes().to_vec();
        for at in 0..whole.len() {
            let mut changed = whole.clone();
            changed[at] = if changed[at] == b'x' { b'y' } else { b'x' };
            assert_eq!(Seen::decode(&changed, CLUSTER), Err(BadToken::Malformed), "character {at}");
            let truncated = Seen::decode(&whole[..at.max(1)], CLUSTER);
            assert_eq!(truncated, Err(BadToken::Malformed), "truncated at {at}");
        }
        assert_eq!(Seen::decode(b"\xff", CLUSTER), Err(BadToken::Malformed));
    }
}
