//! Limits for everything that others put into a record, so that every store accepts it: etcd allows
//! 1.5 MiB.

use crate::json::Json;
use std::io::{self, Write};

/// The longest input, as JSON.
pub(crate) const INPUT_LEN_MAX_BYTES: usize = 256 << 10;
/// The maximum memory of an input, and of a URL or body after its placeholders were replaced.
pub(crate) const VALUE_LEN_MAX_BYTES: usize = 4 << 20;
/// The memory of an object with one field.
const OBJECT_LEN_BYTES: usize = 640;
/// The memory of a value in a list or object.
pub(crate) const ITEM_LEN_BYTES: usize = 32;
/// The longest reason that an operator can give. Those of services are shortened.
pub(crate) const TEXT_LEN_MAX_BYTES: usize = 1 << 10;

/// Fails when more is written than allowed.
struct Limited(usize);

impl Write for Limited {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 = self.0.checked_sub(bytes.len()).ok_or(io::ErrorKind::FileTooLarge)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Whether the value is longer than this as JSON.
pub(crate) fn is_longer(value: &Json, len_max_bytes: usize) -> bool {
    serde_json::to_writer(Limited(len_max_bytes), value).is_err()
}

/// About how much memory a value needs. That can be a hundred times its length as JSON.
pub(crate) fn memory_len_bytes(value: &Json) -> usize {
    let field =
        |(name, value): (&String, &Json)| ITEM_LEN_BYTES + name.len() + memory_len_bytes(value);
    ITEM_LEN_BYTES
        + match value {
            Json::String(text) => text.len(),
            Json::Array(items) => items.iter().map(memory_len_bytes).sum(),
            Json::Object(fields) => OBJECT_LEN_BYTES + fields.iter().map(field).sum::<usize>(),
            Json::Number(digits) => digits.len(),
            Json::Null | Json::Bool(_) => 0,
        }
}

/// The text, or its beginning.
pub(crate) fn shortened(text: &str) -> &str {
    let end = (0..=TEXT_LEN_MAX_BYTES.min(text.len())).rev().find(|at| text.is_char_boundary(*at));
    &text[..end.unwrap_or(0)]
}

#[cfg(test)]
mod tests {
    use super::{TEXT_LEN_MAX_BYTES, is_longer, shortened};
    use crate::json::json;

    #[test]
    fn the_quotes_of_a_text_count() {
        assert!(!is_longer(&json!("four"), 6) && is_longer(&json!("four"), 5));
    }

    #[test]
    fn a_character_is_not_cut() {
        assert_eq!(shortened("é"), "é");
        assert_eq!(shortened(&"é".repeat(TEXT_LEN_MAX_BYTES)).len(), TEXT_LEN_MAX_BYTES);
        assert_eq!(
            shortened(&format!("x{}", "é".repeat(TEXT_LEN_MAX_BYTES))).len(),
            TEXT_LEN_MAX_BYTES - 1
        );
    }
}
