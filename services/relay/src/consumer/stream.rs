//! Reads the entries of a stream on a Redis server.

use super::Failure;
use super::connection::Connection;
use super::message::Message;
use crate::redis::RedisServer;
use quorate_resp::Reply;
use quorate_types::Bytes;
use serde_json::{Map, Value};

/// Maximum number of entries in one read.
const READ_MAX: usize = 1000;
/// How long a read waits for entries.
const WAIT_MS: &[u8] = b"500";
/// Before all entries.
const START: &str = "0-0";
/// How the error begins if a response would be too long.
const TOO_LONG: &str = "ERR nothing was done";

pub(super) struct Stream {
    connection: Connection,
    key: String,
    /// Less than [`READ_MAX`] if the entries are long.
    read_max: usize,
}

impl Stream {
    pub fn new(server: RedisServer, key: String) -> Stream {
        Stream { connection: Connection::new(server), key, read_max: READ_MAX }
    }

    pub fn key(&self) -> &str {
        &self.key
    }

    pub async fn start(&mut self, after_last: bool) -> Result<String, Failure> {
        if !after_last {
            return Ok(START.to_owned());
        }
        let request = [b"XREVRANGE", self.key.as_bytes(), b"+", b"-", b"COUNT", b"1"];
        let last = self.connection.send_request(&request).await?;
        let Reply::Array(entries) = last else { return Ok(START.to_owned()) };
        Ok(entries.into_iter().find_map(entry).map_or_else(|| START.to_owned(), |(id, _)| id))
    }

    pub async fn read(&mut self, from: &str) -> Result<Vec<Message>, Failure> {
        let (key, from) = (self.key.as_bytes(), from.as_bytes());
        let reply = loop {
            let count = self.read_max.to_string();
            let request = [b"XREAD", b"COUNT", count.as_bytes(), b"BLOCK", WAIT_MS, b"STREAMS", key, from];
            match self.connection.send_request(&request).await {
                Err(Failure::Final(reason)) if reason.starts_with(TOO_LONG) && self.read_max > 1 => {
                    self.read_max /= 2;
                }
                reply => break reply?,
            }
        };
        let Reply::Array(mut streams) = reply else { return Ok(Vec::new()) };
        let Some(Reply::Array(mut stream)) = streams.pop() else { return Ok(Vec::new()) };
        let Some(Reply::Array(entries)) = stream.pop() else { return Ok(Vec::new()) };
        Ok(entries.into_iter().filter_map(entry).map(|(id, fields)| self.message(id, &fields)).collect())
    }

    /// The value of a message is a JSON object with the fields of the entry.
    fn message(&self, id: String, fields: &[Reply]) -> Message {
        let text = |reply: &Reply| match reply {
            Reply::Bulk(text) => String::from_utf8_lossy(text).into_owned(),
            _ => String::new(),
        };
        let (pairs, _) = fields.as_chunks::<2>();
        let fields: Map<String, Value> =
            pairs.iter().map(|[name, value]| (text(name), text(value).into())).collect();
        Message {
            id: format!("{}/{id}", self.key),
            timestamp_ms: id.split('-').next().and_then(|ms| ms.parse().ok()).unwrap_or_default(),
            position: id,
            value: Bytes::from(Value::Object(fields).to_string()),
            ..Message::default()
        }
    }
}

/// The id of an entry, and its fields.
fn entry(entry: Reply) -> Option<(String, Vec<Reply>)> {
    let Reply::Array(mut parts) = entry else { return None };
    match (parts.pop(), parts.pop()) {
        (Some(Reply::Array(fields)), Some(Reply::Bulk(id))) => {
            Some((String::from_utf8_lossy(&id).into_owned(), fields))
        }
        _ => None,
    }
}
