//! The routes of rate limits.

use quorate_http::{ErrorCode, Operation, Parameter, Routes, Topic};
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

const SCHEMAS: &[(&str, &str)] = &[
    ("Rules", "{domain?: string, descriptors: [Descriptor]}"),
    ("Descriptor", "{key: string, value?: string, rate_limit?: RateLimit, descriptors?: [Descriptor]}"),
    (
        "RateLimit",
        "{unit: 'second' | 'minute' | 'hour' | 'day' | 'week' | 'month' | 'year', requests_per_unit: 0..4294967295, \
         burst?: 0..4294967295, fast?: boolean, shadow_mode?: boolean, fallback?: 'allow' | 'refuse' | 'share'}",
    ),
];

pub const ROUTES: Routes<Action> = Routes {
    topic: Topic { name: "Rate limits", page: "using/rate-limits.md", schemas: SCHEMAS, errors: STORE_ERRORS },
    table: &[
        (
            Action::PutRules,
            Operation::new("PUT", RULES, "Replace the rules of a domain; the body can also be TOML")
                .parameters(&[DOMAIN])
                .body(
                    "Rules",
                    r#"{"descriptors": [{"key": "user", "rate_limit": {"unit": "day", "requests_per_unit": 5}}]}"#,
                )
                .responses(&[(200, "{}")]),
        ),
        (
            Action::GetRules,
            Operation::new("GET", RULES, "Get the rules of a domain")
                .parameters(&[DOMAIN])
                .responses(&[(200, "Rules")])
                .errors(&[ErrorCode::RulesNotFound]),
        ),
        (
            Action::CountRequest,
            Operation::new("POST", "/v1/limits/{domain}/{entries*}", "Count a request")
                .parameters(&[
                    DOMAIN,
                    Parameter::path("entries", "user=ann", "The request, as segments of the form `key=value`"),
                    Parameter::query("hits", "1..4294967295", "How many requests it counts as"),
                ])
                .responses(&[
                    (200, "{admitted: boolean, left?: integer, reset_s?: integer | null}"),
                    (
                        429,
                        "{type: string, title: string, status: integer, detail: string, code: string, \
                         admitted?: boolean, left?: integer, reset_s?: integer | null, retry_s?: integer | null, \
                         violated-policies?: [string]}",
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
                .responses(&[(200, "{}")]),
        ),
    ],
};
