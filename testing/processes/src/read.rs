//! Reads that a signal does not end.

use std::io::{self, Read};

/// Like [`Read::read`], but tries again after a signal.
///
/// Linux does not restart a read from a socket that has a timeout, and a test gets a signal
/// whenever a child exits.
///
/// # Errors
/// Any other error of the read.
#[expect(clippy::disallowed_methods, reason = "this is the replacement")]
pub fn read_some(mut from: impl Read, buffer: &mut [u8]) -> io::Result<usize> {
    loop {
        match from.read(buffer) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
        }
    }
}
