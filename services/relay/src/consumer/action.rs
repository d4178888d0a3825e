//! What to do with a message.

use super::message::{Message, Template, fill, fill_url};
use super::poison::{Attempts, Policy, Verdict, may_be_to_blame};
use super::{ConsumerMetrics, Failure};
use crate::redis::Subject;
use crate::schedule::{Aggregate, Event, Format, Outcome};
use crate::target::{HttpTarget, Target};
use quorate_resilience::Backoff;
use quorate_types::{Bytes, Rng, Time};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;

/// Maximum number of messages that are applied together.
const COMMANDS_MAX: usize = 500;
/// Maximum number of messages that are sent concurrently.
const REQUESTS_MAX: usize = 64;
/// Approximate limit for the total size of the values in a batch.
const BATCH_LEN_MAX_BYTES: usize = 1 << 20;
const BACKOFF: Backoff =
    Backoff { first: Duration::from_millis(100), max: Duration::from_secs(30) };
/// The type of an event without a header for it.
const USUAL_TYPE: &str = "message";

/// What to do with a message.
pub struct Action(Kind);

enum Kind {
    Command(Vec<Template>),
    Post { topic: String, url: Template, target: Arc<HttpTarget> },
}

/// The Redis command for a message, or why it cannot be applied. A message that was sent needs no
/// command.
pub(super) type Command = Result<Vec<Bytes>, String>;

/// Why an action cannot be used.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ActionError {
    #[error(
        "{{{0}}} is no placeholder: use {{value.FIELD}}, {{value}}, {{key}}, {{header.NAME}}, {{id}} or {{timestamp}}"
    )]
    Placeholder(String),
    #[error("messages can only be posted to an http:// or https:// URL")]
    NotHttp,
}

impl Action {
    /// Executes a Redis command atomically with saving the position. The arguments can contain
    /// placeholders.
    ///
    /// # Errors
    /// A text that looks like a placeholder and is none.
    pub fn command(args: &[String]) -> Result<Action, ActionError> {
        let args = args.iter().map(|arg| Template::parse(arg).map_err(ActionError::Placeholder));
        Ok(Action(Kind::Command(args.collect::<Result<_, _>>()?)))
    }

    /// Sends the messages of a topic to a service. If the position is not saved then, they are sent
    /// again. The path of its URL can contain placeholders.
    ///
    /// # Errors
    /// [`ActionError`].
    pub fn post(topic: &str, target: Target) -> Result<Action, ActionError> {
        let target = target.into_http().ok_or(ActionError::NotHttp)?;
        let url = Template::parse(target.path()).map_err(ActionError::Placeholder)?;
        Ok(Action(Kind::Post { topic: topic.to_owned(), url, target: target.into() }))
    }

    /// Whether it sends messages, so that another consumer must not do the same.
    pub(super) fn is_post(&self) -> bool {
        matches!(self.0, Kind::Post { .. })
    }

    /// Whether a message has chosen what a rejection of its command is about. Otherwise, all
    /// messages would fail.
    pub(super) fn blames_message(&self, subject: Subject) -> bool {
        let Kind::Command(args) = &self.0 else { return false };
        match subject {
            Subject::Key => args.get(1).is_some_and(Template::has_placeholder),
            Subject::Argument => args.iter().any(Template::has_placeholder),
            Subject::Command | Subject::Unknown => false,
        }
    }

    /// How many of these messages to apply together: at least one.
    pub(super) fn batch_len(&self, messages: &[Message]) -> usize {
        let max = if self.is_post() { REQUESTS_MAX } else { COMMANDS_MAX };
        let mut len_bytes = 0;
        let fits = |message: &&Message| {
            len_bytes += message.value.len();
            len_bytes <= BATCH_LEN_MAX_BYTES
        };
        messages.iter().take(max).take_while(fits).count().max(1)
    }

