//! Reads traces of OpenTelemetry (OTLP), Jaeger and Zipkin, all as JSON.

use crate::span::{Received, Spans};
use serde::de::Visitor;
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_json::de::Read;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::{fmt, io};

/// Why the spans of a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error(transparent)]
    File(io::Error),
    #[error("after {spans} spans: {source}")]
    Json { spans: u64, source: serde_json::Error },
    #[error("this is neither OTLP nor Jaeger's nor Zipkin's JSON")]
    Format,
    #[error("the file is compressed; use gunzip -c FILE | quorate analyze traces -")]
    Compressed,
}

impl ReadError {
    /// Whether only the end of the file is missing, as after a crash of the program that wrote it.
    #[must_use]
    pub fn is_truncated(&self) -> bool {
        matches!(self, ReadError::Json { source, .. } if source.is_eof())
    }
}

/// OTLP or Jaeger. Fields that do not matter are skipped.
#[derive(Deserialize)]
struct Document<'a> {
    #[serde(rename = "resourceSpans", borrow)]
    resources: Option<Vec<Resource<'a>>>,
    data: Option<Vec<JaegerTrace>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Resource<'a> {
    #[serde(default)]
    resource: Attributes,
    #[serde(default, borrow)]
    scope_spans: Vec<Scope<'a>>,
}

#[derive(Deserialize, Default)]
struct Attributes {
    #[serde(default)]
    attributes: Vec<Attribute>,
}

#[derive(Deserialize)]
struct Attribute {
    key: String,
    #[serde(default)]
    value: Value,
}

#[derive(Deserialize)]
struct Scope<'a> {
    #[serde(default, borrow)]
    spans: Vec<OtlpSpan<'a>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct OtlpSpan<'a> {
    #[serde(borrow)]
    trace_id: Cow<'a, str>,
    #[serde(borrow)]
    span_id: Cow<'a, str>,
    #[serde(default, borrow)]
    parent_span_id: Cow<'a, str>,
    #[serde(default, borrow)]
    name: Cow<'a, str>,
    start_time_unix_nano: Number,
    end_time_unix_nano: Number,
    #[serde(default)]
    status: OtlpStatus,
}

#[derive(Deserialize, Default)]
struct OtlpStatus {
    #[serde(default)]
    code: Value,
}

/// 64-bit numbers are strings in protobuf's JSON. Some programs write numbers all the same.
#[derive(Clone, Copy)]
struct Number(u64);

impl<'de> Deserialize<'de> for Number {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Number, D::Error> {
        struct Either;
        impl Visitor<'_> for Either {
            type Value = Number;

            fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
                out.write_str("a number")
            }

            fn visit_str<E>(self, text: &str) -> Result<Number, E> {
                Ok(Number(text.parse().unwrap_or(0)))
            }

            fn visit_u64<E>(self, number: u64) -> Result<Number, E> {
                Ok(Number(number))
            }
        }
        from.deserialize_any(Either)
    }
}

