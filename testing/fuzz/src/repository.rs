//! Reads seeds from the fixtures and scenarios of other crates.

use quorate_resp::split_inline;
use std::path::{Path, PathBuf};

/// The content of the files in a folder whose names start with `prefix`, by name.
pub(crate) fn files(folder: &str, prefix: &str) -> Vec<Vec<u8>> {
    let entries = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(folder).read_dir();
    let entries = entries.expect("the folder is in the repository").flatten();
    let wanted = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(prefix));
    let mut paths: Vec<PathBuf> = wanted.map(|entry| entry.path()).collect();
    paths.sort();
    paths.iter().map(|path| std::fs::read(path).expect("the file can be read")).collect()
}

/// The paragraphs of the Redis scenarios whose names start with `prefix`, without replies and
/// comments.
pub(crate) fn redis_commands(prefix: &str) -> Vec<Vec<String>> {
    let mut paragraphs = Vec::new();
    for file in files("store/data/redis-data/tests/scenarios", prefix) {
        for paragraph in String::from_utf8_lossy(&file).split("\n\n") {
            let lines = paragraph.lines().filter(|line| line.starts_with(char::is_uppercase));
            let valid = lines.filter(|line| split_inline(line.as_bytes()).is_some());
            paragraphs.push(valid.map(str::to_owned).collect());
        }
    }
    paragraphs
}

/// The words of a text.
pub(crate) fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

/// Numbers at the limits of the usual types.
pub(crate) const NUMBERS: &str = "0 -1 255 65536 2147483647 2147483648 -2147483648 4294967295 4294967296 \
    9007199254740993 9223372036854775807 -9223372036854775807 -9223372036854775808 18446744073709551615 1e308 1e-320";
