//! Detects the format of a text from its beginning.

use super::Format;

pub const DETECT_BYTES: usize = 1 << 16;

/// The format of a text that begins with these bytes, if it is known.
pub fn detect(bytes: &[u8]) -> Option<Format> {
    let bytes = &bytes[..bytes.len().min(DETECT_BYTES)];
    let text = String::from_utf8_lossy(bytes);
    let text = text.trim_start_matches('\u{FEFF}');
    let mut rest = text.trim_start();
    while rest.starts_with(';') {
        rest = rest.split_once('\n').map_or("", |(_, rest)| rest).trim_start();
    }
    if rest.is_empty() {
        // Only comments, or nothing at all.
        return (!text.trim().is_empty()).then_some(Format::Edn);
    }
    if text.contains(super::porcupine::LOGGER) && !rest.starts_with(['{', '[', '(', '#']) {
        return Some(Format::PorcupineLog);
    }
    match rest.as_bytes()[0] {
        b'{' => Some(object(rest)),
        b'(' | b'#' | b',' => Some(Format::Edn),
        b'[' => Some(list(&rest[1..])),
        _ => None,
    }
}

/// The format of a text that begins with an object or a map.
fn object(text: &str) -> Format {
    if !is_json(text) {
        return Format::Edn;
    }
    if text.contains("\"ClientId\"") && text.contains("\"Call\"") {
        Format::Operations
    } else {
        Format::JsonLines
    }
}

/// Whether the first key of a map is a string followed by a colon.
fn is_json(text: &str) -> bool {
    let inside = text[1..].trim_start();
    let after_key =
        inside.strip_prefix('"').and_then(|rest| rest.split_once('"')).map(|(_, rest)| rest);
    after_key.is_some_and(|rest| {
        let close = rest.starts_with(':');
        let rest = rest.trim_start();
        // In EDN, a keyword may follow a string key: `{"type" :ok}`.
        rest.strip_prefix(':').is_some_and(|rest| close || !rest.starts_with(char::is_alphabetic))
    })
}

/// The format of a text that begins with a bracket, which has been removed.
fn list(inside: &str) -> Format {
    let first = inside.trim_start();
    match first.as_bytes().first() {
        Some(b'{') if is_json(first) => match object(first) {
            Format::JsonLines => Format::Json,
            format => format,
        },
        _ => Format::Edn,
    }
}

#[cfg(test)]
mod tests {
    use super::{Format, detect};

    #[test]
    fn each_format_is_recognised() {
        let check = |text: &str, expect: Option<Format>| {
            assert_eq!(detect(text.as_bytes()), expect, "{text}");
        };
        for text in [
            "{:type :ok}",
            "; {\"a\": 1}\n\n{:a 1}",
            "[{:a 1}]",
            "({:a 1})",
            "[]",
            "{}",
            "{\"type\" :ok}",
            "#_1 {}",
            "; nothing",
            "[\n]",
        ] {
            check(text, Some(Format::Edn));
        }
        for text in
            ["{\"type\": \"ok\"}", "{\"type\":\"ok\"}", "{ \"type\" : \"ok\"}", "\u{FEFF}{\"a\":1}"]
        {
            check(text, Some(Format::JsonLines));
        }
        check("[{\"type\":\"ok\"}]", Some(Format::Json));
        check("[{\"ClientId\":1,\"Call\":2}]", Some(Format::Operations));
        check("{\"ClientId\":1,\"Call\":2}", Some(Format::Operations));
        check("INFO  jepsen.util - 0\t:invoke\t:read\tnil", Some(Format::PorcupineLog));
        for text in ["", "hello", "w 1", "<html>", "3"] {
            check(text, None);
        }
    }
}
