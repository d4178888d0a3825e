//! Compresses objects, and adds a checksum or encrypts them.
//!
//! ```text
//! plain      =  LZ4 block with its length | XXH3-128
//! encrypted  =  salt 32 B | the same block in AES-256-GCM | tag 16 B
//! ```
//!
//! Checksum and tag also cover the name of the object and the id of the backup, so no object can
//! replace another one. HKDF derives a key for each object from its salt, so the nonce can be
//! constant.

use quorate_types::Bytes;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SystemRandom, generate};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

const SALT_LEN_BYTES: usize = 32;
/// No log entry or row is nearly this long.
pub(super) const LEN_MAX_BYTES: usize = 1 << 30;

pub(super) struct Seal {
    pub id: u64,
    pub secret: Option<String>,
}

pub(super) fn random() -> [u8; SALT_LEN_BYTES] {
    generate(&SystemRandom::new()).expect("the system has a random device").expose()
}

fn key(secret: &str, salt: &[u8]) -> (LessSafeKey, Nonce) {
    let derived = Salt::new(HKDF_SHA256, salt).extract(secret.as_bytes());
    let key = derived.expand(&[b"quorate backup"], &AES_256_GCM).expect("a key is short enough");
    (LessSafeKey::new(key.into()), Nonce::assume_unique_for_key([0; NONCE_LEN]))
}

impl Seal {
    fn context(&self, name: &str) -> Vec<u8> {
        [&self.id.to_le_bytes(), name.as_bytes()].concat()
    }

    fn checksum(&self, name: &str, block: &[u8]) -> [u8; 16] {
        xxh3_128_with_seed(block, xxh3_64(&self.context(name))).to_le_bytes()
    }

    pub fn close(&self, name: &str, content: &[u8]) -> Vec<u8> {
        let mut block = lz4_flex::block::compress_prepend_size(content);
        let Some(secret) = &self.secret else {
            block.extend(self.checksum(name, &block));
            return block;
        };
        let salt = random();
        let (key, nonce) = key(secret, &salt);
        key.seal_in_place_append_tag(nonce, Aad::from(self.context(name)), &mut block)
            .expect("it is short enough");
        [&salt, &block[..]].concat()
    }

    /// `None` if the object is damaged, or has another name or key.
    pub fn open(&self, name: &str, mut object: Vec<u8>) -> Option<Bytes> {
        let block: &[u8] = match &self.secret {
            None => {
                object
                    .split_last_chunk()
                    .filter(|(block, sum)| **sum == self.checksum(name, block))?
                    .0
            }
            Some(secret) => {
                let (salt, rest) = object.split_at_mut_checked(SALT_LEN_BYTES)?;
                let (key, nonce) = key(secret, salt);
                key.open_in_place(nonce, Aad::from(self.context(name)), rest).ok()?
            }
        };
        let (len, block) = lz4_flex::block::uncompressed_size(block)
            .ok()
            .filter(|(len, _)| *len <= LEN_MAX_BYTES)?;
        // `decompress` would zero its buffer byte by byte, because this crate is optimized for
        // size.
        let mut content = vec![0; len];
        (lz4_flex::block::decompress_into(block, &mut content).ok()? == len).then(|| content.into())
    }
}

#[cfg(test)]
mod tests {
    use super::Seal;

    #[test]
    fn every_change_of_an_object_is_noticed() {
        for secret in [None, Some("secret".to_owned())] {
            let seal = Seal { id: 7, secret: secret.clone() };
            let object = seal.close("name", b"the content");
            assert_eq!(seal.open("name", object.clone()).unwrap(), "the content");
            assert_eq!(object.windows(7).any(|bytes| bytes == b"content"), secret.is_none());
            for at in 0..object.len() {
                let mut altered = object.clone();
                altered[at] ^= 1;
                assert_eq!(
                    (seal.open("name", altered), seal.open("name", object[..at].to_vec())),
                    (None, None)
                );
            }
            assert_eq!(seal.open("other", object.clone()), None);
            assert_eq!(Seal { id: 8, secret }.open("name", object.clone()), None);
            assert_eq!(Seal { id: 7, secret: Some("wrong".to_owned()) }.open("name", object), None);
        }
    }
}
