//! The active alarms and their rows.
//!
//! ```text
//! meta row  "alarm/" | kind u8 (1 no space, 2 corrupt) | member u64 BE   →   raised by u8 (0 operator, 1 system)
//! ```
//!
//! **Invariant:** [`Alarms`] contains exactly the alarms in the rows. All these rows are part of
//! the state hash.

use crate::requests::alarm::{Alarm, AlarmKind, RaisedBy};
use crate::tables::row;
use crate::tables::staged_rows::StagedRows;
use imbl::OrdMap;
use quorate_table::{Direction, Read, TableError};
use quorate_types::codec::{Codec, Reader, decode_whole};
use quorate_types::{Bytes, NodeId};
use std::ops::Bound;

const PREFIX: &[u8] = b"alarm/";
/// The first key after all keys with the prefix.
const PREFIX_END: &[u8] = b"alarm0";

/// The active alarms. A copy costs O(1).
#[derive(Clone, Debug)]
pub(crate) struct Alarms {
    raised: OrdMap<Alarm, RaisedBy>,
}

impl Alarms {
    pub(crate) fn open(rows: &dyn Read) -> Result<Self, TableError> {
        let mut raised = OrdMap::new();
        let from = Bound::Included(PREFIX);
        let to = Bound::Excluded(PREFIX_END);
        for item in rows.range(row::META, (from, to), Direction::Forward) {
            let (key, value) = item?;
            let (alarm, by) =
                alarm_of(&key, value).ok_or_else(|| row::corrupt("alarm row", &key))?;
            raised.insert(alarm, by);
        }
        Ok(Alarms { raised })
    }

    pub(crate) fn len(&self) -> usize {
        self.raised.len()
    }

    /// The origin of the alarm, if it is active.
    pub(crate) fn raised_by(&self, alarm: Alarm) -> Option<RaisedBy> {
        self.raised.get(&alarm).copied()
    }

    /// Raises or ends an alarm.
    pub(crate) fn set(&mut self, rows: &mut StagedRows, alarm: Alarm, to: Option<RaisedBy>) {
        let from = match to {
            Some(to) => self.raised.insert(alarm, to),
            None => self.raised.remove(&alarm),
        };
        rows.replace(
            row::META,
            alarm_key(alarm),
            from.map(alarm_row).as_deref(),
            to.map(alarm_row),
        );
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Alarm, RaisedBy)> + '_ {
        self.raised.iter().map(|(alarm, by)| (*alarm, *by))
    }

    pub(crate) fn has(&self, kind: AlarmKind) -> bool {
        self.iter().any(|(alarm, _)| alarm.kind == kind)
    }

    /// Whether the system has raised an alarm for lack of space.
    pub(crate) fn has_system_no_space(&self) -> bool {
        self.iter().any(|(alarm, by)| alarm.kind == AlarmKind::NoSpace && by == RaisedBy::System)
    }
}

fn alarm_key(alarm: Alarm) -> Bytes {
    let mut key = PREFIX.to_vec();
    alarm.kind.encode(&mut key);
    key.extend_from_slice(&alarm.member.0.to_be_bytes());
    Bytes::from(key)
}

fn alarm_row(by: RaisedBy) -> Bytes {
    by.encoded().into()
}

fn alarm_of(key: &[u8], value: Bytes) -> Option<(Alarm, RaisedBy)> {
    let mut key = Reader::new(Bytes::copy_from_slice(key.strip_prefix(PREFIX)?));
    let kind = key.read().ok()?;
    let member = NodeId(u64::from_be_bytes(key.rest()[..].try_into().ok()?));
    Some((Alarm { kind, member }, decode_whole(value).ok()?))
}

/// Whether the row of `meta` with this `key` is an alarm, and so part of the state hash.
pub(crate) fn is_alarm_row(key: &[u8]) -> bool {
    key.starts_with(PREFIX)
}
