//! Placeholders in URLs and request bodies: `{input.order}`, or `{reserve.id}` for the result of an
//! earlier step.

use crate::json::Json;
use crate::sizes::{VALUE_LEN_MAX_BYTES, memory_len_bytes};
use serde_json::Value;
use std::fmt::Write;

/// The placeholder for the id of the saga.
pub(crate) const SAGA_ID: &str = "saga.id";
/// The placeholder for why the saga has failed.
pub(crate) const SAGA_REASON: &str = "saga.reason";
/// The first segment of the placeholders for secrets.
pub(crate) const SECRET: &str = "secret";
const HEADER_LEN_MAX_BYTES: usize = 4096;

/// The values for placeholders, by the first segment of their path.
pub(crate) trait Scope {
    fn root(&self, name: &str) -> Option<&Json>;

    fn find(&self, path: &str) -> Option<&Json> {
        walk(self.root(root_of(path))?, path)
    }
}

/// The first segment of a path.
pub(crate) fn root_of(path: &str) -> &str {
    path.split('.').next().unwrap_or(path)
}

/// The value at a path, from its root on.
pub(crate) fn walk<'a>(root: &'a Json, path: &str) -> Option<&'a Json> {
    path.split('.').skip(1).try_fold(root, |value, word| match value {
        Json::Array(items) => items.get(word.parse::<usize>().ok()?),
        value => value.get(word),
    })
}

/// Checks one root before the others have values: their placeholders count as filled.
pub(crate) struct SingleRoot<'a> {
    pub(crate) root: &'a str,
    pub(crate) value: &'a Json,
}

impl Scope for SingleRoot<'_> {
    fn root(&self, name: &str) -> Option<&Json> {
        (name == self.root).then_some(self.value)
    }

    fn find(&self, path: &str) -> Option<&Json> {
        static FILLED: Json = Json::Bool(true);
        self.root(root_of(path)).map_or(Some(&FILLED), |root| walk(root, path))
    }
}

/// One part of a template.
#[derive(PartialEq, Debug)]
enum Part<'a> {
    Text(&'a str),
    Path(&'a str),
}

/// A placeholder without a closing brace.
#[derive(PartialEq, Debug)]
pub(crate) struct Unclosed;

fn parts(mut rest: &str) -> Result<Vec<Part<'_>>, Unclosed> {
    let mut parts = Vec::new();
    while let Some((text, after)) = rest.split_once('{') {
        let (path, behind) = after.split_once('}').ok_or(Unclosed)?;
        parts.extend([Part::Text(text), Part::Path(path)]);
        rest = behind;
    }
    parts.push(Part::Text(rest));
    parts.retain(|part| *part != Part::Text(""));
    Ok(parts)
}

/// All paths in a text.
pub(crate) fn paths(text: &str) -> Result<Vec<&str>, Unclosed> {
    let path = |part| if let Part::Path(path) = part { Some(path) } else { None };
    Ok(parts(text)?.into_iter().filter_map(path).collect())
}

/// All paths in the texts of a JSON value.
pub(crate) fn paths_of_value(value: &Value) -> Result<Vec<&str>, Unclosed> {
    match value {
        Value::String(text) => paths(text),
        Value::Array(items) => collect(items.iter()),
        Value::Object(fields) => collect(fields.values()),
        _ => Ok(Vec::new()),
    }
}

fn collect<'a>(values: impl Iterator<Item = &'a Value>) -> Result<Vec<&'a str>, Unclosed> {
    let all: Vec<Vec<&str>> = values.map(paths_of_value).collect::<Result<_, _>>()?;
    Ok(all.concat())
}

/// The path, if a text is only a placeholder.
pub(crate) fn lone_path(text: &str) -> Option<&str> {
    if let [Part::Path(path)] = parts(text).ok()?[..] { Some(path) } else { None }
}

/// The memory of the values for `paths`. Those without a value do not count. `None` if it is too
/// much.
pub(crate) fn filled_len_bytes(paths: &[&str], scope: &impl Scope) -> Option<usize> {
    let mut values = paths.iter().filter_map(|path| scope.find(path));
    values.try_fold(0, |sum, value| {
        Some(sum + memory_len_bytes(value)).filter(|sum| *sum <= VALUE_LEN_MAX_BYTES)
    })
}

