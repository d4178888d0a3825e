//! Describes tables of routes in the format of OpenAPI 3.1.

use crate::operation::{Body, Content, Location, Operation, Parameter, Values, json_of};
use crate::problem::{ErrorCode, PROBLEM_JSON, Problem};
use crate::response::JSON;
use crate::routes::Section;
use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// Where a server has its description.
pub const OPENAPI_PATH: &str = "/v1/openapi.json";
/// The operation that returns the description.
pub const OPENAPI: Operation =
    Operation::new("GET", OPENAPI_PATH, "Get the OpenAPI description; this needs no login")
        .responses(&[(200, json_of::<Map<String, Value>>())]);

/// The description of a server with these APIs. Each request to it can have the `errors`.
///
/// # Panics
/// If a table has an invalid example, or two types have the same name.
#[must_use]
pub fn openapi(title: &str, errors: &[ErrorCode], sections: &[Section]) -> Value {
    let settings = SchemaSettings::draft2020_12()
        .with(|settings| settings.definitions_path = "/components/schemas".into());
    // A request can leave out fields that a response always has.
    let mut read = settings.clone().for_deserialize().into_generator();
    let mut written = settings.for_serialize().into_generator();
    let mut paths = json!({});
    let mut tags = Vec::new();
    for Section { topic, operations } in sections {
        let text = format!("The manual explains this in `docs/{}`.", topic.page);
        tags.push(json!({ "name": topic.name, "description": text }));
        for (id, operation) in operations {
            let errors = [errors, topic.errors, operation.errors].concat().into_iter().collect();
            let mut described = json!({
                "operationId": id,
                "tags": [topic.name],
                "summary": operation.summary,
                "parameters": operation.parameters.iter().map(parameter).collect::<Value>(),
                "responses": responses(operation, &errors, &mut written),
            });
            if let Some(body) = &operation.body {
                described["requestBody"] = request_body(body, &mut read);
            }
            paths[operation.template()][operation.method.to_lowercase()] = described;
        }
    }
    json!({
        "openapi": "3.1.0",
        "info": { "title": title, "version": env!("CARGO_PKG_VERSION") },
        "tags": tags,
        "paths": paths,
        "components": { "schemas": named_types(&mut read, &mut written) },
    })
}

/// A type that is both read and written has the schema of requests, which its responses satisfy,
/// too.
fn named_types(read: &mut SchemaGenerator, written: &mut SchemaGenerator) -> Map<String, Value> {
    let mut all = written.take_definitions(true);
    for (name, schema) in read.take_definitions(true) {
        let is_same =
            all.get(&name).is_none_or(|other| other["description"] == schema["description"]);
        assert!(is_same, "two types have the name {name}");
        all.insert(name, schema);
    }
    for name in all.keys() {
        // schemars numbers the later one.
        assert!(!all.contains_key(&format!("{name}2")), "two types have the name {name}");
    }
    all
}

fn parameter(parameter: &Parameter) -> Value {
    let location = match parameter.location {
        Location::Path => "path",
        Location::Query => "query",
        Location::Header => "header",
    };
    let schema = match parameter.values {
        // `false` would count, too.
        Values::Flag => json!({ "type": "string", "enum": ["true"] }),
        Values::Text if parameter.location == Location::Path => {
            json!({ "type": "string", "minLength": 1 })
        }
        Values::Text => json!({ "type": "string" }),
        Values::Number => json!({ "type": "number" }),
        Values::From(min) => json!({ "type": "integer", "minimum": min }),
        Values::Between(min, max) => json!({ "type": "integer", "minimum": min, "maximum": max }),
        Values::OneOf(names) => json!({ "type": "string", "enum": names }),
    };
    let mut described =
        json!({ "name": parameter.name, "in": location, "description": parameter.meaning });
    if let Some(example) = parameter.required {
        described["required"] = true.into();
        described["example"] = match schema["type"].as_str() {
            Some("string") => example.into(),
            _ => example.parse().expect("an example is JSON"),
        };
    }
    described["schema"] = schema;
    described
}

/// The media type and the schema.
fn media(content: Content, generator: &mut SchemaGenerator) -> (&'static str, Value) {
    match content {
        Content::Json(schema) => (JSON, std::mem::take(schema(generator).ensure_object()).into()),
        Content::Bytes => {
            ("application/octet-stream", json!({ "type": "string", "format": "binary" }))
        }
        Content::Events => ("text/event-stream", json!({ "type": "string" })),
    }
}

fn request_body(body: &Body, generator: &mut SchemaGenerator) -> Value {
    let (kind, schema) = media(body.content, generator);
    let example: Value = if kind == JSON {
        body.example.parse().expect("an example is JSON")
    } else {
        body.example.into()
    };
    json!({ "required": body.is_required, "content": { kind: { "schema": schema, "example": example } } })
}

fn responses(
    operation: &Operation,
    errors: &BTreeSet<ErrorCode>,
    generator: &mut SchemaGenerator,
) -> Value {
    let problem = generator.subschema_for::<Problem>();
    let mut all = json!({});
    for code in errors {
        let same = errors.iter().filter(|other| other.status() == code.status());
        let names: Vec<String> = same.map(|code| format!("`{}`", code.name())).collect();
        let content = json!({ PROBLEM_JSON: { "schema": problem } });
        all[code.status().as_str()] =
            json!({ "description": names.join(", "), "content": content });
    }
    for (status, content) in operation.responses {
        let (kind, schema) = media(*content, generator);
        let response = &mut all[status.to_string()];
        if response.is_object() {
            // The type has the further fields of an error, and other errors can have the same
            // status.
            response["content"][PROBLEM_JSON]["schema"] = json!({ "anyOf": [problem, schema] });
        } else {
            let reason = http::StatusCode::from_u16(*status)
                .ok()
                .and_then(|status| status.canonical_reason());
            *response = json!({ "description": reason.expect("a known status"), "content": { kind: { "schema": schema } } });
        }
    }
    all
}
