//! Checks numbers in documents against the constants that they repeat, and the length of the README
//! and the manual.
//!
//! A comment right after a number names its constant, and the end of that file's path:
//! `32 MiB<!-- VALUE_LEN_MAX_BYTES in write_limits.rs -->`.

use super::Violation;
use crate::tree::Tree;

/// Words of `README.md`, as `wc -w` counts them.
const MAX_README_WORDS: usize = 900;
/// Words of the pages that users read by task. The reference and the internals do not count.
const MAX_MANUAL_WORDS: usize = 45_000;
const MANUAL: [&str; 4] = ["docs/start/", "docs/concepts/", "docs/using/", "docs/operating/"];
/// The units in documents. Times are compared in milliseconds.
const UNITS: [(&str, u64); 8] = [
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("ms", 1),
    ("s", 1000),
    ("seconds", 1000),
    ("million", 1_000_000),
    ("billion", 1_000_000_000),
];

pub fn check(tree: &Tree) -> Vec<Violation> {
    let mut found = Vec::new();
    for file in tree.ending(".md") {
        for (at, line) in file.text.lines().enumerate() {
            let comments = line.match_indices("<!-- ").map(|(start, _)| line.split_at(start));
            let problems = comments.filter_map(|(before, comment)| problem(tree, before, comment));
            found.extend(problems.map(|what| Violation::new(&file.path, at + 1, what)));
        }
    }
    if tree
        .file("README.md")
        .is_some_and(|file| file.text.split_whitespace().count() > MAX_README_WORDS)
    {
        let what = format!("is over {MAX_README_WORDS} words: move details to a page in docs");
        found.push(Violation::new("README.md", 0, what));
    }
    let pages =
        tree.ending(".md").filter(|file| MANUAL.iter().any(|dir| file.path.starts_with(dir)));
    let words: usize = pages.map(|file| file.text.split_whitespace().count()).sum();
    if words > MAX_MANUAL_WORDS {
        let what = format!(
            "the manual has {words} words, over {MAX_MANUAL_WORDS}: move rare cases to the reference"
        );
        found.push(Violation::new("docs/SUMMARY.md", 0, what));
    }
    found
}

/// What is wrong with the number at the end of `before`. `None` also if `comment` names no
/// constant.
fn problem(tree: &Tree, before: &str, comment: &str) -> Option<String> {
    let ["<!--", name, "in", path, ..] = comment.split(' ').collect::<Vec<_>>()[..] else {
        return None;
    };
    path.strip_suffix(".rs")?;
    let end = format!("/{path}");
    let start = format!("const {name}:");
    let definitions: Vec<&str> = tree
        .ending(&end)
        .flat_map(|file| file.text.split(&start).skip(1))
        .filter_map(|rest| Some(rest.split_once('=')?.1.split_once(';')?.0.trim()))
        .collect();
    let [code] = definitions[..] else {
        return Some(format!(
            "`{name}` is defined {} times in files named `{path}`",
            definitions.len()
        ));
    };
    match (stated(before), value(code)) {
        (None, _) => Some(format!("the comment about `{name}` must follow a number")),
        (_, None) => Some(format!("`{name}` is `{code}`, which this rule cannot compute")),
        (stated, value) => {
            (stated != value).then(|| format!("`{name}` is `{code}`: correct the number"))
        }
    }
}

/// The number at the end of a text, multiplied by its unit.
fn stated(text: &str) -> Option<u64> {
    let mut words = text.rsplit([' ', '(', '*']);
    let last = words.next()?;
    let (number, factor) = match UNITS.iter().find(|(unit, _)| *unit == last) {
        Some((_, factor)) => (words.next()?, *factor),
        None => (last, 1),
    };
    number.replace(',', "").parse::<u64>().ok()?.checked_mul(factor)
}

/// The value of an integer, a shift or a `Duration`.
fn value(code: &str) -> Option<u64> {
    let argument = |function: &str| value(code.strip_prefix(function)?.strip_suffix(')')?);
    match code.split_once(" << ") {
        Some((number, bits)) => value(number)?.checked_shl(bits.parse().ok()?),
        None => argument("Duration::from_millis(")
            .or_else(|| argument("Duration::from_secs(")?.checked_mul(1000))
            .or_else(|| code.replace('_', "").parse().ok()),
    }
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tree::Tree;

    const CODE: &str = "pub const LEN: usize = 32 << 20;\nconst KEYS: u32 = 16_384;\n\
                        const WAIT: Duration = Duration::from_secs(5);\nconst TWICE: u32 = 2 * KEYS;";

    fn objections(text: &str) -> usize {
        let other = ("store/b/limits.rs", "const KEYS: u32 = 16_384;");
        check(&Tree::of(&[("store/a/limits.rs", CODE), other, ("README.md", text)])).len()
    }

    #[test]
    fn equal_numbers_pass() {
        assert_eq!(
            objections("32 MiB<!-- LEN in limits.rs --> (5 s<!-- WAIT in limits.rs -->)"),
            0
        );
        assert_eq!(objections("| 16,384<!-- KEYS in a/limits.rs --> |"), 0);
        assert_eq!(objections("<!-- sh: not run: in a hurry -->\n<!-- stays in place -->"), 0);
        assert_eq!(objections(&"word ".repeat(900)), 0);
    }

    #[test]
    fn different_or_uncertain_numbers_fail() {
        assert_eq!(
            objections("32 KiB<!-- LEN in limits.rs --> or 5 ms<!-- WAIT in limits.rs -->"),
            2
        );
        assert_eq!(objections("five<!-- WAIT in limits.rs -->"), 1);
        assert_eq!(objections("1<!-- GONE in limits.rs -->"), 1);
        assert_eq!(objections("16,384<!-- KEYS in limits.rs -->"), 1);
        assert_eq!(objections("32,768<!-- TWICE in limits.rs -->"), 1);
        assert_eq!(objections(&"word ".repeat(901)), 1);
    }
}
