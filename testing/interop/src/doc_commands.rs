//! `cargo xtask trial doc-commands`: runs every `sh` block in the README and docs.
//!
//! **Problem.** Commands in documents stop working, and new users are the first to notice.
//! **Idea.** This runs the blocks of each document in order, in one directory, with `quorate` in
//! the path. Servers that a block starts keep running until the document starts another cluster, or
//! ends. **Invariant.** If a block is not run, a comment before it says why:
//!
//! ```text
//! <!-- sh: not run: REASON -->   the block needs something that is not here
//! <!-- sh: on machines -->       `cargo xtask trial healing manual` runs the block
//! <!-- sh: until stopped -->     the block runs until the reader stops it; servers of `quorate` need no comment
//! <!-- sh: exits with 1 -->      that is its exit code
//! <!-- sh: first: COMMAND -->    what the reader has done before this part, such as `quorate up`
//! <!-- sh: first: docs/PAGE -->  the reader has followed that page
//! <!-- sh: in each terminal -->  the block sets variables or functions for all later ones
//! ```

mod document;

use crate::cluster::{self, empty_dir};
use crate::namespaces::{self, INSIDE};
use document::{BUILD_DIR, Block, Run, blocks};
use std::ffi::OsString;
use std::fs::File;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use std::{env, fs, thread};
use xtask::binary;

/// How long a block may take until it ends, or until its server is ready.
const TIMEOUT: Duration = Duration::from_secs(120);
/// How long a block may take to end after Ctrl-C.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(10);
/// Files of the repository that commands in documents use.
const USED: [&str; 7] =
    ["clients", "examples", "keyspaces.toml", "services", "store", "testing", "tools"];
/// Other programs. Blocks that need a missing one are skipped, which fails with `CI=true`.
const TOOLS: [&str; 7] = ["curl", "etcdctl", "node", "openssl", "psql", "python3", "redis-cli"];
/// These may be missing in CI, too. `cargo xtask compat etcd-programs` tests them.
const LARGE_TOOLS: [&str; 3] = ["kube-apiserver", "kubectl", "vault"];

/// Runs the blocks of all documents, or of the given ones.
///
/// # Errors
/// The first block that failed.
pub fn run(root: &Path, arguments: &[String]) -> Result<(), String> {
    let (is_inside, arguments) = match arguments {
        [first, rest @ ..] if first == INSIDE => (true, rest),
        all => (false, all),
    };
    let (binary, only) = match arguments {
        [option, binary, only @ ..] if option == "--binary" => (PathBuf::from(binary), only),
        only => (binary::build(root)?, only),
    };
    if is_inside {
        namespaces::furnish()?;
    } else if let Some(reason) = namespaces::obstacle() {
        println!("the usual ports must be free, because {reason}");
    } else {
        // In new namespaces, the usual ports are free.
        let mut all: Vec<OsString> = vec!["--binary".into(), binary.into()];
        all.extend(only.iter().map(OsString::from));
        return match namespaces::enter("doc-commands", &all)? {
            0 => Ok(()),
            _ => Err("a command block failed; see above".to_owned()),
        };
    }
    quorate_processes::enable_ctrl_c_for_children();
    for path in documents(root)? {
        let name = path.strip_prefix(root).unwrap_or(&path).display().to_string();
        if only.is_empty() || only.contains(&name) {
            follow(root, &name, &binary)?;
        }
    }
    Ok(())
}

fn documents(root: &Path) -> Result<Vec<PathBuf>, String> {
    let failed = |source| format!("cannot list docs: {source}");
    let mut paths = vec![root.join("README.md")];
    let mut dirs = vec![root.join("docs")];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            if path.is_dir() {
                dirs.push(path);
            } else if path.extension().is_some_and(|extension| extension == "md") {
                paths.push(path);
            }
        }
    }
    paths.sort();
    Ok(paths)
}

/// Runs the blocks of one document.
fn follow(root: &Path, name: &str, binary: &Path) -> Result<(), String> {
    let dir = root.join("target/doc-commands").join(name.replace('/', "-"));
    empty_dir(&dir)?;
    for used in USED {
        symlink(root.join(used), dir.join(used))
            .map_err(|source| format!("cannot link {used}: {source}"))?;
    }

    let built = dir.join(BUILD_DIR);
    let linked = fs::create_dir_all(&built).and_then(|()| symlink(binary, built.join("quorate")));
    linked.map_err(|source| format!("cannot link the program: {source}"))?;

    // The reader of the README has not changed the path.
    let mut path = OsString::new();
    if name != "README.md" {
        path.push(binary.parent().unwrap_or(Path::new(".")));
        path.push(":");
    }
    path.push(env::var_os("PATH").unwrap_or_default());

    let mut reader = Reader { root, dir, path, prelude: String::new(), running: Vec::new() };
    reader.follow(name)?;
    reader.stop()
}

/// Runs the commands of a document like a reader.
struct Reader<'a> {
    root: &'a Path,
    dir: PathBuf,
    /// The variable `PATH`.
    path: OsString,
    /// The commands before those of each block.
    prelude: String,
    running: Vec<Running>,
}

/// A block that runs until it is stopped.
struct Running {
    process: Child,
    commands: String,
}

