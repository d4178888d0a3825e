//! `cargo xtask trial bounds`: checks that disk space, memory and catching up stay within their
//! bounds.
//!
//! **Problem.** With the default sizes, files that are never deleted or a member that never catches
//! up show only after hours. **Idea.** The nodes get small files and buffers, so that the same
//! faults show within seconds. Each check has its own cluster. They run at the same time, because
//! they mostly wait.

mod cache;
mod catch_up;
mod disk;
pub mod nodes;
mod redis;
pub mod values;
pub mod wait;

use crate::cluster::empty_dir;
use crate::namespaces::{self, INSIDE};
use nodes::{MIB, Node, Setup};
use quorate_client::{Client, Error, Op, Txn};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Instant;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::LocalSet;
use values::value;
use wait::until;
use xtask::binary;

/// The size of write buffers, of table files, and of the log in memory.
const SEGMENT_LEN_BYTES: u64 = MIB;
const VALUE_LEN_BYTES: usize = 8 << 10;
/// The values of one write. Together, they have [`BATCH_LEN_BYTES`].
const BATCH_VALUES: u64 = 64;
const BATCH_LEN_BYTES: u64 = BATCH_VALUES * VALUE_LEN_BYTES as u64;

/// Runs all checks, in namespaces if this machine permits them.
///
/// # Errors
/// The names of the checks that failed, or an invalid argument.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let dir = root.join("target/bounds");
    let run_here = |binary: &Path, obstacle| {
        let outcome = block_on(run_checks(binary, &dir, obstacle));
        outcome
            .map_err(|reason| format!("{reason}\nThe logs of the nodes are in {}", dir.display()))
    };

    let binary = match arguments {
        [] => binary::build(root)?,
        [flag, file] if flag == "--binary" => PathBuf::from(file),
        [flag, file] if flag == INSIDE => {
            return namespaces::furnish().and_then(|()| run_here(file.as_ref(), None));
        }
        _ => return Err("the only option is --binary FILE".to_owned()),
    };
    if let Some(reason) = namespaces::obstacle() {
        return run_here(&binary, Some(reason));
    }
    match namespaces::enter("bounds", &[binary.into()])? {
        0 => Ok(()),
        code => Err(format!("the run inside the namespaces ended with exit code {code}")),
    }
}

/// Runs a test on this thread. A signal drops the test, which kills its processes.
fn block_on(test: impl Future<Output = Result<(), String>>) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|source| format!("cannot start the async runtime: {source}"))?;
    LocalSet::new().block_on(&runtime, async {
        let listen =
            |kind| signal(kind).map_err(|source| format!("cannot handle signals: {source}"));
        let mut interrupt = listen(SignalKind::interrupt())?;
        let mut terminate = listen(SignalKind::terminate())?;
        tokio::select! {
            biased;
            _ = interrupt.recv() => Err("interrupted".to_owned()),
            _ = terminate.recv() => Err("terminated".to_owned()),
            outcome = test => outcome,
        }
    })
}

/// `obstacle` says why this process cannot mount a file system.
async fn run_checks(binary: &Path, dir: &Path, obstacle: Option<String>) -> Result<(), String> {
    empty_dir(dir)?;
    let check = |name| Check { name, binary, dir };
    let full_disk = async {
        let Some(reason) = obstacle else {
            return check("full-disk").run(disk::full_disk_recovers).await;
        };
        quorate_processes::skip(format!("full-disk: {reason}"));
        None
    };
    let failed = tokio::join!(
        check("disk-space").run(disk::space_is_freed),
        full_disk,
        check("stopped-member").run(catch_up::stopped_member_needs_no_snapshot),
        check("new-member").run(catch_up::new_member_needs_one_snapshot),
        check("cache").run(cache::cache_evicts),
    );
    let failed: Vec<&str> = <[_; 5]>::from(failed).into_iter().flatten().collect();
    if failed.is_empty() {
        Ok(())
    } else {
        Err(format!("these checks failed: {}", failed.join(", ")))
    }
}

struct Check<'a> {
    name: &'static str,
    binary: &'a Path,
    dir: &'a Path,
}

impl Check<'_> {
    /// Prints the outcome. Returns the name if the check failed; then its data is kept.
    async fn run(
        self,
        test: impl AsyncFnOnce(&Self) -> Result<(), String>,
    ) -> Option<&'static str> {
        let begun = Instant::now();
        match test(&self).await.and_then(|()| empty_dir(&self.dir.join(self.name).join("data"))) {
            Ok(()) => {
                println!("ok       {} ({:.0?})", self.name, begun.elapsed());
                None
            }
            Err(reason) => {
                println!("FAILED   {}: {reason}", self.name);
                Some(self.name)
            }
        }
    }

    /// A cluster with small files and buffers.
    fn setup(&self, keyspaces: &str, flags: &[&str]) -> Setup {
        let segment = ["--segment-bytes", &SEGMENT_LEN_BYTES.to_string()];
        Setup::new(self.binary, &self.dir.join(self.name), keyspaces, &[&segment, flags].concat())
    }
}

/// The numbers of the batches that fill this many log segments.
fn batches(segments: u64) -> Range<u64> {
    0..segments * SEGMENT_LEN_BYTES / BATCH_LEN_BYTES
}

/// The common prefix of the keys of a batch.
fn batch_prefix(prefix: &str, batch: u64) -> String {
    format!("{prefix}/{batch:04}/")
}

/// Writes one batch of keys. Returns the revision.
async fn put_batch(client: &Client, prefix: &str, batch: u64) -> Result<i64, Error> {
    let put = |at| {
        let key = format!("{}{at:02}", batch_prefix(prefix, batch));
        Op::put(key, value(batch * BATCH_VALUES + at, VALUE_LEN_BYTES))
    };
    let response = client.txn((0..BATCH_VALUES).map(put).fold(Txn::new(), Txn::then)).await?;
    Ok(response.header.unwrap_or_default().revision)
}

/// Writes keys that fill this many log segments. Returns the last revision.
async fn put_segments(client: &Client, prefix: &str, segments: u64) -> Result<i64, String> {
    let mut revision = 0;
    for batch in batches(segments) {
        revision =
            until("a write succeeds", async || put_batch(client, prefix, batch).await).await?;
    }
    Ok(revision)
}

async fn compact(client: &Client, revision: i64) -> Result<(), String> {
    until("a compaction succeeds", async || match client.compact(revision, false).await {
        // An attempt without a response can have done it.
        Err(error) if !error.to_string().contains("has been compacted") => Err(error),
        _ => Ok(()),
    })
    .await
}

/// The outcome of a check, unless a node has exited: that is the more likely cause.
fn unless_exited(nodes: &mut [Node], outcome: Result<(), String>) -> Result<(), String> {
    nodes.iter_mut().try_for_each(Node::check_alive).and(outcome)
}
