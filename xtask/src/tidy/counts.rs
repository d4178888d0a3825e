//! Checks that `TEST_SCALE` applies to random tests, so that `cargo test` stays quick.

use super::Violation;
use crate::source::blank;
use crate::tree::Tree;

pub fn check(tree: &Tree) -> Vec<Violation> {
    let mut found = Vec::new();
    for file in tree.ending(".rs").filter(|file| file.text.contains("#[test]")) {
        let code = blank(&file.text);
        let lines: Vec<&str> = code.lines().map(str::trim).collect();

        for (at, line) in lines.iter().enumerate() {
            let next = lines.get(at + 1).unwrap_or(&"");
            if has_fixed_seeds(line) {
                found.push(Violation::new(&file.path, at + 1, "use `quorate_testkit::seeds`"));
            } else if line.ends_with("proptest! {") && !next.contains("quorate_testkit::cases(") {
                let advice = "begin with `#![proptest_config(quorate_testkit::cases(256))]`";
                found.push(Violation::new(&file.path, at + 1, advice));
            }
        }
    }
    found
}

/// Whether a loop over seeds ends at a literal or a constant.
fn has_fixed_seeds(line: &str) -> bool {
    line.strip_prefix("for seed in 0..").is_some_and(|end| !end.starts_with(char::is_lowercase))
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tree::Tree;

    #[test]
    fn fixed_counts_fail() {
        for (code, violations) in [
            ("for seed in 0..50 {", 1),
            ("for seed in 0..SEEDS {", 1),
            ("for seed in seeds(50) {", 0),
            ("proptest! {", 1),
            ("proptest! {\n#![proptest_config(quorate_testkit::cases(9))]", 0),
        ] {
            let text = format!("{code}\n#[test]");
            assert_eq!(check(&Tree::of(&[("a.rs", &text)])).len(), violations, "{code}");
        }
    }
}
