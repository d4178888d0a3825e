//! Authentication options, with etcd's names.

use super::jwt::JwtKeys;
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey};
use std::path::Path;
use std::time::Duration;

/// etcd's default expiry of a JWT.
const JWT_TTL: Duration = Duration::from_secs(5 * 60);
/// The range that bcrypt allows.
const COSTS: std::ops::RangeInclusive<u32> = 4..=31;

/// All members of a cluster must have the same options.
#[derive(Clone, Debug)]
pub struct AuthOptions {
    pub tokens: TokenKind,
    /// How long a simple token is valid, counted from its last use on a member, or else from its
    /// issue.
    pub token_ttl: Duration,
    /// The cost of hashing a password, as an exponent of two.
    pub bcrypt_cost: u32,
}

impl Default for AuthOptions {
    fn default() -> Self {
        AuthOptions {
            tokens: TokenKind::Simple,
            token_ttl: Duration::from_secs(300),
            bcrypt_cost: 10,
        }
    }
}

#[derive(Clone, Debug)]
pub enum TokenKind {
    /// Signed with a secret that the cluster generates.
    Simple,
    /// JSON web tokens, signed with configured keys.
    Jwt(JwtKeys),
}

#[derive(Debug, thiserror::Error)]
pub enum AuthOptionsError {
    #[error(
        "\"{0}\" is not a type of tokens: use simple, or jwt,sign-method=…,pub-key=FILE,priv-key=FILE,ttl=5m"
    )]
    UnknownKind(String),
    /// The option is unknown, duplicate, or not NAME=VALUE.
    #[error(
        "\"{0}\" is not an option for JWT: use sign-method=…, pub-key=FILE, priv-key=FILE and ttl=TIME, each at most once"
    )]
    UnknownOption(String),
    #[error(
        "sign-method=\"{0}\" is not supported: use HS256, HS384, HS512, RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384 or \
         EdDSA"
    )]
    UnknownMethod(String),
    #[error("a JWT needs priv-key=FILE, or pub-key=FILE to verify only")]
    NoKey,
    #[error("cannot read {file}: {source}")]
    Unreadable {
        file: String,
        #[source]
        source: std::io::Error,
    },
    #[error("{file} contains no key for {method}: {source}")]
    WrongKey {
        file: String,
        method: String,
        #[source]
        source: jsonwebtoken::errors::Error,
    },
    #[error("ttl=\"{0}\" is not a duration: use 300s or 5m")]
    BadTtl(String),
    #[error("the bcrypt cost must be from 4 to 31, not {0}")]
    BadCost(u32),
}

impl AuthOptions {
    /// Parses etcd's `--auth-token`, and reads the key files.
    ///
    /// # Errors
    /// [`AuthOptionsError`].
    pub fn new(
        auth_token: &str,
        token_ttl: Duration,
        bcrypt_cost: u32,
    ) -> Result<Self, AuthOptionsError> {
        if !COSTS.contains(&bcrypt_cost) {
            return Err(AuthOptionsError::BadCost(bcrypt_cost));
        }
        let mut parts = auth_token.split(',');
        let tokens = match parts.next().unwrap_or_default() {
            "simple" => match parts.next() {
                None => TokenKind::Simple,
                Some(option) => return Err(AuthOptionsError::UnknownOption(option.to_owned())),
            },
            "jwt" => TokenKind::Jwt(jwt(parts)?),
            other => return Err(AuthOptionsError::UnknownKind(other.to_owned())),
        };
        Ok(AuthOptions { tokens, token_ttl, bcrypt_cost })
    }
}

fn jwt<'a>(options: impl Iterator<Item = &'a str>) -> Result<JwtKeys, AuthOptionsError> {
    let [mut method, mut public, mut private, mut ttl] = [None; 4];
    for option in options {
        let unknown = || AuthOptionsError::UnknownOption(option.to_owned());
        let (name, value) = option.split_once('=').ok_or_else(unknown)?;
        let slot = match name {
            "sign-method" => &mut method,
            "pub-key" => &mut public,
            "priv-key" => &mut private,
            "ttl" => &mut ttl,
            _ => return Err(unknown()),
        };
        if slot.replace(value).is_some() {
            return Err(unknown());
        }
    }

    let method = method.unwrap_or_default();
    let algorithm: Algorithm =
        method.parse().map_err(|_| AuthOptionsError::UnknownMethod(method.to_owned()))?;
    let ttl = ttl
        .map_or(Some(JWT_TTL), time)
        .ok_or_else(|| AuthOptionsError::BadTtl(ttl.unwrap_or_default().to_owned()))?;

    let wrong = |file: &str| {
        let file = file.to_owned();
        let method = method.to_owned();
        move |source| AuthOptionsError::WrongKey { file, method, source }
    };
    let signing = match private {
        Some(file) => Some(signing_key(algorithm, &read(file)?).map_err(wrong(file))?),
        None => None,
    };
    let verifying = match (public, private) {
        // The same secret signs and verifies.
        (_, Some(file)) if is_shared(algorithm) => {
            DecodingKey::from_secret(&read(file)?).map_err(wrong(file))?
        }
        (Some(file), _) => verifying_key(algorithm, &read(file)?).map_err(wrong(file))?,
        _ => return Err(AuthOptionsError::NoKey),
    };

    Ok(JwtKeys { algorithm, signing, verifying, ttl })
}

