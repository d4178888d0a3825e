//! The OpenAPI description is true, and the manual shows it. `cargo xtask compat openapi` tries
//! many more requests.

use super::json_api::send;
use super::{Fixture, serve_with};
use quorate_api::{ServerOptions, api_sections, start_sagas};
use quorate_http::{Content, ErrorCode, Location, Operation, Parameter, Section, Values};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::Path;

const UPDATE: &str = "UPDATE=1 cargo test -p quorate-api --test etcd openapi";
const KEYSPACES: &str =
    "[[keyspace]]\nname = \"redis\"\nlevel = \"linearizable\"\ndata = \"redis\"\n";
/// The examples that do not fit the state that the earlier ones leave, with their errors.
const REFUSED: &[(&str, &str)] = &[
    ("SplitKeyspace", "invalid_request"),
    ("CancelJob", "conflict"),
    ("ReplaceMember", "conflict"),
    ("MarkStepDone", "conflict"),
    ("MarkStepNotDone", "conflict"),
    // This node has no data directory, so it can have no backup.
    ("EnableBackup", "conflict"),
    ("GetBackupManifest", "conflict"),
    ("GetBackupObject", "conflict"),
    // Their bodies are binary. The tests of the commands send them.
    ("StartLoad", "invalid_request"),
    ("FeedLoad", "invalid_request"),
];

/// The types that a schema allows, if it has several. Each one gets the fields that they have in
/// common.
fn alternatives(schema: &Value) -> Option<Vec<Value>> {
    if let Some(types) = schema["type"].as_array() {
        let mut all = vec![schema.clone(); types.len()];
        all.iter_mut().zip(types).for_each(|(single, kind)| single["type"] = kind.clone());
        return Some(all);
    }
    let mut all = schema["anyOf"].as_array().or(schema["oneOf"].as_array())?.clone();
    for single in all.iter_mut().filter(|_| schema["properties"].is_object()) {
        for (name, field) in schema["properties"].as_object().unwrap() {
            single["properties"][name] = field.clone();
        }
        let required =
            [schema, &*single].map(|part| part["required"].as_array().cloned().unwrap_or_default());
        single["required"] = required.concat().into();
    }
    Some(all)
}

/// Whether `value` has this type. Unlike in JSON Schema, an object with listed fields must have no
/// others. So a new field fails this test until it is described.
fn conforms(description: &Value, schema: &Value, value: &Value) -> bool {
    let of = |schema: &Value, value: &Value| conforms(description, schema, value);
    if let Some(name) = schema["$ref"].as_str() {
        return of(description.pointer(&name[1..]).unwrap(), value);
    } else if let Some(strings) = schema["enum"].as_array() {
        return strings.contains(value);
    } else if let Some(alternatives) = alternatives(schema) {
        return alternatives.iter().any(|candidate| of(candidate, value));
    } else if let Some(string) = schema.get("const") {
        return string == value;
    } else if let Some(is_allowed) = schema.as_bool() {
        return is_allowed;
    }
    match (schema["type"].as_str(), value) {
        (Some("object"), Value::Object(fields)) if schema.get("properties").is_some() => {
            let schema_of =
                |name| schema["properties"].get(name).or(schema.get("additionalProperties"));
            let mut required = schema["required"].as_array().into_iter().flatten();
            required.all(|name| fields.contains_key(name.as_str().unwrap()))
                && fields
                    .iter()
                    .all(|(name, field)| schema_of(name).is_some_and(|schema| of(schema, field)))
        }
        (Some("array"), Value::Array(items)) => items.iter().all(|item| of(&schema["items"], item)),
        (Some("integer"), Value::Number(number)) => !number.is_f64(),
        (None, _)
        | (Some("object"), Value::Object(_))
        | (Some("string"), Value::String(_))
        | (Some("number"), Value::Number(_))
        | (Some("boolean"), Value::Bool(_))
        | (Some("null"), Value::Null) => true,
        _ => false,
    }
}

/// The request line and the headers of an operation's example.
fn example(operation: &Operation) -> (String, String) {
    let mut url = operation.template();
    let mut query = String::new();
    let mut headers = String::new();
    for Parameter { location, name, required, .. } in operation.parameters {
        let Some(value) = required else { continue };
        match location {
            Location::Path => {
                assert!(url.contains(&format!("{{{name}}}")), "{url} has no {name}");
                url = url.replace(&format!("{{{name}}}"), value);
            }
            Location::Query => write!(query, "&{name}={value}").unwrap(),
            Location::Header => write!(headers, "{name}: {value}\r\n").unwrap(),
        }
    }
    assert!(!url.contains('{'), "a parameter of {url} is not described");
    (format!("{} {url}?{query}", operation.method), headers)
}

