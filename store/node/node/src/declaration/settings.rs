//! The settings of a keyspace by their names.
//!
//! A setting is a field of [`Keyspace`]. Its flag, its entry in the OpenAPI description and its
//! entry in the schema of the Helm chart are generated from that field.

use super::Keyspace;
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize, de};
use serde_json::{Map, Value, json};
use std::borrow::Cow;
use std::sync::LazyLock;

static SCHEMA: LazyLock<Value> = LazyLock::new(|| {
    let settings = SchemaSettings::draft07().with(|settings| {
        settings.inline_subschemas = true;
        settings.meta_schema = None;
    });
    let generator = settings.with_transform(RecursiveTransform(list_names)).into_generator();
    generator.into_root_schema_for::<Keyspace>().to_value()
});

/// Replaces the alternatives for the variants of an enum by one list of their names.
fn list_names(schema: &mut Schema) {
    let mut names = Vec::new();
    add_names(schema.as_value(), &mut names);
    if !names.is_empty() {
        schema.remove("anyOf");
        schema.remove("oneOf");
        schema.insert("enum".to_owned(), names.into());
    }
}

fn add_names(schema: &Value, names: &mut Vec<Value>) {
    names.extend(schema.get("const").cloned());
    names.extend(schema["enum"].as_array().into_iter().flatten().cloned());
    for alternative in
        ["anyOf", "oneOf"].iter().filter_map(|kind| schema[kind].as_array()).flatten()
    {
        add_names(alternative, names);
    }
}

/// Changes of a declaration. Null resets a setting to its default.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
pub struct Settings(pub Map<String, Value>);

impl Settings {
    /// The name and the JSON Schema of each setting. The name of a keyspace is none.
    pub fn all() -> impl Iterator<Item = (&'static str, &'static Value)> {
        let fields = SCHEMA["properties"].as_object().expect("a struct has fields");
        fields
            .iter()
            .map(|(name, schema)| (name.as_str(), schema))
            .filter(|(name, _)| *name != "name")
    }

    /// `was` with these changes. Whether they fit together is not checked.
    ///
    /// # Errors
    /// If a name is unknown, or a value has the wrong type.
    pub fn applied_to(&self, was: &Keyspace) -> serde_json::Result<Keyspace> {
        let mut all: Map<String, Value> = serde_json::from_value(serde_json::to_value(was)?)?;
        for (name, value) in &self.0 {
            let name = if name == "maxmemory" { "quota_bytes" } else { name };
            if !value.is_null() || SCHEMA["properties"].get(name).is_none() {
                all.insert(name.to_owned(), value.clone());
            } else if is_required(name) {
                return Err(de::Error::custom(format!("`{name}` has no default")));
            } else {
                all.remove(name);
            }
        }
        serde_json::from_value(all.into())
    }
}

fn is_required(name: &str) -> bool {
    SCHEMA["required"].as_array().into_iter().flatten().any(|required| required == name)
}

impl JsonSchema for Settings {
    fn schema_name() -> Cow<'static, str> {
        "Settings".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        let mut fields = Map::new();
        for (name, schema) in Settings::all() {
            let mut schema = schema.clone();
            // A missing setting stays as it is.
            schema.as_object_mut().and_then(|schema| schema.remove("default"));
            let field = if is_required(name) {
                schema
            } else {
                json!({ "anyOf": [schema, { "type": "null" }] })
            };
            fields.insert(name.to_owned(), field);
        }
        json_schema!({
            "description": "Changes of a declaration. Null resets a setting to its default.",
            "type": "object",
            "properties": fields,
            "additionalProperties": false,
        })
    }
}

impl Keyspace {
    /// The JSON Schema of a declaration: draft 7, and without references.
    #[must_use]
    pub fn schema() -> &'static Value {
        &SCHEMA
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::declaration::Data;

    #[test]
    fn null_resets_each_setting_that_has_a_default() {
        let plain = Keyspace::plain("a", Data::Keys);
        let reset = |name: &str| Settings(Map::from_iter([(name.to_owned(), Value::Null)]));
        for (name, _) in Settings::all() {
            assert_eq!(
                reset(name).applied_to(&plain).ok(),
                (name != "level").then(|| plain.clone()),
                "{name}"
            );
        }
        assert_eq!(
            reset("read_only").applied_to(&Keyspace { read_only: true, ..plain.clone() }).unwrap(),
            plain
        );
        assert!(reset("typo").applied_to(&plain).is_err());
    }
}
