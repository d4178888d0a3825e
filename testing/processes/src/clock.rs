//! Moves the clocks of single nodes.
//!
//! **Idea.** A small library in C (`clock.c`) is compiled on demand and preloaded into each node.
//! It adds offsets from a file to the kernel's clocks. **Limitation.** This needs Linux and a
//! dynamically linked program, which etcd is not.

use crate::process::succeed;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::process::Command;

const LIBRARY: &str = "clock.so";

/// The differences between a node's clocks and those of the machine.
#[derive(Clone, Copy, Default, Debug)]
pub struct ClockOffsets {
    pub wall_ns: i64,
    /// It may only grow.
    pub monotonic_ns: i64,
}

impl ClockOffsets {
    /// Moves the clocks of the process that reads `file`.
    pub(crate) fn write(self, file: &Path) {
        let bytes = [self.wall_ns, self.monotonic_ns].map(i64::to_ne_bytes).concat();
        // The file is never truncated, because it is mapped into a running process.
        let opened = File::options().create(true).truncate(false).write(true).open(file);
        opened.and_then(|mut file| file.write_all(&bytes)).expect("the directory is writable");
    }
}

/// Compiles the library into `dir`.
pub(crate) fn compile(dir: &Path) {
    let source = dir.join("clock.c");
    fs::write(&source, include_str!("clock.c")).expect("the directory is writable");
    succeed(
        Command::new("cc")
            .args(["-O2", "-shared", "-fPIC", "-o"])
            .arg(dir.join(LIBRARY))
            .arg(source),
    );
}

/// Makes `command` use the library in `dir`, and the offsets in `file`. They begin at zero.
pub(crate) fn preload(command: &mut Command, dir: &Path, file: &Path) {
    ClockOffsets::default().write(file);
    command.env("LD_PRELOAD", dir.join(LIBRARY)).env("CLOCK_OFFSETS_FILE", file);
}
