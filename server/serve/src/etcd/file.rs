//! etcd's configuration file: flags without dashes, in YAML or JSON.
//!
//! Supports the parts of YAML that such files use: scalars, lists of scalars, and the two sections
//! for certificates, whose entries are flags with a prefix. Anything else is an error with its
//! line.

use std::collections::BTreeMap;
use std::str::Chars;
use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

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

/// Reads the parser's events. Its typed values would turn the cluster token `007` into `7`.
fn yaml(text: &str) -> Result<Vec<Entry>, String> {
    // etcd accepts a closing bracket in the column of its flag. This parser needs it indented.
    let indented = |line: &str| {
        if line.trim_start().starts_with(']') { format!(" {line}\n") } else { format!("{line}\n") }
    };
    let text: String = text.lines().map(indented).collect();
    let mut reader = YamlReader { parser: Parser::new_from_str(&text), line: 1 };

    loop {
        match reader.event()? {
            Event::StreamStart | Event::DocumentStart => {}
            Event::MappingStart(..) => return reader.entries(None),
            Event::StreamEnd => return Ok(Vec::new()),
            Event::Scalar(text, ..) if text.is_empty() => return Ok(Vec::new()),
            _ => return Err(reader.error("expected NAME: VALUE")),
        }
    }
}

struct YamlReader<'a> {
    parser: Parser<Chars<'a>>,
    /// The line of the last event.
    line: usize,
}

impl YamlReader<'_> {
    fn event(&mut self) -> Result<Event, String> {
        let (event, marker) = self
            .parser
            .next_token()
            .map_err(|error| format!("line {}: {}", error.marker().line(), error.info()))?;
        self.line = marker.line();
        Ok(event)
    }

    fn error(&self, why: &str) -> String {
        format!("line {}: {why}", self.line)
    }

    /// The entries of a mapping that has begun.
    fn entries(&mut self, section: Option<&str>) -> Result<Vec<Entry>, String> {
        let mut entries = Vec::new();
        loop {
            let name = match self.event()? {
                Event::MappingEnd => return Ok(entries),
                event => self.scalar(event)?,
            };

            let value = match self.event()? {
                Event::MappingStart(..) if section.is_none() => {
                    entries.extend(self.entries(Some(&name))?);
                    continue;
                }
                Event::SequenceStart(..) => self.list()?,
                event => self.scalar(event)?,
            };
            entries.push((section.map(str::to_owned), name, value));
        }
    }

    /// The items of a list that has begun, comma-separated.
    fn list(&mut self) -> Result<String, String> {
        let mut items = Vec::new();
        loop {
            match self.event()? {
                Event::SequenceEnd => break,
                event => items.push(self.scalar(event)?),
            }
        }
        items.retain(|item| !item.is_empty());
        Ok(items.join(","))
    }

    /// The text of a scalar. It is empty for null.
    fn scalar(&self, event: Event) -> Result<String, String> {
        match event {
            Event::Scalar(text, TScalarStyle::Plain, ..) if text == "~" || text == "null" => {
                Ok(String::new())
            }
            Event::Scalar(text, ..) => Ok(text),
            _ => Err(self.error("only scalars and lists are supported")),
        }
    }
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
        check("cipher-suites: [\n  \"A\"\n]\nname: a\n", "cipher-suites=A name=a");
        check("initial-cluster-token: 007\nwal-dir: null\n", "initial-cluster-token=007");
        check("# Nothing\n", "");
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
            ("name: &n a\ncors: *n", "line 2: only scalars"),
            ("name:\n  a: b", "not a section"),
            ("cors: [a", "line "),
            ("- a", "NAME: VALUE"),
            ("{\"a\": ", "EOF"),
            ("{\"a\": {\"b\": 1}}", "not a section"),
        ] {
            let error = parse(text).expect_err(text);
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
