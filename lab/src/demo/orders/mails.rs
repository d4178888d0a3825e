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

type Failure = Box<dyn Error + Send + Sync>;

/// Never ends. After an error, it reads the same requests again: the mailer and the sagas recognize repetitions.
pub(super) async fn work(redis: String, mailer: String) {
    let tls = TlsOptions::default();
    let source = Source::new(&redis, Some(REQUESTS), &tls).expect("the demo has made the URL");
    let replies = Arc::new(Target::new(&redis, Some(REPLIES), None, &tls, TIMEOUT).expect("the same URL"));
    let mut stream =
        source.partitions(0).await.ok().and_then(|mut all| all.pop()).expect("a stream is one partition");
    let mut position = stream.start(false).await.expect("the start needs no request");
    let client = HttpClient::default();
    loop {
        let requests = stream.read(&position).await.unwrap_or_default();
        let mut mails = JoinSet::new();
        for request in &requests {
            let fields = serde_json::from_slice(&request.value).unwrap_or_default();
            mails.spawn(answer(fields, client.clone(), mailer.clone(), replies.clone()));
        }
        let is_done = mails.join_all().await.iter().all(Result::is_ok);
        match requests.last() {
            Some(last) if is_done => position.clone_from(&last.position),
            _ => tokio::time::sleep(PAUSE).await,
        }
    }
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
