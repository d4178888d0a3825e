//! Checks of this machine, if a node is configured here.

use super::report::{Outcome, Problem, Report};
use crate::snapshot::KEYSPACES_FILE;
use quorate_command::failure::Failure;
use quorate_serve::node::NodeFiles;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

/// Where the Debian package has it.
pub(crate) const CONFIG: &str = "/etc/quorate/quorate.toml";
pub(crate) const BACKUPS: &str = "/var/backups/quorate";
/// Each write waits for a sync of the log.
const SYNC_MAX: Duration = Duration::from_millis(10);
const SYNCS: usize = 21;
/// The newest backup may be a day old, and be written when the next one is due.
const BACKUP_AGE_MAX: Duration = Duration::from_secs(26 * 60 * 60);

pub(super) struct Machine {
    /// `None` if no node is configured here.
    configuration: Option<(PathBuf, Result<NodeFiles, Failure>)>,
    /// `None` if no backups are stored here.
    backups: Option<PathBuf>,
}

impl Machine {
    pub(super) fn read(config: Option<&Path>, backups: Option<&Path>) -> Self {
        let or_usual = |given: Option<&Path>, usual: &str| {
            given
                .map(Path::to_owned)
                .or_else(|| Some(usual.into()).filter(|path: &PathBuf| path.exists()))
        };
        let path = or_usual(config, CONFIG);
        let configuration = path.map(|path| {
            let files = NodeFiles::read(&path);
            (path, files)
        });
        Machine { configuration, backups: or_usual(backups, BACKUPS) }
    }

    /// Where the node on this machine serves clients.
    pub(super) fn endpoint(&self) -> Option<String> {
        self.configuration.as_ref()?.1.as_ref().ok()?.endpoint.clone()
    }

    pub(super) fn check(&self, report: &mut Report) {
        let files = match &self.configuration {
            None => {
                let missing =
                    format!("{CONFIG} does not exist; use --config if a node runs on this machine");
                return report.add("configuration", Outcome::Skipped(missing));
            }
            Some((path, Err(failure))) if is_denied(path) => {
                let denied = format!("{failure}: run this command as root to check it");
                return report.add("configuration", Outcome::Skipped(denied));
            }
            Some((path, Err(failure))) => {
                let problem = Problem {
                    problem: failure.to_string(),
                    impact: "The node does not start with this configuration.".to_owned(),
                    fix: format!(
                        "$EDITOR {}    # `quorate serve --help` lists all settings",
                        path.display()
                    ),
                };
                return report.add("configuration", Outcome::Problems(vec![problem]));
            }
            Some((path, Ok(files))) => {
                report
                    .add("configuration", Outcome::Passed(format!("{} is valid", path.display())));
                files
            }
        };
        report.add("secrets", secrets(&files.secrets));
        report.add("disk", disk(&files.data));
    }

    /// Whether the newest backup on this machine is recent.
    pub(super) fn backups(&self) -> Outcome {
        let dir = self.backups.as_deref().unwrap_or(Path::new(BACKUPS)).display();
        let Some((path, written)) = self.backups.as_deref().and_then(newest_backup) else {
            return Outcome::Skipped(format!(
                "{dir} has none; use --backups if this machine keeps them"
            ));
        };
        let path = path.display();
        let age = written.elapsed().unwrap_or_default();
        if age <= BACKUP_AGE_MAX {
            return Outcome::Passed(format!("{path} is {} h old", age.as_secs() / 3600));
        }
        Outcome::Problems(vec![Problem {
            problem: format!("The newest backup, {path}, is {} h old.", age.as_secs() / 3600),
            impact: "Replication does not help if somebody deletes data by mistake.".to_owned(),
            fix: format!("quorate snapshot save --all {dir}/$(date +%F)    # every day"),
        }])
    }
}

fn is_denied(path: &Path) -> bool {
    fs::File::open(path).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied)
}

/// Whether `quorate snapshot save` has written this file or directory.
fn is_backup(path: &Path) -> bool {
    let is_file = path.extension().is_some_and(|extension| extension == "db" || extension == "rdb");
    is_file
        || (path.join(KEYSPACES_FILE).exists()
            && path.extension().is_none_or(|extension| extension != "part"))
}

