//! Checks that paths and commands in the documents exist. `cargo xtask docs` checks the links.

use super::Violation;
use crate::tree::Tree;

/// Required documents.
const EXPECTED: [&str; 6] = [
    "README.md",
    "ARCHITECTURE.md",
    "CHANGELOG.md",
    "docs/reference/glossary.md",
    "docs/internals/testing.md",
    ".ci/run",
];
/// Prefixes of repository paths in backticks.
const ROOTS: [&str; 12] = [
    "base/",
    "server/",
    "lab/",
    "store/",
    "services/",
    "tools/",
    "testing/",
    "clients/",
    "cli/",
    "docs/",
    "xtask/",
    ".ci/",
];
/// The list of the commands of `quorate`.
const COMMANDS: &str = "cli/src/commands/mod.rs";
/// Where the commands of `cargo xtask` are defined.
const XTASK_TABLES: [&str; 2] = ["xtask/src/commands.rs", "xtask/src/interop.rs"];
/// Lines of `ARCHITECTURE.md`.
const MAX_ARCHITECTURE_LINES: usize = 300;

pub fn check(tree: &Tree) -> Vec<Violation> {
    let mut found = Vec::new();
    let missing = EXPECTED.iter().filter(|path| !tree.paths.contains(**path));
    found.extend(missing.map(|path| Violation::new(path, 0, "is missing")));
    for file in tree.ending(".md") {
        let mut in_code = false;
        for (at, line) in file.text.lines().enumerate() {
            if line.trim_start().starts_with("```") {
                in_code = !in_code;
                continue;
            }
            let what = if in_code { bad_command(tree, line) } else { bad_path(tree, line) };
            found.extend(what.map(|what| Violation::new(&file.path, at + 1, what)));
        }
    }
    if let Some(file) =
        tree.file("ARCHITECTURE.md").filter(|f| f.text.lines().count() > MAX_ARCHITECTURE_LINES)
    {
        found.push(Violation::new(
            &file.path,
            0,
            format!("is over {MAX_ARCHITECTURE_LINES} lines"),
        ));
    }
    if let Some(changes) = tree.file("CHANGELOG.md") {
        found.extend(unnamed_version(tree, &changes.text));
    }
    found
}

/// The changelog must have a section for the current version.
fn unnamed_version(tree: &Tree, changes: &str) -> Option<Violation> {
    let manifest: toml::Table = tree.file("Cargo.toml")?.text.parse().ok()?;
    let version = manifest.get("workspace")?.get("package")?.get("version")?.as_str()?.to_owned();
    let heading = format!("## {version}");
    let missing = !changes.lines().any(|line| line.starts_with(&heading));
    missing.then(|| Violation::new("CHANGELOG.md", 0, format!("has no section `{heading}`")))
}

/// The first path on the line that does not exist.
fn bad_path(tree: &Tree, line: &str) -> Option<String> {
    let quoted = line.split('`').skip(1).step_by(2);
    let ours = quoted.filter(|text| {
        ROOTS.iter().any(|root| text.starts_with(root))
            && !text.contains(['*', '<', '{', '…', ' ', 'N'])
    });
    for path in ours {
        if !tree.paths.contains(path.split(':').next().unwrap_or(path).trim_end_matches('/')) {
            return Some(format!("`{path}` does not exist"));
        }
    }
    None
}

/// The command on the line, if it should exist but does not.
fn bad_command(tree: &Tree, line: &str) -> Option<String> {
    let line = line.trim_start().trim_start_matches("$ ");
    let (sort, rest) = ["cargo xtask ", "cargo run -- ", "quorate ", "target/release/quorate "]
        .iter()
        .find_map(|start| Some((*start, line.strip_prefix(start)?)))?;
    let name = rest
        .split_whitespace()
        .next()
        .filter(|name| name.chars().all(|c| c.is_ascii_lowercase() || c == '-'))?;
    let exists = if sort == "cargo xtask " {
        XTASK_TABLES
            .iter()
            .filter_map(|path| tree.file(path))
            .any(|file| file.text.contains(&format!("name: \"{name}\"")))
    } else {
        let variant = format!("\n    {}(", name.replace('-', ""));
        name.starts_with('-')
            || tree.file(COMMANDS).is_some_and(|file| file.text.to_lowercase().contains(&variant))
    };
    (!exists).then(|| format!("there is no command `{}{name}`", sort))
}

#[cfg(test)]
mod tests {
    use super::{COMMANDS, EXPECTED, check};
    use crate::tree::Tree;

    fn objections(path: &str, text: &str) -> usize {
        let mut files: Vec<_> =
            EXPECTED.iter().map(|path| (*path, "")).filter(|file| file.0 != path).collect();
        files.extend([
            (COMMANDS, "enum Command {\n    Up(up::Args),\n}"),
            ("store/data/kv/src/lib.rs", ""),
            ("xtask/src/commands.rs", "name: \"ci\""),
            (path, text),
        ]);
        check(&Tree::of(&files)).len()
    }

    #[test]
    fn what_exists_passes() {
        assert_eq!(objections("docs/a.md", "`store/data/kv/src/lib.rs:3`"), 0);
        assert_eq!(
            objections(
                "README.md",
                "```sh\ncargo xtask ci\nquorate up --nodes 3\ncargo run -- up\nls\n```"
            ),
            0
        );
        assert_eq!(objections("docs/a.md", "`store/<name>` `services/*/Cargo.toml`"), 0);
    }

    #[test]
    fn what_does_not_exist_fails() {
        assert_eq!(objections("docs/a.md", "see `store/data/kv/src/gone.rs`"), 1);
        assert_eq!(objections("README.md", "```sh\ncargo xtask dance\n```"), 1);
        assert_eq!(objections("README.md", "```sh\nquorate dance\n```"), 1);
        assert_eq!(objections("ARCHITECTURE.md", &"line\n".repeat(301)), 1);
        assert_eq!(check(&Tree::of(&[])).len(), EXPECTED.len());
    }

    #[test]
    fn the_changelog_names_the_version() {
        let manifest = ("Cargo.toml", "[workspace.package]\nversion = \"0.3.0\"");
        let mut files: Vec<_> =
            EXPECTED.iter().map(|path| (*path, "## 0.3.0 (unreleased)")).collect();
        files.push(manifest);
        assert_eq!(check(&Tree::of(&files)), []);
        files[2].1 = "## 0.2.0";
        assert_eq!(check(&Tree::of(&files)).len(), 1);
    }
}
