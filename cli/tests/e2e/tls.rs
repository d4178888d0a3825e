//! Three nodes with mutual TLS among themselves and with their clients, tested with our client and
//! with etcd's.

use crate::harness::cluster::{Cluster, NODES, steady};
use crate::harness::process::{free_address, run, start, take_turn, wait_until};
use crate::pki::{Authority, CertificateOptions};
use quorate_tls::Identity;
use std::process::{Command, Output};
use tempfile::TempDir;

struct Secured {
    cluster: Cluster,
    /// The options of a valid client: authority, certificate and key.
    options: Vec<String>,
    clients: Authority,
    dir: TempDir,
}

impl Secured {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let clients = Authority::new(dir.path(), "clients");
        let peers = Authority::new(dir.path(), "peers");
        let certificate = CertificateOptions::default();
        let mutual = ["--client-cert-auth", "--peer-cert-allowed-cn", certificate.common_name];
        let mut cluster = Cluster::prepare(&steady().without_logins().flags(&mutual));
        for node in cluster.iter_mut() {
            for (prefix, authority) in [("--", &clients), ("--peer-", &peers)] {
                let Identity { cert, key } = authority.issue(&node.name, &certificate);
                node.flag(&format!("{prefix}cert-file"), cert);
                node.flag(&format!("{prefix}key-file"), key);
                node.flag(&format!("{prefix}trusted-ca-file"), &authority.file);
            }
        }
        cluster.start_all();
        let options = options(&clients, &clients.issue("client", &CertificateOptions::default()));
        Secured { cluster, options, clients, dir }
    }

    /// Our own client, with these options for TLS.
    fn quorate(&self, options: &[String], arguments: &[&str]) -> Output {
        let endpoints = self.cluster.endpoints();
        let mut all: Vec<&str> = arguments.to_vec();
        all.extend(["--endpoints", &endpoints]);
        all.extend(options.iter().map(String::as_str));
        self.cluster.command().args(all).output().unwrap()
    }
}

fn options(authority: &Authority, Identity { cert, key }: &Identity) -> Vec<String> {
    let pairs = [("--cacert", &authority.file), ("--cert", cert), ("--key", key)];
    pairs.iter().flat_map(|(name, path)| [(*name).to_owned(), path.display().to_string()]).collect()
}

fn said(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

#[test]
#[ignore = "slow"]
fn a_cluster_with_mutual_tls_serves_whom_it_knows() {
    let mut secured = Secured::start();
    let good = &secured.options;
    let put = secured.quorate(good, &["kv", "put", "greeting", "hello", "--timeout", "20s"]);
    assert!(put.status.success(), "{}", said(&put));
    let get = secured.quorate(good, &["kv", "get", "greeting"]);
    assert!(said(&get).contains("hello"), "{}", said(&get));
    let redis = secured.quorate(good, &["redis", "incr", "visits"]);
    assert_eq!(said(&redis), "1\n");
    let without_certificate = secured.quorate(
        &good[..2],
        &["redis", "incr", "visits", "--to", &secured.cluster[0].addresses.redis],
    );
    assert_eq!(without_certificate.status.code(), Some(3), "{}", said(&without_certificate));
    let first = secured.cluster.endpoint(0);
    let mut status = vec!["status", "--endpoints", first];
    status.extend(good.iter().map(String::as_str));
    wait_until("status shows that all nodes have caught up", || {
        said(&run(&status)).lines().filter(|line| line.ends_with("  up")).count() == NODES
    });
    let bench = secured.quorate(good, &["bench", "put", "--count", "50", "--connections", "2"]);
    assert!(bench.status.success(), "{}", said(&bench));
    let other = Authority::new(secured.dir.path(), "other");
    let untrusted =
        options(&secured.clients, &other.issue("client", &CertificateOptions::default()));
    let cases = [&good[..2], &untrusted, &[], &["--insecure-skip-tls-verify".to_owned()]];
    for bad in cases {
        let get = secured.quorate(bad, &["kv", "get", "greeting", "--timeout", "500ms"]);
        assert_eq!(get.status.code(), Some(3), "{bad:?}: {}", said(&get));
    }
    etcdctl(&secured);
    for node in secured.cluster.iter_mut() {
        assert!(node.terminate().success());
    }
}

fn etcdctl(secured: &Secured) {
    let command = |arguments: &[&str]| {
        let endpoints: Vec<String> = secured
            .cluster
            .endpoints()
            .split(',')
            .map(|endpoint| format!("https://{endpoint}"))
            .collect();
        let mut command = Command::new("etcdctl");
        command
            .env("ETCDCTL_API", "3")
            .args(["--endpoints", &endpoints.join(",")])
            .args(&secured.options);
        command.args(arguments).output()
    };
    let Ok(get) = command(&["get", "greeting"]) else {
        quorate_processes::skip("etcdctl is not installed");
        return;
    };
    assert_eq!(said(&get), "greeting\nhello\n");
    let members = said(&command(&["member", "list"]).unwrap());
    assert_eq!(members.matches("https://127.0.0.1:").count(), 2 * NODES, "{members}");
    let health = said(&command(&["endpoint", "health"]).unwrap());
    assert_eq!(health.matches(" is healthy").count(), NODES, "{health}");
}

#[test]
fn certificates_that_nodes_make_themselves_are_enough_for_secrecy() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let endpoint = free_address();
    let data = dir.path().join("data");
    let file = dir.path().join("node.toml");
    let text = format!(
        "data-dir = {data:?}\nlisten-client = {endpoint:?}\nauto-tls = true\npeer-auto-tls = true\n"
    );
    std::fs::write(&file, text).unwrap();
    let mut process =
        start(&["serve", "--config", file.to_str().unwrap()], &dir.path().join("log"));
    process.wait_for("ready: ");
    let made = data.join("fixtures/client/cert.pem");
    let put = ["kv", "put", "a", "1", "--endpoints", &endpoint, "--cacert", made.to_str().unwrap()];
    let put = run(&put);
    assert!(put.status.success(), "{}", said(&put));
    assert!(process.terminate().success());
    std::fs::write(&file, "auto-tls = true\nno-such-key = 1\n").unwrap();
    let refused = run(&["serve", "--config", file.to_str().unwrap()]);
    assert!(said(&refused).contains("no-such-key"), "{}", said(&refused));
    let half = run(&["serve", "--cert-file", "only-this.pem"]);
    assert!(said(&half).contains("must both be present"), "{}", said(&half));
}
