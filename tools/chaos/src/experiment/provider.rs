//! Does what an activity says: an HTTP request, or a program.

use super::declaration::{HttpRequest, Provider, timeout};
use http::header::CONTENT_TYPE;
use http::{Method, Request};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_http::HttpClient;
use quorate_tls::TlsOptions;
use serde_json::{Map, Value, json};
use std::process::Stdio;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::Command;

const BODY_LEN_MAX_BYTES: usize = 4 << 20;

/// Returns `{status, headers, body}` or `{status, stdout, stderr}`.
///
/// # Errors
/// Why there is no result.
pub(crate) async fn run(provider: &Provider) -> Result<Value, String> {
    match provider {
        Provider::Http(request) => send(request).await,
        Provider::Process { path, arguments, timeout: limit } => {
            let limit = timeout(limit.as_ref());
            let result = tokio::time::timeout(limit, execute(path, arguments.as_ref())).await;
            result.unwrap_or_else(|_| Err(format!("there was no result within {limit:?}")))
        }
        Provider::Python {} => Err("Python is not supported".to_owned()),
    }
}

async fn send(request: &HttpRequest) -> Result<Value, String> {
    let HttpRequest { url, method, headers, arguments, timeout: limit, verify_tls } = request;
    let method = method.as_deref().unwrap_or("GET").to_uppercase();
    let method: Method = method.parse().map_err(|_| format!("`{method}` is no method"))?;
    let kind = headers.iter().find(|(name, _)| name.eq_ignore_ascii_case("content-type"));
    let is_json =
        kind.is_some_and(|(_, kind)| kind.as_str().is_some_and(|kind| kind.contains("json")));
    let mut url = url.clone();
    let mut body = String::new();
    if let Some(arguments) = arguments {
        match (&method, is_json) {
            (&Method::GET, _) => url = format!("{url}?{}", form(arguments)),
            (_, true) => body = arguments.to_string(),
            (_, false) => body = form(arguments),
        }
    }
    let mut request = Request::builder().method(method).uri(&url);
    for (name, value) in headers {
        request =
            request.header(name, value.as_str().map_or_else(|| value.to_string(), str::to_owned));
    }
    if !body.is_empty() && kind.is_none() {
        request = request.header(CONTENT_TYPE, "application/x-www-form-urlencoded");
    }
    let request = request.body(body.into()).map_err(|error| format!("{url}: {error}"))?;
    let limit = timeout(limit.as_ref());
    // Each request opens a connection, so that it meets the faults of new ones.
    let tls = TlsOptions { skip_verify: *verify_tls == Some(false), ..TlsOptions::default() };
    let client = HttpClient::new(tls, limit);
    let response = client.send(request, limit, BODY_LEN_MAX_BYTES).await;
    let (parts, body) = response.map_err(|error| format!("{url}: {error}"))?.into_parts();
    let headers = parts.headers.iter().map(|(name, value)| {
        (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned().into())
    });
    let headers: Map<String, Value> = headers.collect();
    let text = || Value::String(String::from_utf8_lossy(&body).into_owned());
    let body: Value = serde_json::from_slice(&body).unwrap_or_else(|_| text());
    Ok(json!({ "status": parts.status.as_u16(), "headers": headers, "body": body }))
}

fn form(arguments: &Value) -> String {
    let encode = |value: &Value| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        utf8_percent_encode(&text, NON_ALPHANUMERIC).to_string()
    };
    let pairs = arguments.as_object().into_iter().flatten();
    let pairs =
        pairs.map(|(name, value)| format!("{}={}", encode(&name.as_str().into()), encode(value)));
    pairs.collect::<Vec<_>>().join("&")
}

/// Runs a program. It is killed if it takes too long.
async fn execute(path: &str, arguments: Option<&Value>) -> Result<Value, String> {
    let mut command = Command::new(path);
    command
        .args(words(arguments))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child =
        command.kill_on_drop(true).spawn().map_err(|error| format!("{path}: {error}"))?;
    let stdout = child.stdout.take();
    let stderr = child.stderr.take();
    let (stdout, stderr, status) = tokio::join!(read(stdout), read(stderr), child.wait());
    let status = status.map_err(|error| format!("{path}: {error}"))?;
    Ok(json!({ "status": status.code().unwrap_or(-1), "stdout": stdout, "stderr": stderr }))
}

/// Reads what a program prints. If it prints too much, the pipe is closed.
async fn read(pipe: Option<impl AsyncRead + Unpin>) -> String {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        // What was read before an error still counts.
        drop(pipe.take(BODY_LEN_MAX_BYTES as u64).read_to_end(&mut bytes).await);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Arguments are a list, one line, or an object with options and their values.
fn words(arguments: Option<&Value>) -> Vec<String> {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    match arguments {
        None | Some(Value::Null) => Vec::new(),
        Some(Value::Array(all)) => all.iter().map(text).collect(),
        Some(Value::Object(all)) => {
            let pairs = all.iter().flat_map(|(name, value)| [name.clone(), text(value)]);
            pairs.filter(|word| !word.is_empty()).collect()
        }
        Some(line) => split(&text(line)),
    }
}

/// Splits a line into words. Quotes of both kinds keep spaces.
fn split(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    let mut is_open = false;
    for c in line.chars() {
        match (quote, c) {
            (Some(end), c) if c == end => quote = None,
            (None, '\'' | '"') => (quote, is_open) = (Some(c), true),
            (None, c) if c.is_whitespace() => {
                if std::mem::take(&mut is_open) {
                    words.push(std::mem::take(&mut word));
                }
            }
            (_, c) => {
                word.push(c);
                is_open = true;
            }
        }
    }
    words.extend(is_open.then_some(word));
    words
}

#[cfg(test)]
mod tests {
    use super::{form, words};
    use serde_json::json;

    #[test]
    fn arguments_have_three_forms() {
        let check = |arguments, expect: &[&str]| assert_eq!(words(Some(&arguments)), expect);
        check(json!(["-n", 3]), &["-n", "3"]);
        check(json!("-c 'sleep 1' x\"y z\" ''"), &["-c", "sleep 1", "xy z", ""]);
        check(json!({ "--name": "a b", "-v": "" }), &["--name", "a b", "-v"]);
        assert_eq!(form(&json!({ "a b": "c&d", "n": 1 })), "a%20b=c%26d&n=1");
    }
}
