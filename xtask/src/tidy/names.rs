//! Checks that names are meaningful: no catch-all modules, no numbered copies, no types called
//! `State`.

use super::Violation;
use crate::source::{blank, line_of, words};
use crate::tree::Tree;

const CATCH_ALL_NAMES: [&str; 8] =
    ["utils", "util", "common", "helpers", "helper", "misc", "manager", "stuff"];
const COPY_SUFFIXES: [&str; 6] = ["_v1", "_v2", "_v3", "_old", "_new", "_legacy"];
const VAGUE_TYPES: [&str; 7] = ["State", "Call", "Place", "Ask", "Asked", "Told", "Question"];

pub fn check(tree: &Tree) -> Vec<Violation> {
    let mut found = Vec::new();
    for path in tree.paths.iter().filter(|path| !path.starts_with("docs/")) {
        let name = path.rsplit('/').next().unwrap_or(path);
        let is_module = name.ends_with(".rs") || !name.contains('.');
        let stem = name.trim_end_matches(".rs");
        if is_module && CATCH_ALL_NAMES.contains(&stem) {
            found.push(Violation::new(
                path,
                0,
                format!("`{stem}` says nothing: name the module for its subject"),
            ));
        }
        if is_module && COPY_SUFFIXES.iter().any(|end| stem.ends_with(end)) {
            found.push(Violation::new(
                path,
                0,
                format!("`{stem}` is a numbered copy: keep one, named for what it does"),
            ));
        }
    }
    for file in tree.ending(".rs") {
        let code = blank(&file.text);
        for name in VAGUE_TYPES {
            // An associated type is indented, and its trait says what it is.
            let is_defined = |at: &usize| {
                ["struct ", "enum ", "\ntype "].iter().any(|keyword| code[..*at].ends_with(keyword))
            };
            let what = format!("`{name}` says nothing: name the type for what it is");
            let lines = words(&code, name).filter(is_defined).map(|at| line_of(&code, at));
            found.extend(lines.map(|line| Violation::new(&file.path, line, &what)));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tree::Tree;

    #[test]
    fn subjects_pass() {
        assert_eq!(
            check(&Tree::of(&[
                ("store/kv/src/tables/lease.rs", ""),
                ("store/kv/fixtures/put_v1.bin", "")
            ])),
            []
        );
    }

    #[test]
    fn vague_types_fail() {
        for (text, count) in [
            ("pub struct State<T>(T);\nenum Call {}\ntype Place = u8;", 3),
            ("struct StateHash;\nimpl Model for A {\n    type State = u8;\n}\n// struct State", 0),
        ] {
            assert_eq!(check(&Tree::of(&[("a/src/a.rs", text)])).len(), count, "{text}");
        }
    }

    #[test]
    fn drawers_and_twins_fail() {
        for path in ["store/kv/src/utils.rs", "store/common/src/lib.rs", "store/kv/src/lease_v2.rs"]
        {
            assert_eq!(check(&Tree::of(&[(path, "")])).len(), 1, "{path}");
        }
    }
}
