//! Lets `object_store` reach S3 with our HTTP client, which needs no other TLS library.

use super::environment::{Credentials, Environment};
use super::seal::LEN_MAX_BYTES;
use super::settings::Destination;
use http::StatusCode;
use http_body_util::BodyExt;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, Checksum};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientOptions, RetryConfig, StaticCredentialProvider};
use quorate_tls::TlsOptions;
use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// The time limit of a request without a body.
const TIMEOUT: Duration = Duration::from_secs(20);
/// An upload may be this slow.
const BYTES_PER_S_MIN: u64 = 256 << 10;
/// These only cover a single bad response. The archiver tries again in its next round, and a
/// command waits after [`is_temporary`].
const RETRIES: usize = 2;
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);
/// The last place to ask for credentials. Only machines in a cloud reach it.
const INSTANCE_METADATA_HOST: &str = "169.254.169.254";
/// How rustls describes a certificate that it rejects.
const REJECTED_CERTIFICATE: &str = "invalid peer certificate";
/// How much of a response an error shows.
const SHOWN_BYTES: usize = 300;

/// The environment of the process has the settings that `destination` lacks.
///
/// # Errors
/// Which setting is invalid.
pub(super) fn open(bucket: &str, destination: &Destination) -> Result<AmazonS3, String> {
    let environment = Environment::of_process();
    let endpoint = destination.endpoint.clone().or(environment.endpoint);
    let region = destination.region.clone().or(environment.region);
    let credentials = match (&destination.access_key_id, &destination.secret_access_key) {
        (None, None) => environment.credentials,
        (Some(id), Some(secret)) => Ok(Some(Credentials {
            access_key_id: id.clone(),
            secret_access_key: secret.clone(),
            session_token: None,
        })),
        _ => Err("an access key needs both its id and its secret".to_owned()),
    }?;
    check(endpoint.as_deref(), region.as_deref(), credentials.as_ref())?;

    let authorities = match (&destination.authorities, environment.ca_bundle) {
        (None, Some(path)) => Some(
            std::fs::read_to_string(&path)
                .map_err(|error| format!("cannot read {}: {error}", path.display()))?,
        ),
        (stored, _) => stored.clone(),
    };
    let retry = RetryConfig {
        max_retries: RETRIES,
        retry_timeout: RETRY_TIMEOUT,
        ..RetryConfig::default()
    };
    let mut builder = AmazonS3Builder::from_env()
        .with_bucket_name(bucket)
        .with_retry(retry)
        .with_allow_http(true)
        .with_http_connector(Connector::trusting(authorities)?);

    // A bucket with Object Lock requires a checksum. The signature needs this one anyway.
    if environment.sends_checksums {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    for (key, value) in
        [(AmazonS3ConfigKey::Endpoint, endpoint), (AmazonS3ConfigKey::Region, region)]
    {
        if let Some(value) = value {
            builder = builder.with_config(key, value);
        }
    }
    if let Some(credentials) = credentials {
        builder =
            builder.with_credentials(Arc::new(StaticCredentialProvider::new(AwsCredential {
                key_id: credentials.access_key_id,
                secret_key: credentials.secret_access_key,
                token: credentials.session_token,
            })));
    }
    builder.build().map_err(|error| error.to_string())
}

pub(super) fn is_word(text: &str) -> bool {
    !text.is_empty()
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
}

/// The client for S3 panics if it cannot build a request from these.
fn check(
    endpoint: Option<&str>,
    region: Option<&str>,
    credentials: Option<&Credentials>,
) -> Result<(), &'static str> {
    // It uses both parsers.
    let is_url = |text: &str| {
        url::Url::parse(text).is_ok()
            && text
                .parse::<http::Uri>()
                .is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")))
    };
    let are_valid = |Credentials { access_key_id, session_token, .. }: &Credentials| {
        let token = session_token.as_deref().unwrap_or_default();
        [access_key_id.as_str(), token].concat().bytes().all(|byte| byte.is_ascii_graphic())
    };

    if !endpoint.is_none_or(is_url) {
        Err("the endpoint must be a valid URL: http:// or https://, a host, and a port up to 65535")
    } else if !region.is_none_or(is_word) || !credentials.is_none_or(are_valid) {
        Err("the region or the access key has an invalid character")
    } else {
        Ok(())
    }
}

/// The server is overloaded, or does not respond.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Outage(String);

/// Whether the same call can succeed later, without any change of the settings.
pub(super) fn is_temporary(error: &object_store::Error) -> bool {
    let mut causes = std::iter::successors(error.source(), |cause| (*cause).source());
    causes.any(<dyn Error>::is::<Outage>)
}

#[derive(Clone)]
struct Connector(quorate_http::HttpClient);

impl Connector {
    /// It also trusts the authorities of the system, because credentials can come from Amazon.
    fn trusting(authorities: Option<String>) -> Result<Connector, String> {
        let tls = TlsOptions { further_authorities: authorities, ..TlsOptions::default() };
        // The client would parse them only for its first request.
        if tls.further_authorities.is_some() {
            quorate_tls::Connector::new(&tls, &[]).map_err(|error| error.to_string())?;
        }
        Ok(Connector(quorate_http::HttpClient::new(tls, CONNECT_TIMEOUT)))
    }
}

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
        let is_for_metadata = head.uri.host() == Some(INSTANCE_METADATA_HOST);
        let body = body.collect().await?.to_bytes();
        let timeout = TIMEOUT + Duration::from_secs(body.len() as u64 / BYTES_PER_S_MIN);

        match self.0.send(http::Request::from_parts(head, body), timeout, LEN_MAX_BYTES).await {
            // The errors of `object_store` do not reveal a status. It repeats both forms alike.
            Ok(response) if is_busy(response.status()) => {
                let shown = &response.body()[..response.body().len().min(SHOWN_BYTES)];
                let text =
                    format!("status {} {}", response.status(), String::from_utf8_lossy(shown));
                Err(HttpError::new(HttpErrorKind::Request, Outage(text)))
            }
            Ok(response) => Ok(response.map(Into::into)),
            Err(error) => Err(without_response(&error, is_for_metadata)),
        }
    }
}

fn is_busy(status: StatusCode) -> bool {
    status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED
        || matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::REQUEST_TIMEOUT)
}

fn without_response(error: &quorate_http::HttpError, is_for_metadata: bool) -> HttpError {
    use quorate_http::HttpError::{Lost, NotHttp, Unreached};

    let lasting = |text: String| HttpError::new_boxed(HttpErrorKind::Connect, text.into());
    match error {
        Unreached(text) if is_for_metadata => lasting(format!(
            "{text}. No credentials were found: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE"
        )),
        Unreached(text) if text.contains(REJECTED_CERTIFICATE) => {
            lasting(format!("{text}. Name a private certificate authority with --s3-cacert"))
        }
        Unreached(text) => HttpError::new(HttpErrorKind::Connect, Outage(text.clone())),
        Lost(text) if !is_for_metadata => {
            HttpError::new(HttpErrorKind::Interrupted, Outage(text.clone()))
        }
        Lost(_) | NotHttp => HttpError::new(HttpErrorKind::Interrupted, error.clone()),
    }
}
