//! Where the rows of each shard are, and which pages shards share.
//!
//! An *area* is a prefix of keys. A shard has its rows in one area, and collects a snapshot in
//! another one.
//!
//! **Problem:** a split cannot copy a gigabyte. **Idea:** most rows are *pages*, which never
//! change. Their keys are ascending numbers, and the oldest one is deleted first. So a new shard
//! borrows the pages up to some number from the areas of its ancestors.
//!
//! **Invariant:** a page is deleted when the last area stops needing it.
//!
//! ```text
//! key of a row     =  area varint | the key          area % 256 is the number of its shard
//! row of table 30  =  area varint: `Area`            absent for the first area of a shard, until it changes
//! ```

use crate::{Batch, Direction, Read, TableError, TableId};
use quorate_types::codec::{Codec, decode_whole};
use quorate_types::{BUCKETS, bug, layout};
use std::collections::BTreeMap;
use std::ops::{Bound, Range};

pub(crate) const TABLE: TableId = TableId(30);

pub(crate) type AreaId = u32;

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) enum Purpose {
    #[default]
    Current,
    /// It collects a snapshot.
    Staged,
    /// It has the first state of a new shard, which has not accepted it yet.
    Offered,
    /// Its rows are being deleted.
    Obsolete,
}

#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct Area {
    pub purpose: Purpose,
    /// It has deleted the pages before this one.
    pub first_page: u64,
    /// The areas with its older pages, the oldest first, each with the number after its last page.
    pub borrowed: Vec<(AreaId, u64)>,
}

layout! {
    struct Area { purpose, first_page, borrowed }
    enum Purpose: "purpose of an area" {
        1 = Current,
        2 = Staged,
        3 = Offered,
        4 = Obsolete,
    }
}

impl Area {
    /// The areas with its pages, and the numbers of these, in ascending order. `own` is its id.
    pub fn pages(&self, own: AreaId) -> impl Iterator<Item = (AreaId, Range<u64>)> {
        let all = self.borrowed.iter().copied().chain([(own, u64::MAX)]);
        all.scan(self.first_page, |start, (area, end)| {
            Some((area, std::mem::replace(start, end)..end))
        })
    }

    /// The area with one of its pages.
    pub fn holder(&self, own: AreaId, page: u64) -> Option<AreaId> {
        self.pages(own).find(|(_, pages)| pages.contains(&page)).map(|(area, _)| area)
    }

    pub fn drop_pages_before(&mut self, page: u64) {
        self.first_page = self.first_page.max(page);
        self.borrowed.retain(|(_, end)| *end > page);
    }
}

/// The areas of all shards.
#[derive(Clone, Default)]
pub(crate) struct Areas(pub BTreeMap<AreaId, Area>);

impl Areas {
    pub fn read(tables: &dyn Read) -> Result<Areas, TableError> {
        let corrupt =
            |error| TableError::Corrupt { detail: format!("an area of a shard: {error}").into() };
        let rows = tables.range(TABLE, (Bound::Unbounded, Bound::Unbounded), Direction::Forward);
        let decode = |(id, area)| {
            Ok((decode_whole(id).map_err(corrupt)?, decode_whole(area).map_err(corrupt)?))
        };
        rows.map(|row| decode(row?)).collect::<Result<_, _>>().map(Areas)
    }

    /// Adds the rows that differ from `before` to `batch`. Returns their areas.
    pub fn write(&self, before: &Areas, batch: &mut Batch) -> Vec<AreaId> {
        let all = self.0.keys().chain(before.0.keys().filter(|id| !self.0.contains_key(id)));
        let changed: Vec<AreaId> =
            all.copied().filter(|id| self.0.get(id) != before.0.get(id)).collect();
        for id in &changed {
            match self.0.get(id) {
                Some(area) => batch.put(TABLE, id.encoded().into(), area.encoded().into()),
                None => batch.delete(TABLE, id.encoded().into()),
            }
        }
        changed
    }

    pub fn get(&self, id: AreaId) -> Area {
        self.0.get(&id).cloned().unwrap_or_default()
    }

    pub fn find(&self, shard: u8, purpose: Purpose) -> Option<AreaId> {
        self.0
            .iter()
            .find(|(id, area)| **id as u8 == shard && area.purpose == purpose)
            .map(|(id, _)| *id)
    }

    pub fn current(&self, shard: u8) -> AreaId {
        self.find(shard, Purpose::Current).unwrap_or(shard.into())
    }

    pub fn set(&mut self, id: Option<AreaId>, purpose: Purpose) {
        id.into_iter().for_each(|id| self.0.entry(id).or_default().purpose = purpose);
    }

    /// Adds an area without rows of its own.
    pub fn add(&mut self, shard: u8, area: Area) -> AreaId {
        let is_used = |id: &AreaId| {
            self.0.iter().any(|(owner, area)| area.pages(*owner).any(|(other, _)| other == *id))
        };
        let mut ids = (AreaId::from(shard)..).step_by(BUCKETS.into()).skip(1);
        let id = ids.find(|id| !is_used(id)).expect("few areas are used");
        self.0.insert(id, area);
        id
    }

    /// Area `id` deletes a page. Returns the area that has it, unless it is still needed.
    pub fn release(&mut self, id: AreaId, page: u64) -> Option<AreaId> {
        let area = self.0.entry(id).or_default();
        let holder = area.holder(id, page)?;
        // An obsolete area is cleared table by table, and not in the order of its pages.
        if area.purpose != Purpose::Obsolete {
            area.drop_pages_before(page + 1);
        }
        bug!(SHARED_PAGE_DELETED, return Some(holder));
        let mut others = self.0.iter().filter(|(_, area)| area.purpose != Purpose::Obsolete);
        others.all(|(id, area)| area.holder(*id, page) != Some(holder)).then_some(holder)
    }
}
