//! Checks that `testing/testkit` has every library with every feature, and that all tests depend on
//! it.

use super::Violation;
use crate::tree::{File, Tree};
use std::collections::BTreeSet;

const LIBRARIES: &str = "testing/testkit/Cargo.toml";
const PACKAGE: &str = "quorate-testkit";

pub fn check(tree: &Tree) -> Vec<Violation> {
    let own: BTreeSet<String> = tree.crates().into_keys().collect();
    let listed = tree.file(LIBRARIES).map(|file| libraries(&parse(file), &own)).unwrap_or_default();
    let mut used = BTreeSet::new();
    let mut found = Vec::new();
    for file in tree.ending("/Cargo.toml").filter(|file| file.path != LIBRARIES) {
        let manifest = parse(file);
        if manifest.contains_key("workspace") {
            continue;
        }
        if manifest.get("dev-dependencies").and_then(|section| section.get(PACKAGE)).is_none() {
            found.push(Violation::new(
                &file.path,
                0,
                format!("lacks `{PACKAGE}` in `[dev-dependencies]`"),
            ));
        }
        used.extend(libraries(&manifest, &own));
    }
    for missing in used.difference(&listed) {
        found.push(Violation::new(LIBRARIES, 0, format!("lacks `{missing}`")));
    }
    for unused in listed.difference(&used) {
        found.push(Violation::new(LIBRARIES, 0, format!("has `{unused}`, which no crate uses")));
    }
    found
}

/// Another rule reports a manifest that is not TOML.
fn parse(file: &File) -> toml::Table {
    file.text.parse().unwrap_or_default()
}

/// Each library of a crate as `NAME`, and each of its features as `NAME/FEATURE`.
fn libraries(manifest: &toml::Table, own: &BTreeSet<String>) -> BTreeSet<String> {
    let sections = ["dependencies", "dev-dependencies"].map(|name| manifest.get(name)?.as_table());
    let mut found = BTreeSet::new();
    for (name, dependency) in sections.into_iter().flatten().flatten() {
        if own.contains(name) || dependency.get("optional").is_some() {
            continue;
        }
        found.insert(name.clone());
        let features = dependency.get("features").and_then(toml::Value::as_array);
        for feature in features.into_iter().flatten().filter_map(toml::Value::as_str) {
            found.insert(format!("{name}/{feature}"));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::{LIBRARIES, check};
    use crate::tree::Tree;

    fn violations(dependencies: &str) -> Vec<String> {
        let libraries = "package.name = 'quorate-testkit'\ndependencies.tokio.features = ['rt']";
        let manifest = format!("[dev-dependencies]\n{dependencies}");
        let found = check(&Tree::of(&[(LIBRARIES, libraries), ("a/Cargo.toml", &manifest)]));
        found.into_iter().map(|violation| violation.what).collect()
    }

    #[test]
    fn the_list_equals_what_crates_use() {
        assert_eq!(violations("quorate-testkit = {}\ntokio.features = ['rt']"), [""; 0]);
        assert_eq!(
            violations("quorate-testkit = {}\ntokio.features = ['net']"),
            ["lacks `tokio/net`", "has `tokio/rt`, which no crate uses"]
        );
    }

    #[test]
    fn each_crate_depends_on_the_list() {
        assert_eq!(
            violations("tokio.features = ['rt']"),
            ["lacks `quorate-testkit` in `[dev-dependencies]`"]
        );
    }
}
