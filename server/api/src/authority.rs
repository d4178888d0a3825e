//! Accepts clients whose HTTP/2 authority is not valid.
//!
//! **Problem.** Many gRPC clients send something else than `HOST:PORT` as `:authority`: a URL (Go's
//! etcd client 3.4), `#initially=[http://10.0.0.1:2379]` (3.5.0), or a list of addresses. gRPC
//! ignores it, and so does etcd. Our HTTP/2 library resets the stream before we see the request.
//! **Idea.** Read the frames before the library does. Replace an authority that it would refuse
//! with a valid one that has the same number of bytes, compressed or not. So all lengths and the
//! compression state of both ends stay the same.
//!
//! **Invariants.** The output has the same number of bytes as the input, and differs only inside
//! invalid authorities. Only an incomplete HEADERS frame or frame head is held back. Everything
//! else is passed on without a copy.
//!
//! **Source.** RFC 9113 §3.4, §4.1, §6.2; RFC 7541 §5, §6, appendix B.

use http::uri::Authority;
use quorate_front_end::unread_input::UnreadInput;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const FRAME_HEAD_LEN_BYTES: usize = 9;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const FLAG_PADDED: u8 = 0x8;
const FLAG_PRIORITY: u8 = 0x20;
/// Longer frames do not occur in gRPC, and are passed on unchanged.
const HELD_FRAME_MAX_LEN_BYTES: usize = 16 << 10;
const READ_LEN_BYTES: usize = 4 << 10;
const AUTHORITY: &[u8] = b":authority";
/// Its index in the static table.
const AUTHORITY_INDEX: usize = 1;
/// Longer integers do not occur in the headers of interest.
const INTEGER_MAX_LEN_BYTES: usize = 4;

/// A connection with valid authorities.
pub(crate) struct AuthorityRewriter<S> {
    inner: S,
    frames: Frames,
    /// An incomplete frame, and what was read together with it.
    held: Vec<u8>,
    /// How much of `held` can be passed on.
    ready_len_bytes: usize,
}

impl<S> AuthorityRewriter<S> {
    pub(crate) fn new(inner: S) -> Self {
        AuthorityRewriter { inner, frames: Frames::default(), held: Vec::new(), ready_len_bytes: 0 }
    }

    /// Also reports the data frames.
    pub(crate) fn counting(mut self, unread: Arc<UnreadInput>) -> Self {
        self.frames.unread = Some(unread);
        self
    }
}

/// The position in the connection.
#[derive(Default)]
struct Frames {
    has_preface: bool,
    unread: Option<Arc<UnreadInput>>,
    /// The rest of a frame that needs no change, or of a connection that is not HTTP/2.
    unchanged_len_bytes: usize,
}

impl Frames {
    /// Corrects the frames in `bytes`. Returns how many bytes there are before an incomplete one.
    fn correct(&mut self, bytes: &mut [u8]) -> usize {
        let mut data_frames = 0;
        let len_bytes = self.correct_each(bytes, &mut data_frames);
        self.unread.iter().for_each(|unread| unread.received(len_bytes, data_frames));
        len_bytes
    }

    fn correct_each(&mut self, bytes: &mut [u8], data_frames: &mut usize) -> usize {
        let mut at = 0;
        loop {
            let unchanged_len_bytes = self.unchanged_len_bytes.min(bytes.len() - at);
            self.unchanged_len_bytes -= unchanged_len_bytes;
            at += unchanged_len_bytes;
            let rest = &mut bytes[at..];
            if !self.has_preface {
                if rest.len() < PREFACE.len() && PREFACE.starts_with(rest) {
                    return at;
                }
                self.has_preface = true;
                self.unchanged_len_bytes =
                    if rest.starts_with(PREFACE) { PREFACE.len() } else { usize::MAX };
                continue;
            }
            let Some((head, payload)) = rest.split_first_chunk_mut::<FRAME_HEAD_LEN_BYTES>() else {
                return at;
            };
            let len_bytes =
                usize::from(head[0]) << 16 | usize::from(head[1]) << 8 | usize::from(head[2]);
            if head[3] == DATA {
                *data_frames += 1;
            } else if head[3] == HEADERS && len_bytes <= HELD_FRAME_MAX_LEN_BYTES {
                let Some(payload) = payload.get_mut(..len_bytes) else { return at };
                // Leave invalid input to the HTTP/2 library.
                let _ = correct_headers(head[4], payload);
            }
            self.unchanged_len_bytes = FRAME_HEAD_LEN_BYTES + len_bytes;
        }
    }
}

