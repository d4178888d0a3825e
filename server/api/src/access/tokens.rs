//! Tokens of either type.

use super::Caller;
use super::jwt::JwtTokens;
use super::options::{AuthOptions, TokenKind};
use super::simple::{SimpleTokens, TokenContent};
use quorate_kv::Auth;
use std::time::{SystemTime, UNIX_EPOCH};
use tonic::Status;

/// Issues and verifies tokens.
pub(crate) enum Tokens {
    Simple(SimpleTokens),
    Jwt(JwtTokens),
}

impl Tokens {
    pub(crate) fn new(options: &AuthOptions) -> Self {
        match &options.tokens {
            TokenKind::Simple => Tokens::Simple(SimpleTokens::new(options.token_ttl)),
            TokenKind::Jwt(keys) => Tokens::Jwt(JwtTokens::new(keys.clone())),
        }
    }

    /// Issues a token for an existing user.
    ///
    /// # Errors
    /// If this member has no key to sign with.
    pub(crate) fn issue(&self, auth: &Auth, name: &str, now: SystemTime) -> Result<String, Status> {
        match self {
            Tokens::Simple(_) => {
                let since = auth.user(name).map_or(0, |user| user.since);
                let content = TokenContent {
                    issued_ms: unix_ms(now),
                    since,
                    revision: auth.revision(),
                    name: name.to_owned(),
                };
                Ok(SimpleTokens::issue(auth, &content))
            }
            Tokens::Jwt(tokens) => tokens.issue(name, auth.revision(), unix_ms(now) / 1000),
        }
    }

    /// The user of `token`. Nobody, if the token is forged or expired, or its user has changed.
    pub(crate) fn caller(&self, token: &str, auth: &Auth, now: SystemTime) -> Option<Caller> {
        let admitted_at = auth.revision();
        let caller = match self {
            Tokens::Simple(tokens) => {
                let content = tokens.check(token, auth, unix_ms(now))?;
                Caller { name: content.name, admitted_at, bound_to: None, since: Some(content.since) }
            }
            Tokens::Jwt(tokens) => {
                let claims = tokens.check(token)?;
                Caller { name: claims.username, admitted_at, bound_to: Some(claims.revision), since: None }
            }
        };
        caller.is_current(auth).then_some(caller)
    }

    /// The revision of users and roles that the issuer of `token` knew. The signature is not verified.
    pub(crate) fn revision_hint(&self, token: &str) -> Option<u64> {
        match self {
            Tokens::Simple(_) => SimpleTokens::revision_hint(token),
            Tokens::Jwt(_) => JwtTokens::revision_hint(token),
        }
    }
}

fn unix_ms(now: SystemTime) -> u64 {
    let since = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
