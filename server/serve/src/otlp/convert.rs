//! Converts spans to messages of the OpenTelemetry protocol.

use prost::Message;
use quorate_proto::traces::any_value::Value;
use quorate_trace::{Span, SpanValue};

use quorate_proto::traces::status::StatusCode;
use quorate_proto::traces::{
    self as otlp, AnyValue, ExportTraceServiceRequest, InstrumentationScope, KeyValue, Resource,
    ResourceSpans, ScopeSpans, Status,
};
use quorate_types::Bytes;
use std::collections::BTreeMap;

/// One request with all `spans`, grouped by member.
pub(crate) fn request(
    service_name: &str,
    spans: impl Iterator<Item = Span>,
) -> ExportTraceServiceRequest {
    let mut by_member: BTreeMap<_, Vec<Bytes>> = BTreeMap::new();
    for span in spans {
        by_member
            .entry(span.member.clone())
            .or_default()
            .push(message(span).encode_to_vec().into());
    }
    let resource_spans = by_member.into_iter().map(|(member, spans)| {
        let attributes = vec![
            text("service.name", service_name),
            text("service.instance.id", &member),
            text("service.version", env!("CARGO_PKG_VERSION")),
        ];
        let scope = InstrumentationScope { name: "quorate".to_owned() };
        ResourceSpans {
            resource: Some(Resource { attributes }),
            scope_spans: vec![ScopeSpans { scope: Some(scope), spans }],
        }
    });
    ExportTraceServiceRequest { resource_spans: resource_spans.collect() }
}

fn message(span: Span) -> otlp::Span {
    let attributes = span.attributes.into_iter().map(|(key, value)| match value {
        SpanValue::Number(number) => number_of(key, number),
        SpanValue::String(value) => text(key, &value),
    });
    let parent = span.parent.map(|parent| parent.0.to_be_bytes().to_vec());
    otlp::Span {
        trace_id: span.context.trace.0.to_be_bytes().to_vec().into(),
        span_id: span.context.span.0.to_be_bytes().to_vec().into(),
        parent_span_id: parent.map(Into::into).unwrap_or_default(),
        flags: u32::from(span.context.flags),
        name: span.name.to_owned(),
        kind: span.kind as i32,
        start_time_unix_nano: span.start_unix_ns,
        end_time_unix_nano: span.end_unix_ns,
        attributes: attributes.collect(),
        status: span.error.map(|message| Status { message, code: StatusCode::Error as i32 }),
    }
}

fn text(key: &str, value: &str) -> KeyValue {
    with(key, Value::StringValue(value.to_owned()))
}

fn number_of(key: &str, value: u64) -> KeyValue {
    with(key, Value::IntValue(i64::try_from(value).unwrap_or(i64::MAX)))
}

fn with(key: &str, value: Value) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }) }
}

#[cfg(test)]
mod tests {
    use super::{otlp, request};
    use prost::Message;
    use quorate_proto::traces::any_value::Value;
    use quorate_trace::{SpanSender, SpanValue, Tracer};
    use std::time::Instant;

    #[test]
    fn spans_are_grouped_by_member() {
        let now = Instant::now();
        let spans = ["b", "a", "b"].map(|member| {
            let tracer = Tracer::new(member, 1_000_000, 7, SpanSender::channel().0);
            let (context, _) = tracer.begin(None).expect("recorded");
            let mut span = tracer.span(context, Some(context.span), "step", now, now);
            span.attributes = vec![("n", SpanValue::Number(7))];
            span.error = Some("no room".to_owned());
            span
        });
        let sent = request("store", spans.into_iter());
        let counts: Vec<usize> =
            sent.resource_spans.iter().map(|r| r.scope_spans[0].spans.len()).collect();
        assert_eq!(counts, [1, 2], "a's and b's");
        let span = otlp::Span::decode(&sent.resource_spans[0].scope_spans[0].spans[0][..])
            .expect("a span");
        assert_eq!((span.trace_id.len(), span.span_id.len(), span.name.as_str()), (16, 8, "step"));
        assert_eq!(span.parent_span_id, span.span_id);
        let value = span.attributes[0].value.as_ref().and_then(|value| value.value.clone());
        assert_eq!(value, Some(Value::IntValue(7)));
        assert_eq!(span.status.as_ref().map(|status| status.message.as_str()), Some("no room"));
    }
}
