//! Three small services for the saga of the tour. They remember nothing, so a repeated request gets
//! the same response.

use http::StatusCode;
use quorate_http::{ErrorCode, Response, json_error, json_response};
use serde_json::{Value, json};

/// Paths of the services start with this.
pub(super) const PATH: &str = "lab/shop/";
/// Nobody has more money than this.
const BALANCE: u64 = 100;

pub(super) fn respond(path: &str, body: &[u8]) -> Response {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    match &path[PATH.len()..] {
        "reserve" | "release" | "confirm" => {
            json_response(StatusCode::OK, &json!({ "item": body["item"] }))
        }
        "charge" if body["amount"].as_u64().is_some_and(|amount| amount <= BALANCE) => {
            json_response(StatusCode::OK, &json!({ "charged": body["amount"] }))
        }
        "charge" => {
            json_response(StatusCode::PAYMENT_REQUIRED, &json!({ "title": "not enough money" }))
        }
        _ => json_error(ErrorCode::PathNotFound, "there is no such service"),
    }
}
