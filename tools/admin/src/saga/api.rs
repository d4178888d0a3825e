//! Requests to the HTTP API for sagas. Each of them can be repeated safely.

use crate::api::{Api, ApiRequest};
use http::Method;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use quorate_command::connection::ConnectionArgs;
use quorate_command::failure::Failure;
use quorate_saga::Json;
use serde::de::DeserializeOwned;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Sagas(Api);

impl Sagas {
    pub(super) async fn connect(connection: &ConnectionArgs) -> Result<Sagas, Failure> {
        Ok(Sagas(Api::for_services(connection).await?))
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        self.0.call(&ApiRequest::get(path, TIMEOUT)).await
    }

    pub(super) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &Json,
    ) -> Result<T, Failure> {
        self.send(Method::POST, path, &body.to_string(), Duration::ZERO).await
    }

    /// A node may let the request wait for `wait`.
    pub(super) async fn send<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: &str,
        wait: Duration,
    ) -> Result<T, Failure> {
        let body = body.to_owned().into();
        self.0
            .call(&ApiRequest { method, path, body, timeout: TIMEOUT + wait, can_repeat: true })
            .await
    }
}

pub(super) fn path_of(id: &str) -> String {
    format!("/v1/sagas/{}", escaped(id))
}

pub(super) fn escaped(text: &str) -> String {
    // Ids contain these characters, and the server compares paths without decoding them.
    const SET: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b':');
    utf8_percent_encode(text, SET).to_string()
}
