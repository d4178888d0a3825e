//! Appends events to lists or streams of a Redis server. Events that are due at the same time share
//! a round trip, and those of one aggregate are appended together or not at all.

use super::{TargetId, named};
use crate::cap::Room;
use crate::redis::{RedisServer, is_rejection};
use crate::schedule::{Event, Outcome};
use crate::server_url::split_cap;
use quorate_redis_client::RedisLink;
use quorate_resp::Reply;
use quorate_tls::TlsOptions;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// The name of a stream, as Debezium chooses it.
const USUAL_STREAM: &str = "outbox.event.{aggregatetype}";
/// Maximum number of batches in one round trip.
const TOGETHER_MAX: usize = 512;
/// Maximum number of events in a batch.
pub(super) const BATCH_MAX: usize = 100;

type Command = Vec<String>;

/// A batch for the connection's task.
struct Request {
    /// The stream or list, and how many events it gets.
    key: String,
    events: u64,
    /// The last reply decides the outcome.
    commands: Vec<Command>,
    sender: oneshot::Sender<Outcome>,
}

pub(super) struct RedisTarget {
    id: TargetId,
    name: String,
    is_list: bool,
    requests: mpsc::Sender<Request>,
}

/// The connection's task.
struct Writer {
    server: RedisServer,
    link: Option<RedisLink>,
    /// The cap of each stream.
    max_len: Option<u64>,
}

impl RedisTarget {
    pub(super) fn new(
        url: &str,
        stream: Option<&str>,
        list: Option<&str>,
        tls: &TlsOptions,
    ) -> Result<RedisTarget, &'static str> {
        let (url, max_len) = split_cap(url)?;
        if max_len.is_some() && list.is_some() {
            return Err("only a stream can have max-len: remove it, or use --stream");
        }

        let server = RedisServer::new(url, tls)?;
        let name = list.or(stream).unwrap_or(USUAL_STREAM).to_owned();
        let id = server.id_of(if list.is_some() { "list" } else { "stream" }, &name);

        let writer = Writer { server, link: None, max_len };
        let (requests, queue) = mpsc::channel(TOGETHER_MAX);
        tokio::spawn(writer.run(queue));
        Ok(RedisTarget { id, name, is_list: list.is_some(), requests })
    }

    pub(super) fn id(&self) -> &TargetId {
        &self.id
    }

    pub(super) async fn publish(&self, batch: &[Arc<Event>]) -> Outcome {
        let (sender, outcome) = oneshot::channel();
        let name = named(&self.name, &batch[0].aggregate);
        let commands: Vec<Command> = if self.is_list {
            vec![
                ["RPUSH".to_owned(), name.clone()]
                    .into_iter()
                    .chain(batch.iter().map(|event| item(event)))
                    .collect(),
            ]
        } else {
            let add = batch.iter().map(|event| add(&name, event));
            match batch.len() {
                1 => add.collect(),
                _ => [word("MULTI")].into_iter().chain(add).chain([word("EXEC")]).collect(),
            }
        };
        let stopped = || Outcome::Unavailable {
            reason: "the relay is stopping".to_owned(),
            retry_after: None,
        };
        let request = Request { key: name, events: batch.len() as u64, commands, sender };
        if self.requests.send(request).await.is_err() {
            return stopped();
        }
        outcome.await.unwrap_or_else(|_| stopped())
    }
}

fn word(word: &str) -> Command {
    vec![word.to_owned()]
}

/// An event as JSON.
fn item(event: &Event) -> String {
    let mut item = json!({
        "id": event.id,
        "aggregatetype": event.aggregate.kind,
        "aggregateid": event.aggregate.id,
        "type": event.kind,
    });
    if let Some(trace) = &event.traceparent {
        item["traceparent"] = Value::from(trace.as_str());
    }
    event.headers.iter().for_each(|(name, value)| item[name] = value.as_str().into());
    // JSON stays as it is, so that large numbers survive.
    let payload = match &event.payload {
        None => "null".to_owned(),
        Some(payload) if serde_json::from_str::<IgnoredAny>(payload).is_ok() => payload.clone(),
        Some(payload) => Value::from(payload.as_str()).to_string(),
    };
    let item = item.to_string();
    format!("{},\"payload\":{payload}}}", item.trim_end_matches('}'))
}