/// Corrects the authority in the payload of a HEADERS frame. `None` if it is not there.
fn correct_headers(flags: u8, payload: &mut [u8]) -> Option<()> {
    let mut at = usize::from(flags & FLAG_PADDED != 0);
    at += if flags & FLAG_PRIORITY != 0 { 5 } else { 0 };
    loop {
        let first = *payload.get(at)?;
        let (prefix_bits, is_literal) = match first {
            0x80.. => (7, false),
            0x40.. => (6, true),
            0x20.. => (5, false),
            _ => (4, true),
        };
        let index = integer(payload, &mut at, prefix_bits)?;
        if !is_literal {
            continue;
        }
        let is_authority = match index {
            0 => string(payload, &mut at)
                .map(|(name, is_huffman)| decoded(name, is_huffman) == AUTHORITY)?,
            _ => index == AUTHORITY_INDEX,
        };
        let (value, is_huffman) = string(payload, &mut at)?;
        if is_authority {
            correct_authority(value, is_huffman);
            return Some(());
        }
    }
}

/// An integer that starts with the lower `prefix_bits` of a byte. RFC 7541 §5.1.
fn integer(bytes: &[u8], at: &mut usize, prefix_bits: u32) -> Option<usize> {
    let full = (1 << prefix_bits) - 1;
    let mut number = usize::from(*bytes.get(*at)?) & full;
    *at += 1;
    if number < full {
        return Some(number);
    }
    for position in 0..INTEGER_MAX_LEN_BYTES {
        let byte = *bytes.get(*at)?;
        *at += 1;
        number += usize::from(byte & 0x7f) << (7 * position);
        if byte & 0x80 == 0 {
            return Some(number);
        }
    }
    None
}

/// A string, and whether it is compressed. RFC 7541 §5.2.
fn string<'a>(bytes: &'a mut [u8], at: &mut usize) -> Option<(&'a mut [u8], bool)> {
    let is_huffman = bytes.get(*at)? & 0x80 != 0;
    let len_bytes = integer(bytes, at, 7)?;
    let start = *at;
    *at += len_bytes;
    Some((bytes.get_mut(start..*at)?, is_huffman))
}

/// The number of Huffman codes of each length in bits. Codes of the same length are consecutive
/// numbers. RFC 7541, appendix B.
const CODES: [u8; 31] = [
    0, 0, 0, 0, 0, 10, 26, 32, 6, 0, 5, 3, 2, 6, 2, 3, 0, 0, 0, 3, 8, 13, 26, 29, 12, 4, 15, 19,
    29, 0, 4,
];
/// The letters in the order of their codes, without the longest ones, which are not valid in an
/// authority.
const LETTERS: &[u8] =
    b"012aceiost %-./3456789=A_bdfghlmnpru:BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz&*,;XZ!\"()?'+|#>\0$@[]~";

/// The text of a string. Letters that are not in [`LETTERS`] become zeros.
fn decoded(value: &[u8], is_huffman: bool) -> Vec<u8> {
    if !is_huffman {
        return value.to_vec();
    }
    let mut text = Vec::new();
    // `first` is the first code with this number of bits, and `index` the place of its letter.
    let mut code = 0;
    let mut bits = 0;
    let mut first = 0;
    let mut index = 0;
    for at in 0..8 * value.len() {
        code = code << 1 | usize::from(value[at / 8] >> (7 - at % 8) & 1);
        bits += 1;
        first <<= 1;
        let codes = usize::from(CODES[bits]);
        if code < first + codes {
            text.push(LETTERS.get(index + code - first).copied().unwrap_or_default());
            code = 0;
            bits = 0;
            first = 0;
            index = 0;
        } else {
            first += codes;
            index += codes;
        }
    }
    text
}

