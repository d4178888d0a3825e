//! Appends events to lists or streams of a Redis server. Events that are due at the same time share a round trip, and
//! those of one aggregate are appended together or not at all.

use super::{TargetId, named};
use crate::redis::{RedisServer, is_rejection};
use crate::schedule::{Event, Outcome};
use quorate_redis_client::RedisLink;
use quorate_resp::Reply;
use quorate_tls::TlsOptions;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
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
/// The commands for a batch, and the channel for its outcome. The last reply decides.
type Request = (Vec<Command>, oneshot::Sender<Outcome>);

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
}

impl RedisTarget {
    pub(super) fn new(
        url: &str,
        stream: Option<&str>,
        list: Option<&str>,
        tls: &TlsOptions,
    ) -> Result<RedisTarget, &'static str> {
        let server = RedisServer::new(url, tls)?;
        let name = list.or(stream).unwrap_or(USUAL_STREAM).to_owned();
        let id = server.id_of(if list.is_some() { "list" } else { "stream" }, &name);

        let writer = Writer { server, link: None };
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
                ["RPUSH".to_owned(), name].into_iter().chain(batch.iter().map(|event| item(event))).collect(),
            ]
        } else {
            let add = batch.iter().map(|event| add(&name, event));
            match batch.len() {
                1 => add.collect(),
                _ => [word("MULTI")].into_iter().chain(add).chain([word("EXEC")]).collect(),
            }
        };
        let stopped =
            || Outcome::Unavailable { reason: "the relay is stopping".to_owned(), retry_after: None };
        if self.requests.send((commands, sender)).await.is_err() {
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
            let replies = self.exchange(&requests).await;
            // After an error, the connection may still carry old replies.
            self.link = self.link.take().filter(|_| replies.is_ok());
            let mut replies = replies.map(Vec::into_iter);
            for (commands, sender) in requests.drain(..) {
                let outcome = match &mut replies {
                    Ok(replies) => outcome(replies.by_ref().take(commands.len()).last()),
                    Err(error) => Outcome::Unreached { reason: error.to_string() },
                };
                drop(sender.send(outcome));
            }
        }
    }

    async fn exchange(&mut self, requests: &[Request]) -> io::Result<Vec<Reply>> {
        let link = match &mut self.link {
            Some(link) => link,
            link => link.insert(self.server.connect().await?),
        };
        for command in requests.iter().flat_map(|(commands, _)| commands) {
            link.put(&command.iter().map(String::as_bytes).collect::<Vec<_>>());
        }
        link.exchange().await
    }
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
        None => Outcome::Unavailable { reason: "a response is missing".to_owned(), retry_after: None },
    }
}
