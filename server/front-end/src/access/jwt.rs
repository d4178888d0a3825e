//! Tokens of the type `jwt`, signed with configured keys, so that other programs can issue them
//! too.
//!
//! The claims are etcd's: `username`, `revision` (of users and roles; once these have changed, the
//! client must log in again) and `exp`.

use super::jwt_crypto;
use crate::call_error::CallError;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey, Header, Validation};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// Keys and expiry of JWTs.
#[derive(Clone)]
pub struct JwtKeys {
    pub(super) algorithm: Algorithm,
    /// Without it, this member can only verify tokens.
    pub(super) signing: Option<EncodingKey>,
    pub(super) verifying: DecodingKey,
    pub(super) ttl: Duration,
}

impl fmt::Debug for JwtKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JwtKeys")
            .field("algorithm", &self.algorithm)
            .field("ttl", &self.ttl)
            .finish_non_exhaustive()
    }
}

/// The claims of a token.
#[derive(Serialize, Deserialize, PartialEq, Eq, Debug)]
pub(super) struct Claims {
    pub(super) username: String,
    /// The revision of users and roles that the token is bound to.
    pub(super) revision: u64,
    /// The expiry, in Unix seconds.
    exp: u64,
}

pub(crate) struct JwtTokens {
    keys: JwtKeys,
    validation: Validation,
}

impl JwtTokens {
    pub(super) fn new(keys: JwtKeys) -> Self {
        jwt_crypto::install();

        let mut validation = Validation::new(keys.algorithm);
        validation.leeway = 0;
        validation.validate_aud = false;
        JwtTokens { keys, validation }
    }

    pub(super) fn issue(
        &self,
        username: &str,
        revision: u64,
        now_s: u64,
    ) -> Result<String, CallError> {
        let signing = self.keys.signing.as_ref().ok_or_else(|| {
            CallError::unknown("auth: token signing attempted with verify-only key")
        })?;
        let exp = now_s.saturating_add(self.keys.ttl.as_secs());
        let claims = Claims { username: username.to_owned(), revision, exp };
        jsonwebtoken::encode(&Header::new(self.keys.algorithm), &claims, signing).map_err(
            |failure| CallError::internal(format!("the token cannot be signed: {failure}")),
        )
    }

    pub(super) fn check(&self, token: &str) -> Option<Claims> {
        jsonwebtoken::decode(token, &self.keys.verifying, &self.validation)
            .ok()
            .map(|data| data.claims)
    }

    pub(super) fn revision_hint(token: &str) -> Option<u64> {
        let payload = BASE64.decode(token.split('.').nth(1)?).ok()?;
        serde_json::from_slice::<Claims>(&payload).ok().map(|claims| claims.revision)
    }
}
