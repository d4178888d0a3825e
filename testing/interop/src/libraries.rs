//! Installs client libraries from PyPI and npm, so that tests run them unmodified.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use xtask::{packages, steps};

/// Libraries in a directory of their own.
pub struct Libraries {
    dir: PathBuf,
}

impl Libraries {
    /// Installs the libraries, with the versions that they name.
    ///
    /// # Errors
    /// What could not be installed.
    pub fn install(dir: &Path, python: &[&str], javascript: &[&str]) -> Result<Libraries, String> {
        packages::need(&["python3-venv"])?;
        fs::create_dir_all(dir)
            .map_err(|error| format!("cannot make {}: {error}", dir.display()))?;
        let libraries = Libraries { dir: dir.to_owned() };
        if !python.is_empty() {
            let program = libraries.python();
            if !program.exists() {
                steps::run(
                    Command::new("python3").args(["-m", "venv"]).arg(dir.join("environment")),
                )?;
            }
            steps::run(
                Command::new(program).args(["-m", "pip", "--quiet", "install"]).args(python),
            )?;
        }
        if javascript.is_empty() {
            return Ok(libraries);
        }
        packages::need_node()?;
        let install = ["install", "--silent", "--no-audit", "--no-fund", "--prefix"];
        steps::run(Command::new("npm").args(install).arg(dir).args(javascript))?;
        Ok(libraries)
    }

    /// Runs a program in Python and one in JavaScript with the same arguments.
    ///
    /// # Errors
    /// If one of them failed. Both have run.
    pub fn run(
        &self,
        python: &Path,
        javascript: &Path,
        arguments: &[String],
    ) -> Result<(), String> {
        let python = self.run_python(python, arguments);
        let program = fs::read_to_string(javascript);
        let program =
            program.map_err(|error| format!("cannot read {}: {error}", javascript.display()))?;
        // A program on the command line finds the libraries of its directory.
        let mut node = Command::new("node");
        let javascript =
            steps::run(node.args(["-e", &program]).args(arguments).current_dir(&self.dir));
        python.and(javascript)
    }

    /// Runs a program in JavaScript, and returns what it prints.
    ///
    /// # Errors
    /// If it failed.
    pub fn node(&self, program: &Path, arguments: &[String]) -> Result<String, String> {
        let text = fs::read_to_string(program);
        let text = text.map_err(|error| format!("cannot read {}: {error}", program.display()))?;
        let mut node = Command::new("node");
        let output = node
            .args(["-e", &text])
            .args(arguments)
            .current_dir(&self.dir)
            .stderr(Stdio::inherit());
        let output = output.output().map_err(|error| format!("cannot run node: {error}"))?;
        if !output.status.success() {
            return Err(format!("{} failed", program.display()));
        }
        String::from_utf8(output.stdout).map_err(|error| error.to_string())
    }

    /// Runs a program in Python.
    ///
    /// # Errors
    /// If it failed.
    pub fn run_python(&self, program: &Path, arguments: &[String]) -> Result<(), String> {
        steps::run(Command::new(self.python()).arg(program).args(arguments))
    }

    /// The interpreter that finds the libraries.
    pub fn python(&self) -> PathBuf {
        self.dir.join("environment/bin/python")
    }
}