/// A short template can repeat a long value thousands of times.
fn check_len(paths: Result<Vec<&str>, Unclosed>, scope: &impl Scope) -> Result<(), String> {
    let too_much = || {
        format!("the values for the placeholders need more than {} MiB", VALUE_LEN_MAX_BYTES >> 20)
    };
    filled_len_bytes(&paths.unwrap_or_default(), scope).map(drop).ok_or_else(too_much)
}

/// Replaces the placeholders in a URL, with escapes.
///
/// # Errors
/// What has no value, or that the values are too large.
pub(crate) fn url(text: &str, scope: &impl Scope) -> Result<String, String> {
    check_len(paths(text), scope)?;
    let mut url = String::new();
    for part in parts(text).unwrap_or_default() {
        match part {
            Part::Text(text) => url.push_str(text),
            Part::Path(path) => match plain(path, scope)?.as_str() {
                // Servers read them as a way out of the path that the definition names.
                "." | ".." => {
                    return Err(format!("{{{path}}} is dots, which a URL cannot contain"));
                }
                text => escape(&mut url, text),
            },
        }
    }
    Ok(url)
}

/// Replaces the placeholders in a text.
///
/// # Errors
/// What has no value, or that the values are too large.
pub(crate) fn text(text: &str, scope: &impl Scope) -> Result<String, String> {
    check_len(paths(text), scope)?;
    filled_text(text, scope)
}

fn filled_text(text: &str, scope: &impl Scope) -> Result<String, String> {
    let part = |part: &Part<'_>| match part {
        Part::Text(text) => Ok((*text).to_owned()),
        Part::Path(path) => plain(path, scope),
    };
    parts(text).unwrap_or_default().iter().map(part).collect()
}

/// Replaces the placeholders in a JSON value. A text that is only a placeholder becomes the value
/// itself, of any type.
///
/// # Errors
/// What has no value, or that the values are too large.
pub(crate) fn value(template: &Value, scope: &impl Scope) -> Result<Json, String> {
    check_len(paths_of_value(template), scope)?;
    filled(template, scope)
}

fn filled(template: &Value, scope: &impl Scope) -> Result<Json, String> {
    Ok(match template {
        Value::String(text) => match lone_path(text) {
            Some(path) => found(path, scope)?.clone(),
            None => Json::String(filled_text(text, scope)?),
        },
        Value::Array(items) => {
            Json::Array(items.iter().map(|item| filled(item, scope)).collect::<Result<_, _>>()?)
        }
        Value::Object(fields) => {
            let field = |(name, field)| Ok((String::clone(name), filled(field, scope)?));
            Json::Object(fields.iter().map(field).collect::<Result<_, String>>()?)
        }
        other => other.clone().into(),
    })
}

/// A piece of the value of a header.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum HeaderPart {
    Text(String),
    /// The name of a secret. Only the code that sends the request knows its value.
    Secret(String),
}

/// The name of the secret that a path stands for.
pub(crate) fn secret_of(path: &str) -> Option<&str> {
    path.strip_prefix(SECRET)?.strip_prefix('.')
}

/// Replaces the placeholders in a header, except those of secrets. So no input can name a secret.
///
/// # Errors
/// What has no value, or one that a header cannot contain.
pub(crate) fn header(text: &str, scope: &impl Scope) -> Result<Vec<HeaderPart>, String> {
    check_len(paths(text), scope)?;
    let part = |part: Part<'_>| {
        match part {
        Part::Text(text) => Ok(HeaderPart::Text(text.to_owned())),
        Part::Path(path) => match secret_of(path) {
            Some(name) => Ok(HeaderPart::Secret(name.to_owned())),
            None => Some(plain(path, scope)?).filter(|text| fits_header(text)).map(HeaderPart::Text).ok_or_else(|| {
                format!("{{{path}}} is not up to {HEADER_LEN_MAX_BYTES} printable ASCII characters, as a header must be")
            }),
        },
    }
    };
    parts(text).unwrap_or_default().into_iter().map(part).collect()
}

pub(crate) fn fits_header(text: &str) -> bool {
    text.len() <= HEADER_LEN_MAX_BYTES && text.bytes().all(|byte| (b' '..=b'~').contains(&byte))
}

fn found<'a>(path: &str, scope: &'a impl Scope) -> Result<&'a Json, String> {
    scope.find(path).ok_or_else(|| format!("{{{path}}} has no value"))
}

pub(crate) fn plain(path: &str, scope: &impl Scope) -> Result<String, String> {
    match found(path, scope)? {
        Json::String(text) => Ok(text.clone()),
        Json::Null | Json::Array(_) | Json::Object(_) => {
            Err(format!("{{{path}}} is neither a text nor a number"))
        }
        number => Ok(number.to_string()),
    }
}

