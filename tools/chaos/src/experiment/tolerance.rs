//! Whether the output of a probe is as expected.

use regex_lite::Regex;
use serde_json::Value;
use serde_json_path::JsonPath;

/// Compares the output of a probe with its tolerance.
///
/// # Errors
/// If the tolerance itself is invalid.
pub(crate) fn holds(tolerance: &Value, output: &Value) -> Result<bool, String> {
    // HTTP and processes return an object, of which the status counts.
    let status = output.get("status");

    match tolerance {
        Value::Array(allowed) => match (status, allowed.as_slice()) {
            (Some(status), allowed) => Ok(allowed.contains(status)),
            // Two values are a range, unless they are compared with a status.
            (None, [low, high]) => is_between(output, low, high),
            (None, allowed) => Ok(allowed.contains(output)),
        },
        Value::Object(rule) => {
            let text = |name: &str| rule.get(name).and_then(Value::as_str);
            let target = target(output, text("target"));

            match text("type") {
                Some("regex") => {
                    let pattern = text("pattern").ok_or("a regex needs a `pattern`")?;
                    let pattern = Regex::new(pattern).map_err(|error| error.to_string())?;
                    let text = target.as_str().map_or_else(|| target.to_string(), str::to_owned);
                    Ok(pattern.is_match(&text))
                }
                Some("range") => {
                    match rule.get("range").and_then(Value::as_array).map(Vec::as_slice) {
                        Some([low, high]) => is_between(&target, low, high),
                        _ => Err("a range needs two numbers".to_owned()),
                    }
                }
                Some("jsonpath") => {
                    let found = select(&target, text("path").ok_or("a jsonpath needs a `path`")?)?;
                    let has_count = match rule.get("count").and_then(Value::as_u64) {
                        Some(count) => found.len() as u64 == count,
                        None => !found.is_empty(),
                    };
                    let is_expected = match rule.get("expect") {
                        None => true,
                        Some(Value::Array(expect)) => found.iter().copied().eq(expect),
                        Some(expect) => found == [expect],
                    };
                    Ok(has_count && is_expected)
                }
                other => Err(format!(
                    "the tolerance type {} is not supported",
                    other.unwrap_or("(none)")
                )),
            }
        }
        Value::Number(_) => Ok(status.unwrap_or(output) == tolerance),
        scalar => Ok(output == scalar),
    }
}

/// The values at a JSONPath (RFC 9535).
fn select<'a>(root: &'a Value, path: &str) -> Result<Vec<&'a Value>, String> {
    let parsed = JsonPath::parse(path.trim())
        .map_err(|error| format!("the path `{path}` is invalid: {error}"))?;
    Ok(parsed.query(root).all())
}

/// The part of the output that a rule is about. Text that is JSON is read.
fn target(output: &Value, name: Option<&str>) -> Value {
    let usual = ["body", "stdout"].iter().find_map(|name| output.get(name));
    let part = name.and_then(|name| output.get(name)).or(usual).unwrap_or(output);
    let read = part.as_str().and_then(|text| serde_json::from_str::<Value>(text).ok());
    read.filter(|value| value.is_object() || value.is_array()).unwrap_or_else(|| part.clone())
}

fn is_between(value: &Value, low: &Value, high: &Value) -> Result<bool, String> {
    let (Some(low), Some(high)) = (low.as_f64(), high.as_f64()) else {
        return Err("a range needs two numbers".to_owned());
    };
    let number = value.as_f64().or_else(|| value.as_str()?.trim().parse().ok());
    Ok(number.is_some_and(|number| (low..=high).contains(&number)))
}

#[cfg(test)]
mod tests {
    use super::holds;
    use serde_json::{Value, json};

    #[test]
    fn each_kind_of_tolerance() {
        let http = json!({ "status": 200, "headers": {}, "body": { "items": [{ "id": 1 }, { "id": 2 }] } });
        let process = json!({ "status": 0, "stdout": "took 12 ms\n", "stderr": "" });
        let check = |tolerance: Value, output: &Value, expect| {
            assert_eq!(holds(&tolerance, output), Ok(expect), "{tolerance} of {output}");
        };
        check(json!(200), &http, true);
        check(json!(404), &http, false);
        // Of a status, two numbers are two allowed ones, and no range.
        check(json!([199, 299]), &http, false);
        check(json!([200, 204]), &http, true);
        check(json!([1, 5]), &json!(3), true);
        check(json!([1, 5, 7]), &json!(3), false);
        check(json!(true), &json!(true), true);
        check(json!("x"), &json!("x"), true);
        check(
            json!({ "type": "regex", "pattern": "took \\d+ ms", "target": "stdout" }),
            &process,
            true,
        );
        check(json!({ "type": "range", "range": [1, 3] }), &json!("2.5"), true);
        check(
            json!({ "type": "jsonpath", "path": "$.items[*].id", "expect": [1, 2] }),
            &http,
            true,
        );
        check(json!({ "type": "jsonpath", "path": "$.items[*].id", "count": 3 }), &http, false);
        assert!(holds(&json!({ "type": "probe" }), &http).is_err());
        assert!(holds(&json!({ "type": "regex", "pattern": "(" }), &http).is_err());
    }

    #[test]
    fn paths_select_values() {
        let root = json!({ "a": [{ "id": 1 }, { "id": 2, "b": { "id": 3 } }], "x y": 4 });
        let check = |path, expect| {
            assert_eq!(json!(super::select(&root, path).expect("valid")), expect, "{path}");
        };
        check("$.a[0].id", json!([1]));
        check("$.a[-1].b", json!([{ "id": 3 }]));
        check("$.a[*].id", json!([1, 2]));
        check("$['x y']", json!([4]));
        check("$..id", json!([1, 2, 3]));
        check("$.none.id", json!([]));
        check("$.a[?(@.b)].id", json!([2]));
        check("$.a[0:1].id", json!([1]));
        for path in ["a", "$.", "$.a[0"] {
            assert!(super::select(&root, path).is_err(), "{path}");
        }
    }
}
