//! Hashes whose fields can expire. They are read as some fields, then the commands that give these
//! their expiries, and so on.
//!
//! ```text
//! Redis, large   first expiry i64 | count, (0, or 1 + milliseconds after the first expiry | name | value)*
//! Redis, small   first expiry i64 | listpack of (name | value | expiry, or 0)*
//! Valkey         count, (name | value | expiry i64, or -1)*
//! ```

use crate::rdb::error::ReadError;
use crate::rdb::input::{Input, digits};
use crate::rdb::item::{Item, Part};
use crate::rdb::packed::listpack;
use bytes::Bytes;
use quorate_resp::parse_integer;
use std::collections::BTreeMap;
use std::io::Read;

/// The most fields in a command.
const FIELDS_MAX: usize = 512;
/// The commands follow when the fields have this size.
const FIELDS_LEN_BYTES: usize = 64 << 10;

/// How the fields are stored.
#[derive(Clone, Copy)]
pub enum Layout {
    Redis { first_ms: i64 },
    Valkey,
}

/// Collects fields, until their commands follow.
#[derive(Default)]
pub struct FieldExpiries {
    names: BTreeMap<i64, Vec<Bytes>>,
    count: usize,
    len_bytes: usize,
}

impl FieldExpiries {
    /// Reads one field of a large hash.
    pub fn read_field<R: Read>(
        &mut self,
        input: &mut Input<R>,
        layout: Layout,
    ) -> Result<Item, ReadError> {
        match layout {
            Layout::Redis { first_ms } => {
                let later_ms = input.length()?.checked_sub(1);
                let at_ms = later_ms.map(|later_ms| first_ms.saturating_add_unsigned(later_ms));
                Ok(self.add(input.string()?, input.string()?, at_ms))
            }
            Layout::Valkey => {
                let name = input.string()?;
                let value = input.string()?;
                let at_ms = i64::from_le_bytes(input.array()?);
                Ok(self.add(name, value, Some(at_ms).filter(|at_ms| *at_ms != -1)))
            }
        }
    }

    /// Reads all of a small hash, after its first expiry.
    pub fn read_pack<R: Read>(
        &mut self,
        input: &mut Input<R>,
        key: &Bytes,
    ) -> Result<Vec<Item>, ReadError> {
        let elements = listpack(input.string()?).ok_or_else(|| input.damaged("a packed value"))?;
        let mut items = Vec::new();
        for field in elements.chunks(3) {
            let [name, value, at_ms] = field else {
                return Err(input.damaged("a field without an expiry"));
            };
            let at_ms =
                parse_integer(at_ms).ok_or_else(|| input.damaged("the expiry of a field"))?;
            items.push(self.add(
                name.clone(),
                value.clone(),
                Some(at_ms).filter(|at_ms| *at_ms != 0),
            ));
            if self.is_full() {
                items.extend(self.take_commands(key));
            }
        }
        items.extend(self.take_commands(key));
        Ok(items)
    }

    fn add(&mut self, name: Bytes, value: Bytes, at_ms: Option<i64>) -> Item {
        if let Some(at_ms) = at_ms {
            self.count += 1;
            self.len_bytes += name.len();
            self.names.entry(at_ms).or_default().push(name.clone());
        }
        Item::Part(Part::Field(name, value))
    }

    pub fn is_full(&self) -> bool {
        self.count >= FIELDS_MAX || self.len_bytes >= FIELDS_LEN_BYTES
    }

    /// The commands for the fields that were read since the last call.
    pub fn take_commands(&mut self, key: &Bytes) -> impl Iterator<Item = Item> {
        std::mem::take(self).names.into_iter().map(move |(at_ms, names)| {
            let count = digits(names.len() as i64);
            let head = ["HPEXPIREAT".into(), key.clone(), digits(at_ms), "FIELDS".into(), count];
            Item::Command(head.into_iter().chain(names).collect())
        })
    }
}
