//! A short notation for the types of JSON values. It is short enough for a table of routes, and for the manual.

use serde_json::{Map, Value, json};

/// Translates a type to JSON Schema.
///
/// | notation | meaning |
/// |---|---|
/// | `string`, `integer`, `number`, `boolean`, `null`, `object`, `any` | a value of this type |
/// | `'done'` | this string |
/// | `1..`, `1..9` | an integer in this range, which includes its ends |
/// | `[T]` | an array |
/// | `{a: T, b?: T}` | an object; `b` can be missing |
/// | `{*: T}` | an object whose other fields have any names |
/// | `T \| T` | one of these |
/// | `Name` | a named type |
///
/// # Panics
/// If the notation is invalid. It is a constant of the program.
#[must_use]
pub fn json_schema(notation: &str) -> Value {
    let mut parser = Parser { rest: notation };
    let schema = parser.alternatives().filter(|_| parser.rest.trim().is_empty());
    schema.unwrap_or_else(|| panic!("the type `{notation}` is invalid before `{}`", parser.rest))
}

struct Parser<'a> {
    rest: &'a str,
}

impl<'a> Parser<'a> {
    /// Skips `sign`, if it comes next.
    fn skip(&mut self, sign: char) -> Option<()> {
        self.rest = self.rest.trim_start().strip_prefix(sign)?;
        Some(())
    }

    fn word(&mut self) -> Option<&'a str> {
        let text = self.rest.trim_start();
        let end = text.find(|sign: char| !sign.is_ascii_alphanumeric() && !"_-.*".contains(sign));
        let (word, rest) = text.split_at(end.unwrap_or(text.len()));
        self.rest = rest;
        (!word.is_empty()).then_some(word)
    }

    fn alternatives(&mut self) -> Option<Value> {
        let mut all = vec![self.one()?];
        while self.skip('|').is_some() {
            all.push(self.one()?);
        }
        let strings: Option<Vec<&Value>> = all.iter().map(|schema| schema.get("const")).collect();
        match strings {
            Some(strings) => Some(json!({ "type": "string", "enum": strings })),
            None if all.len() == 1 => all.pop(),
            None => Some(json!({ "anyOf": all })),
        }
    }

    fn one(&mut self) -> Option<Value> {
        if self.skip('{').is_some() {
            return self.fields();
        } else if self.skip('[').is_some() {
            let items = self.alternatives()?;
            return self.skip(']').map(|()| json!({ "type": "array", "items": items }));
        } else if self.skip('\'').is_some() {
            let word = self.word()?;
            return self.skip('\'').map(|()| json!({ "const": word }));
        }
        Some(match self.word()? {
            "any" => json!({}),
            name @ ("string" | "integer" | "number" | "boolean" | "null" | "object") => {
                json!({ "type": name })
            }
            name if name.starts_with(char::is_uppercase) => {
                json!({ "$ref": format!("#/components/schemas/{name}") })
            }
            range => {
                let (min, max) = range.split_once("..")?;
                let mut schema = json!({ "type": "integer", "minimum": min.parse::<i64>().ok()? });
                if !max.is_empty() {
                    schema["maximum"] = max.parse::<i64>().ok()?.into();
                }
                schema
            }
        })
    }

    fn fields(&mut self) -> Option<Value> {
        let mut schema = json!({ "type": "object" });
        let mut fields = Map::new();
        let mut required = Vec::new();
        while self.skip('}').is_none() {
            let name = self.word()?;
            let is_optional = self.skip('?').is_some();
            self.skip(':')?;
            let field = self.alternatives()?;
            if name == "*" {
                schema["additionalProperties"] = field;
            } else {
                fields.insert(name.to_owned(), field);
                required.extend((!is_optional).then_some(name));
            }
            self.skip(',');
        }
        schema["properties"] = fields.into();
        if !required.is_empty() {
            schema["required"] = required.into();
        }
        Some(schema)
    }
}

#[cfg(test)]
mod tests {
    use super::json_schema;
    use serde_json::json;

    #[test]
    fn types_become_json_schema() {
        let check = |notation, expect| assert_eq!(json_schema(notation), expect, "{notation}");
        check("any", json!({}));
        check("1..9", json!({ "type": "integer", "minimum": 1, "maximum": 9 }));
        check("'a' | 'b-c'", json!({ "type": "string", "enum": ["a", "b-c"] }));
        check("A | null", json!({ "anyOf": [{ "$ref": "#/components/schemas/A" }, { "type": "null" }] }));
        check("[0..]", json!({ "type": "array", "items": { "type": "integer", "minimum": 0 } }));
        let fields = json!({ "a": { "type": "string" }, "b": {} });
        check(
            "{a: string, b?: any, *: any}",
            json!({ "type": "object", "properties": fields, "required": ["a"], "additionalProperties": {} }),
        );
    }

    #[test]
    fn mistakes_are_noticed() {
        for invalid in ["", "text", "[string", "{a string}", "{a: string", "string string", "'a", "..1"] {
            assert!(std::panic::catch_unwind(|| json_schema(invalid)).is_err(), "{invalid}");
        }
    }
}
