//! Writes a response as JSON, directly from its encoding.
//!
//! **Problem.** A decoded message needs about a kilobyte for each key-value pair. **Idea.** The
//! encoding already has the fields in order, and without default values. So one pass finds the
//! length of the text, and a second one writes it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use std::io::{self, Write};

/// Where the text goes.
pub(super) trait Text: Write {
    fn base64(&mut self, bytes: &[u8]);
}

impl Text for Vec<u8> {
    fn base64(&mut self, bytes: &[u8]) {
        let start = self.len();
        self.resize(start + base64_len_bytes(bytes), 0);
        STANDARD.encode_slice(bytes, &mut self[start..]).expect("the capacity was reserved");
    }
}

/// Only counts the bytes of a text.
#[derive(Default)]
pub(super) struct Length(pub(super) usize);

impl Write for Length {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Text for Length {
    fn base64(&mut self, bytes: &[u8]) {
        self.0 += base64_len_bytes(bytes);
    }
}

fn base64_len_bytes(bytes: &[u8]) -> usize {
    bytes.len().div_ceil(3) * 4
}

/// Appends a message that this node has encoded.
///
/// # Errors
/// If the message has a type of field that no response has.
pub(super) fn write(
    kind: &MessageDescriptor,
    mut rest: &[u8],
    out: &mut impl Text,
) -> io::Result<()> {
    let mut last: Option<FieldDescriptor> = None;
    out.write_all(b"{")?;
    while !rest.is_empty() {
        let (number, wire) = decode_key(&mut rest)?;
        if let Some(list) = last.as_ref().filter(|last| last.number() == number) {
            out.write_all(b",")?;
            write_value(list, wire, &mut rest, out)?;
            continue;
        }
        if let Some(last) = last {
            out.write_all(if last.is_list() { b"]," } else { b"," })?;
        }
        let field = kind.get_field(number).ok_or(io::ErrorKind::InvalidData)?;
        for part in ["\"", field.name(), if field.is_list() { "\":[" } else { "\":" }] {
            out.write_all(part.as_bytes())?;
        }
        write_value(&field, wire, &mut rest, out)?;
        last = Some(field);
    }
    out.write_all(if last.is_some_and(|last| last.is_list()) { b"]}" } else { b"}" })
}

fn write_value(
    field: &FieldDescriptor,
    wire: WireType,
    rest: &mut &[u8],
    out: &mut impl Text,
) -> io::Result<()> {
    let number = decode_varint(rest)?;
    let len_bytes = if wire == WireType::LengthDelimited { number as usize } else { 0 };
    let bytes = rest.split_off(..len_bytes).ok_or(io::ErrorKind::InvalidData)?;
    match (field.kind(), wire) {
        (Kind::Int64, WireType::Varint) => write!(out, "\"{}\"", number.cast_signed()),
        (Kind::Uint64, WireType::Varint) => write!(out, "\"{number}\""),
        (Kind::Int32 | Kind::Uint32, WireType::Varint) => write!(out, "{}", number.cast_signed()),
        (Kind::Bool, WireType::Varint) => write!(out, "{}", number != 0),
        (Kind::Enum(values), WireType::Varint) => match values.get_value(number as i32) {
            Some(value) => write!(out, "\"{}\"", value.name()),
            None => write!(out, "{}", number as i32),
        },
        (Kind::String, WireType::LengthDelimited) => {
            Ok(serde_json::to_writer(out, &String::from_utf8_lossy(bytes))?)
        }
        (Kind::Bytes, WireType::LengthDelimited) => {
            out.write_all(b"\"")?;
            out.base64(bytes);
            out.write_all(b"\"")
        }
        (Kind::Message(kind), WireType::LengthDelimited) => write(&kind, bytes, out),
        _ => Err(io::ErrorKind::Unsupported.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::{Length, write};
    use crate::json_api::routes::{PATHS, find};
    use prost::Message;
    use prost_reflect::{DynamicMessage, Kind, MessageDescriptor, SerializeOptions, Value};

    /// A message with a value in each field, and two in each list.
    fn filled(kind: &MessageDescriptor, depth: usize) -> DynamicMessage {
        let mut message = DynamicMessage::new(kind.clone());
        for field in kind.fields().filter(|_| depth > 0) {
            let value = match field.kind() {
                Kind::Int64 => Value::I64(-7),
                Kind::Uint64 => Value::U64(u64::MAX),
                Kind::Uint32 => Value::U32(u32::MAX),
                Kind::Bool => Value::Bool(true),
                Kind::Enum(_) => Value::EnumNumber(if depth.is_multiple_of(2) { 1 } else { 99 }),
                Kind::String => Value::String("\"é\n".to_owned()),
                Kind::Bytes => Value::Bytes(vec![255; depth].into()),
                Kind::Message(kind) => Value::Message(filled(&kind, depth - 1)),
                other => panic!("{other:?} needs a value here"),
            };
            message.set_field(
                &field,
                if field.is_list() { Value::List(vec![value; 2]) } else { value },
            );
        }
        message
    }

    #[test]
    fn every_response_is_written_as_the_json_mapping_says() {
        for (path, _) in PATHS {
            let kind = &find(path).expect("it is a route").output;
            for depth in 0..5 {
                let message = filled(kind, depth);
                let mut expected = serde_json::Serializer::new(Vec::new());
                let options = SerializeOptions::new().use_proto_field_name(true);
                message.serialize_with_options(&mut expected, &options).expect("it is valid");
                let mut text = Vec::new();
                let mut length = Length::default();
                write(kind, &message.encode_to_vec(), &mut text).expect("it is valid");
                write(kind, &message.encode_to_vec(), &mut length).expect("it is valid");
                assert_eq!(length.0, text.len());
                assert_eq!(
                    String::from_utf8(text),
                    String::from_utf8(expected.into_inner()),
                    "{path}"
                );
            }
        }
    }
}
