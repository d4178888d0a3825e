//! A directory for the tidy rules and the link check: all paths, and the content of text files.
//!
//! The rules work on this value instead of the disk, so that each one can be tested with a few
//! lines.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

/// Directories without our own files.
const SKIPPED: [&str; 4] = [".git", "target", "quorate-data", "generated"];
/// The maximum depth; the repository is much flatter.
const MAX_DEPTH: usize = 16;
/// The endings of the names of text files.
const TEXT: [&str; 9] =
    [".rs", ".toml", ".md", ".proto", ".lock", ".yml", ".txt", ".html", ".ci/run"];

/// One text file.
pub struct File {
    /// From the repository's root, with `/`.
    pub path: String,
    pub text: String,
}

/// All files.
#[derive(Default)]
pub struct Tree {
    /// Text files, by path.
    pub files: Vec<File>,
    /// Every file and directory.
    pub paths: BTreeSet<String>,
}

impl Tree {
    /// Reads the repository at `root`.
    ///
    /// # Errors
    /// The error of the file system.
    pub fn read(root: &Path) -> io::Result<Tree> {
        let mut tree = Tree::default();
        tree.walk(root, "", MAX_DEPTH)?;
        tree.files.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(tree)
    }

    /// A tree of these files.
    #[cfg(test)]
    pub fn of(files: &[(&str, &str)]) -> Tree {
        let mut tree = Tree::default();
        for (path, text) in files {
            for (at, _) in path.match_indices('/') {
                tree.paths.insert(path[..at].to_owned());
            }
            tree.paths.insert((*path).to_owned());
            tree.files.push(File { path: (*path).to_owned(), text: (*text).to_owned() });
        }
        tree
    }

    pub fn file(&self, path: &str) -> Option<&File> {
        self.files.iter().find(|file| file.path == path)
    }

    /// The files whose path ends with `end`.
    pub fn ending<'a>(&'a self, end: &'a str) -> impl Iterator<Item = &'a File> + 'a {
        self.files.iter().filter(move |file| file.path.ends_with(end))
    }

    /// The directories of all crates, by the names of their packages.
    pub fn crates(&self) -> BTreeMap<String, String> {
        let package = |file: &File| {
            let manifest: toml::Table = file.text.parse().ok()?;
            let name = manifest.get("package")?.get("name")?.as_str()?.to_owned();
            Some((name, file.path.strip_suffix("/Cargo.toml")?.to_owned()))
        };
        self.ending("/Cargo.toml").filter_map(package).collect()
    }

    fn walk(&mut self, dir: &Path, prefix: &str, depth: usize) -> io::Result<()> {
        if depth == 0 {
            return Ok(());
        }
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if SKIPPED.contains(&name.as_str()) {
                continue;
            }
            let path = if prefix.is_empty() { name } else { format!("{prefix}/{name}") };
            if entry.file_type()?.is_dir() {
                self.walk(&entry.path(), &path, depth - 1)?;
            } else if TEXT.iter().any(|end| path.ends_with(end)) {
                let text = String::from_utf8_lossy(&fs::read(entry.path())?).into_owned();
                self.files.push(File { path: path.clone(), text });
            }
            self.paths.insert(path);
        }
        Ok(())
    }
}

/// The target of a link in `file`, as a path from the root.
pub fn resolve(file: &str, link: &str) -> String {
    let mut parts: Vec<&str> =
        if link.starts_with('/') { Vec::new() } else { file.split('/').collect() };
    parts.pop();
    for part in link.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    parts.join("/")
}
