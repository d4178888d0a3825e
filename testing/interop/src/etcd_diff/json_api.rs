//! Runs the JSON requests in the script over HTTP.
//!
//! A response is converted to lines with one field each, so that it can be masked like messages.
//! 64-bit numbers are strings in protobuf's JSON; other numbers are marked. The fields of errors
//! differ between releases, so only code and text are compared.

use super::SILENCE;
use super::mask::{Names, mask_message};
use super::script::{Invocation, Step};
use quorate_processes::read_some;
use serde_json::Value;
use std::io::{self, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Timeout for responses that are not streams.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
const METHODS: [&str; 3] = ["POST /", "GET /", "PUT /"];

/// The HTTP API of one system.
pub struct JsonApi {
    address: String,
    names: Names,
}

/// Whether this request is for [`JsonApi`]: a method and a path, optionally after the name of a
/// token.
pub fn is_page(call: &Invocation) -> bool {
    METHODS.iter().any(|method| split_token(&call.text).1.starts_with(method))
}

fn split_token(text: &str) -> (Option<&str>, &str) {
    let marked = text.strip_prefix('@').and_then(|marked| marked.split_once(' '));
    marked.map_or((None, text), |(token, rest)| (Some(token), rest))
}

impl JsonApi {
    pub fn new(address: String) -> JsonApi {
        JsonApi { address, names: Names::default() }
    }

    /// Sends the requests of a step. Returns the responses, with everything masked that may differ.
    ///
    /// # Errors
    /// If there is no connection, or no value to name.
    pub fn run(&mut self, step: &Step) -> Result<String, String> {
        let response = match &step.meanwhile {
            None => self.call(&step.call, RESPONSE_TIMEOUT),
            Some(meanwhile) => self.run_stream(&step.call, meanwhile),
        };
        let response = response.map_err(|error| format!("{}: {error}", step.call.text))?;
        if let Some(name) = &step.name
            && !self.names.bind_field(name, &response)
        {
            return Err(format!(
                "the response has no ID or token to name {name}: {}\n{response}",
                step.call.text
            ));
        }
        Ok(mask_message(&response, &self.names))
    }

    fn call(&self, call: &Invocation, timeout: Duration) -> io::Result<String> {
        let mut stream = self.send(call)?;
        stream.set_read_timeout(Some(timeout))?;
        Ok(written(&heard(&mut stream)?))
    }

    fn run_stream(&self, opening: &Invocation, meanwhile: &[Invocation]) -> io::Result<String> {
        let mut stream = self.send(opening)?;
        std::thread::sleep(SILENCE);
        let others = meanwhile
            .iter()
            .map(|call| Ok(format!("{}\n{}", call.text, self.call(call, RESPONSE_TIMEOUT)?)));
        let others: String = others.collect::<io::Result<_>>()?;
        stream.set_read_timeout(Some(SILENCE))?;
        Ok(others + &written(&heard(&mut stream)?))
    }

    fn send(&self, call: &Invocation) -> io::Result<TcpStream> {
        let (token, rest) = split_token(&call.text);
        let (method, rest) = rest.split_once(' ').unwrap_or((rest, ""));
        let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
        let body = self.names.insert(body);
        let token = token.map(|token| format!("Authorization: {}\r\n", self.names.insert(token)));
        let mut stream = TcpStream::connect(&self.address)?;
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: {}\r\nConnection: close\r\n{}Content-Length: {}\r\n\r\n{body}",
            self.address,
            token.unwrap_or_default(),
            body.len()
        );
        stream.write_all(head.as_bytes())?;
        Ok(stream)
    }
}

/// Reads until the other side closes the connection, or is silent.
fn heard(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut all = Vec::new();
    let mut chunk = [0; 4096];
    loop {
        match read_some(&*stream, &mut chunk) {
            Ok(0) => return Ok(all),
            Ok(len) => all.extend_from_slice(&chunk[..len]),
            Err(error)
                if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) =>
            {
                return Ok(all);
            }
            Err(error) => return Err(error),
        }
    }
}

