//! `quorate member move` and `fork`: change the data directory of a stopped node.

use quorate_command::confirmation::Confirmation;
use quorate_command::failure::Failure;
use quorate_command::output::print_json;
use serde_json::json;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::{Path, PathBuf};

/// Let a stopped node start at a new peer address, without the help of a majority
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:
  quorate member move --data-dir /var/lib/quorate

Run it on the machine of each node that gets a new address, and then start the node with its new settings. The node
remains the same member. For a copy of a disk, use `quorate member fork`.")]
pub(crate) struct Move {
    /// Data directory of the node
    #[arg(long = "data-dir", value_name = "DIR")]
    data: PathBuf,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

impl Move {
    pub(super) fn run(&self) -> Result<(), Failure> {
        let member = quorate_driver::allow_move(&self.data)
            .map_err(|error| Failure::new(error.to_string()))?;
        keep_owner(&self.data)?;
        if self.json {
            return Ok(print_json(&json!({ "member": member }))?);
        }
        println!("{member} takes the peer address in its settings at its next start");
        Ok(())
    }
}

/// Turn a copy of a node's disk into a member of a separate cluster
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:
  quorate member fork staging --data-dir /var/lib/quorate

Run it with the same name on the copy of each member, before you start them with their own addresses. They never connect
to the original cluster again, so do not run it on one of its disks. The new cluster has the same data and users. Its
sagas are paused, and its continuous backup is off.")]
pub(crate) struct Fork {
    /// Name of the new cluster. Each cluster from the same original needs another one
    name: String,
    #[command(flatten)]
    confirmation: Confirmation,
    /// The copied data directory
    #[arg(long = "data-dir", value_name = "DIR")]
    data: PathBuf,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

impl Fork {
    pub(super) fn run(&self) -> Result<(), Failure> {
        self.confirmation.ask(&format!(
            "The node in {} can never connect to its present cluster again.",
            self.data.display()
        ))?;
        let (member, cluster) = quorate_driver::fork(&self.data, &self.name)
            .map_err(|error| Failure::new(error.to_string()))?;
        keep_owner(&self.data)?;
        if self.json {
            return Ok(print_json(&json!({ "member": member, "cluster": cluster.to_string() }))?);
        }
        println!(
            "this copy of {member} belongs to the cluster {} ({cluster}), which starts once the copies of all members run",
            self.name
        );
        Ok(())
    }
}

/// Gives the files that root has just written to the user of the service.
fn keep_owner(data: &Path) -> std::io::Result<()> {
    let owner = data.metadata()?;
    for entry in data.read_dir()?.chain(data.join("log").read_dir().into_iter().flatten()) {
        let entry = entry?;
        let file = entry.metadata()?;
        if file.is_file() && file.nlink() == 1 && file.uid() == 0 && owner.uid() != 0 {
            lchown(entry.path(), Some(owner.uid()), Some(owner.gid()))?;
        }
    }
    Ok(())
}
