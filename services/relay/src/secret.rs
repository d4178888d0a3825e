//! Texts with secrets from files or from the environment, so that they are in no command line.

use crate::target::escaped;
use std::fs::File;
use std::io::{self, Read};

const FILE_LEN_MAX_BYTES: u64 = 64 << 10;

/// A secret cannot be read. The error names its place, and never contains it.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error("the variable {0} is not set, or is empty")]
    Variable(String),
    #[error("cannot read {path}: {source}")]
    File { path: String, source: io::Error },
    #[error("a closing brace is missing: use {{env:NAME}} or {{file:PATH}}")]
    Unclosed,
}

/// Replaces `{env:NAME}` and `{file:PATH}` in a URL. A secret can be the whole URL. As a part of
/// one, it is percent-encoded.
///
/// # Errors
/// [`SecretError`].
pub fn url_with_secrets(url: &str) -> Result<String, SecretError> {
    replace(url, if url.contains("://") { escaped } else { str::to_owned })
}

/// Replaces `{env:NAME}` and `{file:PATH}`.
pub(crate) fn with_secrets(text: &str) -> Result<String, SecretError> {
    replace(text, str::to_owned)
}

fn replace(mut rest: &str, encode: fn(&str) -> String) -> Result<String, SecretError> {
    let mut text = String::new();
    while let Some(start) = ["{env:", "{file:"].iter().filter_map(|start| rest.find(start)).min() {
        let (place, after) = rest[start + 1..].split_once('}').ok_or(SecretError::Unclosed)?;
        let secret = match place.split_once(':').expect("it was found with its colon") {
            ("env", name) => {
                let value = std::env::var(name).ok().filter(|value| !value.is_empty());
                value.ok_or_else(|| SecretError::Variable(name.to_owned()))?
            }
            (_, path) => {
                read(path).map_err(|source| SecretError::File { path: path.to_owned(), source })?
            }
        };
        text.push_str(&rest[..start]);
        text.push_str(&encode(secret.trim_end_matches(['\r', '\n'])));
        rest = after;
    }
    Ok(text + rest)
}

fn read(path: &str) -> io::Result<String> {
    let mut text = String::new();
    match File::open(path)?.take(FILE_LEN_MAX_BYTES).read_to_string(&mut text)? as u64 {
        0 => Err(io::Error::other("the file is empty")),
        FILE_LEN_MAX_BYTES => Err(io::Error::other("the file is too large for a secret")),
        _ => Ok(text),
    }
}

#[cfg(test)]
mod tests {
    use super::{url_with_secrets, with_secrets};

    #[test]
    fn secrets_come_from_files_and_variables() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "p@/{env:A}\n").unwrap();
        let secret = format!("{{file:{}}}", file.path().display());
        let text = with_secrets(&format!("{secret} {{key}} {{env:CARGO_PKG_NAME}}"));
        assert_eq!(text.unwrap(), "p@/{env:A} {key} quorate-relay");
        let url = url_with_secrets(&format!("redis://ann:{secret}@a"));
        assert_eq!(url.unwrap(), "redis://ann:p%40%2F%7Benv%3AA%7D@a");
        assert_eq!(url_with_secrets(&secret).unwrap(), "p@/{env:A}");
    }

    #[test]
    fn a_missing_secret_is_an_error() {
        for (text, expect) in [
            ("{env:QUORATE_UNSET}", "QUORATE_UNSET is not set"),
            ("{file:/no/such}", "cannot read /no/such"),
            ("{file:/dev/null}", "is empty"),
            ("{file:/dev/zero}", "too large"),
            ("{env:A", "closing brace"),
        ] {
            let error = with_secrets(text).unwrap_err().to_string();
            assert!(error.contains(expect), "{text}: {error}");
        }
    }
}
