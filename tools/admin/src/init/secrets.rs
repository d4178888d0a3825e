//! The authority and the secret of a cluster, which change during its life. The directory of each
//! node has a copy.

use super::node::CONFIG_FILE;
use quorate_command::failure::Failure;
use quorate_tls::{Authority, TlsError, write_private};
use std::fs;
use std::path::{Path, PathBuf};

pub(super) const CA_FILE: &str = "ca.pem";
pub(super) const SECRET_FILE: &str = "peer-secret";

/// A step of the change to a new certificate authority.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum AuthorityStep {
    /// Create a new authority, and add it to ca.pem. Give that file to all clients before you use
    /// --renew
    Add,
    /// Remove the earlier authorities from ca.pem, after all nodes have their renewed certificates
    Retire,
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn failed(error: TlsError) -> Failure {
    Failure::new(error.to_string())
}

/// The files with this name in the directories of the nodes.
fn copies(dir: &Path, name: &str) -> Result<Vec<PathBuf>, Failure> {
    let nodes = fs::read_dir(dir)?
        .flatten()
        .map(|entry| entry.path())
        .filter(|node| node.join(CONFIG_FILE).exists());
    Ok(nodes.map(|node| node.join(name)).filter(|copy| copy.exists()).collect())
}

/// Opens or creates the authority, and takes `step`.
pub(super) fn authority(dir: &Path, step: Option<AuthorityStep>) -> Result<Authority, Failure> {
    let own = dir.join(CA_FILE);
    let issued = copies(dir, "node.pem")?;
    let copies = copies(dir, CA_FILE)?;
    if step == Some(AuthorityStep::Add) {
        let earlier =
            [&own].into_iter().chain(&copies).find_map(|path| fs::read_to_string(path).ok());
        let earlier = earlier.unwrap_or_default();
        // Clients may have the file of the first attempt already.
        if earlier.matches("BEGIN CERTIFICATE").count() > 1 && dir.join("ca-key.pem").exists() {
            eprintln!("{} has a new authority already, so no other one is created", own.display());
        } else {
            Authority::rotate(dir, &earlier).map_err(failed)?;
        }
    } else if !copies.is_empty() && !own.exists() && !dir.join("ca-key.pem").exists() {
        return Err(Failure::Usage(format!(
            "{} has the files of nodes, but not their authority; nothing was changed. Restore ca.pem and ca-key.pem, or \
             create a new authority with --authority add",
            dir.display()
        )));
    }
    let authority = Authority::open(dir).map_err(failed)?;
    if step == Some(AuthorityStep::Retire)
        && let Some(old) = authority.retire_earlier(&issued, "localhost").map_err(failed)?
    {
        return Err(Failure::Usage(format!(
            "{} is not from the new authority; nothing was changed. First use --renew, and delete the directories of removed nodes",
            old.display()
        )));
    }
    for copy in copies.iter().filter(|_| step.is_some()) {
        write_private(copy, &fs::read_to_string(&own)?).map_err(failed)?;
    }
    Ok(authority)
}

/// Gives all copies of the secret the content of the one that was changed last. Returns those that
/// it has changed.
pub(super) fn spread_secret(dir: &Path) -> Result<Vec<PathBuf>, Failure> {
    let own = dir.join(SECRET_FILE);
    let mut all = copies(dir, SECRET_FILE)?;
    all.push(own.clone());
    let modified = |path: &&PathBuf| path.metadata().and_then(|file| file.modified()).ok();
    let newest = all.iter().max_by_key(modified).expect("there is one").clone();
    let Some(secret) = fs::read_to_string(&newest).ok().filter(|secret| !secret.trim().is_empty())
    else {
        return Ok(Vec::new());
    };
    all.retain(|path| !fs::read_to_string(path).is_ok_and(|old| old.trim() == secret.trim()));
    if let Some(replaced) = all.last().and_then(|path| fs::read_to_string(path).ok()) {
        quorate_driver::PeerSecret::read(&newest)
            .map_err(|error| Failure::Usage(format!("{error}; no secret was changed")))?;
        write_private(&own.with_extension("replaced"), &replaced).map_err(failed)?;
    }
    for path in &all {
        eprintln!("{} gets the newer secret of {}", path.display(), newest.display());
        write_private(path, &secret).map_err(failed)?;
    }
    Ok(all)
}
