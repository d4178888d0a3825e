//! Turns the content of a Redis dump file into commands that write the same data.

use super::{Item, Key, Kind, Part};
use bytes::Bytes;

/// Maximum number of arguments in a command.
const ARGS_MAX: usize = 1024;
/// Maximum total size of the arguments, except for a single longer one.
const ARGS_LEN_BYTES: usize = 64 << 10;
/// Strings are written in chunks of this size.
const CHUNK_LEN_MAX_BYTES: usize = 16 << 20;

/// The elements of a key that are not in a command yet.
#[derive(Default)]
pub struct Commands {
    key: Option<Key>,
    args: Vec<Bytes>,
    args_len_bytes: usize,
}

impl Commands {
    /// Adds the next item. `put` gets each complete command. A key of a kind that Quorate lacks has
    /// none.
    ///
    /// # Panics
    /// If a part comes without its key.
    pub fn add(&mut self, item: Item, mut put: impl FnMut(&[&[u8]])) {
        match item {
            Item::Key(key) => {
                self.end_key(put);
                self.key = Some(key).filter(|key| key.kind.is_supported());
            }
            Item::Part(part) => self.add_part(part, put),
            Item::Command(args) => {
                self.put_args(&mut put);
                put(&args.iter().map(|arg| &arg[..]).collect::<Vec<_>>());
            }
        }
    }

    fn add_part(&mut self, part: Part, mut put: impl FnMut(&[&[u8]])) {
        let args = match part {
            Part::String(text) if text.len() > CHUNK_LEN_MAX_BYTES => {
                let name = &self.key.as_ref().expect("a part follows its key").name;
                for (number, chunk) in text.chunks(CHUNK_LEN_MAX_BYTES).enumerate() {
                    let command: &[u8] = if number == 0 { b"SET" } else { b"APPEND" };
                    put(&[command, name, chunk]);
                }
                return;
            }
            Part::String(text) | Part::Element(text) => [Some(text), None],
            Part::Field(field, value) => [Some(field), Some(value)],
            Part::Scored(member, score) => [Some(format!("{score:?}").into()), Some(member)],
        };
        for arg in args.into_iter().flatten() {
            self.args_len_bytes += arg.len();
            self.args.push(arg);
        }
        if self.args.len() >= ARGS_MAX || self.args_len_bytes >= ARGS_LEN_BYTES {
            self.put_args(put);
        }
    }

    /// Puts the remaining commands of the current key.
    pub fn end_key(&mut self, mut put: impl FnMut(&[&[u8]])) {
        self.put_args(&mut put);
        if let Some(Key { name, expires_at_ms: Some(at_ms), .. }) = self.key.take() {
            put(&[b"PEXPIREAT", &name, at_ms.to_string().as_bytes()]);
        }
    }

    fn put_args(&mut self, mut put: impl FnMut(&[&[u8]])) {
        self.args_len_bytes = 0;
        let Some(key) = self.key.as_ref().filter(|_| !self.args.is_empty()) else { return };
        let command: &[u8] = match key.kind {
            Kind::String => b"SET",
            Kind::List => b"RPUSH",
            Kind::Set => b"SADD",
            Kind::Hash => b"HSET",
            Kind::SortedSet => b"ZADD",
            Kind::Stream | Kind::Array | Kind::Module(_) => unreachable!("these have no parts"),
        };
        let request: Vec<&[u8]> =
            [command, &key.name].into_iter().chain(self.args.iter().map(|arg| &arg[..])).collect();
        put(&request);
        self.args.clear();
    }
}
