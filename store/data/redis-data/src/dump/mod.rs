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
                    return hash
                        .iter()
                        .try_for_each(|(field, value)| writer.part(Part::Field(&field, &value)));
                };

                let shifted = |at_ms: i64| at_ms.saturating_add(ahead_ms).max(0);
                writer.expiring_hash(
                    self.key,
                    expires_at_ms,
                    shifted(first_ms),
                    hash.len() as u64,
                )?;
                hash.fields().try_for_each(|field| {
                    writer.expiring_field(
                        Part::Field(&field.name, &field.value),
                        shifted(first_ms),
                        field.expires_at_ms.map(shifted),
                    )
                })
            }
            Value::Set(set) => {
                begin(Kind::Set, set.len())?;
                set.iter().try_for_each(|member| writer.part(Part::Element(&member)))
            }
            Value::List(list) => {
                begin(Kind::List, list.len())?;
                list.iter().try_for_each(|element| writer.part(Part::Element(&element)))
            }
            // Redis adds members faster if the best one comes first.
            Value::SortedSet(set) => {
                begin(Kind::SortedSet, set.len())?;
                let mut members = set.iter().rev();
                members
                    .try_for_each(|(member, score)| writer.part(Part::Scored(member, score.get())))
            }
            Value::Stream(stream) => {
                writer.stream(self.key, expires_at_ms)?;
                stream::put(writer, stream, ahead_ms)
            }
        }
    }
}
