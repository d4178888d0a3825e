//! The files of `quorate init` start a cluster, and `quorate doctor` finds what is wrong with it.

use crate::process::{Process, free_address, run, take_turn};
use quorate_health::Finding;
use serde_json::Value;
use std::process::Command;
use std::time::{Duration, Instant};

const HOSTS: [&str; 3] = ["127.0.0.1", "127.0.0.2", "127.0.0.3"];

#[test]
fn a_cluster_from_written_files_is_examined() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let written = run(&[&["init", "--dir", &path("")], &HOSTS[..]].concat());
    assert!(written.status.success(), "{written:?}");

    let (clients, peers) = (HOSTS.map(|_| free_address()), HOSTS.map(|_| free_address()));
    let members = format!("n1={},n2={},n3={}", peers[0], peers[1], peers[2]);
    let start_node = |at: usize| {
        let own = |file: &str| path(&format!("n{}/{file}", at + 1));
        let mut command = Command::new("sh");
        let limit = if at == 1 { "ulimit -n 4000 && " } else { "" };
        let script = format!("{limit}exec \"$0\" \"$@\"");
        command.args([
            "-c",
            &script,
            env!("CARGO_BIN_EXE_quorate"),
            "serve",
            "--config",
            &own("quorate.toml"),
        ]);
        // The files are not where the configuration expects them, and the usual ports may be in use.
        for (option, value) in [
            ("--data", own("data")),
            ("--cert-file", own("node.pem")),
            ("--key-file", own("node-key.pem")),
            ("--peer-secret-file", own("peer-secret")),
            ("--initial-root-password-file", own("root-password")),
            ("--cluster", members.clone()),
            ("--listen-peer", peers[at].clone()),
            ("--listen-client", clients[at].clone()),
            ("--listen-redis", free_address()),
            ("--listen-metrics", free_address()),
        ] {
            command.args([option, &value]);
        }
        Process::start(&mut command, dir.path().join(format!("log{at}")).as_path())
    };
    let mut nodes: Vec<Process> = (0..HOSTS.len()).map(start_node).collect();
    nodes.iter_mut().for_each(|node| drop(node.wait_for("ready: ")));

    let root = format!("root:{}", std::fs::read_to_string(path("root-password")).unwrap().trim());
    let connection = ["--endpoints", &clients[0], "--cacert", &path("ca.pem"), "--user", &root];
    let put = |connection: &[&str]| run(&[&["kv", "put", "a", "1"][..], connection].concat());
    assert_eq!(put(&connection[..4]).status.code(), Some(1), "without a login");
    assert!(put(&connection).status.success(), "{:?}", put(&connection));

    let problems = |exit_code| {
        let output = run(&[&["doctor", "--json"], &connection[..]].concat());
        assert_eq!(output.status.code(), Some(exit_code), "{output:?}");
        let mut report: Value = serde_json::from_slice(&output.stdout).unwrap();
        let findings: Vec<Finding> = serde_json::from_value(report["findings"].take()).unwrap();
        findings.into_iter().map(|finding| finding.problem).collect::<String>()
    };
    let found = problems(0);
    assert!(found.contains("n2 may open only 4000 files"), "{found}");
    assert!(!found.contains("respond"), "{found}");
    drop(nodes.pop());
    // For the first seconds, a silent node is only a note.
    let deadline = Instant::now() + Duration::from_secs(60);
    while run(&[&["doctor"], &connection[..]].concat()).status.success() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(200));
    }
    let found = problems(1);
    assert!(found.contains("n3 ") && found.contains(" not respond") && !found.contains("n3 runs"), "{found}");
    nodes.clear();
    assert!(problems(3).contains(&clients[0]), "{}", problems(3));
}
