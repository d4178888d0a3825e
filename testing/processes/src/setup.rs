//! What the nodes of one cluster share: its options, and the files that these need.

use crate::clock;
use crate::links::Links;
use crate::ports::Addresses;
use crate::process::succeed;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tempfile::TempDir;

/// The password of `root`, who is the only user at first.
pub const ROOT_PASSWORD: &str = "pw";
const CONFIG_FILE: &str = "quorate.toml";
const PASSWORD_FILE: &str = "root-password";
/// It only ends a test that fails, so it suffices on a busy machine.
const COMMAND_TIMEOUT: &str = "30s";
/// What the nodes take for their numbers of cores, in turn. So they have unequal numbers of workers
/// on any machine.
const CORES: [usize; 4] = [2, 4, 8, 1];

/// The methods of the launcher describe each option.
#[derive(Clone, Default)]
pub(crate) struct Options {
    pub(crate) program: PathBuf,
    pub(crate) is_etcd: bool,
    pub(crate) dir: Option<PathBuf>,
    pub(crate) addresses: Option<fn(usize) -> Addresses>,
    pub(crate) flags: Vec<String>,
    pub(crate) config: String,
    pub(crate) has_tls: bool,
    pub(crate) has_logins: bool,
    pub(crate) has_cuttable_links: bool,
    pub(crate) has_movable_clocks: bool,
    pub(crate) disk_len_bytes: Option<u64>,
}

/// It is dropped after the last node, so no process writes to the directory while it is deleted.
pub(crate) struct Setup {
    pub(crate) options: Options,
    pub(crate) dir: PathBuf,
    pub(crate) links: Arc<Links>,
    node_count: AtomicUsize,
    _temporary: Option<TempDir>,
}

impl Setup {
    /// Creates the directory, and the files that the options need.
    pub(crate) fn create(options: Options) -> Setup {
        let mut temporary = None;
        let dir = options.dir.clone().unwrap_or_else(|| {
            let created = TempDir::with_prefix("quorate-test-").expect("a temporary directory");
            temporary.insert(created).path().to_owned()
        });
        fs::create_dir_all(&dir).expect("the directory can be created");
        let write =
            |name, text: &str| fs::write(dir.join(name), text).expect("the directory is writable");
        if !options.config.is_empty() {
            write(CONFIG_FILE, &options.config);
        }
        if options.has_logins {
            write(PASSWORD_FILE, ROOT_PASSWORD);
        }
        if options.has_tls {
            // All nodes are on loopback, so one certificate fits them all.
            succeed(
                Command::new(&options.program)
                    .args(["init", "127.0.0.1", "--dir"])
                    .arg(dir.join("tls")),
            );
        }
        if options.has_movable_clocks {
            clock::compile(&dir);
        }
        Setup {
            options,
            dir,
            links: Arc::default(),
            node_count: AtomicUsize::new(0),
            _temporary: temporary,
        }
    }

    pub(crate) fn addresses(&self, at: usize) -> Addresses {
        self.options.addresses.map_or_else(Addresses::free, |addresses| addresses(at))
    }

    /// The number of cores for one more node.
    pub(crate) fn next_cores(&self) -> usize {
        CORES[self.node_count.fetch_add(1, Ordering::Relaxed) % CORES.len()]
    }

    pub(crate) fn ca_file(&self) -> PathBuf {
        self.dir.join("tls/ca.pem")
    }

    /// Adds the flags that all nodes have.
    pub(crate) fn add_flags(&self, command: &mut Command) {
        if !self.options.config.is_empty() {
            command.arg("--config").arg(self.dir.join(CONFIG_FILE));
        }
        if self.options.has_logins {
            command.arg("--initial-root-password-file").arg(self.dir.join(PASSWORD_FILE));
            // The default cost makes each login slow on purpose.
            command.args(["--bcrypt-cost", "4"]);
        }
        if self.options.has_tls {
            command.arg("--cert-file").arg(self.dir.join("tls/n1/node.pem"));
            command.arg("--key-file").arg(self.dir.join("tls/n1/node-key.pem"));
            command.arg("--peer-secret-file").arg(self.dir.join("tls/peer-secret"));
            // A proxy must be able to read which node dials.
            if !self.options.has_cuttable_links {
                command.arg("--peer-auto-tls");
            }
        }
        command.args(&self.options.flags);
    }

    /// Runs a command of `quorate` as root, and returns what it prints.
    pub(crate) fn run(&self, line: &str, endpoints: &str) -> String {
        let mut command = Command::new(&self.options.program);
        command.args(line.split(' ')).args([
            "--endpoints",
            endpoints,
            "--timeout",
            COMMAND_TIMEOUT,
        ]);
        if self.options.has_tls {
            command.arg("--cacert").arg(self.ca_file());
        }
        if self.options.has_logins {
            command.args(["--user", &format!("root:{ROOT_PASSWORD}")]);
        }
        succeed(&mut command)
    }
}

impl Drop for Setup {
    fn drop(&mut self) {
        // The threads of cut connections would wait forever.
        self.links.heal();
    }
}
