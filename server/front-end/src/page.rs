//! The result of axum's handlers.

use axum::body::Body;
use axum::response::IntoResponse;
use http::StatusCode;
use quorate_http::{Response, text_response};

/// A response with its whole body, so that its memory can be counted.
pub struct Page(pub Response);

impl Page {
    /// For paths outside `/v1`, as in etcd.
    pub fn not_found() -> Page {
        Page(text_response(StatusCode::NOT_FOUND, "404 page not found\n"))
    }
}

impl From<Response> for Page {
    fn from(response: Response) -> Page {
        Page(response)
    }
}

impl IntoResponse for Page {
    fn into_response(self) -> axum::response::Response {
        self.0.map(Body::from)
    }
}
