//! How much memory a text needs when it is parsed.
//!
//! That can be a hundred times its length: the seven bytes of `{"":0},` become a map with capacity
//! for eleven fields.

/// The memory of a map with one field.
const MAP_LEN_BYTES: usize = 704;
/// The memory of a value in a list or map, which can have twice the capacity that it needs.
const ITEM_LEN_BYTES: usize = 64;

/// About the most memory that `json` needs as a `serde_json::Value`. Punctuation within strings
/// counts, too.
#[must_use]
pub fn parsed_len_bytes(json: &[u8]) -> usize {
    let of = |byte: &u8| match byte {
        b'{' => MAP_LEN_BYTES,
        b'[' => 2 * ITEM_LEN_BYTES,
        b',' | b':' => ITEM_LEN_BYTES,
        _ => 1,
    };
    json.iter().map(of).sum()
}

/// Like [`parsed_len_bytes`], for a text that is JSON if it starts with a brace, and TOML
/// otherwise. A TOML parser keeps all tokens, and each dot can start a table.
#[must_use]
pub fn parsed_document_len_bytes(text: &[u8]) -> usize {
    let of = |byte: &u8| match byte {
        b'{' | b'.' => 3 * MAP_LEN_BYTES,
        b'[' => MAP_LEN_BYTES,
        _ if byte.is_ascii_alphanumeric() => 4,
        _ => 2 * ITEM_LEN_BYTES,
    };
    if text.trim_ascii_start().starts_with(b"{") {
        parsed_len_bytes(text)
    } else {
        text.iter().map(of).sum()
    }
}
