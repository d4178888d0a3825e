//! Tokens of either type.

use super::Identity;
use super::jwt::JwtTokens;
use super::options::{AuthOptions, TokenKind};
use super::simple::{SimpleTokens, TokenContent};
use crate::call_error::CallError;
use quorate_driver::PasswordUses;
use quorate_kv::Auth;
use std::time::{SystemTime, UNIX_EPOCH};

/// Issues and verifies tokens.
pub struct Tokens {
    simple: SimpleTokens,
    /// If it is set, only unconfirmed logins get simple tokens. Other programs would trust a JWT.
    jwt: Option<JwtTokens>,
    uses: PasswordUses,
}

impl Tokens {
    pub fn new(
        cluster: quorate_types::ClusterId,
        options: &AuthOptions,
        uses: PasswordUses,
    ) -> Self {
        let jwt = match &options.tokens {
            TokenKind::Simple => None,
            TokenKind::Jwt(keys) => Some(JwtTokens::new(keys.clone())),
        };
        Tokens { simple: SimpleTokens::new(cluster, options.token_ttl), jwt, uses }
    }

    /// Issues a token for a login with a password.
    ///
    /// # Errors
    /// If this member has no key to sign with.
    pub(crate) fn issue(
        &self,
        auth: &Auth,
        login: &Identity,
        now: SystemTime,
    ) -> Result<String, CallError> {
        match &self.jwt {
            None => Ok(simple_token(&self.simple, auth, login, now, true)),
            Some(jwt) => jwt.issue(&login.name, auth.revision(), unix_ms(now) / 1000),
        }
    }

    /// Issues a token for a login that no majority has confirmed. Only
    /// [`Tokens::unconfirmed_identity`] accepts it.
    pub(crate) fn issue_unconfirmed(
        &self,
        auth: &Auth,
        login: &Identity,
        now: SystemTime,
    ) -> String {
        simple_token(&self.simple, auth, login, now, false)
    }

    /// The user of `token`. Nobody, if the token is forged, expired or unconfirmed, or its user has
    /// changed.
    pub(crate) fn identity(&self, token: &str, auth: &Auth, now: SystemTime) -> Option<Identity> {
        let Some(jwt) = &self.jwt else { return self.simple_identity(token, auth, now, true) };
        let claims = jwt.check(token)?;
        let admitted_at = auth.revision();
        Some(Identity {
            name: claims.username,
            admitted_at,
            bound_to: Some(claims.revision),
            since: None,
            password: None,
        })
    }

    /// The user of a token from [`Tokens::issue_unconfirmed`]. Unless `auth` is the newest, this
    /// user may have been deleted, or have another password.
    pub(crate) fn unconfirmed_identity(
        &self,
        token: &str,
        auth: &Auth,
        now: SystemTime,
    ) -> Option<Identity> {
        self.simple_identity(token, auth, now, false)
    }

    fn simple_identity(
        &self,
        token: &str,
        auth: &Auth,
        now: SystemTime,
        is_confirmed: bool,
    ) -> Option<Identity> {
        let content = self.simple.check(token, auth, unix_ms(now))?;
        let admitted_at = auth.revision();
        let since = Some(content.since);
        let password = Some(self.uses.begin(content.password));
        let identity =
            Identity { name: content.name, admitted_at, bound_to: None, since, password };
        (content.is_confirmed == is_confirmed && identity.is_current(auth)).then_some(identity)
    }

    /// The revision of users and roles that the issuer of `token` knew. The signature is not
    /// verified.
    pub(crate) fn revision_hint(&self, token: &str) -> Option<u64> {
        match self.jwt {
            None => SimpleTokens::revision_hint(token),
            Some(_) => JwtTokens::revision_hint(token),
        }
    }
}

fn simple_token(
    tokens: &SimpleTokens,
    auth: &Auth,
    login: &Identity,
    now: SystemTime,
    is_confirmed: bool,
) -> String {
    let since = login.since.expect("the user of a login exists");
    let password = login.password_id().expect("only a password gives a token");
    let revision = auth.revision();
    let content = TokenContent {
        issued_ms: unix_ms(now),
        since,
        password,
        revision,
        name: login.name.clone(),
        is_confirmed,
    };
    tokens.issue(auth, &content)
}

fn unix_ms(now: SystemTime) -> u64 {
    let since = now.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
