//! Checks that every crate uses the lints of its workspace, which are those of the main one,
//! forbids unsafe code, and runs all its tests.

use super::Violation;
use crate::source::blank;
use crate::tree::{File, Tree};

/// The only crates that may have unsafe code (ADR 91 and 94).
const UNSAFE_MANIFESTS: [&str; 2] =
    ["store/data/lua-stack/Cargo.toml", "server/allocator/Cargo.toml"];
/// Cargo cannot change a single inherited lint, so this crate lists its own, as those above do.
const TESTKIT_MANIFEST: &str = "testing/testkit/Cargo.toml";

pub fn check(tree: &Tree) -> Vec<Violation> {
    let mut found = Vec::new();
    let main = tree.file("Cargo.toml").and_then(|file| file.text.parse().ok());
    for file in tree.ending("/Cargo.toml") {
        let manifest: toml::Table = match file.text.parse() {
            Ok(manifest) => manifest,
            Err(_) => {
                found.push(Violation::new(&file.path, 0, "is not TOML"));
                continue;
            }
        };
        let flag = |table: &str, key: &str| manifest.get(table)?.get(key)?.as_bool();
        let must_be_safe = !UNSAFE_MANIFESTS.contains(&file.path.as_str());
        let must_inherit = must_be_safe && file.path != TESTKIT_MANIFEST;
        if must_inherit && flag("lints", "workspace") != Some(true) {
            found.push(Violation::new(&file.path, 0, "lacks `[lints] workspace = true`"));
        }
        if manifest.contains_key("workspace") && lints(&manifest) != main.as_ref().and_then(lints) {
            found.push(Violation::new(
                &file.path,
                0,
                "has other `[workspace.lints]` than the main workspace",
            ));
        }
        let root = file.path.trim_end_matches("Cargo.toml");
        for entry in ["src/lib.rs", "src/main.rs"] {
            let Some(entry) = tree.file(&format!("{root}{entry}")) else { continue };
            if must_be_safe && !blank(&entry.text).contains("#![forbid(unsafe_code)]") {
                found.push(Violation::new(&entry.path, 0, "lacks `#![forbid(unsafe_code)]`"));
            }
        }
        // In CI, clippy sees a library only together with its unit tests.
        if flag("lib", "test") == Some(false) {
            found.push(Violation::new(
                &file.path,
                0,
                "has `test = false`, so clippy would not check it",
            ));
        }
        // Rustdoc needs seconds to find that a crate has no examples, so most crates turn it off.
        if flag("lib", "doctest") == Some(false) {
            found.extend(forgotten_examples(tree, root));
        }
        if let Some(main) = tree.file(&format!("{root}tests/main.rs")) {
            found.extend(forgotten_tests(tree, main));
        }
    }
    found
}

/// The blocks of Rust in the documentation of the crate in `root`.
fn forgotten_examples(tree: &Tree, root: &str) -> Vec<Violation> {
    const OTHER_LANGUAGES: [&str; 6] = ["text", "toml", "json", "sh", "sql", "lua"];
    let folder = format!("{root}src/");
    let mut found = Vec::new();
    for file in tree.ending(".rs").filter(|file| file.path.starts_with(&folder)) {
        let fences =
            (1..).zip(file.text.lines()).filter_map(|(number, line)| Some((number, fence(line)?)));
        // Every second fence ends a block.
        for (number, language) in fences.step_by(2) {
            if !OTHER_LANGUAGES.contains(&language) {
                let advice =
                    "is not run: remove `doctest = false` from `Cargo.toml`, or mark it as `text`";
                found.push(Violation::new(&file.path, number, advice));
            }
        }
    }
    found
}

/// The language after a code fence in a doc comment. It can be empty.
fn fence(line: &str) -> Option<&str> {
    let line = line.trim();
    let text = line.strip_prefix("///").or(line.strip_prefix("//!"))?;
    text.trim().strip_prefix("```")
}

/// The files beside `main`, a crate's only test program, that are not part of it.
fn forgotten_tests(tree: &Tree, main: &File) -> Vec<Violation> {
    let folder = main.path.trim_end_matches("main.rs");
    let is_forgotten = |file: &&File| {
        let name = file.path.strip_prefix(folder).and_then(|path| path.strip_suffix(".rs"));
        let name = name.map(|name| name.trim_end_matches("/mod"));
        name.is_some_and(|name| {
            !name.contains('/') && name != "main" && !main.text.contains(&format!("\nmod {name};"))
        })
    };
    let files = tree.files.iter().filter(is_forgotten);
    files
        .map(|file| Violation::new(&file.path, 0, "is not run: add it to `tests/main.rs`"))
        .collect()
}

fn lints(manifest: &toml::Table) -> Option<&toml::Value> {
    manifest.get("workspace")?.get("lints")
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tree::Tree;

    #[test]
    fn a_crate_with_lints_and_no_unsafe_passes() {
        let files = [
            ("a/Cargo.toml", "[lints]\nworkspace = true"),
            ("a/src/lib.rs", "#![forbid(unsafe_code)]"),
        ];
        assert_eq!(check(&Tree::of(&files)), []);
    }

    #[test]
    fn missing_lints_and_unsafe_fail() {
        let bare = [("a/Cargo.toml", "[package]"), ("a/src/main.rs", "// #![forbid(unsafe_code)]")];
        assert_eq!(check(&Tree::of(&bare)).len(), 2);
        assert_eq!(check(&Tree::of(&[("a/Cargo.toml", "[package")])).len(), 1);
    }

    #[test]
    fn a_library_without_a_test_program_fails() {
        let manifest = ("a/Cargo.toml", "[lib]\ntest = false\n[lints]\nworkspace = true");
        assert_eq!(check(&Tree::of(&[manifest])).len(), 1);
    }

    #[test]
    fn tests_that_do_not_run_fail() {
        let manifest = ("a/Cargo.toml", "[lints]\nworkspace = true");
        let main = ("a/tests/main.rs", "//! Tests.\n\nmod b;\nmod c;\n");
        let run = [("a/tests/b.rs", ""), ("a/tests/c/mod.rs", ""), ("a/tests/c/d.rs", "")];
        assert_eq!(check(&Tree::of(&[&[manifest, main][..], &run].concat())), []);
        let forgotten = [("a/tests/d.rs", ""), ("a/tests/e/mod.rs", "")];
        assert_eq!(check(&Tree::of(&[&[manifest, main][..], &forgotten].concat())).len(), 2);
    }

    #[test]
    fn examples_that_do_not_run_fail() {
        let count = |doctest: bool, language: &str| {
            let manifest = format!("[lib]\ndoctest = {doctest}\n[lints]\nworkspace = true");
            let source = format!("/// ```{language}\n/// a()\n/// ```");
            check(&Tree::of(&[("a/Cargo.toml", &manifest), ("a/src/b.rs", &source)])).len()
        };
        assert_eq!([count(false, ""), count(false, "no_run")], [1, 1]);
        assert_eq!([count(true, ""), count(false, "text")], [0, 0]);
    }

    #[test]
    fn workspaces_have_the_same_lints() {
        let check = |own: &str| {
            let main = ("Cargo.toml", "[workspace.lints.clippy]\nall = \"warn\"");
            let own = format!("[lints]\nworkspace = true\n[workspace.lints.clippy]\nall = {own:?}");
            check(&Tree::of(&[main, ("a/Cargo.toml", &own)])).len()
        };
        assert_eq!((check("warn"), check("allow")), (0, 1));
    }
}