fn read(file: &str) -> Result<Vec<u8>, AuthOptionsError> {
    std::fs::read(Path::new(file))
        .map_err(|source| AuthOptionsError::Unreadable { file: file.to_owned(), source })
}

fn is_shared(algorithm: Algorithm) -> bool {
    matches!(algorithm, Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512)
}

fn signing_key(algorithm: Algorithm, pem: &[u8]) -> jsonwebtoken::errors::Result<EncodingKey> {
    match algorithm {
        Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512 => EncodingKey::from_secret(pem),
        Algorithm::ES256 | Algorithm::ES384 => EncodingKey::from_ec_pem(pem),
        Algorithm::EdDSA => EncodingKey::from_ed_pem(pem),
        _ => EncodingKey::from_rsa_pem(pem),
    }
}

fn verifying_key(algorithm: Algorithm, pem: &[u8]) -> jsonwebtoken::errors::Result<DecodingKey> {
    match algorithm {
        Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512 => DecodingKey::from_secret(pem),
        Algorithm::ES256 | Algorithm::ES384 => DecodingKey::from_ec_pem(pem),
        Algorithm::EdDSA => DecodingKey::from_ed_pem(pem),
        _ => DecodingKey::from_rsa_pem(pem),
    }
}

/// A duration in Go's format, in whole seconds: `300s`, `5m`, `1h30m`.
fn time(text: &str) -> Option<Duration> {
    let mut total_s = 0u64;
    let mut rest = text;
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !c.is_ascii_digit())?;
        let number: u64 = rest[..digits].parse().ok()?;
        let unit_s = match rest[digits..].chars().next()? {
            's' => 1,
            'm' => 60,
            'h' => 3600,
            _ => return None,
        };
        total_s = total_s.checked_add(number.checked_mul(unit_s)?)?;
        rest = &rest[digits + 1..];
    }
    (total_s > 0).then(|| Duration::from_secs(total_s))
}

#[cfg(test)]
mod tests {
    use super::{AuthOptions, TokenKind, time};
    use crate::access::Tokens;
    use quorate_kv::Auth;
    use std::time::{Duration, SystemTime};

    #[test]
    fn kinds_of_tokens() {
        let check = |text: &str, is_right: bool| {
            assert_eq!(
                AuthOptions::new(text, Duration::from_secs(1), 10).is_ok(),
                is_right,
                "{text}"
            );
        };
        check("simple", true);
        for wrong in [
            "",
            "simple,ttl=5m",
            "jwt",
            "jwt,sign-method=HS256",
            "jwt,sign-method=none,priv-key=x",
            "other",
        ] {
            check(wrong, false);
        }
        check("jwt,sign-method=HS256,priv-key=/nowhere", false);
        check("jwt,sign-method=HS256,sign-method=HS256", false);
        assert!(AuthOptions::new("simple", Duration::from_secs(1), 3).is_err());
    }

    #[test]
    fn times() {
        for (text, expect) in [
            ("300s", Some(300)),
            ("5m", Some(300)),
            ("1h1s", Some(3601)),
            ("5", None),
            ("", None),
            ("0s", None),
        ] {
            assert_eq!(time(text), expect.map(Duration::from_secs), "{text}");
        }
    }

    /// Generated with `openssl genpkey`, only for this test.
    #[test]
    fn tokens_of_each_method_come_back_and_run_out() {
        let dir = tempfile::tempdir().unwrap();
        let secret = dir.path().join("secret");
        std::fs::write(&secret, "shared").unwrap();
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let private = dir.path().join("key");
        let public = dir.path().join("pub");
        std::fs::write(&private, pair.serialize_pem()).unwrap();
        std::fs::write(&public, pair.public_key_pem()).unwrap();
        let shared = format!("jwt,sign-method=HS256,priv-key={},ttl=1m", secret.display());
        let parted = format!(
            "jwt,sign-method=ES256,priv-key={},pub-key={},ttl=1m",
            private.display(),
            public.display()
        );
        let auth = Auth::default();
        let ann = crate::access::Identity::of(&auth, "ann");
        for text in [shared, parted] {
            let options = AuthOptions::new(&text, Duration::from_secs(1), 10).unwrap();
            assert!(matches!(options.tokens, TokenKind::Jwt(_)));
            let tokens = Tokens::new(
                quorate_types::ClusterId(1),
                &options,
                quorate_driver::PasswordUses::default(),
            );
            let now = SystemTime::now();
            let token = tokens.issue(&auth, &ann, now).unwrap();
            let caller = tokens.identity(&token, &auth, now).unwrap();
            assert_eq!((caller.name.as_str(), caller.bound_to), ("ann", Some(1)));
            assert_eq!(tokens.revision_hint(&token), Some(1));
            let old = tokens.issue(&auth, &ann, now - Duration::from_secs(61)).unwrap();
            assert_eq!(tokens.identity(&old, &auth, now), None);
            assert_eq!(tokens.identity(&token[..token.len() - 2], &auth, now), None);
        }
    }
}
