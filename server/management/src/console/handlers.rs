//! The console's files, and the overview that it shows: `/console/`, `/v1/overview`,
//! `/v1/overview/stream` and `/v1/health/history`.
//!
//! The pages contain no data, so everybody gets them. They send the token of the user in a header,
//! so no other page can use the session.

use super::overview::Overview;
use super::trend::{Period, Trend};
use crate::monitor;
use futures_util::stream;
use http::request::Parts;
use http::{HeaderValue, Response, StatusCode, header};
use http_body::Frame;
use http_body_util::StreamBody;
use quorate_front_end::gate::{Caller, Right};
use quorate_front_end::grpc::Body;
use quorate_front_end::overviews::EncodedOverview;
use quorate_front_end::page::Page;
use quorate_front_end::server::Server;
use quorate_http::{ErrorCode, JSON, Query, json_error, response, text_response};
use quorate_types::Bytes;
use std::convert::Infallible;
use std::time::Duration;

const PREFIX: &str = "/console/";
pub const STREAM: &str = "/v1/overview/stream";
/// The header of the console's requests. They do not count as load, but their refusals count.
pub const MARKER: &str = "quorate-console";
const EVENT_STREAM: &str = "text/event-stream";

/// The time between two states in a stream.
const INTERVAL: Duration = Duration::from_secs(1);
/// Scripts and styles come only from this node, and no other page can contain this one.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
     img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// A browser that opens the address of the node gets the console. Other clients expect etcd's
/// response.
pub(crate) async fn root(Caller { server, .. }: Caller, Parts { headers, .. }: Parts) -> Page {
    let accepts = headers.get(header::ACCEPT).and_then(|accepts| accepts.to_str().ok());
    if !server.options.console || !accepts.is_some_and(|accepts| accepts.contains("text/html")) {
        return Page::not_found();
    }
    let mut response = text_response(StatusCode::SEE_OTHER, "the console is at /console/\n");
    response.headers_mut().insert(header::LOCATION, HeaderValue::from_static(PREFIX));
    Page(response)
}

pub(crate) async fn files(Caller { server, .. }: Caller, Parts { uri, .. }: Parts) -> Page {
    if server.options.console { Page(file(uri.path())) } else { Page::not_found() }
}

/// A file of the console.
fn file(path: &str) -> Response<Bytes> {
    let Some(file) = path.strip_prefix(PREFIX).and_then(crate::console::page) else {
        return Page::not_found().0;
    };
    let mut response = response(StatusCode::OK, file.content_type, file.text);
    let headers = response.headers_mut();
    for (name, value) in [
        (header::CONTENT_SECURITY_POLICY, CONTENT_SECURITY_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-cache"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

/// The overview as JSON in one line. It is built once for each collection of statuses and each
/// reader.
async fn newest(caller: &Caller) -> Bytes {
    let server = &caller.server;
    let reader = caller.reader();
    let mut kept = server.overviews.0.lock().await;
    let collected = monitor::collect(server).await;
    kept.take_if(|encoded| encoded.at != collected.at);
    let encoded =
        kept.get_or_insert(EncodedOverview { at: collected.at, by_reader: Default::default() });
    if !encoded.by_reader.contains_key(&reader) {
        let own = reader.clone();
        let encode = move |server: &Server| {
            monitor::json(&Overview::of(&server.handle, &collected.view(&own)))
        };
        encoded.by_reader.insert(reader.clone(), monitor::blocking(server, encode).await);
    }
    encoded.by_reader[&reader].clone()
}

pub(crate) async fn overview(caller: Caller, _: Parts) -> Page {
    Page(response(StatusCode::OK, JSON, newest(&caller).await))
}

pub(crate) async fn trend(caller: Caller, Parts { uri, .. }: Parts) -> Page {
    let period = match Query::of(&uri).value("period") {
        None | Some("hour") => Period::HOUR,
        Some("day") => Period::DAY,
        Some(_) => {
            return Page(json_error(ErrorCode::InvalidRequest, "`period` must be hour or day"));
        }
    };

    // Readers take turns, because each one decodes the samples of a day.
    let _turn = caller.server.overviews.0.lock().await;
    let reader = caller.reader();
    let encode = move |server: &Server| monitor::json(&Trend::of(&server.handle, period, &reader));
    Page(response(StatusCode::OK, JSON, monitor::blocking(&caller.server, encode).await))
}

/// An endless response with the overview once per second, as server-sent events. It ends when the
/// user may no longer see it.
pub fn stream(caller: Caller) -> Response<Body> {
    let events = stream::unfold((caller, false), async |(caller, has_begun)| {
        if has_begun {
            let mut stopping = caller.server.stopping();
            tokio::select! {
                () = tokio::time::sleep(INTERVAL) => {}
                () = stopping.raised() => return None,
            }
            caller.check(Right::Observer).ok()?;
        }
        let overview = newest(&caller).await;
        let event = Bytes::from([b"data: ", &overview[..], b"\n\n"].concat());
        Some((Ok::<_, Infallible>(Frame::data(event)), (caller, true)))
    });
    let mut response = Response::new(Body::Generated(Box::pin(StreamBody::new(events))));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(EVENT_STREAM));
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

#[cfg(test)]
mod tests {
    use super::{PREFIX, file};
    use http::StatusCode;

    #[test]
    fn pages_load_only_files_that_exist() {
        let page = file(PREFIX);
        assert_eq!(page.status(), StatusCode::OK);
        assert_eq!(page.headers()["content-type"], "text/html; charset=utf-8");
        let text = str::from_utf8(page.body()).expect("it is text");
        let links =
            text.split(['"', '\'']).filter(|text| text.ends_with(".js") || text.ends_with(".css"));
        let links: Vec<&str> = links.collect();
        assert_eq!(links, ["style.css", "uplot/uPlot.min.css", "console.css", "overview.js"]);
        assert!(
            links.iter().all(|link| file(&format!("{PREFIX}{link}")).status() == StatusCode::OK)
        );
        assert!(file("/console/guide.md").body().starts_with(b"# Findings"));
        assert_eq!(file("/console/../secret").status(), StatusCode::NOT_FOUND);
    }
}
