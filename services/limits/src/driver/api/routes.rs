//! The routes of rate limits.

use super::{Counted, Limited};
use crate::Rules;
use quorate_http::{Empty, ErrorCode, Operation, Parameter, Routes, Topic, Values, json_of};
use quorate_idempotency::api::STORE_ERRORS;

#[derive(Clone, Copy, Debug)]
pub enum Action {
    PutRules,
    GetRules,
    CountRequest,
    DeleteRules,
}

const RULES: &str = "/v1/limits/{domain}";
const DOMAIN: Parameter = Parameter::path("domain", "api", "The name of a set of rules");

pub const ROUTES: Routes<Action> = Routes {
    topic: Topic { name: "Rate limits", page: "using/rate-limits.md", errors: STORE_ERRORS },
    table: &[
        (
            Action::PutRules,
            Operation::new("PUT", RULES, "Replace the rules of a domain; the body can also be TOML")
                .parameters(&[DOMAIN])
                .body(
                    json_of::<Rules>(),
                    r#"{"descriptors": [{"key": "user", "rate_limit": {"unit": "day", "requests_per_unit": 5}}]}"#,
                )
                .responses(&[(200, json_of::<Empty>())]),
        ),
        (
            Action::GetRules,
            Operation::new("GET", RULES, "Get the rules of a domain")
                .parameters(&[DOMAIN])
                .responses(&[(200, json_of::<Rules>())])
                .errors(&[ErrorCode::RulesNotFound]),
        ),
        (
            Action::CountRequest,
            Operation::new("POST", "/v1/limits/{domain}/{*entries}", "Count a request")
                .parameters(&[
                    DOMAIN,
                    Parameter::path("entries", "user=ann", "The request, as segments of the form `key=value`"),
                    Parameter::query("hits", Values::u32_from(1), "How many requests it counts as"),
                ])
                .responses(&[
                    (200, json_of::<Counted>()),
                    (
                        429,
                        json_of::<Limited>(),
                    ),
                ])
                .errors(&[
                    ErrorCode::CommandFailed,
                    ErrorCode::RulesNotFound,
                    ErrorCode::WrongType,
                    ErrorCode::QuotaExceeded,
                    ErrorCode::RateLimited,
                    ErrorCode::OutcomeUnknown,
                    ErrorCode::OutOfSpace,
                ]),
        ),
        (
            Action::DeleteRules,
            Operation::new("DELETE", RULES, "Delete the rules of a domain")
                .parameters(&[DOMAIN])
                .responses(&[(200, json_of::<Empty>())]),
        ),
    ],
};
