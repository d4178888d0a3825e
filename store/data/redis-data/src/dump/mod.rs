//! Writes values in the format of Redis dump files, for backups and `DUMP`.

mod stream;

use crate::inspect::Held;
use crate::rdb::{Kind, Part, Writer};
use crate::value::Value;
use std::io::{self, Write};

impl Held<'_> {
    /// Writes the key. The wall clock is `ahead_ms` ahead of the times in the data.
    ///
    /// # Errors
    /// If the output fails, or a stream has entries that are too long for the format.
    pub fn write<W: Write>(&self, writer: &mut Writer<W>, ahead_ms: i64) -> io::Result<()> {
        let expires_at_ms = self.expires_at_ms.map(|at_ms| at_ms.saturating_add(ahead_ms));
        let mut begin = |kind, len: usize| writer.key(self.key, expires_at_ms, kind, len as u64);

        match self.value {
            Value::String(text) => {
                begin(Kind::String, 1)?;
                writer.part(Part::String(text.bytes()))
            }
            Value::Hash(hash) => {
                let Some(first_ms) = hash.first_expiry_ms() else {
                    begin(Kind::Hash, hash.len())?;
                    for (field, value) in hash.iter() {
                        writer.part(Part::Field(&field, &value))?;
                    }
                    return Ok(());
                };

                let shifted = |at_ms: i64| at_ms.saturating_add(ahead_ms).max(0);
                writer.expiring_hash(
                    self.key,
                    expires_at_ms,
                    shifted(first_ms),
                    hash.len() as u64,
                )?;
                for field in hash.fields() {
                    writer.expiring_field(
                        Part::Field(&field.name, &field.value),
                        shifted(first_ms),
                        field.expires_at_ms.map(shifted),
                    )?;
                }
                Ok(())
            }
            Value::Set(set) => {
                begin(Kind::Set, set.len())?;
                for member in set.iter() {
                    writer.part(Part::Element(&member))?;
                }
                Ok(())
            }
            Value::List(list) => {
                begin(Kind::List, list.len())?;
                for element in list.iter() {
                    writer.part(Part::Element(&element))?;
                }
                Ok(())
            }
            // Redis adds members faster if the best one comes first.
            Value::SortedSet(set) => {
                begin(Kind::SortedSet, set.len())?;
                for (member, score) in set.iter().rev() {
                    writer.part(Part::Scored(member, score.get()))?;
                }
                Ok(())
            }
            Value::Stream(stream) => {
                writer.stream(self.key, expires_at_ms)?;
                stream::put(writer, stream, ahead_ms)
            }
        }
    }
}