/// Escapes everything that has a meaning in a URL (RFC 3986, section 2.3).
fn escape(url: &mut String, text: &str) {
    for byte in text.bytes() {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' => {
                url.push(char::from(byte));
            }
            other => write!(url, "%{other:02X}").expect("a string takes everything"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        HeaderPart, Scope, SingleRoot, Unclosed, header, paths, paths_of_value, url, value,
    };
    use crate::json::Json;
    use serde_json::json;

    struct All(Json);

    fn all(value: serde_json::Value) -> All {
        All(value.into())
    }

    impl Scope for All {
        fn root(&self, name: &str) -> Option<&Json> {
            self.0.get(name)
        }
    }

    #[test]
    fn placeholders_are_replaced_and_escaped() {
        let scope = all(
            json!({"input": {"order": "a/b", "lines": [{"count": 3}], "none": null, "up": ".."}}),
        );
        let check = |text: &str, expect: Result<&str, &str>| {
            assert_eq!(url(text, &scope).as_deref().map_err(String::as_str), expect, "{text}");
        };
        check("http://a/b", Ok("http://a/b"));
        check("http://a/{input.order}/x", Ok("http://a/a%2Fb/x"));
        check("http://a/{input.lines.0.count}", Ok("http://a/3"));
        check("http://a/{input.lines.1.count}", Err("{input.lines.1.count} has no value"));
        check("http://a/{charge.id}", Err("{charge.id} has no value"));
        check("http://a/{input.up}/x", Err("{input.up} is dots, which a URL cannot contain"));
        check("http://a/{input.none}", Err("{input.none} is neither a text nor a number"));
    }

    #[test]
    fn a_lone_placeholder_keeps_its_type() {
        let scope = all(json!({"input": {"amount": 5, "name": "ann"}}));
        let template =
            json!({"sum": "{input.amount}", "text": ["{input.name} pays {input.amount}"], "n": 1});
        let expect = json!({"sum": 5, "text": ["ann pays 5"], "n": 1});
        assert_eq!(value(&template, &scope), Ok(expect.into()));
        assert_eq!(value(&json!("{input}"), &scope), Ok(scope.0.get("input").unwrap().clone()));
        assert!(value(&json!({"a": "{x}"}), &scope).is_err());
    }

    #[test]
    fn one_root_is_checked_before_the_others_are_known() {
        let scope = SingleRoot { root: "a", value: &json!({"id": 7, "list": []}).into() };
        assert_eq!(
            url("http://a/{a.id}/{b.id}/{input.x.y}", &scope),
            Ok("http://a/7/true/true".to_owned())
        );
        assert_eq!(
            url("http://a/{b.id}/{a.name}", &scope),
            Err("{a.name} has no value".to_owned())
        );
        assert!(url("http://a/{a.list}", &scope).is_err());
    }

    #[test]
    fn a_value_is_not_repeated_without_a_limit() {
        let scope = all(json!({"input": "x".repeat(100_000)}));
        let too_much = "the values for the placeholders need more than 4 MiB";
        assert!(value(&json!(vec!["{input}"; 40]), &scope).is_ok());
        assert_eq!(value(&json!(vec!["{input}"; 42]), &scope).expect_err("too large"), too_much);
        assert_eq!(url(&"{input}".repeat(42), &scope).expect_err("too large"), too_much);
        assert_eq!(super::text(&"{input}".repeat(42), &scope).expect_err("too large"), too_much);
    }

    #[test]
    fn an_input_can_neither_name_a_secret_nor_add_a_header() {
        let scope = all(json!({"input": {"trick": "{secret.key}", "lines": "a\r\nhost: b"}}));
        let expect =
            [HeaderPart::Secret("key".to_owned()), HeaderPart::Text("{secret.key}".to_owned())];
        assert_eq!(header("{secret.key}{input.trick}", &scope).unwrap(), expect);
        assert!(header("{input.lines}", &scope).is_err());
    }

    #[test]
    fn paths_are_found() {
        assert_eq!(paths("{a.b}c{d}"), Ok(vec!["a.b", "d"]));
        assert_eq!(paths("a{b"), Err(Unclosed));
        assert_eq!(paths_of_value(&json!({"x": ["{a.b}", 1], "y": "{c}"})), Ok(vec!["a.b", "c"]));
    }
}
