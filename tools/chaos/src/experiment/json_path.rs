//! The common part of JSONPath (RFC 9535): names, indexes, wildcards and descendants. There are no filters.

use serde_json::Value;

/// The values at `path`.
///
/// # Errors
/// If the path is invalid or uses something else.
pub(crate) fn select<'a>(root: &'a Value, path: &str) -> Result<Vec<&'a Value>, String> {
    let unsupported = || format!("the path `{path}` is invalid, or uses filters or slices");
    let mut rest = path.trim().strip_prefix('$').ok_or_else(unsupported)?;
    let mut found = vec![root];
    while !rest.is_empty() {
        if let Some(after) = rest.strip_prefix("..") {
            found = found.into_iter().flat_map(descendants).collect();
            rest = after;
            if rest.starts_with('[') {
                continue;
            }
        } else if let Some(after) = rest.strip_prefix('.') {
            rest = after;
        } else if let Some(after) = rest.strip_prefix('[') {
            let (selector, after) = after.split_once(']').ok_or_else(unsupported)?;
            let quoted = selector.trim().trim_matches(['\'', '"']);
            let is_name = quoted.len() + 2 == selector.trim().len();
            let index = selector.trim().parse::<i64>().ok();
            if !is_name && index.is_none() && quoted != "*" {
                return Err(unsupported());
            }
            found =
                found.into_iter().flat_map(|value| step(value, quoted, index.filter(|_| !is_name))).collect();
            rest = after;
            continue;
        } else {
            return Err(unsupported());
        }
        let end = rest.find(['.', '[']).unwrap_or(rest.len());
        let (name, after) = rest.split_at(end);
        if name.is_empty() {
            return Err(unsupported());
        }
        found = found.into_iter().flat_map(|value| step(value, name, None)).collect();
        rest = after;
    }
    Ok(found)
}

fn step<'a>(value: &'a Value, name: &str, index: Option<i64>) -> Vec<&'a Value> {
    match (value, index) {
        (Value::Array(all), Some(index)) => {
            let place = if index < 0 { all.len() as i64 + index } else { index };
            usize::try_from(place).ok().and_then(|place| all.get(place)).into_iter().collect()
        }
        (Value::Array(all), None) if name == "*" => all.iter().collect(),
        (Value::Object(all), None) if name == "*" => all.values().collect(),
        (Value::Object(all), None) => all.get(name).into_iter().collect(),
        _ => Vec::new(),
    }
}

/// The value itself and everything in it.
fn descendants(value: &Value) -> Vec<&Value> {
    let children: Vec<&Value> = match value {
        Value::Array(all) => all.iter().collect(),
        Value::Object(all) => all.values().collect(),
        _ => Vec::new(),
    };
    std::iter::once(value).chain(children.into_iter().flat_map(descendants)).collect()
}

#[cfg(test)]
mod tests {
    use super::select;
    use serde_json::json;

    #[test]
    fn paths_select_values() {
        let root = json!({ "a": [{ "id": 1 }, { "id": 2, "b": { "id": 3 } }], "x y": 4 });
        let check = |path, expect| {
            let found: Vec<_> = select(&root, path).expect("valid").into_iter().cloned().collect();
            assert_eq!(json!(found), expect, "{path}");
        };
        check("$.a[0].id", json!([1]));
        check("$.a[-1].b", json!([{ "id": 3 }]));
        check("$.a[*].id", json!([1, 2]));
        check("$['x y']", json!([4]));
        check("$..id", json!([1, 2, 3]));
        check("$.none.id", json!([]));
        for path in ["a", "$.a[?(@.id)]", "$.a[0:1]", "$.", "$.a[0"] {
            assert!(select(&root, path).is_err(), "{path}");
        }
    }
}
