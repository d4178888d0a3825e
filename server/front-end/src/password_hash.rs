//! The forms in which a password is stored.
//!
//! ```text
//! $2b$10$…          bcrypt( password ), as in etcd
//! sha256:$2b$10$…   bcrypt( SHA-256( password ) in lowercase hexadecimal )
//! ```
//!
//! Redis knows only the SHA-256 hash of a password, which is cheap to guess from. The second form
//! stores such a hash under bcrypt.

use quorate_types::Bytes;
use sha2::{Digest, Sha256};
use std::fmt::Write;

/// bcrypt's limit.
pub(crate) const PASSWORD_LEN_MAX_BYTES: usize = 72;
const SHA256_PREFIX: &[u8] = b"sha256:";
const SHA256_DIGITS: usize = 64;

/// Identifies a password in tokens and logins. It depends on the salt, so it reveals nothing.
pub(crate) fn id(hash: &[u8]) -> u32 {
    crc32c::crc32c(hash)
}

/// Whether this is a hash in the first form.
pub(crate) fn is_bcrypt(text: &[u8]) -> bool {
    str::from_utf8(text).is_ok_and(|text| text.parse::<bcrypt::HashParts>().is_ok())
}

/// The hash of a password in Redis.
pub(crate) fn sha256(password: &str) -> String {
    Sha256::digest(password).iter().fold(String::new(), |mut digits, byte| {
        let _ = write!(digits, "{byte:02x}");
        digits
    })
}

/// Whether this looks like a result of [`sha256`].
pub(crate) fn is_sha256(text: &str) -> bool {
    text.len() == SHA256_DIGITS
        && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

/// The second form, from the bcrypt hash of a result of [`sha256`].
pub(crate) fn wrap(bcrypt_hash: &[u8]) -> Bytes {
    [SHA256_PREFIX, bcrypt_hash].concat().into()
}

/// Undoes [`wrap`]. `None` for the first form.
pub(crate) fn inner(hash: &Bytes) -> Option<Bytes> {
    hash.starts_with(SHA256_PREFIX).then(|| hash.slice(SHA256_PREFIX.len()..))
}

/// Whether the password has this hash. It costs one bcrypt, also for a password that is too long.
pub(crate) fn verify(password: &str, hash: &Bytes) -> bool {
    let matches = |text: &str, hash: &[u8]| {
        bcrypt::verify(text, str::from_utf8(hash).unwrap_or_default()).unwrap_or(false)
    };
    match inner(hash) {
        Some(inner) => matches(&sha256(password), &inner),
        // bcrypt ignores the rest of a long password.
        None => matches(password, hash) && password.len() <= PASSWORD_LEN_MAX_BYTES,
    }
}

#[cfg(test)]
mod tests {
    use super::{Bytes, is_sha256, sha256, verify, wrap};

    fn bcrypt(text: &str) -> Bytes {
        bcrypt::hash(text, 4).unwrap().into()
    }

    #[test]
    fn a_hash_of_redis_accepts_its_password_but_not_itself() {
        let digits = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert!(is_sha256(digits) && !is_sha256(&digits.to_uppercase()) && !is_sha256("ab"));
        let hash = wrap(&bcrypt(digits));
        assert!(verify("abc", &hash) && !verify("abd", &hash) && !verify(digits, &hash));
    }

    #[test]
    fn all_of_a_long_password_counts() {
        let [longest, longer] = [72, 73].map(|len| "x".repeat(len));
        assert!(verify(&longest, &bcrypt(&longest)) && !verify(&longer, &bcrypt(&longest)));
        let hash = wrap(&bcrypt(&sha256(&longer)));
        assert!(verify(&longer, &hash) && !verify(&longest, &hash));
    }
}
