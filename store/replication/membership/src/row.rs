//! The list as rows of a table.
//!
//! ```text
//! key                        value
//! "member/"                  bootstrap id u64 BE | version in force | hash secret; absent if all are 0
//! "member/" | id u64 BE      is present bool | attributes, see `codec`
//! "member/" | group u32 BE   first candidate | count, voter* | (replication factor u8 | leader | nodes | learners)?
//! "member/r" | group u32 BE  placement, see `quorate_leaderless::wire`
//! "member/u" | group u32 BE  usage, see `codec`
//! "member/k" | id u32 BE     entry of the catalog, see `codec`
//! "member/j" | id u64 BE     job, see `job`
//! "member/d"                 count, dead member* | count, lost member* | count, chosen voter*; absent if all are 0
//! "member/f"                 count, full member*; absent if there is none
//! "member/b"                 see `backup_writers`; absent before the first backup
//! "member/c"                 version of the catalog | last id | count, (member | confirmed version)*
//! ```

use crate::codec::{attributes, put_attributes};
use crate::list::{ClusterMetadata, InitialVoters};
use quorate_types::codec::{Codec, DecodeError, Reader};
use quorate_types::layout::some;
use quorate_types::{Bytes, GroupId, NodeId};
use std::collections::BTreeMap;

/// The key prefix of all rows of the list. No other row has it.
pub const ROW_PREFIX: &[u8] = b"member/";

/// The tag of the rows of [`ClusterMetadata::replicas`].
const REPLICAS: &[u8] = b"r";
/// The tag of the rows of [`ClusterMetadata::usage`].
const USAGE: &[u8] = b"u";
/// The tags of the rows of [`ClusterMetadata::catalog`].
const KEYSPACE: &[u8] = b"k";
const CATALOG: &[u8] = b"c";
/// The tag of the rows of [`ClusterMetadata::jobs`].
const JOB: &[u8] = b"j";
/// The tag of the row of [`ClusterMetadata::dead`] and [`ClusterMetadata::lost`].
const DEAD: &[u8] = b"d";
/// The tag of the row of [`ClusterMetadata::full`].
const FULL: &[u8] = b"f";
/// The tag of the row of [`ClusterMetadata::backup`].
const BACKUP: &[u8] = b"b";

/// A row that [`ClusterMetadata::rows_unlike`] cannot have written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DamagedRow {
    pub key: Bytes,
}

