//! Cuts restored data into requests that fill a new keyspace of a running cluster.
//!
//! A request for Redis data is a sequence of databases and commands. One for etcd keys is a [`Copied`].

use quorate_kv::{Copied, KeyValue, ReadError, View};
use quorate_redis_data::rdb::{self, Commands, Item};
use quorate_types::Bytes;
use quorate_types::codec::{Codec, DecodeError, Reader, Write};
use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufReader;

/// The usual size of a request.
const REQUEST_LEN_BYTES: usize = 512 << 10;

/// Some whole keys. Batches can be sent in any order.
#[derive(Default)]
pub struct Batch {
    /// In this order.
    pub requests: Vec<Vec<u8>>,
    /// After a failure, these requests delete the keys, so that the batch can begin again.
    pub undo: Vec<Vec<u8>>,
    pub keys: u64,
    /// Further keys that were left out.
    pub omitted: u64,
}

fn put(requests: &mut Vec<Vec<u8>>, database: u64, arguments: &[&[u8]]) {
    let mut request = requests.pop_if(|last| last.len() < REQUEST_LEN_BYTES).unwrap_or_default();
    request.put_varint(database);
    request.put_varint(arguments.len() as u64);
    arguments.iter().for_each(|argument| request.put_bytes(argument));
    requests.push(request);
}

/// The databases and commands in a request for Redis data.
///
/// # Errors
/// [`DecodeError`] if it is invalid, or has far more arguments than a [`Batch`] has.
pub fn decode_commands(request: Bytes) -> Result<Vec<(u16, Vec<Bytes>)>, DecodeError> {
    let mut input = Reader::new(request);
    let mut commands = Vec::new();
    let mut room = 2 * REQUEST_LEN_BYTES;
    let mut take =
        || room.checked_sub(1).map(|less| room = less).ok_or(DecodeError::Invalid { field: "arguments" });
    while input.remaining() > 0 {
        take()?;
        commands.push((input.read()?, input.list(|input| take().and_then(|()| input.bytes()))?));
    }
    Ok(commands)
}

/// The batches of a Redis dump file.
pub struct ReadBatches {
    reader: rdb::Reader<BufReader<File>>,
    /// The first key of the next batch.
    held: Option<Item>,
    now_ms: i64,
}

impl ReadBatches {
    /// Leaves out the keys that have expired at the Unix time `now_ms`.
    ///
    /// # Errors
    /// [`rdb::ReadError`] if the file is invalid.
    pub fn new(file: File, now_ms: i64) -> Result<ReadBatches, rdb::ReadError> {
        Ok(ReadBatches {
            reader: rdb::Reader::new(BufReader::with_capacity(REQUEST_LEN_BYTES, file))?,
            held: None,
            now_ms,
        })
    }

    /// `None` at the end of the file.
    ///
    /// # Errors
    /// As above.
    pub fn read(&mut self) -> Result<Option<Batch>, rdb::ReadError> {
        let mut batch = Batch::default();
        let mut commands = Commands::default();
        let mut database = 0;
        let mut has_expired = false;
        while let Some(item) = self.held.take().map_or_else(|| self.reader.next(), |held| Ok(Some(held)))? {
            if let Item::Key(key) = &item {
                commands.end_key(|arguments| put(&mut batch.requests, database, arguments));
                if batch.requests.first().is_some_and(|first| first.len() >= REQUEST_LEN_BYTES) {
                    self.held = Some(item);
                    break;
                }
                database = key.database;
                has_expired = key.expires_at_ms.is_some_and(|at_ms| at_ms < self.now_ms);
                if has_expired {
                    batch.omitted += 1;
                } else {
                    batch.keys += 1;
                    put(&mut batch.undo, database, &[b"DEL", &key.name]);
                }
            }
            if !has_expired {
                commands.add(item, |arguments| put(&mut batch.requests, database, arguments));
            }
        }
        commands.end_key(|arguments| put(&mut batch.requests, database, arguments));
        Ok((!batch.requests.is_empty() || batch.omitted > 0).then_some(batch))
    }
}

/// The batches of etcd keys with their revisions and leases. The keys of locks and elections are left out: their
/// holders may have released them since, and later holders have had higher fencing tokens.
///
/// # Errors
/// [`ReadError`] if the tables fail.
pub fn key_batches(
    view: &View,
) -> Result<Box<dyn Iterator<Item = Result<Batch, ReadError>> + '_>, ReadError> {
    let mut pairs = view.pairs_at(view.revision())?;
    let mut read = move || {
        let mut copied = Copied { revision: view.revision(), ..Copied::default() };
        let mut leases = BTreeMap::new();
        let mut len_bytes = 0;
        let mut omitted = 0;
        while len_bytes < REQUEST_LEN_BYTES
            && let Some(pair) = pairs.next().transpose()?
        {
            if is_of_lock(&pair) {
                omitted += 1;
                continue;
            } else if let Some(id) = pair.lease {
                leases.insert(id, view.lease(id, false, 0)?.map_or(1, |lease| lease.granted_ttl_s.max(1)));
            }
            len_bytes += size_of::<KeyValue>() + pair.key.len() + pair.value.len();
            copied.pairs.push(pair);
        }
        copied.leases.extend(leases);
        let keys = copied.pairs.len() as u64;
        Ok((keys + omitted > 0).then(|| Batch {
            requests: vec![copied.encoded()],
            undo: Vec::new(),
            keys,
            omitted,
        }))
    };
    Ok(Box::new(std::iter::from_fn(move || read().transpose())))
}

/// Such a key ends with the id of its lease.
fn is_of_lock(pair: &KeyValue) -> bool {
    let suffix = |id: i64| format!("/{}{:x}", if id < 0 { "-" } else { "" }, id.unsigned_abs());
    pair.lease.is_some_and(|lease| pair.key.ends_with(suffix(lease.0).as_bytes()))
}
