//! Logs in with the user and the password of an HTTP URL.
//!
//! They are sent with Basic authentication, as URLs mean it. Quorate wants a token instead. So if a
//! server refuses them, they go to its `/v3/auth/authenticate`. No other server ever gets them.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, Request, StatusCode, Uri, header};
use quorate_http::{HttpClient, JSON};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The least time between two logins. Checking a password is expensive for the server.
const PAUSE: Duration = Duration::from_secs(1);
const RESPONSE_LEN_MAX_BYTES: usize = 64 << 10;

pub(super) struct Login {
    url: Uri,
    body: String,
    state: Mutex<State>,
}

struct State {
    authorization: HeaderValue,
    next_login: Instant,
    /// Why the server could not say whether the password is right, at the last login.
    failure: Option<String>,
}

impl Login {
    /// `origin` is the scheme, the host and the port.
    pub(super) fn new(origin: &str, user: &str, password: &str) -> Result<Login, &'static str> {
        let url = format!("{origin}/v3/auth/authenticate").parse();
        let url = url.map_err(|_| "a URL with a password cannot have a placeholder in its host")?;
        let basic = format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
        let authorization = sensitive(&basic).expect("base64 is valid in a header");
        let state = Mutex::new(State { authorization, next_login: Instant::now(), failure: None });
        Ok(Login { url, body: json!({ "name": user, "password": password }).to_string(), state })
    }

    /// The value for the header `Authorization`.
    pub(super) async fn authorization(&self) -> HeaderValue {
        self.state.lock().await.authorization.clone()
    }

    /// Logs in, because the server has refused a value. Returns another one, if there is one.
    ///
    /// # Errors
    /// The reason, if the server cannot check the password now.
    pub(super) async fn renew(
        &self,
        refused: &HeaderValue,
        client: &HttpClient,
        timeout: Duration,
    ) -> Result<Option<HeaderValue>, String> {
        let mut state = self.state.lock().await;
        if state.authorization == refused && state.next_login <= Instant::now() {
            let token = self.token(client, timeout).await;
            state.next_login = Instant::now() + PAUSE;
            state.failure = token.as_ref().err().map(|reason| format!("cannot log in: {reason}"));
            if let Ok(Some(token)) = token {
                state.authorization = token;
            }
        }
        if state.authorization != refused {
            return Ok(Some(state.authorization.clone()));
        }
        state.failure.clone().map_or(Ok(None), Err)
    }

    async fn token(
        &self,
        client: &HttpClient,
        timeout: Duration,
    ) -> Result<Option<HeaderValue>, String> {
        let request = Request::post(&self.url).header(header::CONTENT_TYPE, JSON);
        let request =
            request.body(self.body.clone().into()).expect("the URL and the header are valid");
        let response = client.send(request, timeout, RESPONSE_LEN_MAX_BYTES).await;
        let response = response.map_err(|error| error.to_string())?;
        if response.status().is_server_error() || response.status() == StatusCode::TOO_MANY_REQUESTS
        {
            return Err(response.status().to_string());
        }
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        Ok(body["token"].as_str().and_then(|token| sensitive(&format!("Bearer {token}"))))
    }
}

fn sensitive(text: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(text).ok()?;
    value.set_sensitive(true);
    Some(value)
}
