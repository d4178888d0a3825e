//! The source of the suite: the library from the registry, through a temporary package that depends
//! on it.

use super::{PACKAGE, VERSION};
use crate::cluster::empty_dir;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

/// Copies it to its own directory.
///
/// # Errors
/// What could not be fetched or written.
pub(super) fn fetch(dir: &Path) -> Result<PathBuf, String> {
    let throwaway = dir.join("fetch");
    let suite = dir.join("suite");
    empty_dir(&throwaway)?;
    empty_dir(&suite)?;
    let manifest = format!(
        "[workspace]\n[package]\nname = \"fetch\"\nedition = \"2024\"\n[lib]\npath = \"lib.rs\"\n[dependencies]\n{PACKAGE} = \"={VERSION}\"\n"
    );
    let written = fs::write(throwaway.join("Cargo.toml"), manifest)
        .and_then(|()| fs::write(throwaway.join("lib.rs"), ""));
    written.map_err(|source| format!("cannot write below {}: {source}", throwaway.display()))?;
    let metadata = Command::new("cargo")
        .args(["metadata", "--format-version", "1"])
        .current_dir(&throwaway)
        .output();
    let metadata = metadata.map_err(|source| format!("cannot run cargo metadata: {source}"))?;
    let json: serde_json::Value = serde_json::from_slice(&metadata.stdout).map_err(|_| {
        format!("cannot fetch {PACKAGE}: {}", String::from_utf8_lossy(&metadata.stderr))
    })?;
    let packages = json["packages"].as_array().into_iter().flatten();
    let found = packages
        .filter(|package| package["name"] == PACKAGE)
        .find_map(|package| package["manifest_path"].as_str());
    let source = found
        .and_then(|path| Path::new(path).parent())
        .ok_or("cargo metadata does not list the package")?;
    let copied = copy_dir(source, &suite).and_then(|()| {
        // It needs its own workspace, because the copy is inside this one.
        let manifest = suite.join("Cargo.toml");
        let text = fs::read_to_string(&manifest)?;
        fs::write(&manifest, format!("{text}\n[workspace]\n"))
    });
    copied.map_err(|source| format!("cannot copy {PACKAGE}: {source}"))?;
    Ok(suite)
}

fn copy_dir(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &target)?;
        } else {
            fs::write(&target, fs::read(entry.path())?)?;
        }
    }
    Ok(())
}
