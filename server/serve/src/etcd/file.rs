//! etcd's configuration file: flags without dashes, in YAML or JSON.
//!
//! Supports the parts of YAML that such files use: scalars, lists of scalars, and the two sections
//! for certificates, whose entries are flags with a prefix. Anything else is an error with its
//! line.

use std::collections::BTreeMap;

/// The sections, and the prefix that their flags have.
const SECTIONS: [(&str, &str); 2] =
    [("client-transport-security", ""), ("peer-transport-security", "peer-")];

/// The flags in a file, by name. Empty values are left out.
///
/// # Errors
/// The problem, with its line.
pub(super) fn parse(text: &str) -> Result<BTreeMap<String, String>, String> {
    let entries = if text.trim_start().starts_with('{') { json(text)? } else { yaml(text)? };
    let named = entries.into_iter().filter(|(_, _, value)| !value.is_empty());
    named.map(|(section, name, value)| Ok((flag(section.as_deref(), &name)?, value))).collect()
}

/// A section's name, if any, a flag's name, and its value.
type Entry = (Option<String>, String, String);

fn flag(section: Option<&str>, name: &str) -> Result<String, String> {
    let Some(section) = section else { return Ok(name.to_owned()) };
    let known = SECTIONS.iter().find(|(known, _)| *known == section);
    let (_, prefix) =
        known.ok_or_else(|| format!("{section} is not a section of etcd's configuration"))?;
    let side = if prefix.is_empty() { "client-" } else { prefix };
    Ok(match name {
        "allowed-cn" | "allowed-hostname" => format!("{side}cert-{name}"),
        "crl-file" => format!("{side}{name}"),
        _ => format!("{prefix}{name}"),
    })
}

fn json(text: &str) -> Result<Vec<Entry>, String> {
    use serde_json::Value;
    fn scalar(value: &Value) -> String {
        match value {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            Value::Array(values) => values.iter().map(scalar).collect::<Vec<_>>().join(","),
            other => other.to_string(),
        }
    }
    let all: serde_json::Map<String, Value> =
        serde_json::from_str(text).map_err(|error| error.to_string())?;
    let mut entries = Vec::new();
    for (name, value) in &all {
        match value {
            Value::Object(section) => entries.extend(
                section
                    .iter()
                    .map(|(inner, value)| (Some(name.clone()), inner.clone(), scalar(value))),
            ),
            value => entries.push((None, name.clone(), scalar(value))),
        }
    }
    Ok(entries)
}

fn yaml(text: &str) -> Result<Vec<Entry>, String> {
    let mut entries: Vec<Entry> = Vec::new();
    let mut section = None;
    let mut lines = text.lines().enumerate();
    while let Some((at, line)) = lines.next() {
        let line = without_comment(line);
        let content = line.trim();
        if content.is_empty() || content == "---" {
            continue;
        }
        let wrong = |why: &str| format!("line {}: {why}", at + 1);
        if let Some(item) = content.strip_prefix("- ") {
            let (_, _, list) = entries.last_mut().ok_or_else(|| wrong("a list without a flag"))?;
            let separator = if list.is_empty() { "" } else { "," };
            *list = format!("{list}{separator}{}", unquoted(item));
            continue;
        }
        let (name, value) = line.split_once(':').ok_or_else(|| wrong("expected NAME: VALUE"))?;
        let mut value = value.trim().to_owned();
        // A list in brackets can span several lines.
        while value.starts_with('[') && !value.ends_with(']') {
            let (_, more) = lines.next().ok_or_else(|| wrong("the list does not end"))?;
            value.push_str(without_comment(more).trim());
        }
        if value.starts_with(['{', '|', '>', '&', '*', '!']) {
            return Err(wrong("only scalars and lists are supported"));
        }
        let is_inner = name.starts_with([' ', '\t']);
        let name = unquoted(name);
        if !is_inner {
            section = SECTIONS.iter().any(|(known, _)| *known == name).then(|| name.clone());
            if section.is_some() {
                continue;
            }
        } else if section.is_none() {
            return Err(wrong("an indented flag outside of a section"));
        }
        let list = value.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let value = match list {
            Some(items) => {
                let items = items.split(',').map(unquoted).filter(|item| !item.is_empty());
                items.collect::<Vec<_>>().join(",")
            }
            None => unquoted(&value),
        };
        entries.push((section.clone(), name, value));
    }
    Ok(entries)
}

/// A comment starts with a `#` at the beginning of a line or after a space, outside of quotes.
fn without_comment(line: &str) -> &str {
    let mut quote = None;
    let mut before = ' ';
    for (at, character) in line.char_indices() {
        match (quote, character) {
            (None, '#') if before.is_whitespace() => return &line[..at],
            (None, '"' | '\'') if !before.is_alphanumeric() => quote = Some(character),
            (Some(open), _) if character == open => quote = None,
            _ => {}
        }
        before = character;
    }
    line
}

fn unquoted(text: &str) -> String {
    let text = text.trim();
    let inner =
        ['"', '\''].iter().find_map(|quote| text.strip_prefix(*quote)?.strip_suffix(*quote));
    inner.unwrap_or(text).to_owned()
}

#[cfg(test)]
mod tests {
    use super::parse;

    fn check(text: &str, expect: &str) {
        let flags = parse(text).expect(text);
        let flags: Vec<String> =
            flags.into_iter().map(|(name, value)| format!("{name}={value}")).collect();
        assert_eq!(flags.join(" "), expect, "{text}");
    }

    #[test]
    fn files_become_flags() {
        check(
            "# A comment\n---\nname: 'a' # another\nwal-dir:\nsnapshot-count: 10000\nlog-outputs: [stderr, \"x#y\"]\n",
            "log-outputs=stderr,x#y name=a snapshot-count=10000",
        );
        check(
            "client-transport-security:\n  cert-file: c\n  client-cert-auth: true\n  allowed-hostname: h\n  crl-file: r\n\
             peer-transport-security:\n  cert-file: p\n  allowed-cn: n\n\ncors: '*'\n",
            "cert-file=c client-cert-allowed-hostname=h client-cert-auth=true client-crl-file=r cors=* peer-cert-allowed-cn=n \
             peer-cert-file=p",
        );
        check("cipher-suites: [\n  \"A\", # first\n  B\n]\n", "cipher-suites=A,B");
        check(
            "log-outputs:\n  - a\n  - b\nlisten-client-urls: http://h:1,http://i:2",
            "listen-client-urls=http://h:1,http://i:2 log-outputs=a,b",
        );
        check(
            r#"{"name": "a", "peer-transport-security": {"key-file": "k"}, "log-outputs": ["x", "y"]}"#,
            "log-outputs=x,y name=a peer-key-file=k",
        );
    }

    #[test]
    fn what_is_not_understood_is_refused() {
        for (text, part) in [
            ("name: a\n  inner: b", "line 2"),
            ("name", "NAME: VALUE"),
            ("name: |\n  a", "only scalars"),
            ("cors: [a", "does not end"),
            ("- a", "without a flag"),
            ("{\"a\": ", "EOF"),
            ("{\"a\": {\"b\": 1}}", "not a section"),
        ] {
            let error = parse(text).expect_err(text);
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