/// Replaces an invalid authority with zeros. If it is compressed, some become `~`: a zero has 5
/// bits and `~` has 13, so each makes the text longer by a byte.
fn correct_authority(value: &mut [u8], is_huffman: bool) {
    let text = decoded(value, is_huffman);
    if Authority::try_from(&text[..]).is_ok() {
        return;
    }
    if !is_huffman {
        return value.fill(b'0');
    }
    let Some(long) = (8 * value.len()).checked_sub(5 * text.len()).map(|bits| bits / 8) else {
        return;
    };
    let Some(short) = text.len().checked_sub(long) else { return };
    // The bits after the last letter are ones, and so are those of `~`, except the twelfth.
    value.fill(0xff);
    let zeros = (0..5 * short).chain((0..long).map(|number| 5 * short + 13 * number + 11));
    zeros.for_each(|bit| value[bit / 8] &= !(0x80 >> (bit % 8)));
}

impl<S: AsyncRead + Unpin> AsyncRead for AuthorityRewriter<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        // The library reads until the socket is empty, and starts a task for each request.
        if this.frames.unread.as_ref().is_some_and(|unread| unread.is_closed()) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }

        while this.ready_len_bytes == 0 {
            if this.held.is_empty() {
                let start = out.filled().len();
                ready!(Pin::new(&mut this.inner).poll_read(context, out))?;
                let read = &mut out.filled_mut()[start..];
                let passed_len_bytes = this.frames.correct(read);
                this.held = read[passed_len_bytes..].to_vec();
                out.set_filled(start + passed_len_bytes);
                if passed_len_bytes > 0 || this.held.is_empty() {
                    return Poll::Ready(Ok(()));
                }
            }
            let mut bytes = [0; READ_LEN_BYTES];
            let mut read = ReadBuf::new(&mut bytes);
            ready!(Pin::new(&mut this.inner).poll_read(context, &mut read))?;
            this.held.extend_from_slice(read.filled());
            let is_end = read.filled().is_empty();
            this.ready_len_bytes =
                if is_end { this.held.len() } else { this.frames.correct(&mut this.held) };
        }
        let len_bytes = out.remaining().min(this.ready_len_bytes);
        out.put_slice(&this.held[..len_bytes]);
        this.held.drain(..len_bytes);
        this.ready_len_bytes -= len_bytes;
        if this.held.is_empty() {
            // It is rarely needed again.
            this.held = Vec::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for AuthorityRewriter<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::{AuthorityRewriter, HELD_FRAME_MAX_LEN_BYTES, PREFACE, correct_authority, decoded};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    const SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";
    /// `:method: POST`, `:scheme: http`, `:path: /a`, then the authority's name as etcd 3.4's
    /// client compresses it.
    const BEFORE: &[u8] = b"\x83\x86\x45\x02/a\x41";
    /// `http://127.0.0.1:23950`, compressed.
    const URL: &[u8] = b"\x90\x9d\x29\xae\xe3\x0c\x04\x4e\xae\x05\xc0\xb8\x6e\x09\x97\xdb\x07";
    /// `00000000000000000000~~`, compressed.
    const AUTHORITY: &[u8] = b"\x90\0\0\0\0\0\0\0\0\0\0\0\0\x0f\xfe\xff\xf7";

    fn headers(flags: u8, parts: &[&[u8]]) -> Vec<u8> {
        let payload = parts.concat();
        let len_bytes = u8::try_from(payload.len()).unwrap();
        [&[0, 0, len_bytes, 1, flags, 0, 0, 0, 1], &payload[..]].concat()
    }

    /// Sends `sent` in chunks of `chunk_len_bytes`, and returns the output.
    async fn read(sent: &[u8], chunk_len_bytes: usize) -> Vec<u8> {
        let (mut client, server) = tokio::io::duplex(chunk_len_bytes);
        let sent = sent.to_vec();
        tokio::spawn(async move { client.write_all(&sent).await });
        let mut got = Vec::new();
        AuthorityRewriter::new(server).read_to_end(&mut got).await.unwrap();
        got
    }

    async fn check(sent: &[&[u8]], expect: &[&[u8]]) {
        let sent = sent.concat();
        let expect = expect.concat();
        for chunk_len_bytes in [1, 2, 7, 25, 40, 1 << 20] {
            assert_eq!(
                read(&sent, chunk_len_bytes).await,
                expect,
                "in chunks of {chunk_len_bytes}"
            );
        }
    }

    #[tokio::test]
    async fn a_url_becomes_an_authority_however_it_arrives() {
        let sent = headers(4, &[BEFORE, URL, b"\x86"]);
        let expect = headers(4, &[BEFORE, AUTHORITY, b"\x86"]);
        check(&[PREFACE, SETTINGS, &sent, b"more"], &[PREFACE, SETTINGS, &expect, b"more"]).await;
        let sent = headers(0x2c, &[b"\x03pppp", b"\x09", BEFORE, URL, b"\0\0\0"]);
        let expect = headers(0x2c, &[b"\x03pppp", b"\x09", BEFORE, AUTHORITY, b"\0\0\0"]);
        check(&[PREFACE, &sent], &[PREFACE, &expect]).await;
    }

    #[tokio::test]
    async fn later_requests_are_corrected_as_well() {
        let long_data = [&[0, 0x7f, 0xff, 0, 0, 0, 0, 0, 1][..], &[b'x'; 0x7fff]].concat();
        // A gRPC client in C sends the name as text, and again when the compression state has lost
        // it.
        let request =
            |authority: &[u8]| headers(4, &[b"\x83\x40\x0a:authority", authority, b"\x86"]);
        let sent = request(b"\x07a:1,b:2");
        let expect = request(b"\x070000000");
        check(
            &[PREFACE, &sent, &long_data, &sent, SETTINGS],
            &[PREFACE, &expect, &long_data, &expect, SETTINGS],
        )
        .await;
    }

    #[tokio::test]
    async fn everything_else_passes_as_it_is() {
        let well_formed = headers(4, &[BEFORE, b"\x0elocalhost:2379"]);
        let truncated = headers(4, &[BEFORE, b"\x7f"]);
        let long = [&[0, 0x7f, 0xff, 1, 4, 0, 0, 0, 1][..], &[b'x'; HELD_FRAME_MAX_LEN_BYTES + 1]]
            .concat();
        for sent in [
            &[&b"GET /health HTTP/1.1\r\n\r\n"[..]][..],
            &[b"P"],
            &[],
            &[PREFACE, SETTINGS],
            &[PREFACE, &well_formed, &well_formed],
            &[PREFACE, &truncated, &well_formed],
            &[PREFACE, &long],
        ] {
            check(sent, sent).await;
        }
    }

    #[tokio::test]
    async fn a_frame_that_needs_a_response_is_not_held_back() {
        let (mut client, server) = tokio::io::duplex(1 << 10);
        let mut server = AuthorityRewriter::new(server);
        client.write_all(&[PREFACE, SETTINGS].concat()).await.unwrap();
        let mut got = vec![0; PREFACE.len() + SETTINGS.len()];
        server.read_exact(&mut got).await.unwrap();
        assert!(got.ends_with(SETTINGS));
    }

    #[tokio::test]
    async fn a_client_without_requests_holds_no_memory() {
        let (mut client, server) = tokio::io::duplex(1 << 10);
        let mut server = AuthorityRewriter::new(server);
        client.write_all(PREFACE).await.unwrap();
        let mut got = [0; 64];
        for _ in 0..100 {
            client.write_all(SETTINGS).await.unwrap();
            assert!(server.read(&mut got).await.unwrap() > 0);
        }
        assert!(server.held.capacity() < 1 << 10);
    }

    #[test]
    fn a_valid_authority_has_the_same_length_compressed_or_not() {
        let check = |text: &[u8], huffman: &[u8], expect: &[u8]| {
            assert_eq!(decoded(huffman, true), text);
            let mut corrected = huffman.to_vec();
            correct_authority(&mut corrected, true);
            assert_eq!(decoded(&corrected, true), expect);
            let mut plain = text.to_vec();
            correct_authority(&mut plain, false);
            assert_eq!(plain == text, expect == text);
        };
        check(b"a:1", b"\x1d\xc0\xff", b"a:1");
        check(b"a:1,b:2", b"\x1d\xc0\xfd\x47\x70\x5f", b"000000~");
        check(b"http://127.0.0.1:23950", &URL[1..], b"00000000000000000000~~");
        // `#initially=[http://a:1]`
        let initially =
            b"\xff\xa3\x54\x64\x98\x74\x51\xea\x0f\xfd\xce\x94\xd7\x71\x86\x07\x70\x3f\xfc";
        check(b"#initially=[http://a:1]", initially, b"0000000000000000000~~~~");
        // `http://m\u{fc}:1`
        let umlaut = b"\x9d\x29\xae\xe3\x0c\x53\xff\xfc\x7f\xff\xf8\x5c\x0f";
        check(b"http://m\0\0:1", umlaut, b"0000000~~~~~");
        check(b"", b"", b"");
    }
}
