//! Reads the entries of a stream on a Redis server.

use super::Failure;
use super::bookmark::Bookmark;
use super::connection::Connection;
use super::message::{Gap, Message};
use super::trimming::{EntryId, Totals};
use crate::redis::{RedisServer, StreamError};
use crate::target::saga_header;
use quorate_resp::Reply;
use quorate_trace::TRACEPARENT;
use quorate_types::Bytes;
use serde_json::{Map, Value};

/// Maximum number of entries in one read.
const READ_MAX: usize = 1000;
/// How long a read waits for entries.
const WAIT_MS: &[u8] = b"500";
/// Between the id in a position and the number of entries that were added up to it.
const COUNT: char = '#';
/// Before the checksum of the entry, at the end of a position.
const CHECKSUM: char = '~';
/// The fields of an entry from `quorate service relay`.
const EVENT_FIELDS: [&str; 4] = ["id", "aggregatetype", "aggregateid", "type"];
/// The fields of such an entry that Kafka has as the topic, the key and the value.
const NOT_HEADERS: [&str; 3] = ["aggregatetype", "aggregateid", "payload"];

pub struct Stream {
    connection: Connection,
    key: String,
    bookmark: Bookmark,
    has_existed: bool,
    /// Less than [`READ_MAX`] if the entries are long.
    read_max: usize,
    gap: Option<Gap>,
    unread: u64,
}

impl Stream {
    /// `group` is the name of the reader's bookmark.
    pub(super) fn new(server: RedisServer, key: String, group: String) -> Stream {
        let bookmark = Bookmark::new(group);
        Stream {
            connection: Connection::new(server),
            key,
            bookmark,
            has_existed: false,
            read_max: READ_MAX,
            gap: None,
            unread: 0,
        }
    }

    pub fn key(&self) -> &str {
        &self.key
    }

    pub fn take_gap(&mut self) -> Option<Gap> {
        self.gap.take()
    }

    pub fn unread(&self) -> u64 {
        self.unread
    }

    pub async fn start(&mut self, after_last: bool) -> Result<String, Failure> {
        let totals = self.totals().await?;
        match (after_last, totals.added) {
            (false, _) => Ok(position((0, 0), totals.removed())),
            (true, Some(added)) => Ok(position(totals.last, Some(added))),
            (true, None) => {
                let request = [b"XREVRANGE", self.key.as_bytes(), b"+", b"-", b"COUNT", b"1"];
                let last = match self.connection.send_request(&request).await? {
                    Reply::Array(entries) => entries.into_iter().find_map(entry),
                    _ => None,
                };
                Ok(position(last.map(|(id, _)| id).unwrap_or_default(), None))
            }
        }
    }

    pub async fn read(&mut self, from: &str) -> Result<Vec<Message>, Failure> {
        let (from, last_checksum) = from.split_once(CHECKSUM).unwrap_or((from, ""));
        let (from_text, saved) =
            from.split_once(COUNT).map_or((from, None), |(id, count)| (id, count.parse().ok()));
        let from = entry_id(from_text).ok_or_else(|| {
            Failure::Final(format!(
                "the saved position {from:?} is no id: use another name for the consumer"
            ))
        })?;
        let entries = self.entries(from_text).await?;
        if !entries.is_empty() && !last_checksum.is_empty() {
            self.compare(from_text, last_checksum).await?;
        }
        let totals = self.totals().await?;

        // Only a stream that exists can have a group.
        if !entries.is_empty() || totals.last != EntryId::default() {
            self.bookmark
                .set(&mut self.connection, &self.key, from_text, entries.is_empty())
                .await?;
        }

        let ids: Vec<EntryId> = entries.iter().map(|(id, _)| *id).collect();
        // The new count is less than the saved one if the stream was created again.
        let passed = totals.passed(from, &ids).or(saved);
        let count =
            passed.zip(saved).map_or(0, |(passed, saved): (u64, u64)| passed.saturating_sub(saved));
        self.gap = (count > 0).then(|| Gap { count, position: position(from, passed) });
        let read = passed.map(|passed| passed + ids.len() as u64);
        self.unread = totals.added.zip(read).map_or(0, |(added, read)| added.saturating_sub(read));
        let message = |((id, fields), number): ((_, Vec<Reply>), u64)| {
            self.message(id, passed.map(|passed| passed + number), &fields)
        };
        Ok(entries.into_iter().zip(1..).map(message).collect())
    }

    /// Checks that the entry with this id is still the one that was read, unless it is gone.
    async fn compare(&mut self, id: &str, expected: &str) -> Result<(), Failure> {
        let request = [b"XRANGE", self.key.as_bytes(), id.as_bytes(), id.as_bytes()];
        let Reply::Array(entries) = self.connection.send_request(&request).await? else {
            return Ok(());
        };
        if entries
            .into_iter()
            .find_map(entry)
            .is_none_or(|(_, fields)| checksum(&fields) == expected)
        {
            return Ok(());
        }
        Err(Failure::Final(format!(
            "the entry {id} has changed: the stream was created again. Use another name for the consumer"
        )))
    }

