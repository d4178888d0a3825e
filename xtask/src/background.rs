//! Runs commands in parallel to other steps.
//!
//! **Problem.** Tests with real processes mostly wait: for elections, restarts and downloads.
//! **Idea.** Several run at the same time, and each one's output is shown when it has ended.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};

/// A running command. It is stopped when this is dropped.
pub struct Background {
    name: &'static str,
    process: Child,
    output: PathBuf,
}

impl Background {
    /// Starts a command, which writes to the file `NAME.txt` in `dir`.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn start(name: &'static str, mut command: Command, dir: &Path) -> Result<Self, String> {
        let output = dir.join(name).with_extension("txt");
        let failed = |source| format!("cannot start {command:?}: {source}");
        let file = File::create(&output).map_err(failed)?;
        let errors = file.try_clone().map_err(failed)?;
        let process = command.stdout(file).stderr(errors).spawn();
        let process = process.map_err(|source| format!("cannot start `{name}`: {source}"))?;
        Ok(Background { name, process, output })
    }

    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Waits for the end, and shows the output.
    ///
    /// # Errors
    /// If `is_good` refuses the exit status.
    pub fn finish(mut self, is_good: fn(&ExitStatus) -> bool) -> Result<(), String> {
        let ended =
            self.process.wait().map_err(|source| format!("cannot wait for it: {source}"))?;
        print!("{}", std::fs::read_to_string(&self.output).unwrap_or_default());
        if is_good(&ended) { Ok(()) } else { Err(format!("`{}` ended with {ended}", self.name)) }
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        // Both fail only if it has ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