/// The status, and one line for each field.
fn written(response: &[u8]) -> String {
    let text = String::from_utf8_lossy(response);
    let Some((head, body)) = text.split_once("\r\n\r\n") else {
        return "no response in time\n".to_owned();
    };
    let status = head.split(' ').nth(1).unwrap_or_default();
    let is_chunked = head.to_ascii_lowercase().contains("transfer-encoding: chunked");
    let body = if is_chunked { unchunked(body) } else { body.to_owned() };
    let mut page = format!("{status}\n");
    for line in body.lines().filter(|line| !line.is_empty()) {
        match serde_json::from_str(line) {
            Ok(value) => put("", &without_frame(value), 0, &mut page),
            Err(_) => page += &format!("{line}\n"),
        }
    }
    page
}

/// Removes the chunk lengths.
fn unchunked(mut rest: &str) -> String {
    let mut body = String::new();
    while let Some((length, after)) = rest.split_once("\r\n") {
        let length = usize::from_str_radix(length.trim(), 16).unwrap_or(0).min(after.len());
        body += after.get(..length).unwrap_or(after);
        rest = after.get(length..).unwrap_or_default().trim_start_matches("\r\n");
        if length == 0 {
            break;
        }
    }
    body
}

/// Removes the fields of errors that only some releases have.
fn without_frame(mut value: Value) -> Value {
    if let Some(fields) = value.as_object_mut()
        && fields.contains_key("code")
        && fields.contains_key("message")
    {
        fields.retain(|name, _| ["code", "message"].contains(&name.as_str()));
    }
    value
}

fn put(label: &str, value: &Value, depth: usize, page: &mut String) {
    let indent = "  ".repeat(depth);
    match value {
        Value::Object(fields) => {
            *page += &format!("{indent}{label} {{\n");
            fields.iter().for_each(|(name, value)| put(name, value, depth + 1, page));
            *page += &format!("{indent}}}\n");
        }
        Value::Array(items) => items.iter().for_each(|item| put(label, item, depth, page)),
        Value::String(text) if text.parse::<i128>().is_ok() => {
            *page += &format!("{indent}{label}: {text}\n");
        }
        Value::Number(number) => *page += &format!("{indent}{label}: {number} as a number\n"),
        other => *page += &format!("{indent}{label}: {other}\n"),
    }
}

#[cfg(test)]
mod tests {
    use super::{is_page, unchunked, written};
    use crate::etcd_diff::script::parse;

    #[test]
    fn pages_are_distinguished_from_other_calls() {
        let check =
            |line: &str, expect: bool| assert_eq!(is_page(&parse(line)[0].call), expect, "{line}");
        check("POST /v3/kv/range {}", true);
        check("@TOKEN POST /v3/kv/range {}", true);
        check("KV.Range key: \"a\"", false);
        check("@TOKEN KV.Range", false);
    }

    #[test]
    fn responses_become_lines() {
        let check = |response: &str, expect: &str| assert_eq!(written(response.as_bytes()), expect);
        check(
            "HTTP/1.1 200 OK\r\nA: b\r\n\r\n{\"kvs\":[{\"key\":\"YQ==\",\"version\":\"1\"}],\"more\":true,\"n\":2}",
            "200\n {\n  kvs {\n    key: \"YQ==\"\n    version: 1\n  }\n  more: true\n  n: 2 as a number\n}\n",
        );
        check(
            "HTTP/1.1 400 Bad Request\r\n\r\n{\"error\":\"x\",\"message\":\"x\",\"code\":3}",
            "400\n {\n  code: 3 as a number\n  message: \"x\"\n}\n",
        );
        assert_eq!(unchunked("3\r\nabc\r\n2\r\nde\r\n0\r\n\r\n"), "abcde");
    }
}
