//! Publishes the calls of steps to Kafka topics and Redis streams.

use crate::driver::credentials::Credentials;
use crate::{CallResult, Json, Operation, ServiceCall};
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use quorate_relay::{Aggregate, Event, Format, Outcome, Target};
use quorate_types::Lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::timeout;

/// The timeout of a broker's client. That of a step is usually shorter.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Beyond this number of topics and streams, their connections are opened again.
const TARGETS_MAX: usize = 256;

/// The URL of the server with its login, and the key of a stream.
pub(crate) fn address(url: &str, credentials: &Credentials) -> (String, Option<String>) {
    let (server, stream) =
        url.split_once("?stream=").map_or((url, None), |(server, key)| (server, Some(key)));
    // What follows the key is an option for the server's URL.
    let (stream, server) = match stream.and_then(|stream| stream.split_once('&')) {
        Some((key, option)) => (Some(key), format!("{server}?{option}")),
        None => (stream, server.to_owned()),
    };
    let escaped = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
    let login = credentials
        .login
        .as_ref()
        .map(|(user, password)| format!("://{}:{}@", escaped(user), escaped(password)));
    let stream = stream.map(|key| percent_decode_str(key).decode_utf8_lossy().into_owned());
    (server.replacen("://", login.as_deref().unwrap_or("://"), 1), stream)
}

/// The connections for publishing, by URL, with the credentials that they use.
#[derive(Default)]
pub(crate) struct Brokers(Mutex<BTreeMap<String, Connected>>);

type Connected = (Arc<Credentials>, Arc<Target>);

impl Brokers {
    fn target(&self, url: &str, credentials: Arc<Credentials>) -> Result<Arc<Target>, String> {
        let mut targets = self.0.hold();
        if let Some((_, target)) =
            targets.get(url).filter(|(used, _)| Arc::ptr_eq(used, &credentials))
        {
            return Ok(target.clone());
        }
        let (server, stream) = address(url, &credentials);
        let target = Target::new(&server, stream.as_deref(), None, &credentials.tls, TIMEOUT);
        let target = Arc::new(target.map_err(|error| error.to_string())?);
        if targets.len() >= TARGETS_MAX {
            targets.clear();
        }
        targets.insert(url.to_owned(), (credentials, target.clone()));
        Ok(target)
    }

    /// Publishes a call in the form of the outbox's events. An error means that nothing was sent.
    pub(crate) async fn publish(
        &self,
        call: &ServiceCall,
        mut headers: Vec<(String, String)>,
        credentials: Arc<Credentials>,
    ) -> Result<CallResult, String> {
        let target = self.target(&call.url, credentials)?;
        let declared = headers.extract_if(.., |(name, _)| name == "type").last();
        let kind = declared.map_or_else(|| call.step.clone(), |(_, kind)| kind);
        let event = Event {
            seq: 0,
            id: call.idempotency_key.clone(),
            aggregate: Aggregate { kind: "saga".to_owned(), id: call.saga.clone() },
            // A receiver that looks only at the type must not take the undo for another action.
            kind: if call.operation == Operation::Action { kind } else { format!("{kind}.undo") },
            payload: call.body.as_ref().map(ToString::to_string),
            format: Format::Json,
            traceparent: call.traceparent.clone(),
            headers,
        };
        Ok(match timeout(call.timeout, target.publish(&[Arc::new(event)])).await {
            Ok(Outcome::Published) => {
                CallResult::Response { status: 200, retry_after: None, body: Json::Null }
            }
            // A connection can also break after the broker has got the event.
            Ok(
                Outcome::Unreached { reason }
                | Outcome::Unavailable { reason, .. }
                | Outcome::Rejected { reason },
            ) => CallResult::Lost(reason),
            Err(_) => CallResult::Lost(format!(
                "the broker has not confirmed the event within {:?}",
                call.timeout
            )),
        })
    }
}