#[derive(Deserialize)]
struct JaegerTrace {
    spans: Vec<JaegerSpan>,
    processes: BTreeMap<String, JaegerProcess>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct JaegerProcess {
    service_name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct JaegerSpan {
    #[serde(rename = "traceID")]
    trace_id: String,
    #[serde(rename = "spanID")]
    span_id: String,
    #[serde(default)]
    references: Vec<JaegerReference>,
    operation_name: String,
    /// In microseconds, as the next one.
    start_time: u64,
    duration: u64,
    #[serde(default)]
    tags: Vec<Attribute>,
    #[serde(rename = "processID")]
    process_id: String,
}

#[derive(Deserialize)]
struct JaegerReference {
    #[serde(rename = "spanID")]
    span_id: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ZipkinSpan {
    trace_id: String,
    id: String,
    #[serde(default)]
    parent_id: String,
    #[serde(default)]
    name: String,
    #[serde(default)]
    timestamp: u64,
    #[serde(default)]
    duration: u64,
    #[serde(default)]
    local_endpoint: ZipkinEndpoint,
    #[serde(default)]
    tags: BTreeMap<String, Value>,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase")]
struct ZipkinEndpoint {
    #[serde(default)]
    service_name: String,
}

impl Spans {
    /// Adds the spans of a text that contains one or several documents.
    ///
    /// # Errors
    /// [`ReadError`]. The spans before the mistake were added.
    pub(crate) fn read_documents<'a, R: Read<'a>>(
        &mut self,
        text: R,
        is_zipkin: bool,
    ) -> Result<(), ReadError> {
        let documents = serde_json::Deserializer::new(text);
        if is_zipkin {
            for spans in documents.into_iter::<Vec<ZipkinSpan>>() {
                spans
                    .map_err(|source| self.mistake(source))?
                    .iter()
                    .for_each(|span| self.add_zipkin(span));
            }
            return Ok(());
        }
        for document in documents.into_iter::<Document<'a>>() {
            let Document { resources, data } = document.map_err(|source| self.mistake(source))?;
            if resources.is_none() && data.is_none() {
                return Err(ReadError::Format);
            }
            resources.iter().flatten().for_each(|part| self.add_otlp(part));
            data.iter().flatten().for_each(|trace| self.add_jaeger(trace));
        }
        Ok(())
    }

    fn mistake(&self, source: serde_json::Error) -> ReadError {
        ReadError::Json { spans: self.read_count(), source }
    }

    fn add_otlp(&mut self, part: &Resource<'_>) {
        let is_service = |attribute: &&Attribute| attribute.key == "service.name";
        let service = part.resource.attributes.iter().find(is_service);
        let service =
            service.and_then(|service| service.value["stringValue"].as_str()).unwrap_or("unknown");
        for span in part.scope_spans.iter().flat_map(|scope| &scope.spans) {
            let start_ns = span.start_time_unix_nano.0;
            let code = &span.status.code;
            self.receive(Received {
                trace: hex(&span.trace_id),
                id: hex(&span.span_id) as u64,
                parent: hex(&span.parent_span_id) as u64,
                service,
                name: &span.name,
                start_ns,
                duration_ns: span.end_time_unix_nano.0.saturating_sub(start_ns),
                is_error: *code == 2 || *code == "STATUS_CODE_ERROR",
            });
        }
    }

    fn add_jaeger(&mut self, trace: &JaegerTrace) {
        for span in &trace.spans {
            let process = trace.processes.get(&span.process_id);
            let service = process.map_or("unknown", |process| &process.service_name);
            let is_error =
                |tag: &Attribute| tag.key == "error" && (tag.value == true || tag.value == "true");
            self.receive(Received {
                trace: hex(&span.trace_id),
                id: hex(&span.span_id) as u64,
                parent: span.references.first().map_or(0, |parent| hex(&parent.span_id) as u64),
                service,
                name: &span.operation_name,
                start_ns: span.start_time.saturating_mul(1_000),
                duration_ns: span.duration.saturating_mul(1_000),
                is_error: span.tags.iter().any(is_error),
            });
        }
    }

    fn add_zipkin(&mut self, span: &ZipkinSpan) {
        let service = match span.local_endpoint.service_name.as_str() {
            "" => "unknown",
            name => name,
        };
        self.receive(Received {
            trace: hex(&span.trace_id),
            id: hex(&span.id) as u64,
            parent: hex(&span.parent_id) as u64,
            service,
            name: &span.name,
            start_ns: span.timestamp.saturating_mul(1_000),
            duration_ns: span.duration.saturating_mul(1_000),
            is_error: span.tags.contains_key("error"),
        });
    }
}

/// An identifier. Those of other forms get a number, too, as long as equal ones get the same.
fn hex(text: &str) -> u128 {
    let other = || {
        text.bytes()
            .fold(7_u128, |hash, byte| hash.wrapping_mul(1_099_511_628_211) ^ u128::from(byte))
    };
    if text.is_empty() { 0 } else { u128::from_str_radix(text, 16).unwrap_or_else(|_| other()) }
}

#[cfg(test)]
mod tests {
    use crate::span::Spans;

    /// One text for each span.
    fn read(text: &str) -> Result<Vec<String>, String> {
        let mut spans = Spans::default();
        spans.read(text.as_bytes()).map_err(|error| error.to_string())?;
        let row = |span: &crate::span::Span| {
            let name = spans.name(span.place);
            let result = if span.is_error { "failed" } else { "ok" };
            format!("{name} {} under {}, {} ns, {result}", span.id, span.parent, span.duration_ns)
        };
        Ok(spans.all.iter().map(row).collect())
    }

    #[test]
    fn the_three_formats_give_the_same_span() {
        let otlp = r#"{"resourceSpans":[{"resource":{"attributes":[{"key":"service.name","value":{"stringValue":"shop"}}]},
            "scopeSpans":[{"spans":[{"traceId":"0a","spanId":"0b","parentSpanId":"0c","name":"GET /","kind":2,
            "startTimeUnixNano":"1000","endTimeUnixNano":"6000","status":{"code":2}}]}]}]}"#;
        let jaeger = r#"{"data":[{"traceID":"a","spans":[{"traceID":"a","spanID":"b","operationName":"GET /",
            "references":[{"refType":"CHILD_OF","traceID":"a","spanID":"c"}],"startTime":1,"duration":5,
            "tags":[{"key":"error","type":"bool","value":true}],"processID":"p1"}],"processes":{"p1":{"serviceName":"shop"}}}]}"#;
        let zipkin = r#"[{"traceId":"a","id":"b","parentId":"c","name":"GET /","timestamp":1,"duration":5,
            "localEndpoint":{"serviceName":"shop"},"tags":{"error":"500"}}]"#;
        for text in [otlp, jaeger, zipkin] {
            assert_eq!(read(text).expect("valid"), ["shop: GET / 11 under 12, 5000 ns, failed"]);
        }
        assert_eq!(read(&format!("{otlp}\n{otlp}")).expect("valid").len(), 2);
    }

    #[test]
    fn a_file_without_its_end_is_told_from_a_wrong_one() {
        let line = r#"[{"traceId":"a","id":"b","name":"GET /","timestamp":1,"duration":5}]"#;
        let is_truncated = |text: &str| {
            let mut spans = Spans::default();
            let error = spans.read(text.as_bytes()).expect_err("not complete");
            (error.is_truncated(), spans.read_count())
        };
        assert_eq!(is_truncated(&format!("{line}\n{line}\n{}", &line[..30])), (true, 2));
        assert_eq!(is_truncated(&format!("{line}\n{line}\n[x")), (false, 2));
    }

    #[test]
    fn other_files_are_rejected() {
        assert!(read("\u{1f}\u{8b}").expect_err("gzip").contains("compressed"));
        assert!(read("{\"a\": 1}").expect_err("no traces").contains("neither OTLP"));
        assert!(read("[{\"traceId\"").is_err());
        assert!(read("").expect("nothing is wrong").is_empty());
    }
}
