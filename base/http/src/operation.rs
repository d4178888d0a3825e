//! What the description of an API says about one method and path.

use crate::problem::ErrorCode;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;

/// What the body of a request or a response contains.
#[derive(Clone, Copy, Debug)]
pub enum Content {
    /// The result of [`json_of`].
    Json(fn(&mut SchemaGenerator) -> Schema),
    Bytes,
    /// A stream of server-sent events.
    Events,
}

/// JSON of the type that the handler reads or writes.
#[must_use]
pub const fn json_of<T: JsonSchema>() -> Content {
    Content::Json(SchemaGenerator::subschema_for::<T>)
}

/// A response without fields.
#[derive(Serialize, JsonSchema, Debug)]
#[schemars(inline)]
pub struct Empty {}

/// The values that a parameter can have.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Values {
    /// The parameter counts whatever its value is.
    Flag,
    Text,
    Number,
    /// The integers from this one on.
    From(i64),
    /// The integers in a range, which includes its ends.
    Between(i64, i64),
    OneOf(&'static [&'static str]),
}

impl Values {
    /// The integers from `min` on that have 32 bits.
    #[must_use]
    pub const fn u32_from(min: i64) -> Values {
        Values::Between(min, u32::MAX as i64)
    }
}

/// One method and path.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    pub method: &'static str,
    /// As in axum, `{name}` stands for a segment, and `{*name}` for the rest of the path. `{name?}`
    /// can be empty.
    pub path: &'static str,
    pub summary: &'static str,
    pub parameters: &'static [Parameter],
    pub body: Option<Body>,
    /// The statuses with a type of their own.
    pub responses: &'static [(u16, Content)],
    /// The errors besides those of its whole API.
    pub errors: &'static [ErrorCode],
}

/// The body of a request.
#[derive(Clone, Copy, Debug)]
pub struct Body {
    pub content: Content,
    pub example: &'static str,
    pub is_required: bool,
}

impl Operation {
    #[must_use]
    pub const fn new(method: &'static str, path: &'static str, summary: &'static str) -> Operation {
        Operation {
            method,
            path,
            summary,
            parameters: &[],
            body: None,
            responses: &[],
            errors: &[],
        }
    }

    #[must_use]
    pub const fn parameters(self, parameters: &'static [Parameter]) -> Operation {
        Operation { parameters, ..self }
    }

    #[must_use]
    pub const fn body(self, content: Content, example: &'static str) -> Operation {
        Operation { body: Some(Body { content, example, is_required: true }), ..self }
    }

    #[must_use]
    pub const fn optional_body(self, content: Content, example: &'static str) -> Operation {
        Operation { body: Some(Body { content, example, is_required: false }), ..self }
    }

    #[must_use]
    pub const fn responses(self, responses: &'static [(u16, Content)]) -> Operation {
        Operation { responses, ..self }
    }

    #[must_use]
    pub const fn errors(self, errors: &'static [ErrorCode]) -> Operation {
        Operation { errors, ..self }
    }

    /// The path as OpenAPI writes it.
    #[must_use]
    pub fn template(&self) -> String {
        self.path.replace(['?', '*'], "")
    }
}

/// Where a request has a parameter.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Location {
    Path,
    Query,
    Header,
}

#[derive(Clone, Copy, Debug)]
pub struct Parameter {
    pub location: Location,
    pub name: &'static str,
    pub values: Values,
    pub meaning: &'static str,
    /// An example, if the parameter is required.
    pub required: Option<&'static str>,
}

impl Parameter {
    #[must_use]
    pub const fn path(
        name: &'static str,
        example: &'static str,
        meaning: &'static str,
    ) -> Parameter {
        Parameter {
            location: Location::Path,
            name,
            values: Values::Text,
            meaning,
            required: Some(example),
        }
    }

    #[must_use]
    pub const fn query(name: &'static str, values: Values, meaning: &'static str) -> Parameter {
        Parameter { location: Location::Query, name, values, meaning, required: None }
    }

    #[must_use]
    pub const fn header(name: &'static str, values: Values, meaning: &'static str) -> Parameter {
        Parameter { location: Location::Header, name, values, meaning, required: None }
    }

    #[must_use]
    pub const fn required(self, example: &'static str) -> Parameter {
        Parameter { required: Some(example), ..self }
    }
}
