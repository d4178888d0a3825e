//! Compressed messages.
//!
//! A message of 2 KiB can expand to 2 MiB. So it is decompressed only if its declared length is
//! allowed and has memory, and never beyond this length.

use super::CallError;
use flate2::read::GzDecoder;
use http::HeaderValue;
use quorate_types::Bytes;
use std::io::Read;

/// Checks that the client compresses its messages with gzip.
///
/// # Errors
/// The status for the client, as in etcd.
pub(super) fn check_encoding(encoding: Option<&HeaderValue>) -> Result<(), CallError> {
    match encoding {
        Some(encoding) if encoding == "gzip" => Ok(()),
        Some(encoding) if encoding != "identity" => {
            let text =
                format!("grpc: Decompressor is not installed for grpc-encoding {encoding:?}");
            Err(CallError::unimplemented(text))
        }
        _ => Err(CallError::internal("grpc: compressed flag set with identity or empty encoding")),
    }
}

/// The length after decompression, which is at the end of the compressed data.
pub(super) fn declared_len_bytes(compressed: &[u8]) -> usize {
    compressed.last_chunk().map_or(0, |length| u32::from_le_bytes(*length) as usize)
}

/// Decompresses a message.
///
/// # Errors
/// `Internal` if it is damaged or does not have its declared length.
pub(super) fn decompress(compressed: &[u8]) -> Result<Bytes, CallError> {
    let len_bytes = declared_len_bytes(compressed);
    let mut message = Vec::with_capacity(len_bytes);
    let read = GzDecoder::new(compressed).take(len_bytes as u64 + 1).read_to_end(&mut message);
    if read.is_ok_and(|read| read == len_bytes) {
        Ok(message.into())
    } else {
        Err(CallError::internal("grpc: failed to decompress the received message"))
    }
}