impl ClusterMetadata {
    /// The rows that differ from those of `other`. An empty list has no rows.
    #[must_use]
    pub fn rows_unlike(&self, other: &ClusterMetadata) -> BTreeMap<Bytes, Bytes> {
        let key = |suffix: &[u8]| Bytes::from([ROW_PREFIX, suffix].concat());
        let present = unlike(&self.present, &other.present).map(|(_, member)| (member, true));
        let removed = unlike(&self.removed, &other.removed).map(|(_, member)| (member, false));
        let members = present.chain(removed);
        let members = members.map(|(member, is_present)| {
            let mut row = is_present.encoded();
            put_attributes(&mut row, member);
            (key(&member.id.0.to_be_bytes()), row.into())
        });

        let marks = |list: &ClusterMetadata| {
            (list.dead.clone(), list.lost.clone(), list.chosen_voters.clone())
        };
        let is_unlike =
            marks(self) != marks(other) && marks(self) != marks(&ClusterMetadata::default());
        let members = members.chain(is_unlike.then(|| (key(DEAD), marks(self).encoded().into())));
        let is_unlike = self.full != other.full && !self.full.is_empty();
        let members = members.chain(is_unlike.then(|| (key(FULL), self.full.encoded().into())));

        let groups = unlike(&self.groups, &other.groups).map(|(group, initial)| {
            let mut row = initial.first_candidate.encoded();
            initial.voters.encode(&mut row);
            some::encode(&initial.placement, &mut row);
            (key(&group.0.to_be_bytes()), row.into())
        });
        let replicas = unlike(&self.replicas, &other.replicas).map(|(group, placement)| {
            (key(&[REPLICAS, &group.0.to_be_bytes()].concat()), placement.encoded().into())
        });
        let usage = unlike(&self.usage, &other.usage).map(|(group, usage)| {
            (key(&[USAGE, &group.0.to_be_bytes()].concat()), usage.encoded().into())
        });

        let cluster = |list: &ClusterMetadata| (list.bootstrap_id, list.version, list.hash_secret);
        let is_none = cluster(self) == cluster(&ClusterMetadata::default());
        let cluster = (!is_none && cluster(self) != cluster(other)).then(|| {
            let mut row = self.bootstrap_id.to_be_bytes().to_vec();
            self.version.encode(&mut row);
            self.hash_secret.encode(&mut row);
            (key(&[]), row.into())
        });

        let keyspaces =
            unlike(&self.catalog.keyspaces, &other.catalog.keyspaces).map(|(id, entry)| {
                (key(&[KEYSPACE, &id.0.to_be_bytes()].concat()), entry.encoded().into())
            });
        let head = |list: &ClusterMetadata| {
            (list.catalog.version, list.catalog.last_id, list.catalog.confirmed.clone())
        };
        let is_unlike =
            head(self) != head(other) && head(self) != head(&ClusterMetadata::default());
        let catalog = is_unlike.then(|| (key(CATALOG), head(self).encoded().into()));

        let jobs = unlike(&self.jobs, &other.jobs)
            .map(|(id, job)| (key(&[JOB, &id.to_be_bytes()].concat()), job.encoded().into()));
        let is_unlike =
            self.backup != other.backup && self.backup != ClusterMetadata::default().backup;
        let backup = is_unlike.then(|| (key(BACKUP), self.backup.encoded().into()));

        members
            .chain(jobs)
            .chain(backup)
            .chain(groups)
            .chain(replicas)
            .chain(usage)
            .chain(cluster)
            .chain(keyspaces)
            .chain(catalog)
            .collect()
    }

    /// The list that has these rows.
    ///
    /// # Errors
    /// [`DamagedRow`].
    pub fn from_rows(
        rows: impl IntoIterator<Item = (Bytes, Bytes)>,
    ) -> Result<ClusterMetadata, DamagedRow> {
        let mut list = ClusterMetadata::default();
        for (key, value) in rows {
            list.read(&key, &value).map_err(|_| DamagedRow { key })?;
        }
        Ok(list)
    }

    fn read(&mut self, key: &[u8], value: &Bytes) -> Result<(), DecodeError> {
        let damaged = DecodeError::Invalid { field: "member row" };
        let suffix = key.strip_prefix(ROW_PREFIX).ok_or(damaged)?;
        let mut reader = Reader::new(value.clone());

        if suffix.is_empty() {
            let (id, rest) = value.split_first_chunk().ok_or(damaged)?;
            let mut reader = Reader::new(Bytes::copy_from_slice(rest));
            (self.bootstrap_id, self.version) = (u64::from_be_bytes(*id), reader.read()?);
            self.hash_secret = reader.read()?;
            return reader.finish();
        }

        // The row of a group has only its id of 4 bytes as a suffix.
        if let Ok(group) = suffix.try_into().map(u32::from_be_bytes) {
            let first_candidate = reader.read()?;
            let voters = reader.read()?;
            let placement = if reader.remaining() == 0 { None } else { some::decode(&mut reader)? };
            self.groups
                .insert(GroupId(group), InitialVoters { first_candidate, voters, placement });
            return reader.finish();
        }

        if suffix == BACKUP {
            self.backup = reader.read()?;
            return reader.finish();
        }
        if suffix == DEAD {
            (self.dead, self.lost, self.chosen_voters) = reader.read()?;
            return reader.finish();
        }
        if suffix == FULL {
            self.full = reader.read()?;
            return reader.finish();
        }
        if suffix == CATALOG {
            (self.catalog.version, self.catalog.last_id, self.catalog.confirmed) = reader.read()?;
            return reader.finish();
        }
        if let Some(id) = suffix.strip_prefix(KEYSPACE).and_then(|id| id.try_into().ok()) {
            self.catalog.keyspaces.insert(GroupId(u32::from_be_bytes(id)), reader.read()?);
            return reader.finish();
        }
        if let Some(id) = suffix.strip_prefix(JOB).and_then(|id| id.try_into().ok()) {
            self.jobs.insert(u64::from_be_bytes(id), reader.read()?);
            return reader.finish();
        }
        if let Some(group) = suffix.strip_prefix(USAGE).and_then(|group| group.try_into().ok()) {
            self.usage.insert(GroupId(u32::from_be_bytes(group)), reader.read()?);
            return reader.finish();
        }
        let replicas_of = suffix.strip_prefix(REPLICAS).and_then(|group| group.try_into().ok());
        if let Some(group) = replicas_of.map(u32::from_be_bytes) {
            self.replicas.insert(GroupId(group), reader.read()?);
            return reader.finish();
        }

        // The row of a member has only its id of 8 bytes as a suffix.
        let id = NodeId(suffix.try_into().map(u64::from_be_bytes).map_err(|_| damaged)?);
        let members = if reader.bool()? { &mut self.present } else { &mut self.removed };
        members.insert(id, attributes(id, &mut reader)?);
        reader.finish()
    }
}