/// The newest complete backup in a directory, and when it was written.
fn newest_backup(dir: &Path) -> Option<(PathBuf, SystemTime)> {
    let entries = fs::read_dir(dir).ok()?.flatten().map(|entry| entry.path());
    let dated = entries.filter(|path| is_backup(path)).filter_map(|path| {
        let written = fs::metadata(&path).and_then(|found| found.modified()).ok()?;
        Some((path, written))
    });
    dated.max_by_key(|(_, written)| *written)
}

/// Files that prove who a node is.
fn secrets(files: &[PathBuf]) -> Outcome {
    let problem = |path: &PathBuf| {
        let shown = path.display();
        let (problem, fix) = match others_can_read(path) {
            Ok(false) => return None,
            Ok(true) => (
                format!("All users of this machine can read {shown}."),
                format!("chmod o= {shown}"),
            ),
            Err(error) => (format!("{shown}: {error}"), format!("ls -l {shown}")),
        };
        Some(Problem {
            problem,
            impact: "Anyone who has this file can act as a node.".to_owned(),
            fix,
        })
    };
    match files {
        [] => Outcome::Skipped("the configuration names none".to_owned()),
        files => Outcome::new(
            files.iter().filter_map(problem).collect(),
            "only their owners can read them",
        ),
    }
}

#[cfg(unix)]
fn others_can_read(path: &Path) -> io::Result<bool> {
    use std::os::unix::fs::PermissionsExt;
    Ok(fs::metadata(path)?.permissions().mode() & 0o007 != 0)
}

#[cfg(not(unix))]
fn others_can_read(path: &Path) -> io::Result<bool> {
    fs::metadata(path).map(|_| false)
}

/// Measures what a write has to wait for.
fn disk(data: &Path) -> Outcome {
    // The node creates its directory when it starts.
    let dir = data.ancestors().find(|dir| dir.is_dir()).unwrap_or(Path::new("."));
    let shown = dir.display();
    match sync_time(dir) {
        Err(error) => Outcome::Skipped(format!("cannot write to {shown}: {error}")),
        Ok(time) if time > SYNC_MAX => Outcome::Problems(vec![Problem {
            problem: format!("The disk of {shown} needs {time:.1?} to sync a small write."),
            impact: "Each write waits for the disks of a majority.".to_owned(),
            fix:
                "iostat -x 1    # shows whether other programs use the disk; else use a faster one"
                    .to_owned(),
        }]),
        Ok(time) => Outcome::Passed(format!("{shown} syncs a small write in {time:.1?}")),
    }
}

/// The median.
fn sync_time(dir: &Path) -> io::Result<Duration> {
    let mut file = tempfile::tempfile_in(dir)?;
    let mut times = [Duration::ZERO; SYNCS];
    for time in &mut times {
        let start = Instant::now();
        file.write_all(&[1; 4096])?;
        file.sync_data()?;
        *time = start.elapsed();
    }
    times.sort();
    Ok(times[SYNCS / 2])
}

#[cfg(test)]
mod tests {
    use super::Machine;
    use crate::checkup::report::Outcome;
    use std::fs::{self, File};
    use std::time::{Duration, SystemTime};

    #[test]
    fn only_recent_backups_count() {
        let dir = tempfile::tempdir().expect("a directory");
        let check = || match Machine::read(None, Some(dir.path())).backups() {
            Outcome::Problems(problems) => problems[0].problem.clone(),
            Outcome::Passed(text) | Outcome::Skipped(text) => text,
        };
        fs::create_dir(dir.path().join("other")).expect("created");
        assert!(check().contains(" has none; "), "{}", check());
        let file = File::create(dir.path().join("old.db")).expect("created");
        file.set_modified(SystemTime::now() - Duration::from_secs(3 * 86_400)).expect("set");
        assert!(check().ends_with("old.db, is 72 h old."), "{}", check());
        fs::create_dir(dir.path().join("new")).expect("created");
        fs::write(dir.path().join("new/keyspaces.toml"), "").expect("written");
        assert!(check().ends_with("new is 0 h old"), "{}", check());
    }
}
