//! Runs commands in parallel to other steps.
//!
//! **Problem.** Tests with real processes mostly wait: for elections, restarts and downloads. **Idea.** Several run at
//! the same time, and each one's output is shown when it has ended.

use crate::interop::EXIT_SKIPPED;
use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command};

/// A running command. It is stopped when this is dropped.
pub struct Background {
    process: Child,
    output: PathBuf,
}

impl Background {
    /// Starts a command, which writes to the file `output`.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn start(mut command: Command, output: PathBuf) -> Result<Self, String> {
        let failed = |source| format!("cannot start {command:?}: {source}");
        let file = File::create(&output).map_err(failed)?;
        let errors = file.try_clone().map_err(failed)?;
        let process = command.stdout(file).stderr(errors).spawn();
        Ok(Background { process: process.map_err(|source| format!("cannot start it: {source}"))?, output })
    }

    /// Waits for the end, and shows the output.
    ///
    /// # Errors
    /// If the command failed.
    pub fn finish(mut self) -> Result<(), String> {
        let ended = self.process.wait().map_err(|source| format!("cannot wait for it: {source}"))?;
        print!("{}", std::fs::read_to_string(&self.output).unwrap_or_default());
        let is_good = ended.success() || ended.code() == Some(EXIT_SKIPPED);
        if is_good { Ok(()) } else { Err(ended.to_string()) }
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // Both fail only if it has ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
