//! Lets `object_store` reach S3 with our HTTP client, which needs no other TLS library.

use super::seal::LEN_MAX_BYTES;
use super::settings::Destination;
use http_body_util::BodyExt;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientOptions, RetryConfig};
use std::fmt;
use std::time::Duration;

/// The time limit of a request without a body.
const TIMEOUT: Duration = Duration::from_secs(20);
/// An upload may be this slow.
const BYTES_PER_S_MIN: u64 = 256 << 10;
/// The archiver tries again in its next round, so these only cover a single bad response.
const RETRIES: usize = 2;
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn open(bucket: &str, destination: &Destination) -> object_store::Result<AmazonS3> {
    let retry = RetryConfig {
        max_retries: RETRIES,
        retry_timeout: RETRY_TIMEOUT,
        ..RetryConfig::default()
    };
    let mut builder = AmazonS3Builder::from_env()
        .with_bucket_name(bucket)
        .with_retry(retry)
        .with_allow_http(true);
    for (key, value) in [
        (AmazonS3ConfigKey::Endpoint, &destination.endpoint),
        (AmazonS3ConfigKey::Region, &destination.region),
        (AmazonS3ConfigKey::AccessKeyId, &destination.access_key_id),
        (AmazonS3ConfigKey::SecretAccessKey, &destination.secret_access_key),
    ] {
        if let Some(value) = value {
            builder = builder.with_config(key, value);
        }
    }
    builder.with_http_connector(Connector::default()).build()
}

#[derive(Clone, Default)]
struct Connector(quorate_http::HttpClient);

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Connector")
    }
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for Connector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let timeout = TIMEOUT + Duration::from_secs(body.len() as u64 / BYTES_PER_S_MIN);
        match self.0.send(http::Request::from_parts(head, body), timeout, LEN_MAX_BYTES).await {
            Ok(response) => Ok(response.map(Into::into)),
            Err(error @ quorate_http::HttpError::Unreached(_)) => {
                Err(HttpError::new(HttpErrorKind::Connect, error))
            }
            Err(error) => Err(HttpError::new(HttpErrorKind::Interrupted, error)),
        }
    }
}
