//! `cargo xtask trial soak`: checks that a cluster is safe to leave running.
//!
//! **Problem.** Most tests last seconds. Files that are never deleted, leaks, and a member that never catches up show
//! only after hours. **Idea.** Real nodes get much work while their live data stays constant, so nothing else may grow
//! either. The short form makes files and buffers small, so that the same faults show within seconds.

pub mod chart;
mod growth;
mod load;
mod long_run;
pub mod nodes;
mod redis;
mod report;
mod sample;
mod smoke;
pub mod values;
pub mod wait;

use crate::cluster::empty_dir;
use crate::namespaces::{self, INSIDE};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::LocalSet;
use xtask::binary;

const USAGE: &str = "options:
  --minutes N     run three nodes under load for this long, and check that nothing keeps growing
  --smoke         run the short checks with small files and buffers instead
  --binary FILE   test this binary instead of building one";

#[derive(Default)]
struct Options {
    minutes: Option<u32>,
    is_smoke: bool,
    binary: Option<PathBuf>,
    /// Whether this process runs in its own namespaces.
    is_inside: bool,
}

/// Runs the long or the short form.
///
/// # Errors
/// The checks that failed.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let Options { minutes, is_smoke, binary, is_inside } = parse(arguments).ok_or(USAGE)?;
    let binary = match binary {
        Some(binary) => binary,
        None if is_smoke => binary::build(root)?,
        None => binary::build_optimized(root, "release")?,
    };
    let dir = root.join(if is_smoke { "target/soak-smoke" } else { "target/soak" });
    let outcome = match minutes {
        Some(minutes) => {
            empty_dir(&dir)?;
            block_on(long_run::run(&binary, &dir, Duration::from_secs(60) * minutes))
        }
        None if is_inside => {
            namespaces::furnish()?;
            block_on(smoke::run(&binary, &dir, None))
        }
        None => match namespaces::obstacle() {
            Some(reason) => block_on(smoke::run(&binary, &dir, Some(reason))),
            None => match namespaces::enter("soak", &["--smoke".into(), "--binary".into(), binary.into()])? {
                0 => Ok(()),
                code => return Err(format!("the run inside the namespaces ended with exit code {code}")),
            },
        },
    };
    outcome.map_err(|reason| format!("{reason}\nThe logs of the nodes are in {}", dir.display()))
}

fn parse(arguments: &[String]) -> Option<Options> {
    let mut options = Options::default();
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        match argument.as_str() {
            "--minutes" => options.minutes = Some(rest.next()?.parse().ok().filter(|minutes| *minutes > 0)?),
            "--smoke" => options.is_smoke = true,
            "--binary" => options.binary = Some(rest.next()?.into()),
            INSIDE => options.is_inside = true,
            _ => return None,
        }
    }
    (options.is_smoke != options.minutes.is_some()).then_some(options)
}

/// Runs a test on this thread. A signal drops the test, which kills its processes.
fn block_on(test: impl Future<Output = Result<(), String>>) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|source| format!("cannot start the async runtime: {source}"))?;
    LocalSet::new().block_on(&runtime, async {
        let listen = |kind| signal(kind).map_err(|source| format!("cannot handle signals: {source}"));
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
