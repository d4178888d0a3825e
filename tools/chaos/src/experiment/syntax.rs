//! Reads JSON and YAML.

use serde_json::{Number, Value};
use yaml_rust2::{ScanError, Yaml, YamlLoader};

/// The text is neither JSON nor YAML.
#[derive(Debug, thiserror::Error)]
pub enum SyntaxError {
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("{0}")]
    Yaml(#[from] ScanError),
}

/// Reads a file. Everything that does not begin with `{` is YAML.
///
/// # Errors
/// The first mistake, with its place.
pub(crate) fn read(text: &str) -> Result<Value, SyntaxError> {
    if text.trim_start().starts_with('{') {
        return Ok(serde_json::from_str(text)?);
    }
    let documents = YamlLoader::load_from_str(text)?;
    Ok(documents.first().map_or(Value::Null, json))
}

/// The same value as JSON, in which all keys are texts.
fn json(yaml: &Yaml) -> Value {
    match yaml {
        Yaml::Real(_) => {
            yaml.as_f64().and_then(Number::from_f64).map_or(Value::Null, Value::Number)
        }
        Yaml::Integer(number) => (*number).into(),
        Yaml::String(text) => text.as_str().into(),
        Yaml::Boolean(flag) => (*flag).into(),
        Yaml::Array(all) => all.iter().map(json).collect(),
        Yaml::Hash(all) => {
            let key = |key: &Yaml| match json(key) {
                Value::String(text) => text,
                other => other.to_string(),
            };
            Value::Object(all.iter().map(|(name, value)| (key(name), json(value))).collect())
        }
        Yaml::Alias(_) | Yaml::Null | Yaml::BadValue => Value::Null,
    }
}

#[cfg(test)]
mod tests {
    use super::read;
    use serde_json::json;

    #[test]
    fn yaml_and_json_mean_the_same() {
        let expect = json!({ "a": [1, 2.5, "x", true, null], "b": { "200": "ok" } });
        let yaml = "a: [1, 2.5, x, true, ~]\nb:\n  200: ok\n";
        for text in [yaml, &expect.to_string()] {
            assert_eq!(read(text).expect("valid"), expect, "{text}");
        }
        let error = read("a: [1").expect_err("invalid").to_string();
        assert!(error.contains("line"), "{error}");
    }
}
