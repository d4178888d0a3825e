//! The plain form of paths, by which routes are chosen.

use std::borrow::Cow;

/// The path as services may read it, so that no other spelling evades a route: decoded, without
/// parameters, and with one slash between segments. `None` if a segment is `.` or `..`: for some
/// services, that is another path. Browsers and libraries never send it.
pub(crate) fn plain(path: &str) -> Option<Cow<'_, [u8]>> {
    let path = path.as_bytes();
    let mut last = 0;
    let is_plain = |&byte: &u8| {
        let last = std::mem::replace(&mut last, byte);
        !matches!((last, byte), (_, b'%' | b';' | b'\\') | (b'/', b'/' | b'.'))
    };
    if path.iter().all(is_plain) {
        return Some(Cow::Borrowed(path));
    }
    let decoded: Vec<u8> = percent_encoding::percent_decode(path).collect();
    let mut plain = Vec::with_capacity(decoded.len());
    for segment in decoded.split(|byte| matches!(byte, b'/' | b'\\')) {
        match segment.split(|byte| *byte == b';').next().unwrap_or_default() {
            b"." | b".." => return None,
            b"" => {}
            name => {
                plain.push(b'/');
                plain.extend(name);
            }
        }
    }
    Some(Cow::Owned(plain))
}
