//! The prefix of each message: `compressed u8 | length u32 BE | message`.

use super::CallError;
use bytes::{BufMut, BytesMut};
use prost::Message;
use quorate_node::RefusalCause;
use quorate_types::Bytes;

pub const PREFIX_LEN_BYTES: usize = 5;
/// The longest message that any client accepts.
const MESSAGE_MAX_LEN_BYTES: usize = i32::MAX as usize;

/// Encodes a message with its prefix, in a buffer of exactly the right length.
pub fn encode(message: &impl Message) -> Result<Bytes, CallError> {
    let mut out = BytesMut::new();
    encode_into(message, &mut out)?;
    Ok(out.freeze())
}

/// Appends a message with its prefix.
///
/// # Errors
/// `Internal` if the message is too long for any client. This leaves open whether a write was
/// applied. Nothing was appended.
pub(crate) fn encode_into(message: &impl Message, out: &mut BytesMut) -> Result<(), CallError> {
    let len_bytes = message.encoded_len();
    if len_bytes > MESSAGE_MAX_LEN_BYTES {
        let text = format!("the response is too large ({len_bytes} bytes): read it in parts");
        return Err(CallError::internal(text));
    }
    out.reserve(PREFIX_LEN_BYTES + len_bytes);
    out.put_u8(0);
    out.put_u32(u32::try_from(len_bytes).expect("it is below 2 GiB"));
    message.encode(out).expect("the capacity was reserved");
    Ok(())
}

/// Reads one message.
pub fn decode<Q: Message + Default>(bytes: Bytes) -> Result<Q, CallError> {
    Q::decode(bytes).map_err(|error| {
        CallError::internal(format!("grpc: error unmarshalling request: {error}"))
            .caused_by(RefusalCause::Client)
    })
}
