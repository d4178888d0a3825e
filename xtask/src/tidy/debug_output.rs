//! Checks that nodes and the commands for operators print no debug output of Rust, such as
//! `Some(NodeId(7))`.
//!
//! The text of the code does not show types. So `{NAME:?}`, and `?NAME` in a log line, need a name
//! that is known to be a text, a path or a duration. Tests, assertions and panics may print
//! anything.

use super::{Violation, is_allowed};
use crate::source::{blank, is_test_path, line_of, without_tests};
use crate::tree::{File, Tree};

const FOLDERS: [&str; 5] =
    ["server/", "tools/admin/", "cli/src/", "store/node/control/", "store/node/driver/"];
/// Modules that only tests compile.
const FOR_TESTS: [&str; 4] = [
    "server/api/src/amplification/",
    "server/api/src/isolation",
    "cli/src/commands/reference.rs",
    "cli/src/commands/rules.rs",
];
/// Debug output only puts a text or a path in quotes, and gives a duration its unit. A role is one
/// word.
const READABLE_NAMES: &str = "address addresses argument encoding endpoint given host keys keyspace \
    levels limit max_staleness member mode name named only path player requested retention role text \
    timeout unknown url user value";
/// The starts of the names of macros whose text is for developers.
const FOR_DEVELOPERS: [&str; 5] = ["assert", "debug", "panic", "trace", "unreachable"];

pub fn check(tree: &Tree) -> Vec<Violation> {
    let is_in = |file: &File, starts: &[&str]| starts.iter().any(|at| file.path.starts_with(at));
    let files = tree.ending(".rs").filter(|file| {
        is_in(file, &FOLDERS) && !is_in(file, &FOR_TESTS) && !is_test_path(&file.path)
    });
    files.flat_map(check_file).collect()
}

fn check_file(file: &File) -> Vec<Violation> {
    let text = &file.text;
    let with_tests = blank(text);
    let code = without_tests(&with_tests);

    let mut found = Vec::new();
    for (at, _) in text.match_indices('?') {
        let Some(name) = in_format(text, at).or_else(|| in_log_line(&code, at)) else { continue };
        let line = line_of(text, at);
        let is_comment = text.lines().nth(line - 1).is_some_and(|l| l.trim().starts_with("//"));
        // Both versions have the code before a literal, unless it is in a test.
        let is_test = with_tests[..at].trim_end().len() != code[..at].trim_end().len();
        let is_readable = name.ends_with("_TIMEOUT")
            || READABLE_NAMES.split(' ').any(|readable| readable == name);

        let is_exempt = is_comment || is_test || is_readable || is_for_developers(&code[..at]);
        if !is_exempt && !is_allowed(text, line, "debug") {
            let what = "debug output in a text for people: use `Display`, or `{name:?}` for a text";
            found.push(Violation::new(&file.path, line, what));
        }
    }
    found
}

fn is_in_name(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

/// The name in `{NAME:?}`, if the question mark is at `at`.
fn in_format(text: &str, at: usize) -> Option<&str> {
    let before = text[..at].trim_end_matches('#').strip_suffix(':')?;
    let (_, name) = before.rsplit_once('{')?;
    (text[at..].starts_with("?}") && name.chars().all(is_in_name)).then_some(name)
}

/// The name in `?NAME`, if the question mark is at `at`.
fn in_log_line(code: &str, at: usize) -> Option<&str> {
    let name = code[at..].strip_prefix('?')?.split(|letter| !is_in_name(letter)).next()?;
    code[..at].trim_end().ends_with(['(', ',', '=']).then_some(name)
}

/// Whether `code` ends inside an assertion, a panic, or a log line for debugging.
fn is_for_developers(code: &str) -> bool {
    let mut closed = 0;
    for (at, bracket) in code.rmatch_indices(['(', ')']) {
        if bracket == ")" {
            closed += 1;
        } else if closed > 0 {
            closed -= 1;
        } else if let Some(before) = code[..at].strip_suffix('!') {
            let name = before.rsplit(|letter| !is_in_name(letter)).next().unwrap_or_default();
            if FOR_DEVELOPERS.iter().any(|start| name.starts_with(start)) {
                return true;
            }
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tree::Tree;

    #[test]
    fn only_texts_are_printed_as_for_debugging() {
        for (text, expect) in [
            (r#"format!("no keyspace {name:?}")"#, 0),
            (r#"assert!(f(x), "{}", format!("{state:?}")); f()?;"#, 0),
            ("#[cfg(test)]\nmod tests { fn a() { format!(\"{state:?}\"); } }", 0),
            ("// tidy: allow(debug) it is a word\nformat!(\"{phase:?}\")", 0),
            (r#"tracing::debug!(?state, "a"); tracing::info!(?path, "b")"#, 0),
            (r#"assert!(x); format!("refused: {refusal:?}")"#, 1),
            (r#"println!("{:#?}", state)"#, 1),
            (r#"#[error("refused: {0:?}")]"#, 1),
            (r#"tracing::info!(job, ?phase, "a step")"#, 1),
        ] {
            assert_eq!(check(&Tree::of(&[("server/a/src/a.rs", text)])).len(), expect, "{text}");
        }
    }
}
