//! Frames: messages with their length and checksum.

use crate::observe::peer_clock::Sent;
use quorate_node::PeerMessage;
use quorate_types::codec::{Codec, DecodeError, decode_whole};
use quorate_types::{Bytes, GroupId, Time};
use tokio_util::bytes::{Buf, BytesMut};

/// Maximum size of a message. A frame with a larger size is damaged or belongs to another protocol.
pub const MAX_MESSAGE_LEN_BYTES: usize = 64 << 20;
/// Reading, encoding and writing a message of this size takes so long that heartbeats must not wait
/// for it.
pub const LONG_LEN_BYTES: usize = 1 << 20;
/// A message with less data is always within the limit.
pub const MAX_DATA_LEN_BYTES: usize = MAX_MESSAGE_LEN_BYTES - (1 << 20);
const HEADER_LEN_BYTES: usize = 8;
/// Usually enough for everything except the data.
const OVERHEAD_LEN_BYTES: usize = 64 << 10;
/// Messages start with the number of their group, which is never 0.
const NO_GROUP: u8 = 0;
/// After each message: 8 B LE sender's time, 8 B LE receiver's time.
const SENT_LEN_BYTES: usize = 16;

/// Why the data of a connection is invalid. The connection is closed.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum FrameError {
    /// The message exceeds [`MAX_MESSAGE_LEN_BYTES`].
    #[error("a frame of {len_bytes} bytes exceeds the limit of {MAX_MESSAGE_LEN_BYTES}")]
    TooLong {
        /// The size in the frame.
        len_bytes: usize,
    },
    /// The checksum does not match.
    #[error("the checksum of a frame is wrong")]
    Damaged,
}

/// Appends one frame. Returns false and appends nothing if the message is too large.
pub fn append(group: GroupId, message: &PeerMessage, sent: Sent, out: &mut Vec<u8>) -> bool {
    append_body(|out| put_message(group, message, sent, out), out)
}

/// Appends the body of a frame or of an envelope.
pub fn put_message(group: GroupId, message: &PeerMessage, sent: Sent, out: &mut Vec<u8>) {
    group.encode(out);
    message.encode(out);
    out.extend_from_slice(&sent.at.0.to_le_bytes());
    out.extend_from_slice(&sent.receiver_time.0.to_le_bytes());
}

/// Decodes the message in a frame of [`append`].
///
/// # Errors
/// [`DecodeError`] for any other bytes.
pub fn message(mut body: Bytes) -> Result<(GroupId, PeerMessage, Sent), DecodeError> {
    let len_bytes = body.len().checked_sub(SENT_LEN_BYTES).ok_or(DecodeError::Truncated)?;
    let mut times = body.split_off(len_bytes);
    let sent = Sent { at: Time(times.get_u64_le()), receiver_time: Time(times.get_u64_le()) };
    let (group, message) = decode_whole(body)?;
    Ok((group, message, sent))
}

/// The frame of a message with less data than [`MAX_DATA_LEN_BYTES`].
pub fn encode(group: GroupId, message: &PeerMessage, sent: Sent) -> Vec<u8> {
    // Without this capacity, the buffer would grow and copy its content.
    let mut frame = Vec::with_capacity(message.data_len_bytes() + OVERHEAD_LEN_BYTES);
    let is_short_enough = append(group, message, sent, &mut frame);
    assert!(is_short_enough, "the data leaves room for the rest of the message");
    frame
}

/// Appends a frame with the bootstrap id of the sender's cluster, which the sender did not know
/// when it introduced itself. It ends with this many zeros.
pub fn append_ping(bootstrap_id: u64, next_batch: u64, padding_bytes: usize, out: &mut Vec<u8>) {
    let encode = |out: &mut Vec<u8>| {
        out.push(NO_GROUP);
        out.extend_from_slice(&bootstrap_id.to_le_bytes());
        out.extend_from_slice(&next_batch.to_le_bytes());
        out.resize(out.len() + padding_bytes, 0);
    };
    append_body(encode, out);
}

/// The bootstrap id and the next batch of the sender's log, in a frame of [`append_ping`]; `None`
/// for any other frame.
pub fn ping(body: &[u8]) -> Option<(u64, u64)> {
    let (bootstrap_id, rest) = body.strip_prefix(&[NO_GROUP])?.split_first_chunk()?;
    let (next_batch, _padding) = rest.split_first_chunk()?;
    Some((u64::from_le_bytes(*bootstrap_id), u64::from_le_bytes(*next_batch)))
}

/// Appends the frame with the body that `encode` writes, unless it is too large.
pub fn append_body(encode: impl FnOnce(&mut Vec<u8>), out: &mut Vec<u8>) -> bool {
    let start = out.len();
    out.extend_from_slice(&[0; HEADER_LEN_BYTES]);
    encode(out);
    let body = &out[start + HEADER_LEN_BYTES..];
    let len_bytes = body.len();
    if len_bytes > MAX_MESSAGE_LEN_BYTES {
        out.truncate(start);
        return false;
    }
    let checksum = crc32c::crc32c(body);
    out[start..start + 4].copy_from_slice(&(len_bytes as u32).to_le_bytes());
    out[start + 4..start + HEADER_LEN_BYTES].copy_from_slice(&checksum.to_le_bytes());
    true
}