    async fn totals(&mut self) -> Result<Totals, Failure> {
        // While nobody has written the stream, each `XINFO` would count as an error in the server's
        // health.
        if !self.has_existed {
            let exists = self.connection.send_request(&[b"EXISTS", self.key.as_bytes()]).await;
            if matches!(exists, Ok(Reply::Integer(0))) {
                return Ok(Totals { added: Some(0), ..Totals::default() });
            }
            self.has_existed = true;
        }

        let fields =
            match self.connection.send_request(&[b"XINFO", b"STREAM", self.key.as_bytes()]).await {
                Ok(Reply::Array(fields)) => fields,
                Err(Failure::Final(reason))
                    if StreamError::of(&reason) == Some(StreamError::NoSuchKey) =>
                {
                    return Ok(Totals { added: Some(0), ..Totals::default() });
                }
                // The response contains the first and the last entry. A later one shows what is
                // lost.
                Err(Failure::Final(reason))
                    if StreamError::of(&reason) == Some(StreamError::TooLong) =>
                {
                    Vec::new()
                }
                other => other.map(|_| Vec::new())?,
            };
        let mut totals = Totals::default();
        let mut fields = fields.into_iter();
        while let (Some(name), Some(value)) = (fields.next(), fields.next()) {
            match (text(&name).as_str(), value) {
                ("entries-added", Reply::Integer(added)) => {
                    totals.added = Some(added.unsigned_abs());
                }
                ("length", Reply::Integer(len)) => totals.len = len.unsigned_abs(),
                ("last-generated-id", id) => totals.last = entry_id(&text(&id)).unwrap_or_default(),
                ("first-entry", first) => totals.first = entry(first).map(|(id, _)| id),
                _ => {}
            }
        }
        Ok(totals)
    }

    async fn entries(&mut self, from: &str) -> Result<Vec<(EntryId, Vec<Reply>)>, Failure> {
        let key = self.key.as_bytes();
        let from = from.as_bytes();
        let reply = loop {
            let count = self.read_max.to_string();
            let request =
                [b"XREAD", b"COUNT", count.as_bytes(), b"BLOCK", WAIT_MS, b"STREAMS", key, from];
            match self.connection.send_request(&request).await {
                // The response may be too long. Any other error comes again for a single entry.
                Err(Failure::Final(_)) if self.read_max > 1 => {
                    self.read_max /= 2;
                }
                reply => break reply?,
            }
        };
        let Reply::Array(mut streams) = reply else { return Ok(Vec::new()) };
        let Some(Reply::Array(mut stream)) = streams.pop() else { return Ok(Vec::new()) };
        let Some(Reply::Array(entries)) = stream.pop() else { return Ok(Vec::new()) };
        Ok(entries.into_iter().filter_map(entry).collect())
    }

    /// The value of a message is a JSON object with the fields of the entry. An event of the relay
    /// has the key and the headers that it has in Kafka.
    fn message(&self, id: EntryId, count: Option<u64>, fields: &[Reply]) -> Message {
        let after = format!("{}{CHECKSUM}{}", position(id, count), checksum(fields));
        let (pairs, _) = fields.as_chunks::<2>();
        let fields: Map<String, Value> =
            pairs.iter().map(|[name, value]| (text(name), text(value).into())).collect();
        let field = |name: &str| Some(Bytes::from(fields.get(name)?.as_str()?.to_owned()));
        let is_event = EVENT_FIELDS.iter().all(|name| fields.contains_key(*name));
        let is_header = |name: &str| match is_event {
            true => !NOT_HEADERS.contains(&name),
            false => name == TRACEPARENT || saga_header(name).is_some(),
        };
        let headers = fields.keys().filter(|name| is_header(name));
        Message {
            id: format!("{}/{}", self.key, position(id, None)),
            timestamp_ms: i64::try_from(id.0).unwrap_or_default(),
            position: after,
            key: field("aggregateid").filter(|_| is_event),
            event: is_event.then(|| {
                let kind = String::from_utf8_lossy(&field("aggregatetype").unwrap_or_default())
                    .into_owned();
                (kind, field("payload").unwrap_or_default())
            }),
            headers: headers.filter_map(|name| Some((name.clone(), field(name)?))).collect(),
            value: Bytes::from(Value::Object(fields).to_string()),
        }
    }
}

fn position((ms, sequence): EntryId, count: Option<u64>) -> String {
    match count {
        Some(count) => format!("{ms}-{sequence}{COUNT}{count}"),
        None => format!("{ms}-{sequence}"),
    }
}

fn checksum(fields: &[Reply]) -> String {
    let texts = fields
        .iter()
        .filter_map(|field| if let Reply::Bulk(text) = field { Some(&text[..]) } else { None });
    format!("{:08x}", texts.fold(0, crc32c::crc32c_append))
}

pub(crate) fn entry_id(text: &str) -> Option<EntryId> {
    let (ms, sequence) = text.split_once('-')?;
    Some((ms.parse().ok()?, sequence.parse().ok()?))
}

pub(crate) fn text(reply: &Reply) -> String {
    match reply {
        Reply::Bulk(text) => String::from_utf8_lossy(text).into_owned(),
        _ => String::new(),
    }
}

/// The id of an entry, and its fields.
fn entry(entry: Reply) -> Option<(EntryId, Vec<Reply>)> {
    let Reply::Array(mut parts) = entry else { return None };
    match (parts.pop(), parts.pop()) {
        (Some(Reply::Array(fields)), Some(id)) => Some((entry_id(&text(&id))?, fields)),
        _ => None,
    }
}