    /// The command for each message. After a message that a service rejects, those with the same
    /// key are sent only if there are dead letters. With `types`, other messages get an empty
    /// command.
    pub(super) async fn commands(
        &self,
        messages: &[Message],
        types: &[String],
        policy: Policy,
        metrics: &Arc<ConsumerMetrics>,
    ) -> Result<Vec<Command>, Failure> {
        let command = |args, message| {
            if has_type(message, types) { fill(args, message) } else { Ok(Vec::new()) }
        };
        let (topic, url, target) = match &self.0 {
            Kind::Command(args) => {
                return Ok(messages.iter().map(|message| command(args, message)).collect());
            }
            Kind::Post { topic, url, target } => (topic, url, target.clone()),
        };
        let mut commands = vec![Ok(Vec::new()); messages.len()];
        let mut groups: BTreeMap<String, MessageGroup> = BTreeMap::new();
        for (position, message) in
            messages.iter().enumerate().filter(|(_, message)| has_type(message, types))
        {
            commands[position] =
                Err("the service rejected an earlier message with the same key".to_owned());
            let event = event(topic, message);
            let key = if message.key.is_some() { &event.aggregate.id } else { &message.id };
            groups.entry(key.clone()).or_default().push((position, fill_url(url, message), event));
        }
        let fails_for_all = AtomicBool::new(groups.len() > 1);
        let batch = Arc::new(Batch { target, policy, metrics: metrics.clone(), fails_for_all });
        let mut tasks: JoinSet<_> =
            groups.into_values().map(|group| batch.clone().send(group)).collect();
        while let Some(sent) = tasks.join_next().await {
            for (position, command) in sent.map_err(|error| Failure::Final(error.to_string()))?? {
                commands[position] = command;
            }
        }
        Ok(commands)
    }
}

/// Whether a message has one of these types. Without any, all messages do.
pub(super) fn has_type(message: &Message, types: &[String]) -> bool {
    types.is_empty()
        || message.header("type").is_some_and(|found| types.iter().any(|kind| found == kind))
}

/// Messages with the same key: the position of each one in its batch, its URL, and its content.
type MessageGroup = Vec<(usize, Result<String, String>, Event)>;

/// What the groups of a batch share. They are sent at the same time.
struct Batch {
    target: Arc<HttpTarget>,
    policy: Policy,
    metrics: Arc<ConsumerMetrics>,
    /// There are several groups, and the service has accepted no message.
    fails_for_all: AtomicBool,
}

impl Batch {
    async fn send(self: Arc<Batch>, group: MessageGroup) -> Result<Vec<(usize, Command)>, Failure> {
        let mut commands = Vec::with_capacity(group.len());
        for (position, url, event) in group {
            let command = match url {
                Ok(url) => self.deliver(&url, &event).await?,
                Err(reason) => Err(reason),
            };
            let is_last = command.is_err() && self.policy == Policy::Repeat;
            commands.push((position, command));
            if is_last {
                break;
            }
        }
        Ok(commands)
    }

    /// Sends a message until it is accepted, rejected or given up.
    async fn deliver(&self, url: &str, event: &Event) -> Result<Command, Failure> {
        let started = Instant::now();
        let mut attempts = Attempts::new(self.policy);
        let mut failures = 0;
        let mut rng = Rng::new(getrandom::u64().unwrap_or_default());

        loop {
            let (reason, pause, may_be_to_blame) = match self.target.post(url, event).await {
                (Outcome::Published, _) => {
                    self.fails_for_all.store(false, Ordering::Relaxed);
                    return Ok(Ok(Vec::new()));
                }
                (Outcome::Rejected { reason }, _) => return Ok(Err(reason)),
                (Outcome::Unreached { reason }, _) => (reason, None, false),
                (Outcome::Unavailable { reason, retry_after }, status) => {
                    (reason, retry_after, may_be_to_blame(status))
                }
            };

            let now = Time::default() + started.elapsed();
            let fails_for_all = self.fails_for_all.load(Ordering::Relaxed);
            let pause_max = match attempts.on_failure(now, may_be_to_blame, fails_for_all) {
                Verdict::Repeat(pause_max) => pause_max,
                Verdict::Dead => return Ok(Err(reason)),
                Verdict::FailsForAll => {
                    return Err(Failure::Transient(format!(
                        "the service fails for all messages: {reason}"
                    )));
                }
            };

            failures += 1;
            self.metrics.failures.fetch_add(1, Ordering::Relaxed);
            tracing::warn!(
                id = event.id,
                reason,
                failures,
                "the service does not accept a message yet"
            );

            let pause = pause.unwrap_or_else(|| BACKOFF.pause(failures, &mut rng));
            tokio::time::sleep(pause.min(pause_max)).await;
        }
    }
}

