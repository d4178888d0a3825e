//! A node from the files of `quorate init`, with TLS and users.

use crate::process::{Process, free_address, quorate, run, start};
use std::path::Path;

pub struct SecuredNode {
    _process: Process,
    pub client: String,
    pub redis: String,
    /// The file with the certificate of the authority.
    pub ca: String,
    pub root_password: String,
}

impl SecuredNode {
    pub fn start(dir: &Path) -> SecuredNode {
        SecuredNode::start_with(dir, free_address(), &[])
    }

    /// The same with this address for Redis clients, and further flags.
    pub fn start_with(dir: &Path, redis: String, flags: &[&str]) -> SecuredNode {
        let path = |name: &str| dir.join(name).to_str().unwrap().to_owned();
        assert!(run(&["init", "127.0.0.1", "--dir", &path("")]).status.success());
        let (client, peer) = (free_address(), free_address());
        // The files are not where the configuration expects them, and the usual ports may be in use.
        let options = [
            ("--config", path("n1/quorate.toml")),
            ("--data", path("data")),
            ("--cert-file", path("n1/node.pem")),
            ("--key-file", path("n1/node-key.pem")),
            ("--peer-secret-file", path("peer-secret")),
            ("--initial-root-password-file", path("root-password")),
            ("--cluster", format!("n1={peer}")),
            ("--listen-peer", peer),
            ("--listen-client", client.clone()),
            ("--listen-redis", redis.clone()),
            ("--listen-metrics", free_address()),
            ("--bcrypt-cost", "4".to_owned()),
        ];
        let options =
            options.iter().flat_map(|(option, value)| [*option, value]).chain(flags.iter().copied());
        let mut process = start(&["serve"].into_iter().chain(options).collect::<Vec<_>>(), &dir.join("log"));
        process.wait_for("ready: ");
        let root_password = std::fs::read_to_string(path("root-password")).unwrap().trim().to_owned();
        SecuredNode { _process: process, client, redis, ca: path("ca.pem"), root_password }
    }

    /// Runs a command of `quorate` as the user `root`. It must succeed.
    pub fn run(&self, line: &str) {
        let root = format!("root:{}", self.root_password);
        let connection =
            ["--endpoints", &self.client, "--cacert", &self.ca, "--user", &root, "--timeout", "30s"];
        let output = quorate().args(line.split(' ')).args(connection).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    }
}
