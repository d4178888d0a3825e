//! The log files of nodes that run as child processes. The terminal shows only what their parent
//! says.

use quorate_command::failure::Failure;
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

/// In the data directory of the cluster.
pub(crate) const LOG_DIR: &str = "logs";
const LEN_MAX_BYTES: u64 = 16 << 20;
/// How much of the end is searched for the reason of an exit.
const TAIL_LEN_BYTES: u64 = 4 << 10;
/// It separates the lines of a process from those of the one before.
const START_MARK: &str = "--- the process starts ---";

/// The file `logs/NODE.log`.
pub(crate) struct NodeLog(PathBuf);

impl NodeLog {
    pub(crate) fn new(data: &Path, node: &str) -> NodeLog {
        NodeLog(data.join(LOG_DIR).join(format!("{node}.log")))
    }

    /// Opens it for a new process.
    pub(crate) fn open(&self) -> Result<File, Failure> {
        let created = fs::create_dir_all(self.0.parent().expect("it is in a directory"));
        let file = created.and_then(|()| File::options().create(true).append(true).open(&self.0));
        let mut file = file.map_err(|source| Failure::File { path: self.0.clone(), source })?;

        // A node also starts on a full disk.
        let _ = writeln!(file, "{START_MARK}");
        Ok(file)
    }

    /// Moves the lines of a full log to `NODE.log.1`. The node keeps its open file, so it is copied
    /// and truncated.
    pub(crate) fn rotate(&self) -> io::Result<()> {
        if fs::metadata(&self.0)?.len() > LEN_MAX_BYTES {
            // If the disk has no room for the copy, the data needs the space more than old lines
            // do.
            let copied = fs::copy(&self.0, self.0.with_extension("log.1"));
            File::create(&self.0)?;
            copied?;
        }
        Ok(())
    }

    /// The error that a node has printed when it exited, or else its last line.
    pub(crate) fn last_error(&self) -> io::Result<String> {
        let mut file = File::open(&self.0)?;
        let mut tail = Vec::new();
        file.seek(SeekFrom::Start(file.metadata()?.len().saturating_sub(TAIL_LEN_BYTES)))?;
        file.read_to_end(&mut tail)?;

        let tail = String::from_utf8_lossy(&tail);
        let tail = tail.rsplit(START_MARK).next().unwrap_or_default().trim();
        let error = tail.rsplit_once("quorate: ").map(|(_, error)| error);
        Ok(error.or(tail.lines().last()).unwrap_or("its log has no message").trim().to_owned())
    }
}

/// Saves the logs of a temporary cluster from deletion, and adds their new directory to the
/// failure.
pub(crate) fn keep_logs(data: &Path, failure: Failure) -> Failure {
    let kept = data.with_extension(LOG_DIR);
    match fs::rename(data.join(LOG_DIR), &kept) {
        Ok(()) => {
            Failure::new(format!("{failure}\nThe logs of the nodes are in {}", kept.display()))
        }
        Err(_) => failure,
    }
}

#[cfg(test)]
mod tests {
    use super::{LEN_MAX_BYTES, NodeLog};
    use std::io::Write;

    #[test]
    fn a_full_log_starts_again_while_its_node_writes() {
        let dir = tempfile::tempdir().unwrap();
        let log = NodeLog::new(dir.path(), "n1");
        let mut file = log.open().unwrap();
        file.set_len(LEN_MAX_BYTES + 1).unwrap();

        log.rotate().unwrap();
        writeln!(file, "INFO starting\nquorate: the disk is full").unwrap();

        assert!(file.metadata().unwrap().len() < 100 && dir.path().join("logs/n1.log.1").exists());
        assert_eq!(log.last_error().unwrap(), "the disk is full");

        log.open().unwrap();
        assert_eq!(log.last_error().unwrap(), "its log has no message");
    }
}
