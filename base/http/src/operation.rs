//! What the description of an API says about one method and path.

use crate::problem::ErrorCode;

/// One method and path. Its types are in the notation of [`json_schema`](crate::json_schema).
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    pub method: &'static str,
    /// `{name}` stands for a segment, `{name?}` for one that can be empty, and `{name*}` for the rest of the path.
    pub path: &'static str,
    pub summary: &'static str,
    pub parameters: &'static [Parameter],
    pub body: Option<Body>,
    /// The statuses with a type of their own. The type `events` is a stream of server-sent events; `bytes` is binary.
    pub responses: &'static [(u16, &'static str)],
    /// The errors besides those of its whole API.
    pub errors: &'static [ErrorCode],
}

/// The body of a request.
#[derive(Clone, Copy, Debug)]
pub struct Body {
    /// The type `bytes` is any content. All others are JSON.
    pub schema: &'static str,
    pub example: &'static str,
    pub is_required: bool,
}

impl Operation {
    #[must_use]
    pub const fn new(method: &'static str, path: &'static str, summary: &'static str) -> Operation {
        Operation { method, path, summary, parameters: &[], body: None, responses: &[], errors: &[] }
    }

    #[must_use]
    pub const fn parameters(self, parameters: &'static [Parameter]) -> Operation {
        Operation { parameters, ..self }
    }

    #[must_use]
    pub const fn body(self, schema: &'static str, example: &'static str) -> Operation {
        Operation { body: Some(Body { schema, example, is_required: true }), ..self }
    }

    #[must_use]
    pub const fn optional_body(self, schema: &'static str, example: &'static str) -> Operation {
        Operation { body: Some(Body { schema, example, is_required: false }), ..self }
    }

    #[must_use]
    pub const fn responses(self, responses: &'static [(u16, &'static str)]) -> Operation {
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
    /// The type `flag` is a parameter that counts whatever its value is.
    pub schema: &'static str,
    pub meaning: &'static str,
    /// An example, if the parameter is required.
    pub required: Option<&'static str>,
}

impl Parameter {
    #[must_use]
    pub const fn path(name: &'static str, example: &'static str, meaning: &'static str) -> Parameter {
        Parameter { location: Location::Path, name, schema: "string", meaning, required: Some(example) }
    }

    #[must_use]
    pub const fn query(name: &'static str, schema: &'static str, meaning: &'static str) -> Parameter {
        Parameter { location: Location::Query, name, schema, meaning, required: None }
    }

    #[must_use]
    pub const fn header(name: &'static str, schema: &'static str, meaning: &'static str) -> Parameter {
        Parameter { location: Location::Header, name, schema, meaning, required: None }
    }

    #[must_use]
    pub const fn required(self, example: &'static str) -> Parameter {
        Parameter { required: Some(example), ..self }
    }
}
