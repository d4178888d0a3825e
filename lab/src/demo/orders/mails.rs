//! The worker that reads requests for mails from one stream, and answers in another one.

use http::Request;
use quorate_http::HttpClient;
use quorate_relay::{Aggregate, Event, Format, Outcome, Source, Target};
use quorate_tls::TlsOptions;
use serde_json::Value;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;

pub(super) const REQUESTS: &str = "mails";
pub(super) const REPLIES: &str = "sent-mails";
const TIMEOUT: Duration = Duration::from_secs(5);
const PAUSE: Duration = Duration::from_millis(100);
const IN_FLIGHT_MAX: usize = 64;

type Failure = Box<dyn Error + Send + Sync>;

/// Never ends. After an error, it sends a mail again: the mailer and the sagas recognize
/// repetitions.
pub(super) async fn work(redis: String, mailer: String) {
    let tls = TlsOptions::default();
    let source = Source::new(&redis, Some(REQUESTS), &tls).expect("the demo has made the URL");
    let replies =
        Arc::new(Target::new(&redis, Some(REPLIES), None, &tls, TIMEOUT).expect("the same URL"));
    let mut stream = source
        .partitions(0)
        .await
        .ok()
        .and_then(|mut all| all.pop())
        .expect("a stream is one partition");
    let mut position = stream.start(false).await.expect("the start needs no request");
    let client = HttpClient::default();
    let send = move |fields| answer(fields, client.clone(), mailer.clone(), replies.clone());
    loop {
        let requests = stream.read(&position).await.unwrap_or_default();
        let Some(last) = requests.last() else {
            tokio::time::sleep(PAUSE).await;
            continue;
        };
        let mails = requests
            .iter()
            .map(|request| serde_json::from_slice(&request.value).unwrap_or_default());
        complete_all(mails.collect(), send.clone()).await;
        position.clone_from(&last.position);
    }
}

/// Sends each mail until it succeeds, with at most [`IN_FLIGHT_MAX`] at once. Only a failed mail is
/// repeated: a repetition of all would keep a slow mailer overloaded, and the last mails would
/// never be sent.
async fn complete_all<Sent>(
    mails: Vec<Value>,
    send: impl Fn(Value) -> Sent + Clone + Send + 'static,
) where
    Sent: Future<Output = Result<(), Failure>> + Send,
{
    let mut in_flight = JoinSet::new();
    for mail in mails {
        if in_flight.len() == IN_FLIGHT_MAX {
            in_flight.join_next().await.transpose().expect("sending does not panic");
        }
        let send = send.clone();
        in_flight.spawn(async move {
            while send(mail.clone()).await.is_err() {
                tokio::time::sleep(PAUSE).await;
            }
        });
    }
    in_flight.join_all().await;
}

async fn answer(
    fields: Value,
    client: HttpClient,
    mailer: String,
    replies: Arc<Target>,
) -> Result<(), Failure> {
    let order = fields["saga-id"].as_str().ok_or("the request names no saga")?;
    let request = Request::post(mailer)
        .header("saga-id", order)
        .header("saga-run", fields["saga-run"].as_str().ok_or("the request names no run")?)
        .header("saga-operation", "action")
        .body("{}".into())?;
    if !client.send(request, TIMEOUT, 1 << 10).await?.status().is_success() {
        return Err("the mailer has failed".into());
    }
    let event = Event {
        seq: 0,
        id: format!("{order}/mailed"),
        aggregate: Aggregate { kind: "mail".to_owned(), id: order.to_owned() },
        kind: "MailSent".to_owned(),
        payload: None,
        format: Format::Json,
        traceparent: None,
        headers: Vec::new(),
    };
    match replies.publish(&[Arc::new(event)]).await {
        Outcome::Published => Ok(()),
        other => Err(format!("{other:?}").into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Mutex;
    use tokio::sync::Semaphore;

    const FAILS_ONCE: u64 = 7;

    struct Mailer {
        capacity: Semaphore,
        attempts: Mutex<Vec<u64>>,
    }

    impl Mailer {
        async fn send(self: Arc<Self>, mail: Value) -> Result<(), Failure> {
            let _permit = self.capacity.try_acquire().expect("the mailer is overloaded");
            tokio::time::sleep(PAUSE).await;
            let number = mail.as_u64().unwrap();
            let mut attempts = self.attempts.lock().unwrap();
            let has_failed = number == FAILS_ONCE && !attempts.contains(&number);
            attempts.push(number);
            if has_failed { Err("busy".into()) } else { Ok(()) }
        }
    }

    #[tokio::test]
    async fn a_backlog_does_not_overload_the_mailer_and_only_failed_mails_are_repeated() {
        let mailer = Arc::new(Mailer {
            capacity: Semaphore::new(IN_FLIGHT_MAX),
            attempts: Mutex::default(),
        });
        let shared = mailer.clone();
        complete_all((0..200).map(Value::from).collect(), move |mail| shared.clone().send(mail))
            .await;

        let mut attempts = mailer.attempts.lock().unwrap().clone();
        attempts.sort_unstable();
        assert_eq!(attempts, (0..=FAILS_ONCE).chain(FAILS_ONCE..200).collect::<Vec<_>>());
    }
}
