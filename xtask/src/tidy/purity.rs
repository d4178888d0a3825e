//! Checks that pure crates use no file, socket, thread, clock, environment or random device, and
//! that no decision depends on the order of a hash map or on a float.

use super::layers::is_pure;
use super::{Violation, is_allowed};
use crate::source::{blank, is_test_path, line_of, without_tests, words};
use crate::tree::{File, Tree};

/// Names that must not appear, with the reason.
const BANNED: [(&str, &str); 13] = [
    ("tokio", "no runtime"),
    ("lsm_tree", "no storage engine"),
    ("Instant", "time is passed in as `Time`"),
    ("SystemTime", "time is passed in as `Time`"),
    ("thread_rng", "randomness is the seeded `Rng`"),
    ("RandomState", "randomness is the seeded `Rng`"),
    ("HashMap", "its order is random: use `BTreeMap`"),
    ("HashSet", "its order is random: use `BTreeSet`"),
    ("f32", "decisions must not depend on floats"),
    ("f64", "decisions must not depend on floats"),
    ("println", "a core must not print"),
    ("eprintln", "a core must not print"),
    ("async", "a core must not wait"),
];
/// Modules of the standard library that must not be named.
const BANNED_STD: [&str; 6] = ["fs", "net", "thread", "env", "process", "os"];

pub fn check(tree: &Tree) -> Vec<Violation> {
    let mut found = Vec::new();
    for file in tree.ending(".rs").filter(|file| is_pure(&file.path) && !is_test_path(&file.path)) {
        check_file(file, &mut found);
    }
    found
}

fn check_file(file: &File, found: &mut Vec<Violation>) {
    let code = without_tests(&blank(&file.text));
    let mut report = |at: usize, word: &str, why: &str| {
        let line = line_of(&code, at);
        if !is_allowed(&file.text, line, word) {
            found.push(Violation::new(
                &file.path,
                line,
                format!("`{word}` in a pure crate: {why}"),
            ));
        }
    };
    for (word, why) in BANNED {
        words(&code, word).for_each(|at| report(at, word, why));
    }
    for at in words(&code, "std").filter(|at| code[*at..].starts_with("std::")) {
        let rest = &code[at + "std::".len()..];
        for module in BANNED_STD.iter().filter(|module| names_module(rest, module)) {
            report(at, &format!("std::{module}"), "no input or output");
        }
    }
}

/// Whether what follows `std::` names `module`, alone or as a member of a braced list.
fn names_module(rest: &str, module: &str) -> bool {
    let Some(list) = rest.strip_prefix('{') else {
        return words(rest, module).next() == Some(0);
    };
    let mut depth = 0;
    for part in list.split_inclusive([',', '{', '}']) {
        if depth == 0 && words(part.trim_start(), module).next() == Some(0) {
            return true;
        }
        depth += match part.as_bytes().last() {
            Some(b'{') => 1,
            Some(b'}') => -1,
            _ => 0,
        };
        if depth < 0 {
            break;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tree::Tree;

    fn objections(text: &str) -> usize {
        check(&Tree::of(&[("store/data/kv/src/a.rs", text)])).len()
    }

    #[test]
    fn pure_code_passes() {
        assert_eq!(
            objections("use std::{fmt, sync::Arc};\n// HashMap, Instant\nlet s = \"std::fs\";"),
            0
        );
        assert_eq!(
            objections("use std::collections::BTreeMap;\nuse std::sync::{Arc, thread_safe};"),
            0
        );
        assert_eq!(objections("#[cfg(test)]\nmod tests { use std::collections::HashMap; }"), 0);
        assert_eq!(
            objections(
                "// tidy: allow(HashMap) looked up by key only, never walked\nuse std::collections::HashMap;"
            ),
            0
        );
    }

    #[test]
    fn the_outside_world_fails() {
        for text in [
            "use std::fs::File;",
            "use std::{fmt, thread};",
            "use std::{io::{Read, Write}, net};",
            "std::env::var(x)",
            "use std::time::Instant;",
            "HashSet::new()",
            "let x: f64 = y;",
            "tokio::spawn(x)",
            "// tidy: allow(HashMap)\nHashMap::new()",
        ] {
            assert_eq!(objections(text), 1, "{text}");
        }
    }
}
