//! Logs each request when its response has ended.

use crate::headers::Origin;
use http::header::{REFERER, USER_AGENT};
use http::{HeaderMap, HeaderName, Request, StatusCode};
use std::borrow::Cow;
use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};
use tokio::time::Instant;

/// How often the file is reopened, because it may have been renamed.
const REOPEN: Duration = Duration::from_secs(1);

/// Where requests are logged.
pub(crate) enum AccessLog {
    /// With the other log lines of the process.
    Events,
    /// In a file, in the format `combined` of nginx and Apache.
    Combined(Mutex<LogFile>),
}

pub(crate) struct LogFile {
    path: PathBuf,
    file: File,
    opened: Instant,
}

/// A request. It is logged when this is dropped.
pub(crate) struct Entry {
    log: Arc<AccessLog>,
    client: String,
    method: String,
    target: String,
    version: &'static str,
    referer: String,
    agent: String,
    started: Instant,
    pub(crate) upstream: String,
    pub(crate) status: StatusCode,
    /// Of the response's body.
    pub(crate) sent_len_bytes: u64,
}

/// The status of a request whose client has left before the response, as in nginx.
fn left() -> StatusCode {
    StatusCode::from_u16(499).expect("a status")
}

fn open(path: &Path) -> io::Result<File> {
    File::options().create(true).append(true).open(path)
}

impl AccessLog {
    /// Appends to this file.
    ///
    /// # Errors
    /// If it cannot be opened.
    pub(crate) fn combined(path: &Path) -> io::Result<AccessLog> {
        let file = open(path)?;
        let path = path.to_owned();
        Ok(AccessLog::Combined(Mutex::new(LogFile { path, file, opened: Instant::now() })))
    }

    fn write(&self, entry: &Entry) {
        let status = entry.status.as_u16();
        match self {
            AccessLog::Events => {
                let Entry { client, method, target, upstream, sent_len_bytes, .. } = entry;
                let path = target.split('?').next();
                let latency_ms = entry.started.elapsed().as_secs_f64() * 1e3;
                tracing::info!(
                    client,
                    method,
                    path,
                    status,
                    latency_ms,
                    bytes = sent_len_bytes,
                    upstream,
                    "request"
                );
            }
            AccessLog::Combined(file) => {
                let line = entry.combined(SystemTime::now());
                let written =
                    file.lock().unwrap_or_else(PoisonError::into_inner).write(line.as_bytes());
                if let Err(error) = written {
                    tracing::warn!(%error, "a request cannot be logged");
                }
            }
        }
    }
}

impl LogFile {
    fn write(&mut self, line: &[u8]) -> io::Result<()> {
        if self.opened.elapsed() >= REOPEN {
            self.file = open(&self.path)?;
            self.opened = Instant::now();
        }
        self.file.write_all(line)
    }
}

impl Entry {
    pub(crate) fn new<B>(log: Arc<AccessLog>, request: &Request<B>, origin: &Origin) -> Entry {
        let headers = request.headers();
        let value = |name: HeaderName| text(headers, &name);
        Entry {
            log,
            client: String::from_utf8_lossy(origin.client(headers)).into_owned(),
            method: request.method().to_string(),
            target: request
                .uri()
                .path_and_query()
                .map_or_else(|| "*".to_owned(), ToString::to_string),
            version: match request.version() {
                http::Version::HTTP_2 => "HTTP/2.0",
                http::Version::HTTP_10 => "HTTP/1.0",
                _ => "HTTP/1.1",
            },
            referer: value(REFERER),
            agent: value(USER_AGENT),
            started: Instant::now(),
            upstream: String::new(),
            status: left(),
            sent_len_bytes: 0,
        }
    }

    /// The line in the format `combined`.
    fn combined(&self, now: SystemTime) -> String {
        let Entry { client, method, target, version, referer, agent, .. } = self;
        let status = self.status.as_u16();
        let bytes = self.sent_len_bytes;
        let [target, referer, agent] = [target, referer, agent].map(|text| escaped(text));
        format!(
            "{client} - - [{}] \"{method} {target} {version}\" {status} {bytes} \"{referer}\" \"{agent}\"\n",
            local_time(now)
        )
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.log.write(self);
    }
}

fn text(headers: &HeaderMap, name: &HeaderName) -> String {
    headers
        .get(name)
        .map_or_else(String::new, |value| String::from_utf8_lossy(value.as_bytes()).into_owned())
}

/// A text between quotes, as nginx writes it.
fn escaped(text: &str) -> Cow<'_, str> {
    let is_plain = |byte: u8| (b' '..0x7f).contains(&byte) && byte != b'"' && byte != b'\\';
    match text {
        "" => "-".into(),
        text if text.bytes().all(is_plain) => text.into(),
        text => {
            let mut escaped = String::with_capacity(text.len() + 8);
            for byte in text.bytes() {
                if is_plain(byte) {
                    escaped.push(byte.into());
                } else {
                    let _ = write!(escaped, "\\x{byte:02X}");
                }
            }
            escaped.into()
        }
    }
}

/// For example `24/Dec/2026:16:15:08 +0000`.
fn local_time(now: SystemTime) -> String {
    // "Thu, 24 Dec 2026 16:15:08 GMT"
    let date = httpdate::fmt_http_date(now);
    let parts: Vec<&str> = date.split(' ').collect();
    format!("{}/{}/{}:{} +0000", parts[1], parts[2], parts[3], parts[4])
}

#[cfg(test)]
mod tests {
    use super::{AccessLog, Entry};
    use crate::headers::Origin;
    use http::{HeaderValue, Request, StatusCode};
    use std::sync::Arc;
    use std::time::{Duration, SystemTime};

    #[test]
    fn lines_have_the_format_of_nginx() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("access.log");
        let log = Arc::new(AccessLog::combined(&path).expect("it can be written"));
        let request = Request::get("/a?b=%20").header("user-agent", "\"me\"");
        let request =
            request.header("x-forwarded-for", "10.9.9.9, 10.0.0.1").body(()).expect("valid");
        let origin = Origin {
            address: HeaderValue::from_static("10.0.0.2"),
            has_tls: false,
            is_proxy: true,
        };
        let mut entry = Entry::new(log, &request, &origin);
        entry.status = StatusCode::NOT_FOUND;
        entry.sent_len_bytes = 12;
        let line = entry.combined(SystemTime::UNIX_EPOCH + Duration::from_secs(5));
        let expect = "10.0.0.1 - - [01/Jan/1970:00:00:05 +0000] \"GET /a?b=%20 HTTP/1.1\" 404 12 \"-\" \"\\x22me\\x22\"\n";
        assert_eq!(line, expect);
        drop(entry);
        let written = std::fs::read_to_string(&path).expect("there");
        assert!(written.ends_with(&expect[expect.find(']').expect("there")..]), "{written}");
    }
}
