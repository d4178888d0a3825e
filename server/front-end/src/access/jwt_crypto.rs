//! Signs and verifies JWTs with `ring`.
//!
//! `jsonwebtoken` offers aws-lc and RustCrypto. Each would be a second library for cryptography,
//! because TLS uses `ring`.
//!
//! **Invariant:** a key is used only for algorithms of its own family. Otherwise, a public key
//! could serve as the secret of an HMAC.

use jsonwebtoken::crypto::{CryptoProvider, JwtSigner, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{self, ErrorKind};
use jsonwebtoken::signature::{Error, Signer, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, EncodingKey};
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{
    self, EcdsaKeyPair, EcdsaSigningAlgorithm, Ed25519KeyPair, RsaEncoding, RsaKeyPair,
    UnparsedPublicKey, VerificationAlgorithm,
};

static PROVIDER: CryptoProvider = CryptoProvider {
    signer_factory: signer,
    verifier_factory: verifier,
    // Only JSON web keys need these. Keys are read from PEM files.
    key_utils: KeyUtils::new_unimplemented(),
};

/// Must be called before a token is signed or verified. Further calls have no effect.
pub(super) fn install() {
    let _ = PROVIDER.install_default();
}

fn signer(algorithm: &Algorithm, key: &EncodingKey) -> errors::Result<Box<dyn JwtSigner>> {
    if key.family() != algorithm.family() {
        return Err(ErrorKind::InvalidAlgorithm.into());
    }
    Ok(Box::new(SigningKey { algorithm: *algorithm, key: key.clone() }))
}

fn verifier(algorithm: &Algorithm, key: &DecodingKey) -> errors::Result<Box<dyn JwtVerifier>> {
    if key.family() != algorithm.family() {
        return Err(ErrorKind::InvalidAlgorithm.into());
    }
    Ok(Box::new(VerifyingKey { algorithm: *algorithm, key: key.clone() }))
}

struct SigningKey {
    algorithm: Algorithm,
    key: EncodingKey,
}

impl JwtSigner for SigningKey {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl Signer<Vec<u8>> for SigningKey {
    fn try_sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let key = self.key.as_bytes();
        let hmac = |hash| Ok(hmac::sign(&hmac::Key::new(hash, key), message).as_ref().to_vec());

        match self.algorithm {
            Algorithm::HS256 => hmac(hmac::HMAC_SHA256),
            Algorithm::HS384 => hmac(hmac::HMAC_SHA384),
            Algorithm::HS512 => hmac(hmac::HMAC_SHA512),
            Algorithm::RS256 => sign_rsa(&signature::RSA_PKCS1_SHA256, key, message),
            Algorithm::RS384 => sign_rsa(&signature::RSA_PKCS1_SHA384, key, message),
            Algorithm::RS512 => sign_rsa(&signature::RSA_PKCS1_SHA512, key, message),
            Algorithm::PS256 => sign_rsa(&signature::RSA_PSS_SHA256, key, message),
            Algorithm::PS384 => sign_rsa(&signature::RSA_PSS_SHA384, key, message),
            Algorithm::PS512 => sign_rsa(&signature::RSA_PSS_SHA512, key, message),
            Algorithm::ES256 => {
                sign_ecdsa(&signature::ECDSA_P256_SHA256_FIXED_SIGNING, key, message)
            }
            Algorithm::ES384 => {
                sign_ecdsa(&signature::ECDSA_P384_SHA384_FIXED_SIGNING, key, message)
            }
            Algorithm::EdDSA => sign_ed25519(key, message),
            _ => Err(Error::new()),
        }
    }
}

fn sign_rsa(
    padding: &'static dyn RsaEncoding,
    key: &[u8],
    message: &[u8],
) -> Result<Vec<u8>, Error> {
    let pair = RsaKeyPair::from_der(key).map_err(with_reason)?;
    let mut signed = vec![0; pair.public().modulus_len()];
    pair.sign(padding, &SystemRandom::new(), message, &mut signed).map_err(with_reason)?;
    Ok(signed)
}

fn sign_ecdsa(
    curve: &'static EcdsaSigningAlgorithm,
    key: &[u8],
    message: &[u8],
) -> Result<Vec<u8>, Error> {
    let random = SystemRandom::new();
    let pair = EcdsaKeyPair::from_pkcs8(curve, key, &random).map_err(with_reason)?;
    Ok(pair.sign(&random, message).map_err(with_reason)?.as_ref().to_vec())
}

fn sign_ed25519(key: &[u8], message: &[u8]) -> Result<Vec<u8>, Error> {
    // OpenSSL writes these keys without their public part, which `from_pkcs8` requires.
    let pair = Ed25519KeyPair::from_pkcs8_maybe_unchecked(key).map_err(with_reason)?;
    Ok(pair.sign(message).as_ref().to_vec())
}

fn with_reason(reason: impl std::fmt::Display) -> Error {
    Error::from_source(reason.to_string())
}

struct VerifyingKey {
    algorithm: Algorithm,
    key: DecodingKey,
}

impl JwtVerifier for VerifyingKey {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

impl Verifier<Vec<u8>> for VerifyingKey {
    fn verify(&self, message: &[u8], signed: &Vec<u8>) -> Result<(), Error> {
        let key = self.key.try_get_as_bytes().map_err(with_reason)?;
        let hmac = |hash| hmac::verify(&hmac::Key::new(hash, key), message, signed);
        let public = |method: &'static dyn VerificationAlgorithm| {
            UnparsedPublicKey::new(method, key).verify(message, signed)
        };

        let verified = match self.algorithm {
            Algorithm::HS256 => hmac(hmac::HMAC_SHA256),
            Algorithm::HS384 => hmac(hmac::HMAC_SHA384),
            Algorithm::HS512 => hmac(hmac::HMAC_SHA512),
            Algorithm::RS256 => public(&signature::RSA_PKCS1_2048_8192_SHA256),
            Algorithm::RS384 => public(&signature::RSA_PKCS1_2048_8192_SHA384),
            Algorithm::RS512 => public(&signature::RSA_PKCS1_2048_8192_SHA512),
            Algorithm::PS256 => public(&signature::RSA_PSS_2048_8192_SHA256),
            Algorithm::PS384 => public(&signature::RSA_PSS_2048_8192_SHA384),
            Algorithm::PS512 => public(&signature::RSA_PSS_2048_8192_SHA512),
            Algorithm::ES256 => public(&signature::ECDSA_P256_SHA256_FIXED),
            Algorithm::ES384 => public(&signature::ECDSA_P384_SHA384_FIXED),
            Algorithm::EdDSA => public(&signature::ED25519),
            _ => return Err(Error::new()),
        };
        verified.map_err(|_| Error::new())
    }
}

#[cfg(test)]
mod tests {
    use super::install;
    use jsonwebtoken::crypto::{sign, verify};
    use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, EncodingKey};
    use rcgen::KeyPair;

    /// Generated with `openssl genpkey`, only for these tests.
    const RSA_PRIVATE: &[u8] = include_bytes!("../../fixtures/jwt/rsa.pem");
    const RSA_PUBLIC: &[u8] = include_bytes!("../../fixtures/jwt/rsa.pub.pem");

    fn check(algorithm: Algorithm, private: &EncodingKey, public: &DecodingKey) {
        install();
        let signed = sign(b"message", private, algorithm).unwrap();
        assert!(verify(&signed, b"message", public, algorithm).unwrap(), "{algorithm:?}");
        assert!(!verify(&signed, b"massage", public, algorithm).unwrap(), "{algorithm:?}");
        assert!(!verify("", b"message", public, algorithm).unwrap(), "{algorithm:?}");
    }

    #[test]
    fn each_algorithm_verifies_only_what_it_has_signed() {
        for algorithm in AlgorithmFamily::Hmac.algorithms() {
            let private = EncodingKey::from_secret(b"secret").unwrap();
            check(*algorithm, &private, &DecodingKey::from_secret(b"secret").unwrap());
        }
        for algorithm in AlgorithmFamily::Rsa.algorithms() {
            let private = EncodingKey::from_rsa_pem(RSA_PRIVATE).unwrap();
            check(*algorithm, &private, &DecodingKey::from_rsa_pem(RSA_PUBLIC).unwrap());
        }

        for (algorithm, curve) in [
            (Algorithm::ES256, &rcgen::PKCS_ECDSA_P256_SHA256),
            (Algorithm::ES384, &rcgen::PKCS_ECDSA_P384_SHA384),
        ] {
            let pair = KeyPair::generate_for(curve).unwrap();
            let private = EncodingKey::from_ec_pem(pair.serialize_pem().as_bytes()).unwrap();
            let public = DecodingKey::from_ec_pem(pair.public_key_pem().as_bytes()).unwrap();
            check(algorithm, &private, &public);
        }

        let pair = KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap();
        let private = EncodingKey::from_ed_der(&pair.serialize_der());
        check(Algorithm::EdDSA, &private, &DecodingKey::from_ed_der(pair.public_key_raw()));
    }

    #[test]
    fn a_public_key_is_no_secret_of_an_hmac() {
        install();
        let public = DecodingKey::from_rsa_pem(RSA_PUBLIC).unwrap();
        let forger = EncodingKey::from_secret(public.try_get_as_bytes().unwrap()).unwrap();
        let forged = sign(b"message", &forger, Algorithm::HS256).unwrap();
        assert!(verify(&forged, b"message", &public, Algorithm::HS256).is_err());
    }
}
