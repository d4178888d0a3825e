//! Serves the API.

use crate::api::Proxies;
use quorate_http::{Request, Response, TEXT, response};
use serde_json::json;
use std::sync::Arc;

/// The configuration file is not valid, or the address of a proxy cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ConfigError(String);

/// Proxies that inject faults. Clones share them. They close with the last one.
#[derive(Clone)]
pub struct Chaos(Arc<Proxies>);

impl Chaos {
    /// The same `seed` repeats all random choices, as long as connections are opened in the same
    /// order.
    #[must_use]
    pub fn new(seed: u64) -> Chaos {
        Chaos(Proxies::new(seed))
    }

    /// Creates the proxies of a file: a JSON array, as Toxiproxy has it. Each proxy can have
    /// `toxics`.
    ///
    /// # Errors
    /// [`ConfigError`]. Proxies exist only if all are valid, up to the first whose address cannot
    /// be used.
    pub async fn configure(&self, text: &str) -> Result<(), ConfigError> {
        self.0.configure(text).await.map_err(|error| ConfigError(error.to_string()))
    }

    /// Handles a request to the API. The caller must refuse those of web pages: a page in a browser
    /// must not change proxies on the machine of its reader.
    pub async fn respond(&self, request: &Request) -> Response {
        self.0.respond(request).await.unwrap_or_else(|error| {
            let body = json!({ "error": error.to_string(), "status": error.status().as_u16() });
            response(error.status(), TEXT, body.to_string())
        })
    }
}