#[tokio::test]
async fn each_example_gets_a_described_response() {
    let fixture = Fixture::with(KEYSPACES).await;
    let sagas = Some(start_sagas(fixture.node.handle(), Vec::new(), None).unwrap());
    let options = ServerOptions { sagas, ..ServerOptions::default() };
    let front = serve_with(fixture.node.handle().clone(), options).await;
    let description: Value =
        send(front.address, "GET /v1/openapi.json", "", "").await.body.parse().unwrap();
    for reference in description.to_string().split("\"$ref\":\"#").skip(1) {
        let (name, _) = reference.split_once('"').unwrap();
        assert!(description.pointer(name).is_some(), "the type {name} is missing");
    }
    let mut ids = BTreeSet::new();
    let mut wrong = Vec::new();
    let mut job = String::new();
    for (id, operation) in api_sections().into_iter().flat_map(|section| section.operations) {
        let described = described(&description, &operation);
        assert!(described["operationId"] == id && ids.insert(id.clone()), "{id} is not unique");
        if matches!(operation.responses, [(_, Content::Events)]) {
            continue;
        }
        let (line, headers) = example(&operation);
        let body = operation.body.map_or("", |body| body.example);
        if let Some(schema) = described.pointer("/requestBody/content/application~1json/schema") {
            assert!(conforms(&description, schema, &body.parse().unwrap()), "the example of {id}");
        }
        // The other examples name this saga.
        let line = if id == "StartSaga" { format!("{line}id=order-7") } else { line };
        let line = line.replace("/v1/jobs/7", &job);
        let response = send(front.address, &line, &headers, body).await;
        let kind =
            response.head.lines().find_map(|line| line.strip_prefix("content-type: ")).unwrap();
        let schema =
            described["responses"][response.status.to_string()]["content"][kind].get("schema");
        let value: Value = response.body.parse().unwrap();
        if id == "CopyKeyspace" {
            // The job holds its keyspace until it has ended. The examples about jobs name it.
            job = format!("/v1/jobs/{}", value["id"]);
            let ended =
                send(front.address, &format!("GET {job}?wait_ms=60000"), "", "").await.json();
            assert_eq!(ended["phase"], "done");
        }
        let code = REFUSED.iter().find(|(refused, _)| *refused == id).map(|(_, code)| *code);
        if value["code"].as_str() != code
            || !schema.is_some_and(|schema| conforms(&description, schema, &value))
        {
            wrong.push(format!("{id}: {} {value}", response.status));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    front.close().await;
    fixture.close().await;
}

#[tokio::test]
async fn requests_without_a_route_get_an_error_with_a_code() {
    let fixture = Fixture::with(KEYSPACES).await;
    for (line, headers, code) in [
        ("GET /v1/nothing", "", "path_not_found"),
        ("GET /v1/keyspaces/redis/nothing", "", "path_not_found"),
        ("GET /v1/keyspaces/redis/keys/a", "", "key_not_found"),
        ("GET /v1/keyspaces/typo/keys/a", "", "keyspace_not_found"),
        ("GET /v1/keyspaces/redis/keys/a?write=3", "", "invalid_request"),
        ("POST /v1/health", "", "method_not_allowed"),
        ("DELETE /v1/keyspaces", "", "method_not_allowed"),
        ("GET /v1/health", "Origin: http://other.example\r\n", "web_page_refused"),
    ] {
        let response = send(fixture.front.address, line, headers, "").await;
        assert!(
            response.head.contains("content-type: application/problem+json"),
            "{line}: {}",
            response.head
        );
        assert_eq!(response.json()["code"], code, "{line}");
        assert_eq!(response.head.contains("allow: "), code == "method_not_allowed", "{line}");
    }
    fixture.close().await;
}

const INTRODUCTION: &str = "\
These are all requests below `/v1`. [HTTP API](../using/http.md) explains logins, consistency and errors. A node serves the same
description in the format of OpenAPI 3.1 at `/v1/openapi.json`. So does `quorate service sidecar`, for its part of the API.

Bodies are JSON. Their types are written like this:

| notation | meaning |
|---|---|
| `'done'` | this string |
| `1..`, `1..9` | an integer in this range, which includes its ends |
| `[T]` | an array |
| `{a: T, b?: T}` | an object; `b` can be missing. Later releases can add fields to responses |
| `{*: T}` | an object whose other fields have any names |
| `Name` | one of the [types](#types) |
| `flag` | a parameter that counts whatever its value is |
| `bytes` | any content, not JSON |
| `events` | a stream of server-sent events |

## Error codes

Each [error](../using/http.md#errors) has one of these codes. Later releases can add codes, so treat an unknown one by its status.

| status | code | meaning |
|---|---|---|
";

fn quoted<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

/// A schema in the notation of the manual.
fn notation(schema: &Value) -> String {
    let literal = |value: &Value| value.to_string().replace('"', "'");
    if let Some(name) = schema["$ref"].as_str() {
        return name.rsplit('/').next().unwrap().to_owned();
    } else if let Some(values) = schema["enum"].as_array() {
        return values.iter().map(literal).collect::<Vec<_>>().join(" | ");
    } else if let Some(all) = alternatives(schema) {
        return all
            .iter()
            .map(notation)
            .collect::<Vec<_>>()
            .join(" | ")
            .replace("null | null", "null");
    } else if let Some(value) = schema.get("const") {
        return literal(value);
    }
    match (schema["type"].as_str(), &schema["minimum"], &schema["maximum"]) {
        (None, ..) => "any".to_owned(),
        (Some("array"), ..) => format!("[{}]", notation(&schema["items"])),
        (Some("integer"), Value::Number(min), Value::Number(max)) => format!("{min}..{max}"),
        (Some("integer"), Value::Number(min), _) => format!("{min}.."),
        (Some("object"), ..) => {
            let mut fields = Vec::new();
            for (name, field) in schema["properties"].as_object().into_iter().flatten() {
                let is_required =
                    schema["required"].as_array().into_iter().flatten().any(|other| other == name);
                fields.push(format!(
                    "{name}{}: {}",
                    if is_required { "" } else { "?" },
                    notation(field)
                ));
            }
            let others =
                schema.get("additionalProperties").filter(|others| others.as_bool() != Some(false));
            fields.extend(others.map(|others| format!("*: {}", notation(others))));
            format!("{{{}}}", fields.join(", "))
        }
        (Some(kind), ..) => kind.to_owned(),
    }
}

/// The type of a request or a response, from its description.
fn type_of(content: Content, described: &Value) -> String {
    match content {
        Content::Json(_) => {
            notation(&described["content"].as_object().unwrap().values().next().unwrap()["schema"])
        }
        Content::Bytes => "bytes".to_owned(),
        Content::Events => "events".to_owned(),
    }
}

fn described<'a>(description: &'a Value, operation: &Operation) -> &'a Value {
    &description["paths"][operation.template()][operation.method.to_lowercase()]
}

fn write_operation(
    page: &mut String,
    operation: &Operation,
    described: &Value,
) -> std::fmt::Result {
    writeln!(
        page,
        "\n### {} {}\n\n{}.\n",
        operation.method,
        quoted([&*operation.template()].into_iter()),
        operation.summary
    )?;
    for (label, is_required) in [("Required parameters", true), ("Parameters", false)] {
        let outside_path =
            operation.parameters.iter().filter(|parameter| parameter.location != Location::Path);
        let names = quoted(
            outside_path
                .filter(|parameter| parameter.required.is_some() == is_required)
                .map(|parameter| parameter.name),
        );
        if !names.is_empty() {
            writeln!(page, "- {label}: {names}")?;
        }
    }
    if let Some(body) = operation.body {
        writeln!(
            page,
            "- {}: `{}`",
            if body.is_required { "Body" } else { "Optional body" },
            type_of(body.content, &described["requestBody"])
        )?;
    }
    for (status, content) in operation.responses {
        let schema = type_of(*content, &described["responses"][status.to_string()]);
        writeln!(page, "- Status {status}: `{schema}`")?;
    }
    if !operation.errors.is_empty() {
        writeln!(
            page,
            "- Specific errors: {}",
            quoted(operation.errors.iter().map(|code| code.name()))
        )?;
    }
    Ok(())
}

fn write_section(
    page: &mut String,
    Section { topic, operations }: &Section,
    description: &Value,
) -> std::fmt::Result {
    writeln!(
        page,
        "\n## {}\n\n[The guide](../{}) explains these requests.",
        topic.name, topic.page
    )?;
    let mut rows = Vec::new();
    for (_, operation) in operations {
        for (position, parameter) in operation.parameters.iter().enumerate() {
            let location = format!("{:?}", parameter.location).to_lowercase();
            let schema = match parameter.values {
                Values::Flag => "flag".to_owned(),
                _ => notation(&described(description, operation)["parameters"][position]["schema"])
                    .replace('|', "\\|"),
            };
            let row = format!(
                "| `{}` | {location} | `{schema}` | {} |",
                parameter.name, parameter.meaning
            );
            if !rows.contains(&row) {
                rows.push(row);
            }
        }
    }
    if !rows.is_empty() {
        writeln!(
            page,
            "\n| parameter | in | type | meaning |\n|---|---|---|---|\n{}",
            rows.join("\n")
        )?;
    }
    operations.iter().try_for_each(|(_, operation)| {
        write_operation(page, operation, described(description, operation))
    })
}

#[test]
fn the_manual_shows_the_routes() {
    let mut page = format!(
        "# HTTP requests\n\n<!-- Generated from the code. To update it: {UPDATE} -->\n\n{INTRODUCTION}"
    );
    for code in ErrorCode::ALL {
        writeln!(page, "| {} | `{}` | {} |", code.status().as_u16(), code.name(), code.title())
            .unwrap();
    }
    let description = quorate_http::openapi("", &[], &api_sections());
    api_sections()
        .iter()
        .try_for_each(|section| write_section(&mut page, section, &description))
        .unwrap();
    page += "\n## Types\n\nThe OpenAPI description also explains the fields.\n\n| type | definition |\n|---|---|\n";
    for (name, schema) in description["components"]["schemas"].as_object().unwrap() {
        writeln!(page, "| `{name}` | `{}` |", notation(schema).replace('|', "\\|")).unwrap();
    }
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/http.md");
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).unwrap() == page,
        "docs/reference/http.md is out of date; run: {UPDATE}"
    );
}