/// The entries of `map` that `other` lacks or has with another value.
fn unlike<'a, K: Ord, V: PartialEq>(
    map: &'a BTreeMap<K, V>,
    other: &'a BTreeMap<K, V>,
) -> impl Iterator<Item = (&'a K, &'a V)> {
    map.iter().filter(|(key, value)| other.get(key) != Some(value))
}

#[cfg(test)]
mod tests {
    use crate::{
        ClusterMetadata, ClusterVersion, DamagedRow, InitialVoters, Member, MemberCommand,
    };
    use quorate_leaderless::Placement;
    use quorate_types::{Bytes, GroupId, NodeId};
    use std::collections::BTreeMap;

    #[test]
    fn rows_come_back_and_damaged_ones_are_refused() {
        let member = |id| Member { id: NodeId(id), name: "n".to_owned(), ..Member::default() };
        let mut list = ClusterMetadata::of([member(1), member(2)], 7);
        list.removed.insert(NodeId(3), member(3));
        let voters = vec![NodeId(1), NodeId(2)];
        let initial = InitialVoters { first_candidate: NodeId(1), voters, placement: None };
        list.groups.insert(GroupId(5), initial);
        list.replicas.insert(GroupId(6), Placement::new([NodeId(1), NodeId(2)]));
        list.version = ClusterVersion(300);
        let rows = list.rows_unlike(&ClusterMetadata::default());
        assert_eq!(rows.len(), 6);
        assert_eq!(ClusterMetadata::from_rows(rows.clone()), Ok(list.clone()));
        assert!(
            list.rows_unlike(&list).is_empty()
                && ClusterMetadata::default().rows_unlike(&list).is_empty()
        );
        let removed = list.apply(&MemberCommand::Remove { id: NodeId(2) }).expect("1 stays");
        let changed = removed.rows_unlike(&list);
        assert_eq!(changed.len(), 2, "the member, and the replicas without it");
        let after = rows.clone().into_iter().chain(changed).collect::<BTreeMap<_, _>>();
        assert_eq!(ClusterMetadata::from_rows(after), Ok(removed));
        for (key, value) in rows {
            let cut = (key.clone(), value.slice(..value.len() - 1));
            assert_eq!(ClusterMetadata::from_rows([cut]), Err(DamagedRow { key }));
        }
        let stray = Bytes::from_static(b"member/what");
        let rows = [(stray.clone(), Bytes::new())];
        assert_eq!(ClusterMetadata::from_rows(rows), Err(DamagedRow { key: stray }));
    }
}
