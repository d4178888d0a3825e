//! Describes tables of routes in the format of OpenAPI 3.1.

use crate::operation::{Body, Location, Operation, Parameter};
use crate::problem::{ErrorCode, PROBLEM_JSON};
use crate::response::JSON;
use crate::routes::Section;
use crate::schema::json_schema;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Where a server has its description.
pub const OPENAPI_PATH: &str = "/v1/openapi.json";
/// The operation that returns the description.
pub const OPENAPI: Operation =
    Operation::new("GET", OPENAPI_PATH, "Get the OpenAPI description; this needs no login")
        .responses(&[(200, "object")]);
/// An error can have further fields, and later releases can add codes.
const PROBLEM: &str = "{type: string, title: string, status: integer, detail: string, code: string, *: any}";

/// The description of a server with these APIs. Each request to it can have the `errors`.
///
/// # Panics
/// If a table has an invalid type or example.
#[must_use]
pub fn openapi(title: &str, errors: &[ErrorCode], sections: &[Section]) -> Value {
    let mut paths = json!({});
    let mut schemas = json!({ "Problem": json_schema(PROBLEM) });
    let mut tags = Vec::new();
    for Section { topic, operations } in sections {
        let text = format!("The manual explains this in `docs/{}`.", topic.page);
        tags.push(json!({ "name": topic.name, "description": text }));
        for (name, schema) in topic.schemas {
            assert!(schemas.get(name).is_none(), "two types have the name {name}");
            schemas[name] = json_schema(schema);
        }
        for (id, operation) in operations {
            let errors = [errors, topic.errors, operation.errors].concat().into_iter().collect();
            let mut described = json!({
                "operationId": id,
                "tags": [topic.name],
                "summary": operation.summary,
                "parameters": operation.parameters.iter().map(parameter).collect::<Value>(),
                "responses": responses(operation, &errors),
            });
            if let Some(body) = &operation.body {
                described["requestBody"] = request_body(body);
            }
            paths[operation.template()][operation.method.to_lowercase()] = described;
        }
    }
    json!({
        "openapi": "3.1.0",
        "info": { "title": title, "version": env!("CARGO_PKG_VERSION") },
        "tags": tags,
        "paths": paths,
        "components": { "schemas": schemas },
    })
}

fn parameter(parameter: &Parameter) -> Value {
    let location = match parameter.location {
        Location::Path => "path",
        Location::Query => "query",
        Location::Header => "header",
    };
    // `false` would count, too.
    let schema = json_schema(if parameter.schema == "flag" { "'true'" } else { parameter.schema });
    let mut described = json!({ "name": parameter.name, "in": location, "description": parameter.meaning });
    if let Some(example) = parameter.required {
        described["required"] = true.into();
        described["example"] = match schema["type"].as_str() {
            Some("string") => example.into(),
            _ => example.parse().expect("an example is JSON"),
        };
    }
    described["schema"] = schema;
    if parameter.location == Location::Path {
        described["schema"]["minLength"] = 1.into();
    }
    described
}

fn request_body(body: &Body) -> Value {
    let content = if body.schema == "bytes" {
        let schema = json!({ "type": "string", "format": "binary" });
        json!({ "application/octet-stream": { "schema": schema, "example": body.example } })
    } else {
        let example: Value = body.example.parse().expect("an example is JSON");
        json!({ JSON: { "schema": json_schema(body.schema), "example": example } })
    };
    json!({ "required": body.is_required, "content": content })
}

fn responses(operation: &Operation, errors: &BTreeSet<ErrorCode>) -> Value {
    let mut all = json!({});
    for code in errors {
        let same = errors.iter().filter(|other| other.status() == code.status());
        let names: Vec<String> = same.map(|code| format!("`{}`", code.name())).collect();
        let content = json!({ PROBLEM_JSON: { "schema": json_schema("Problem") } });
        all[code.status().as_str()] = json!({ "description": names.join(", "), "content": content });
    }
    for (status, schema) in operation.responses {
        let (kind, schema) = match *schema {
            "events" => ("text/event-stream", "string"),
            "bytes" => ("application/octet-stream", "string"),
            schema => (if *status < 400 { JSON } else { PROBLEM_JSON }, schema),
        };
        let response = &mut all[status.to_string()];
        response["content"] = json!({ kind: { "schema": json_schema(schema) } });
        if response.get("description").is_none() {
            let reason =
                http::StatusCode::from_u16(*status).ok().and_then(|status| status.canonical_reason());
            response["description"] = reason.expect("a known status").into();
        }
    }
    all
}
