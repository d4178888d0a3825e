//! Limits the length of functions.

use super::Violation;
use crate::source::{blank, functions, is_test_path, without_tests};
use crate::tree::Tree;

/// Lines of code in a function. Blank lines and comments are free, so that nobody saves on them.
const MAX_FUNCTION_LINES: usize = 90;

pub fn check(tree: &Tree) -> Vec<Violation> {
    let mut found = Vec::new();
    for file in tree.ending(".rs").filter(|file| !is_test_path(&file.path)) {
        for function in functions(&without_tests(&blank(&file.text))) {
            let name = function.name;
            let lines = function.line_count;
            if lines > MAX_FUNCTION_LINES {
                let what = format!("{name} has {lines} lines, over {MAX_FUNCTION_LINES}: split it");
                found.push(Violation::new(&file.path, function.line, what));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tree::Tree;

    fn function(lines: usize) -> String {
        format!("fn long() {{\n{}}}\n", "    x();\n".repeat(lines - 2))
    }

    #[test]
    fn short_functions_and_long_tests_pass() {
        let tests = format!("fn a() {{}}\n#[cfg(test)]\nmod tests {{\n{}}}\n", function(600));
        let tree = Tree::of(&[("a/src/a.rs", &function(90)), ("a/src/b.rs", &tests)]);
        assert_eq!(check(&tree), []);
    }

    #[test]
    fn blank_lines_and_comments_do_not_count() {
        let commented = function(90).replace("    x();\n", "\n    // A reason.\n    x();\n");
        assert_eq!(check(&Tree::of(&[("a/src/a.rs", &commented)])), []);
    }

    #[test]
    fn a_long_function_fails() {
        assert_eq!(check(&Tree::of(&[("a/src/a.rs", &function(91))])).len(), 1);
    }
}
