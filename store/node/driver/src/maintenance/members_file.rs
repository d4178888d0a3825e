//! A file outside the data directory that shows that the cluster exists, and where its other
//! members are.

use crate::config::NodeConfig;
use quorate_storage::disk::{read_file, replace_file};
use quorate_storage::{Disk, DiskError, RealDisk};

/// The content of the file for a node whose peers have these addresses.
#[must_use]
pub fn members_text(peers: &[String]) -> String {
    let head = "# This node belongs to a cluster. With an empty data directory, it rejoins through these addresses.\n\
                # It founds a new cluster only if you delete this file.\n";
    peers.iter().fold(head.to_owned(), |text, address| text + address + "\n")
}

/// The addresses in the file; `None` if there is none.
pub fn read(config: &NodeConfig) -> Result<Option<Vec<String>>, DiskError> {
    let Some(path) = &config.members_file else { return Ok(None) };
    let Some(content) = read_file(&RealDisk, path)? else { return Ok(None) };
    let text = String::from_utf8_lossy(&content);
    Ok(Some(
        text.lines()
            .filter(|line| !line.starts_with('#') && line.contains(':'))
            .map(str::to_owned)
            .collect(),
    ))
}

pub fn write(config: &NodeConfig, peers: &[String]) -> Result<(), DiskError> {
    let Some(path) = config.members_file.as_ref().map(|path| std::path::Path::new(".").join(path))
    else {
        return Ok(());
    };
    path.parent().map_or(Ok(()), |dir| RealDisk.create_dir(dir))?;
    replace_file(&RealDisk, &path, members_text(peers).as_bytes())
}

/// Checks that the file can be written, before a cluster depends on it.
pub fn probe(config: &NodeConfig) -> Result<(), DiskError> {
    let Some(trial) = config.members_file.as_ref().map(|path| path.with_extension("trial")) else {
        return Ok(());
    };
    write(&NodeConfig { members_file: Some(trial.clone()), ..NodeConfig::default() }, &[])?;
    RealDisk.remove(&trial)
}
