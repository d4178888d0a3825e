//! The headers and signatures with which requests prove who sent them.

use crate::secret::{SecretError, with_secrets};
use http::{HeaderMap, HeaderName, HeaderValue};
use quorate_http::{InvalidSigningKey, Request, Signer};
use quorate_types::Lock;
use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// Files are read again after this time, because tokens and keys are replaced while a relay runs.
const READ_EVERY: Duration = Duration::from_secs(1);
/// The headers that belong to a single request.
const RESERVED: [&str; 5] =
    ["content-length", "transfer-encoding", "idempotency-key", "traceparent", "ce-id"];

/// Why credentials cannot be used. The error never contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error(transparent)]
    Secret(#[from] SecretError),
    #[error(transparent)]
    SigningKey(#[from] InvalidSigningKey),
    #[error("a header must have the form 'NAME: VALUE'")]
    NoHeader,
    #[error("the header {0} cannot be set, because it differs for each request")]
    Reserved(HeaderName),
    #[error("the value of the header {0} contains a line break or another control character")]
    InvalidValue(HeaderName),
}

/// What each request to an HTTP service gets.
pub struct Credentials {
    headers: Vec<String>,
    signing_key: Option<String>,
    current: Mutex<Current>,
}

/// The values, with their secrets.
struct Current {
    read_at: Instant,
    headers: HeaderMap,
    signer: Option<Signer>,
}

impl Credentials {
    /// Each header is `NAME: VALUE`. Values and the key can contain `{env:NAME}` and `{file:PATH}`.
    ///
    /// # Errors
    /// [`CredentialsError`].
    pub fn new(
        headers: &[String],
        signing_key: Option<&str>,
    ) -> Result<Credentials, CredentialsError> {
        let current = Mutex::new(Current::read(headers, signing_key)?);
        Ok(Credentials {
            headers: headers.to_vec(),
            signing_key: signing_key.map(str::to_owned),
            current,
        })
    }

    /// Adds the headers, and signs the request. `id` is the same in each attempt.
    pub(super) fn add_to(
        &self,
        request: &mut Request,
        id: HeaderValue,
    ) -> Result<(), CredentialsError> {
        let mut current = self.current.hold();
        if current.read_at.elapsed() >= READ_EVERY {
            *current = Current::read(&self.headers, self.signing_key.as_deref())?;
        }
        request.headers_mut().extend(current.headers.clone());
        if let Some(signer) = &current.signer {
            signer.sign(
                request,
                id,
                SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs(),
            );
        }
        Ok(())
    }
}

impl Current {
    fn read(lines: &[String], signing_key: Option<&str>) -> Result<Current, CredentialsError> {
        let mut headers = HeaderMap::new();
        for line in lines {
            let (name, value) = line.split_once(':').ok_or(CredentialsError::NoHeader)?;
            let name: HeaderName = name.parse().map_err(|_| CredentialsError::NoHeader)?;
            if RESERVED.contains(&name.as_str()) {
                return Err(CredentialsError::Reserved(name));
            }
            let Ok(mut value) = HeaderValue::from_str(with_secrets(value)?.trim()) else {
                return Err(CredentialsError::InvalidValue(name));
            };
            value.set_sensitive(true);
            headers.append(name, value);
        }
        let signer =
            signing_key.map(with_secrets).transpose()?.map(|key| key.parse()).transpose()?;
        Ok(Current { read_at: Instant::now(), headers, signer })
    }
}

#[cfg(test)]
mod tests {
    use super::{Credentials, HeaderValue, Lock, READ_EVERY, Request};

    #[test]
    fn a_file_is_read_again() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "old\n").unwrap();
        let header = format!("Authorization: Bearer {{file:{}}}", file.path().display());
        let credentials = Credentials::new(&[header], None).unwrap();
        std::fs::write(&file, "new\n").unwrap();
        credentials.current.hold().read_at -= READ_EVERY;
        let mut request = Request::default();
        credentials.add_to(&mut request, HeaderValue::from_static("1")).unwrap();
        assert_eq!(request.headers()["authorization"], "Bearer new");
    }

    #[test]
    fn errors_contain_no_secret() {
        for (header, key, expect) in [
            ("hunter2", None, "NAME: VALUE"),
            ("Bearer hunter2: x", None, "NAME: VALUE"),
            ("a: hunter2\nb: c", None, "line break"),
            ("Idempotency-Key: hunter2", None, "cannot be set"),
            ("a: b", Some("hunter2"), "whsec_"),
        ] {
            let error = Credentials::new(&[header.to_owned()], key).err().unwrap().to_string();
            assert!(error.contains(expect) && !error.contains("hunter2"), "{header}: {error}");
        }
    }
}
