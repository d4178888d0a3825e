//! Small file systems in memory, which fill up quickly.

use crate::process::succeed;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The file that takes up space.
const BALLAST: &str = "ballast";

/// A mounted file system. It is removed when this is dropped.
pub struct SmallDisk(PathBuf);

fn mount_command(dir: &Path, len_bytes: u64) -> Command {
    let mut command = Command::new("mount");
    command.args(["-t", "tmpfs", "-o", &format!("size={len_bytes}"), "tmpfs"]).arg(dir);
    command
}

impl SmallDisk {
    /// Whether this process may mount one. If not, this [skips](crate::skip) the test.
    #[must_use]
    pub fn is_possible_or_skip() -> bool {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let is_mounted =
            mount_command(dir.path(), 1).output().is_ok_and(|output| output.status.success());
        if is_mounted {
            drop(SmallDisk(dir.path().to_owned()));
        } else {
            crate::skip("this process may not mount a small disk");
        }
        is_mounted
    }

    /// Mounts one on `dir`, which is created if it is missing.
    #[must_use]
    pub fn mount(dir: &Path, len_bytes: u64) -> SmallDisk {
        fs::create_dir_all(dir).expect("the directory is writable");
        succeed(&mut mount_command(dir, len_bytes));
        SmallDisk(dir.to_owned())
    }

    /// Where it is mounted.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Changes its total size.
    pub fn resize(&self, len_bytes: u64) {
        succeed(
            Command::new("mount").args(["-o", &format!("remount,size={len_bytes}")]).arg(&self.0),
        );
    }

    /// Takes up this much space, or all that is left.
    pub fn occupy(&self, len_bytes: u64) {
        let mut ballast = File::create(self.0.join(BALLAST)).expect("the disk is writable");
        if let Err(error) = io::copy(&mut io::repeat(0).take(len_bytes), &mut ballast) {
            assert_eq!(error.kind(), io::ErrorKind::StorageFull, "{error}");
        }
    }

    /// Takes up all space.
    pub fn fill(&self) {
        self.occupy(u64::MAX);
    }

    /// Frees what [`SmallDisk::occupy`] or [`SmallDisk::fill`] has taken.
    pub fn make_space(&self) {
        fs::remove_file(self.0.join(BALLAST)).expect("the disk was filled");
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // A plain unmount fails while any process has an open file there.
        let unmounted = Command::new("umount").arg("--lazy").arg(&self.0).status();
        if !unmounted.is_ok_and(|status| status.success()) {
            eprintln!("{} is still mounted", self.0.display());
        }
    }
}
