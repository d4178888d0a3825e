//! Rate limits that all instances of a service share.

use crate::Error;
use crate::call::{Core, Rpc};
use crate::json::{self, Message};
use bytes::Bytes;
use http::Method;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;

/// The result of counting a request.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
pub struct Counted {
    pub admitted: bool,
    /// How many more requests would be admitted now. Missing if no rule applies.
    pub left: Option<u32>,
    /// Seconds until the whole limit is available again.
    pub reset_s: Option<u64>,
    /// For a refused request: seconds until one may be admitted again.
    pub retry_s: Option<u64>,
}

/// Counts a request that is described by `entries`, pairs of a key and a value.
pub(crate) async fn count(
    core: &Core,
    domain: &str,
    entries: &[(&str, &str)],
) -> Result<Counted, Error> {
    let escaped = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
    let mut path = format!("/v1/limits/{}", escaped(domain));
    for (key, value) in entries {
        path += &format!("/{}={}", escaped(key), escaped(value));
    }
    let message = Message { method: Method::POST, path, body: Bytes::new(), session: None };
    json::call(core, Rpc::write_once("count a request"), message).await
}