/// The message as an event of an outbox, with the headers that `quorate service relay` gives it.
fn event(topic: &str, message: &Message) -> Event {
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let header = |name: &str| message.header(name).map(text);
    let is_own = |name: &str| ["id", "type", "traceparent"].contains(&name);
    let further = message.headers.iter().filter(|(name, _)| !is_own(name));
    let (kind, value) =
        message.event.as_ref().map_or((topic, &message.value), |(kind, payload)| (kind, payload));
    let (payload, format) = match str::from_utf8(value) {
        Ok(text) => (text.to_owned(), Format::Text),
        Err(_) => {
            let digits: String = value.iter().map(|byte| format!("{byte:02x}")).collect();
            (format!("\\x{digits}"), Format::Bytes)
        }
    };
    Event {
        seq: 0,
        id: header("id").unwrap_or_else(|| message.id.clone()),
        aggregate: Aggregate {
            kind: kind.to_owned(),
            id: message.key.as_ref().map(text).unwrap_or_default(),
        },
        kind: header("type").unwrap_or_else(|| USUAL_TYPE.to_owned()),
        payload: Some(payload),
        format,
        traceparent: header("traceparent"),
        headers: further.map(|(name, value)| (name.clone(), text(value))).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::{Action, Arc, Message, Policy};
    use crate::target::Target;
    use quorate_tls::TlsOptions;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// Kafka passes on all headers, in the case that their producer has chosen.
    #[tokio::test]
    async fn the_headers_of_a_saga_are_posted_unchanged() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let service = tokio::spawn(async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(socket.read_u8().await.unwrap());
            }
            socket.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
            String::from_utf8(request).unwrap()
        });

        let target =
            Target::new(&url, None, None, &TlsOptions::default(), Duration::from_secs(30)).unwrap();
        let headers = [("Saga-Id", "order:7"), ("saga-operation", "action"), ("tenant", "a:b")];
        let headers = headers.map(|(name, value)| (name.to_owned(), value.into())).into();
        let messages = [Message { headers, ..Message::default() }];
        let action = Action::post("orders", target).unwrap();
        action.commands(&messages, &[], Policy::Repeat, &Arc::default()).await.unwrap();

        let request = service.await.unwrap();
        for header in ["saga-id: order:7", "saga-operation: action", "ce-tenant: a%3Ab"] {
            assert!(request.lines().any(|line| line == header), "{header}: {request}");
        }
    }

    #[tokio::test]
    async fn a_rejected_message_holds_back_those_with_the_same_key() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let service = tokio::spawn(async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut request = [0; 4096];
            let mut len = 0;
            while !request[..len].ends_with(b"1") {
                len = socket.read(&mut request).await.unwrap();
                assert!(len > 0, "the request is incomplete");
            }
            socket
                .write_all(b"HTTP/1.1 422 No\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")
                .await
                .unwrap();
        });
        let target =
            Target::new(&url, None, None, &TlsOptions::default(), Duration::from_secs(30)).unwrap();
        let message = |value: &'static str| Message {
            id: value.to_owned(),
            key: Some("ann".into()),
            value: value.into(),
            ..Message::default()
        };
        // The service would never accept the second one.
        let action = Action::post("orders", target).unwrap();
        let messages = [message("1"), message("2")];
        let results =
            action.commands(&messages, &[], Policy::Repeat, &Arc::default()).await.unwrap();
        assert!(results[1].as_ref().unwrap_err().contains("an earlier message"), "{results:?}");
        service.await.unwrap();
    }
}
