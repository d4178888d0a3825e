//! Limits the length of lines, which rustfmt does not do for comments and macros.

use super::Violation;
use crate::source::blank;
use crate::tree::Tree;

/// Columns of a comment. Tables and layouts may be longer.
const MAX_COMMENT_COLUMNS: usize = 100;
/// Columns of code without its texts in quotes. rustfmt allows less, except in macros and tables.
const MAX_CODE_COLUMNS: usize = 140;

pub fn check(tree: &Tree) -> Vec<Violation> {
    let mut found = Vec::new();
    for file in tree.ending(".rs") {
        let mut is_layout = false;
        for (at, (line, code)) in file.text.lines().zip(blank(&file.text).lines()).enumerate() {
            let comment = line.trim_start().trim_start_matches(['/', '!']).trim_start();
            is_layout ^= comment.starts_with("```");
            if is_layout || comment.starts_with('|') {
                continue;
            }
            let (columns, max) = columns(line, code);
            if columns > max {
                let what = format!("has {columns} columns, over {max}: wrap it");
                found.push(Violation::new(&file.path, at + 1, what));
            }
        }
    }
    found
}

/// The length of a line, whose comments and texts in quotes are blanks in `code`, and its limit.
fn columns(line: &str, code: &str) -> (usize, usize) {
    let text = line.trim_start();
    if text.starts_with("//") {
        // An address cannot be wrapped.
        let columns = if text.contains("://") { 0 } else { line.chars().count() };
        return (columns, MAX_COMMENT_COLUMNS);
    }
    let words = code.split_whitespace().map(|word| word.chars().count() + 1);
    (line.len() - text.len() + words.sum::<usize>(), MAX_CODE_COLUMNS)
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tree::Tree;

    fn count(line: &str) -> usize {
        check(&Tree::of(&[("a/src/a.rs", line)])).len()
    }

    #[test]
    fn short_lines_and_long_texts_pass() {
        let long = "word ".repeat(30);
        assert_eq!(count(&format!("    say({long:?});")), 0);
        assert_eq!(count(&format!("let text = \"\n{long}\n\";")), 0);
        assert_eq!(count(&format!("// https://example.org/{}", "x".repeat(120))), 0);
        assert_eq!(count(&format!("// {}", "x".repeat(97))), 0);
        assert_eq!(count(&format!("//! ```text\n//! {long}\n//! ```\n//! | {long} |")), 0);
    }

    #[test]
    fn long_comments_and_code_fail() {
        assert_eq!(count(&format!("// {}", "x".repeat(98))), 1);
        assert_eq!(count(&format!("    call({});", "x, ".repeat(50))), 1);
    }
}