/// The command that adds an event to a stream.
fn add(name: &str, event: &Event) -> Command {
    let mut command = vec!["XADD".to_owned(), name.to_owned(), "*".to_owned()];
    let fields = [
        ("id", Some(&event.id)),
        ("aggregatetype", Some(&event.aggregate.kind)),
        ("aggregateid", Some(&event.aggregate.id)),
        ("type", Some(&event.kind)),
        ("payload", event.payload.as_ref()),
        ("traceparent", event.traceparent.as_ref()),
    ];
    for (name, value) in fields {
        command.extend(value.into_iter().flat_map(|value| [name.to_owned(), value.clone()]));
    }
    command.extend(event.headers.iter().flat_map(|(name, value)| [name.clone(), value.clone()]));
    command
}

impl Writer {
    async fn run(mut self, mut queue: mpsc::Receiver<Request>) {
        let mut requests = Vec::new();
        while queue.recv_many(&mut requests, TOGETHER_MAX).await > 0 {
            let replies = self.exchange(&mut requests).await;
            // After an error, the connection may still carry old replies.
            self.link = self.link.take().filter(|_| replies.is_ok());
            let mut replies = replies.map(Vec::into_iter);
            for Request { commands, sender, .. } in requests.drain(..) {
                let outcome = match &mut replies {
                    Ok(replies) => outcome(replies.by_ref().take(commands.len()).last()),
                    Err(error) => Outcome::Unreached { reason: error.to_string() },
                };
                drop(sender.send(outcome));
            }
        }
    }

    /// Returns the replies for the requests that remain in the list.
    async fn exchange(&mut self, requests: &mut Vec<Request>) -> io::Result<Vec<Reply>> {
        let link = match &mut self.link {
            Some(link) => link,
            link => link.insert(self.server.connect().await?),
        };

        if let Some(max_len) = self.max_len {
            refuse_excess(link, max_len, requests).await?;
        }
        if requests.is_empty() {
            return Ok(Vec::new());
        }

        for command in requests.iter().flat_map(|request| &request.commands) {
            link.put(&command.iter().map(String::as_bytes).collect::<Vec<_>>());
        }
        link.exchange().await
    }
}

/// Answers and removes the requests whose streams are full.
async fn refuse_excess(
    link: &mut RedisLink,
    max_len: u64,
    requests: &mut Vec<Request>,
) -> io::Result<()> {
    let mut wanted = BTreeMap::<String, u64>::new();
    for request in requests.iter() {
        *wanted.entry(request.key.clone()).or_default() += request.events;
    }

    let mut rooms = BTreeMap::new();
    for (key, events) in wanted {
        let room = Room::make(link, &key, max_len, events).await?;
        rooms.insert(key, room);
    }

    for request in std::mem::take(requests) {
        match rooms.get_mut(&request.key).expect("each stream was measured").take(request.events) {
            Ok(()) => requests.push(request),
            // The event is not to blame, so this attempt does not bring it closer to the dead
            // letters.
            Err(reason) => drop(request.sender.send(Outcome::Unreached { reason })),
        }
    }
    Ok(())
}

fn outcome(reply: Option<Reply>) -> Outcome {
    match reply {
        Some(Reply::Error(text)) => {
            let reason = String::from_utf8_lossy(&text).into_owned();
            if is_rejection(&reason) {
                Outcome::Rejected { reason }
            } else {
                Outcome::Unavailable { reason, retry_after: None }
            }
        }
        // In a transaction, each command has a result of its own.
        Some(Reply::Array(replies)) => {
            match replies.into_iter().find(|reply| matches!(reply, Reply::Error(_))) {
                Some(error) => outcome(Some(error)),
                None => Outcome::Published,
            }
        }
        Some(_) => Outcome::Published,
        None => {
            Outcome::Unavailable { reason: "a response is missing".to_owned(), retry_after: None }
        }
    }
}
