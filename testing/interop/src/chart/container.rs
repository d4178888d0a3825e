//! Runs commands as the container image would: without other files, without privileges, and with
//! their own address.

use crate::cluster::empty_dir;
use crate::network;
use crate::process::output;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The user and the group of the image.
pub const USER: u32 = 65532;

/// A directory with the program and its libraries.
#[derive(Clone)]
pub struct Image {
    root: PathBuf,
}

/// What a command gets besides the image.
#[derive(Default)]
pub struct Container {
    /// The number of its network namespace.
    pub network: usize,
    pub environment: BTreeMap<String, String>,
    /// Directories, and their paths in the container.
    pub mounts: Vec<(PathBuf, String)>,
}

impl Image {
    /// # Errors
    /// If a file cannot be copied.
    pub fn build(program: &Path, root: PathBuf) -> Result<Image, String> {
        output(Command::new("install").arg("-D").arg(program).arg(root.join("usr/bin/quorate")))?;
        let linked = output(Command::new("ldd").arg(program))?;
        let libraries = linked.split_whitespace().filter(|word| word.starts_with('/'));
        output(Command::new("cp").args(["-L", "--parents"]).args(libraries).arg(&root))?;
        empty_dir(&root.join("etc"))?;
        Ok(Image { root })
    }

    /// Gives DNS names to network namespaces, also for running commands.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn set_hosts(&self, hosts: &[(usize, String)]) -> Result<(), String> {
        let lines = hosts.iter().map(|(at, name)| format!("{} {name}\n", network::address(*at)));
        let text = format!("127.0.0.1 localhost\n{}", lines.collect::<String>());
        let new = self.root.join("etc/hosts.new");
        let written =
            fs::write(&new, text).and_then(|()| fs::rename(&new, self.root.join("etc/hosts")));
        written.map_err(|source| format!("cannot write {}: {source}", new.display()))
    }

    /// The command that runs `quorate` with these arguments.
    pub fn command(&self, container: &Container, arguments: &[impl AsRef<str>]) -> Command {
        let root = self.root.display();
        let proc = (PathBuf::from("/proc"), "/proc".to_owned());
        let mount = |(source, path): &(PathBuf, String)| {
            format!(
                "mkdir -p '{root}{path}'; mount --rbind '{}' '{root}{path}'; ",
                source.display()
            )
        };
        let mounts: String = container.mounts.iter().chain([&proc]).map(mount).collect();
        let script =
            format!("{mounts}exec chroot --userspec={USER}:{USER} '{root}' quorate \"$@\"");
        // This also creates a mount namespace.
        let mut command = network::within(container.network);
        command
            .env_clear()
            .env("PATH", "/usr/bin:/usr/sbin:/bin:/sbin")
            .envs(&container.environment);
        command.args(["sh", "-ec", &script, "sh"]).args(arguments.iter().map(AsRef::as_ref));
        command
    }
}

/// Creates a directory in which containers can write, unless it exists.
///
/// # Errors
/// If that fails.
pub fn volume(dir: PathBuf) -> Result<PathBuf, String> {
    let created =
        fs::create_dir_all(&dir).and_then(|()| std::os::unix::fs::chown(&dir, Some(USER), None));
    created.map_err(|source| format!("cannot create {}: {source}", dir.display()))?;
    Ok(dir)
}
