//! Moves the clocks of single members.
//!
//! **Idea.** A small library in C (`clock.c`) is compiled on demand and preloaded into each member; it adds offsets
//! from a file to the kernel's clocks. **Limitation.** etcd is statically linked and calls the kernel itself, so this
//! does not work with etcd: its cells are skipped.

use crate::namespaces::run;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const SOURCE: &str = include_str!("clock.c");
/// Read by `clock.c`.
const VARIABLE: &str = "QUORATE_FAULTS_CLOCK";

/// The differences between a member's clocks and those of the machine.
#[derive(Clone, Copy, Default, Debug)]
pub struct Offsets {
    /// Offset of the wall clock, in nanoseconds.
    pub wall_ns: i64,
    /// Offset of the monotonic clock, in nanoseconds. It may only grow.
    pub monotonic_ns: i64,
}

/// The compiled library.
pub struct Library(PathBuf);

impl Library {
    /// Compiles it into `dir`.
    ///
    /// # Errors
    /// The errors of the compiler.
    pub fn compile(dir: &Path) -> Result<Library, String> {
        let (source, library) = (dir.join("clock.c"), dir.join("clock.so"));
        fs::write(&source, SOURCE).map_err(|error| format!("cannot write {}: {error}", source.display()))?;
        run(Command::new("cc").args(["-O2", "-shared", "-fPIC", "-o"]).arg(&library).arg(&source))?;
        Ok(Library(library))
    }

    /// Makes `command` use the offsets in `file`, which this function creates.
    ///
    /// # Errors
    /// The error of the file system.
    pub fn preload(&self, command: &mut Command, file: &Path) -> Result<(), String> {
        set(file, Offsets::default())?;
        // Only the last program of the command line uses the clock; the others are not affected.
        command.env("LD_PRELOAD", &self.0).env(VARIABLE, file);
        Ok(())
    }
}

/// Moves the clocks of the processes that read `file`.
///
/// # Errors
/// The error of the file system.
pub fn set(file: &Path, offsets: Offsets) -> Result<(), String> {
    use std::io::Write as _;
    let mut bytes = [0; 16];
    bytes[..8].copy_from_slice(&offsets.wall_ns.to_ne_bytes());
    bytes[8..].copy_from_slice(&offsets.monotonic_ns.to_ne_bytes());
    // Never truncated: it is mapped into a running process.
    let opened = fs::OpenOptions::new().create(true).truncate(false).write(true).open(file);
    opened
        .and_then(|mut file| file.write_all(&bytes))
        .map_err(|error| format!("cannot write {}: {error}", file.display()))
}
