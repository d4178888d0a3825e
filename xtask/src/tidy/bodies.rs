//! Checks that each value has its own `let`, and that the parameter of a closure says what it is.

use super::Violation;
use crate::source::{blank, line_of};
use crate::tree::Tree;

const VAGUE_PARAMETERS: [&str; 3] = ["of", "one", "own"];

pub fn check(tree: &Tree) -> Vec<Violation> {
    let mut found = Vec::new();
    for file in tree.ending(".rs") {
        let code = blank(&file.text);
        let mut report =
            |at, what: &str| found.push(Violation::new(&file.path, line_of(&code, at), what));
        for (at, _) in code.match_indices("let (") {
            if unpacks_new_tuple(&code[at + "let ".len()..]).is_some() {
                report(at, "give each value its own `let`");
            }
        }
        for name in VAGUE_PARAMETERS {
            for (at, _) in code.match_indices(&format!("|{name}|")) {
                report(at, "name the parameter for what it is, such as `|shard|`");
            }
        }
    }
    found
}

/// `Some` if the code starts like `(a, b) = (x, y);`. With `else`, the tuple is one condition.
fn unpacks_new_tuple(code: &str) -> Option<()> {
    let value = after_parentheses(code)?.strip_prefix(" =")?.trim_start();
    after_parentheses(value)?.starts_with(';').then_some(())
}

/// What follows the parentheses at the start of the code.
fn after_parentheses(code: &str) -> Option<&str> {
    let inner = code.strip_prefix('(')?;
    let mut depth = 0;
    for (at, sign) in inner.char_indices() {
        match sign {
            '(' => depth += 1,
            ')' if depth == 0 => return Some(&inner[at + 1..]),
            ')' => depth -= 1,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use crate::tree::Tree;

    fn check(code: &str, violations: usize) {
        assert_eq!(super::check(&Tree::of(&[("a/src/a.rs", code)])).len(), violations, "{code}");
    }

    #[test]
    fn a_tuple_is_not_built_only_to_be_unpacked() {
        check("let (a, mut b) =\n    (f(1), 2);", 1);
        check("let (a, b) = pair();", 0);
        check("let (a, b) = (0..9).partition(is_even);", 0);
        check("let (Some(a), Some(b)) = (x, y) else { return };", 0);
    }

    #[test]
    fn a_parameter_says_what_it_is() {
        check("shards.map(|of| of.id)", 1);
        check("shards.map(|shard| shard.id)", 0);
    }
}
