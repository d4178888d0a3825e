//! The options of `cargo xtask compat etcd-diff`.

use super::SCRIPTS;
use crate::etcd;
use std::path::{Path, PathBuf};
use std::process::Command;

const USAGE: &str = "options:
  --etcdctl WHICH   a file, `bundled` for the one that comes with etcd, or `both` for that and the installed
                    one, if there is one (both)
  --binary FILE     use this binary instead of building one
  --script NAME     run only this script, given by its file name
  --only TEXT       show the responses to requests that contain TEXT, including equal ones";
/// Selects all available clients.
const BOTH: &str = "both";
/// Selects the client that comes with etcd.
const BUNDLED: &str = "bundled";
/// The path in packages of Linux distributions.
const INSTALLED: &str = "/usr/bin/etcdctl";

/// The options that [`USAGE`] describes.
#[derive(Default)]
pub struct Options {
    etcdctl: Option<PathBuf>,
    pub binary: Option<PathBuf>,
    pub only: Option<String>,
    script: Option<String>,
}

impl Options {
    /// # Errors
    /// The invalid argument.
    pub fn parse(arguments: &[String]) -> Result<Options, String> {
        let mut options = Options::default();
        let mut arguments = arguments.iter();
        while let Some(argument) = arguments.next() {
            let value =
                arguments.next().ok_or_else(|| format!("{argument} needs a value\n{USAGE}"))?;
            match argument.as_str() {
                "--etcdctl" => options.etcdctl = (value != BOTH).then(|| value.into()),
                "--binary" => options.binary = Some(value.into()),
                "--script" if SCRIPTS.contains(&value.as_str()) => {
                    options.script = Some(value.to_owned());
                }
                "--script" => {
                    return Err(format!(
                        "--script: {value:?} must be one of {}",
                        SCRIPTS.join(", ")
                    ));
                }
                "--only" => options.only = Some(value.to_owned()),
                other => return Err(format!("unknown option {other:?}\n{USAGE}")),
            }
        }
        Ok(options)
    }

    /// Whether to run this script.
    pub fn wants(&self, script: &str) -> bool {
        self.script.as_ref().is_none_or(|name| script == name)
    }

    /// The selected clients, each with its version; at least one.
    ///
    /// # Errors
    /// If one does not run.
    pub fn clients(&self, etcd: &Path) -> Result<Vec<(String, PathBuf)>, String> {
        let files = match &self.etcdctl {
            Some(which) if which.as_os_str() == BUNDLED => vec![etcd::client(etcd)?],
            Some(file) => vec![file.clone()],
            None => {
                let installed = Some(PathBuf::from(INSTALLED)).filter(|file| file.exists());
                std::iter::once(etcd::client(etcd)?).chain(installed).collect()
            }
        };
        files.into_iter().map(|file| Ok((version(&file)?, file))).collect()
    }
}

fn version(etcdctl: &Path) -> Result<String, String> {
    let output = Command::new(etcdctl).arg("version").output();
    let output = output.map_err(|source| format!("cannot run {}: {source}", etcdctl.display()))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.lines().find_map(|line| line.strip_prefix("etcdctl version: "));
    version.map(str::to_owned).ok_or_else(|| format!("{} is not etcdctl", etcdctl.display()))
}

#[cfg(test)]
mod tests {
    use super::{Options, SCRIPTS};

    fn parse(arguments: &[&str]) -> Result<Options, String> {
        let arguments: Vec<String> = arguments.iter().map(ToString::to_string).collect();
        Options::parse(&arguments)
    }

    #[test]
    fn invalid_options_are_reported() {
        let check = |argument: &str| parse(&[argument, "x"]).is_ok();
        assert!(check("--etcdctl") && check("--binary") && check("--only") && !check("--fast"));
        assert!(parse(&["--only"]).is_err());
    }

    #[test]
    fn both_clients_are_taken_unless_one_is_named() {
        assert_eq!(parse(&["--etcdctl", "both"]).expect("well-formed").etcdctl, None);
        assert_eq!(parse(&["--etcdctl", "x"]).expect("well-formed").etcdctl, Some("x".into()));
    }

    #[test]
    fn one_script_may_run_alone() {
        let wanted = |arguments: &[&str]| {
            let options = parse(arguments).expect("well-formed");
            SCRIPTS.into_iter().filter(|script| options.wants(script)).collect::<Vec<_>>()
        };
        assert_eq!(wanted(&["--only", "x"]), SCRIPTS);
        assert_eq!(wanted(&["--script", "locks"]), ["locks"]);
        assert!(parse(&["--script", "lock"]).is_err());
    }
}
