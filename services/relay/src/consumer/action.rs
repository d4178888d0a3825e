//! What to do with a message.

use super::message::{Message, Template, fill};
use crate::schedule::{Aggregate, Event, Format, Outcome};
use crate::target::Target;
use quorate_resilience::Backoff;
use quorate_types::{Bytes, Rng};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

/// Maximum number of messages that are applied together.
const COMMANDS_MAX: usize = 500;
/// Maximum number of messages that are sent concurrently.
const REQUESTS_MAX: usize = 64;
/// Approximate limit for the total size of the values in a batch.
const BATCH_LEN_MAX_BYTES: usize = 1 << 20;
const BACKOFF: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(30) };
/// The type of an event without a header for it.
const USUAL_TYPE: &str = "message";

/// What to do with a message.
pub struct Action(Kind);

enum Kind {
    Command(Vec<Template>),
    Post { topic: String, target: Arc<Target> },
}

impl Action {
    /// Executes a Redis command atomically with saving the position. The arguments can contain placeholders.
    ///
    /// # Errors
    /// A text that looks like a placeholder and is none.
    pub fn command(args: &[String]) -> Result<Action, String> {
        args.iter().map(|arg| Template::parse(arg)).collect::<Result<_, _>>().map(Kind::Command).map(Action)
    }

    /// Sends the messages of a topic to a service. If the position is not saved then, they are sent again.
    #[must_use]
    pub fn post(topic: &str, target: Target) -> Action {
        Action(Kind::Post { topic: topic.to_owned(), target: Arc::new(target) })
    }

    /// Whether it sends messages, so that another consumer must not do the same.
    pub(super) fn is_post(&self) -> bool {
        matches!(self.0, Kind::Post { .. })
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

    /// The command for each message, or why it cannot be applied. After a message that a service rejects, those with
    /// the same key are sent only if `skips_rejected`.
    pub(super) async fn commands(
        &self,
        messages: &[Message],
        skips_rejected: bool,
    ) -> Vec<Result<Vec<Bytes>, String>> {
        match &self.0 {
            Kind::Command(args) => messages.iter().map(|message| fill(args, message)).collect(),
            Kind::Post { topic, target } => post(topic, target, messages, skips_rejected).await,
        }
    }
}

/// Sends messages until they are accepted or rejected: at the same time, but those with the same key in order.
async fn post(
    topic: &str,
    target: &Arc<Target>,
    messages: &[Message],
    skips_rejected: bool,
) -> Vec<Result<Vec<Bytes>, String>> {
    let mut lanes: BTreeMap<String, Vec<(usize, Event)>> = BTreeMap::new();
    for (position, message) in messages.iter().enumerate() {
        let event = event(topic, message);
        let lane = if message.key.is_some() { &event.aggregate.id } else { &message.id };
        lanes.entry(lane.clone()).or_default().push((position, event));
    }
    let mut tasks = JoinSet::new();
    for lane in lanes.into_values() {
        let target = target.clone();
        tasks.spawn(async move {
            let mut results = Vec::with_capacity(lane.len());
            for (position, event) in lane {
                let result = deliver(&target, event).await;
                let is_last = result.is_err() && !skips_rejected;
                results.push((position, result));
                if is_last {
                    break;
                }
            }
            results
        });
    }
    let mut results: BTreeMap<usize, _> = tasks.join_all().await.into_iter().flatten().collect();
    let unsent = || Err("the service rejected an earlier message with the same key".to_owned());
    (0..messages.len()).map(|position| results.remove(&position).unwrap_or_else(unsent)).collect()
}

async fn deliver(target: &Target, event: Event) -> Result<Vec<Bytes>, String> {
    let (event, mut failures) = ([Arc::new(event)], 0);
    let mut rng = Rng::new(getrandom::u64().unwrap_or_default());
    loop {
        let (reason, pause) = match target.publish(&event).await {
            Outcome::Published => return Ok(Vec::new()),
            Outcome::Rejected { reason } => return Err(reason),
            Outcome::Unreached { reason } => (reason, None),
            Outcome::Unavailable { reason, retry_after } => (reason, retry_after),
        };
        failures += 1;
        tracing::warn!(message = event[0].id, reason, failures, "the service does not accept a message yet");
        tokio::time::sleep(pause.unwrap_or_else(|| BACKOFF.pause(failures, &mut rng))).await;
    }
}

/// The message as an event of an outbox, with the headers that `quorate relay` gives it.
fn event(topic: &str, message: &Message) -> Event {
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let header = |name: &str| message.header(name).map(text);
    let is_own = |name: &str| ["id", "type", "traceparent"].contains(&name);
    let further = message.headers.iter().filter(|(name, _)| !is_own(name));
    let (payload, format) = match str::from_utf8(&message.value) {
        Ok(text) => (text.to_owned(), Format::Text),
        Err(_) => {
            let digits: String = message.value.iter().map(|byte| format!("{byte:02x}")).collect();
            (format!("\\x{digits}"), Format::Bytes)
        }
    };
    Event {
        seq: 0,
        id: header("id").unwrap_or_else(|| message.id.clone()),
        aggregate: Aggregate {
            kind: topic.to_owned(),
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
    use super::{Action, Message};
    use crate::target::Target;
    use quorate_tls::TlsOptions;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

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
        let target = Target::new(&url, None, None, &TlsOptions::default(), Duration::from_secs(30)).unwrap();
        let message = |value: &'static str| Message {
            id: value.to_owned(),
            key: Some("ann".into()),
            value: value.into(),
            ..Message::default()
        };
        // The service would never accept the second one.
        let results = Action::post("orders", target).commands(&[message("1"), message("2")], false).await;
        assert!(results[1].as_ref().unwrap_err().contains("an earlier message"), "{results:?}");
        service.await.unwrap();
    }
}