impl Reader<'_> {
    fn follow(&mut self, name: &str) -> Result<(), String> {
        let text = fs::read_to_string(self.root.join(name))
            .map_err(|source| format!("cannot read {name}: {source}"))?;
        for block in blocks(&text).map_err(|reason| format!("{name}:{reason}"))? {
            let place = format!("{name}:{}", block.line);
            let start = Instant::now();
            let done = self
                .run(&block)
                .map_err(|reason| format!("{place}: {reason}\n{}", block.commands))?;
            println!("  {place:<36} {done} ({} ms)", start.elapsed().as_millis());
        }
        Ok(())
    }

    /// Runs a block, and returns a short result.
    fn run(&mut self, block: &Block) -> Result<String, String> {
        let missing =
            TOOLS.iter().chain(&LARGE_TOOLS).find(|tool| block.uses(tool) && !is_there(tool));
        match (&block.run, missing) {
            (Run::Not(reason), _) => Ok(format!("not run: {reason}")),
            (Run::Document, _) => self.follow(&block.commands).map(|()| "done".to_owned()),
            (Run::InEachTerminal, _) => {
                self.prelude.extend([&block.commands, "\n"]);
                Ok("runs before each block".to_owned())
            }
            (_, Some(tool)) => {
                if !LARGE_TOOLS.contains(tool) {
                    quorate_processes::skip(format!("{tool} is missing"));
                }
                Ok(format!("not run: {tool} is missing"))
            }
            (Run::UntilStopped, None) => {
                if block.starts_cluster() {
                    self.stop()?;
                }
                self.start(block)?;
                Ok("runs".to_owned())
            }
            (Run::ToItsEnd { exit_code }, None) => {
                let output = self.dir.join("output");
                let mut process = self.spawn(block, &output)?;
                let ended = wait(&mut process, TIMEOUT)?.ok_or_else(|| {
                    kill(&process, "KILL");
                    format!("did not end within {TIMEOUT:?}")
                })?;
                match ended.code() == Some(*exit_code) {
                    true => Ok("done".to_owned()),
                    false => Err(format!("{ended}\n{}", read(&output))),
                }
            }
        }
    }

    /// Starts a block, and waits until its server is ready, if it starts one.
    fn start(&mut self, block: &Block) -> Result<(), String> {
        let output = self.dir.join(format!("output-{}-{}", self.running.len(), block.line));
        let mut process = self.spawn(block, &output)?;
        let deadline = Instant::now() + TIMEOUT;
        while block.ready_word().is_some_and(|word| !read(&output).contains(word)) {
            let ended = process.try_wait().map_err(|source| source.to_string())?;
            if ended.is_some() || Instant::now() > deadline {
                kill(&process, "KILL");
                return Err(format!("is not ready\n{}", read(&output)));
            }
            thread::sleep(POLL);
        }
        self.running.push(Running { process, commands: block.commands.clone() });
        Ok(())
    }

    fn spawn(&self, block: &Block, output: &Path) -> Result<Child, String> {
        let failed = |source| format!("cannot start it: {source}");
        let file = File::create(output).map_err(failed)?;
        let script = self.dir.join(format!("block-{}-{}.sh", self.running.len(), block.line));
        fs::write(&script, format!("{}{}", self.prelude, block.commands)).map_err(failed)?;
        let mut command = Command::new("bash");
        command.args(["-euo", "pipefail"]).arg(script).current_dir(&self.dir);
        command.env("PATH", &self.path).env("ETCDCTL_API", "3").process_group(0);
        command.stdin(Stdio::null()).stdout(file.try_clone().map_err(failed)?).stderr(file);
        command.spawn().map_err(failed)
    }

    /// Stops running blocks with Ctrl-C. A block that has already ended does not match the
    /// document.
    fn stop(&mut self) -> Result<(), String> {
        while let Some(Running { mut process, commands }) = self.running.pop() {
            if let Ok(Some(ended)) = process.try_wait() {
                return Err(format!("should run until it is stopped, but: {ended}\n{commands}"));
            }
            // A shell loses the signal if it is just about to start a program.
            kill(&process, "INT");
            if wait(&mut process, STOP_TIMEOUT)?.is_none() {
                kill(&process, "INT");
                if wait(&mut process, STOP_TIMEOUT)?.is_none() {
                    kill(&process, "KILL");
                    return Err(format!("does not stop after Ctrl-C\n{commands}"));
                }
            }
        }
        Ok(())
    }
}

impl Drop for Reader<'_> {
    fn drop(&mut self) {
        for Running { process, .. } in &mut self.running {
            kill(process, "KILL");
            let _ = process.wait();
        }
    }
}

/// `None` if it still runs after `timeout`.
fn wait(process: &mut Child, timeout: Duration) -> Result<Option<ExitStatus>, String> {
    let deadline = Instant::now() + timeout;
    while Instant::now() < deadline {
        if let Some(ended) = process.try_wait().map_err(|source| source.to_string())? {
            return Ok(Some(ended));
        }
        thread::sleep(POLL);
    }
    Ok(None)
}

/// Sends a signal to the shell of a block and to all its processes.
fn kill(process: &Child, signal: &str) {
    // This fails only if all have exited.
    let _ = cluster::signal(-i64::from(process.id()), signal);
}

fn is_there(tool: &str) -> bool {
    let found = Command::new("bash").args(["-c", &format!("command -v {tool}")]).output();
    found.is_ok_and(|output| output.status.success())
}

fn read(output: &Path) -> String {
    String::from_utf8_lossy(&fs::read(output).unwrap_or_default()).into_owned()
}
