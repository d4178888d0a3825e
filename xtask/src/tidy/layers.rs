//! Checks the dependencies between folders, as in the manifests of their crates.

use super::Violation;
use crate::tree::Tree;

/// The folders with crates, from the bottom up. A crate may use its own folder and the lower ones.
const FOLDERS: [&str; 13] = [
    "base",
    "store/replication",
    "store/data",
    "store/disk",
    "store/node",
    "services",
    "clients",
    "server",
    "tools",
    "lab",
    "cli",
    "xtask",
    "testing",
];

/// Folders and crates that may use only some of the lower folders. The first match counts.
const NARROWER: [(&str, &[&str]); 8] = [
    ("base/proto", &[]),
    ("services", &["base", "services"]),
    ("clients", &["base", "services"]),
    ("server/redis-server", &["base", "store/data"]),
    ("tools/chaos", &["base"]),
    ("tools/check", &["base/page"]),
    ("tools/diagnose", &[]),
    ("tools/gateway", &["base", "services", "clients"]),
];

/// Folders and crates that are pure. They may use each other and the listed libraries, none of
/// which does any I/O. The module `driver` of such a crate is not pure, so the crate may use other
/// libraries, too.
const PURE: [&str; 17] = [
    "base/types",
    "base/resp",
    "base/table",
    "base/page",
    "store/replication",
    "store/data",
    "store/node/control",
    "store/node/router",
    "store/node/node",
    "store/node/archive",
    "services/record-store",
    "services/limits",
    "services/resilience",
    "services/saga",
    "server/health",
    "tools/check",
    "tools/sim/src/protocols",
];
/// The libraries that pure crates may use.
const PURE_LIBRARIES: [&str; 18] = [
    "bytes",
    "crc",
    "xxhash-rust",
    "crc32c",
    "imbl",
    "indexmap",
    "memchr",
    "slab",
    "rustc-hash",
    "rustc_apfloat",
    "schemars",
    "serde",
    "serde_json",
    "toml",
    "thiserror",
    "sha1",
    // Lua, created without its libraries for files and processes.
    "mlua",
    // The calendar; without its features it reads no clock.
    "time",
];

/// Where a pure crate has its I/O.
const DRIVER: &str = "/src/driver";

pub fn check(tree: &Tree) -> Vec<Violation> {
    let crates = tree.crates();
    let mut found = Vec::new();
    for dir in crates.values() {
        let path = format!("{dir}/Cargo.toml");
        let is_pure_crate = is_pure(dir) && !tree.paths.contains(&format!("{dir}{DRIVER}"));
        let Some((folder, usable)) = usable_by(dir) else {
            found.push(Violation::new(
                &path,
                0,
                "is in a folder that xtask/src/tidy/layers.rs does not list",
            ));
            continue;
        };
        // Development dependencies are free: a test may look at its crate from above.
        for dependency in dependencies(tree, &path) {
            let what = match crates.get(&dependency) {
                None if is_pure_crate && !PURE_LIBRARIES.contains(&dependency.as_str()) => {
                    "which may do I/O"
                }
                Some(other) if is_pure_crate && !is_pure(other) => "which is not pure",
                Some(other) if !usable.iter().any(|folder| is_in(other, folder)) => {
                    "which is in no lower folder"
                }
                _ => continue,
            };
            found.push(Violation::new(
                &path,
                0,
                format!("{folder} must not depend on `{dependency}`, {what}"),
            ));
        }
    }
    found
}

/// The folder of the crate in `dir`, and what it may use.
fn usable_by(dir: &str) -> Option<(&'static str, &'static [&'static str])> {
    let layer = FOLDERS.iter().position(|folder| is_in(dir, folder))?;
    let narrower = NARROWER.iter().find(|(folder, _)| is_in(dir, folder));
    Some((FOLDERS[layer], narrower.map_or(&FOLDERS[..=layer], |(_, usable)| usable)))
}

pub fn is_pure(path: &str) -> bool {
    !path.contains(DRIVER) && PURE.iter().any(|folder| is_in(path, folder))
}

/// Whether `path` is `folder` or below it.
fn is_in(path: &str, folder: &str) -> bool {
    path.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn dependencies(tree: &Tree, path: &str) -> Vec<String> {
    let text = tree.file(path).map_or("", |file| file.text.as_str());
    let manifest: toml::Table = text.parse().unwrap_or_default();
    let named = |table: &toml::Table| -> Vec<String> {
        let sections = ["dependencies", "build-dependencies"];
        let tables = sections.iter().filter_map(|section| table.get(*section)?.as_table());
        tables.flat_map(|table| table.keys().cloned()).collect()
    };
    let targets = manifest.get("target").and_then(toml::Value::as_table);
    let by_target =
        targets.into_iter().flat_map(|all| all.values().filter_map(toml::Value::as_table));
    std::iter::once(&manifest).chain(by_target).flat_map(named).collect()
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::tree::Tree;

    fn objections(dir: &str, dependencies: &str) -> usize {
        let manifest =
            |name: &str, rest: &str| format!("[package]\nname = \"quorate-{name}\"\n{rest}");
        let others = [
            "base/types",
            "base/tls",
            "store/replication/consensus",
            "store/disk/storage",
            "store/node/node",
            "store/node/driver",
            "services/saga",
        ];
        let mut files: Vec<(String, String)> = others
            .iter()
            .map(|other| {
                (format!("{other}/Cargo.toml"), manifest(other.rsplit('/').next().unwrap(), ""))
            })
            .collect();
        let tested = manifest("tested", &format!("[dependencies]\n{dependencies}"));
        files.push((format!("{dir}/Cargo.toml"), tested));
        let files: Vec<_> =
            files.iter().map(|(path, text)| (path.as_str(), text.as_str())).collect();
        check(&Tree::of(&files)).len()
    }

    #[test]
    fn lower_folders_and_siblings_may_be_used() {
        for (dir, dependencies) in [
            (
                "store/replication/new",
                "quorate-types.workspace = true\nquorate-consensus.workspace = true",
            ),
            ("server/new", "quorate-driver.workspace = true\nquorate-saga.workspace = true"),
            ("store/node/new", "quorate-storage.workspace = true\ntokio.workspace = true"),
            ("cli", "quorate-driver.workspace = true"),
        ] {
            assert_eq!(objections(dir, dependencies), 0, "{dir}");
        }
    }

    #[test]
    fn other_folders_may_not() {
        for (dir, dependencies) in [
            ("store/disk/new", "quorate-node.workspace = true"),
            ("services/new", "quorate-driver.workspace = true"),
            ("server/redis-server", "quorate-driver.workspace = true"),
            ("tools/diagnose", "quorate-types.workspace = true"),
            ("store/new", ""),
        ] {
            assert_eq!(objections(dir, dependencies), 1, "{dir}");
        }
    }

    #[test]
    fn pure_crates_do_no_input_and_output() {
        for dependencies in [
            "quorate-tls.workspace = true",
            "tokio.workspace = true",
            "[target.'cfg(unix)'.dependencies]\nrustix = \"1\"",
        ] {
            assert_eq!(objections("store/replication/new", dependencies), 1, "{dependencies}");
        }
        assert_eq!(
            objections("store/replication/new", "[dev-dependencies]\nproptest.workspace = true"),
            0
        );
    }
}