/// Whether the buffer begins with a long message that is not complete.
pub fn begins_long(buffer: &[u8]) -> bool {
    let len_bytes =
        buffer.first_chunk().map_or(0, |len_bytes| u32::from_le_bytes(*len_bytes) as usize);
    len_bytes >= LONG_LEN_BYTES && buffer.len() < HEADER_LEN_BYTES + len_bytes
}

/// Removes the first message from the buffer; `None` if it is not complete yet.
///
/// # Errors
/// [`FrameError`]. The buffer must not be used any more.
pub fn take(buffer: &mut BytesMut) -> Result<Option<Bytes>, FrameError> {
    let Some(header) = buffer.first_chunk::<HEADER_LEN_BYTES>() else { return Ok(None) };
    let [l0, l1, l2, l3, c0, c1, c2, c3] = *header;
    let len_bytes = u32::from_le_bytes([l0, l1, l2, l3]) as usize;
    if len_bytes > MAX_MESSAGE_LEN_BYTES {
        return Err(FrameError::TooLong { len_bytes });
    }
    if buffer.len() < HEADER_LEN_BYTES + len_bytes {
        buffer.reserve(HEADER_LEN_BYTES + len_bytes - buffer.len());
        return Ok(None);
    }
    buffer.advance(HEADER_LEN_BYTES);
    // Entries are slices of their message, and those of a quiet keyspace stay in memory for long.
    // If short messages shared the buffer, each of these entries would keep a whole buffer alive.
    let body = if len_bytes < LONG_LEN_BYTES {
        let body = Bytes::copy_from_slice(&buffer[..len_bytes]);
        buffer.advance(len_bytes);
        body
    } else {
        buffer.split_to(len_bytes).freeze()
    };
    if crc32c::crc32c(&body) != u32::from_le_bytes([c0, c1, c2, c3]) {
        return Err(FrameError::Damaged);
    }
    Ok(Some(body))
}

#[cfg(test)]
mod tests {
    use super::{FrameError, LONG_LEN_BYTES, Sent, append, append_ping, begins_long, ping, take};
    use quorate_membership::ClusterVersion;
    use quorate_node::PeerMessage;
    use quorate_types::{GroupId, LogIndex, StateHash, Time};
    use tokio_util::bytes::BytesMut;

    const SENT: Sent = Sent { at: Time(7), receiver_time: Time(u64::MAX) };

    fn message() -> PeerMessage {
        PeerMessage::Checkpoint {
            index: LogIndex(7),
            hash: StateHash(9),
            version: ClusterVersion::SUPPORTED,
        }
    }

    #[test]
    fn frames_can_arrive_in_any_chunks() {
        let mut bytes = Vec::new();
        assert!([1, 2].iter().all(|group| append(GroupId(*group), &message(), SENT, &mut bytes)));
        let mut buffer = BytesMut::new();
        let mut groups = Vec::new();
        for byte in bytes {
            buffer.extend_from_slice(&[byte]);
            while let Some(body) = take(&mut buffer).expect("whole frames") {
                groups.push(super::message(body).expect("our own message"));
            }
        }
        assert_eq!(groups, [(GroupId(1), message(), SENT), (GroupId(2), message(), SENT)]);
    }

    #[test]
    fn a_short_message_does_not_keep_the_buffer_alive() {
        let mut bytes = Vec::new();
        assert!(append(GroupId(1), &message(), SENT, &mut bytes));
        let mut buffer = BytesMut::from(&bytes[..]);
        let body = take(&mut buffer).expect("whole").expect("a frame");
        assert!(body.is_unique());
    }

    #[test]
    fn a_bootstrap_id_is_distinguished_from_messages() {
        let mut buffer = Vec::new();
        append_ping(300, 7, 1_500, &mut buffer);
        let body = take(&mut BytesMut::from(&buffer[..])).expect("whole").expect("a frame");
        assert_eq!(ping(&body), Some((300, 7)));
        buffer.clear();
        assert!(append(GroupId(256), &message(), SENT, &mut buffer));
        let body = take(&mut BytesMut::from(&buffer[..])).expect("whole").expect("a frame");
        assert_eq!(ping(&body), None);
    }

    #[test]
    fn only_long_messages_that_are_incomplete_are_read_elsewhere() {
        let check = |len_bytes: usize, received: usize, expect| {
            let header = [&(len_bytes as u32).to_le_bytes()[..], &[0; 4]].concat();
            assert_eq!(
                begins_long(&[&header[..], &vec![0; received]].concat()),
                expect,
                "{len_bytes}"
            );
        };
        check(LONG_LEN_BYTES, 10, true);
        check(LONG_LEN_BYTES, LONG_LEN_BYTES, false);
        check(LONG_LEN_BYTES - 1, 10, false);
        assert!(!begins_long(&[0xff; 3]));
    }

    #[test]
    fn damaged_and_oversized_frames_are_rejected() {
        let mut bytes = Vec::new();
        assert!(append(GroupId(1), &message(), SENT, &mut bytes));
        *bytes.last_mut().expect("not empty") ^= 1;
        assert_eq!(take(&mut BytesMut::from(&bytes[..])), Err(FrameError::Damaged));
        assert!(matches!(
            take(&mut BytesMut::from(&[0xff; 8][..])),
            Err(FrameError::TooLong { .. })
        ));
    }
}
