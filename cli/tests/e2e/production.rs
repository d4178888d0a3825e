//! The files of `quorate init` start a cluster, and `quorate status --check` finds what is wrong
//! with it.

use crate::harness::cluster::Cluster;
use crate::harness::process::{free_address, run, take_turn, wait_until};
use quorate_health::Finding;
use quorate_processes::Launcher;
use serde_json::Value;
use std::process::Command;

const HOSTS: [&str; 3] = ["127.0.0.1", "127.0.0.2", "127.0.0.3"];

#[test]
fn a_cluster_from_written_files_is_examined() {
    let _turn = take_turn();
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let written = run(&[&["init", "--dir", &path("")], &HOSTS[..]].concat());
    assert!(written.status.success(), "{written:?}");

    // The cluster token and the logins come from the files.
    let mut cluster =
        Cluster::prepare(&Launcher::new(env!("CARGO_BIN_EXE_quorate")).without_logins());
    for node in cluster.iter_mut() {
        // The files are not where the configuration expects them, and the usual ports may be in
        // use.
        let files = dir.path().join(&node.name);
        node.flag("--config", files.join("quorate.toml"))
            .flag("--members-file", files.join("state/members"))
            .flag("--cert-file", files.join("node.pem"))
            .flag("--key-file", files.join("node-key.pem"))
            .flag("--peer-secret-file", files.join("peer-secret"))
            .flag("--initial-root-password-file", files.join("root-password"))
            .flag("--listen-metrics", free_address());
    }
    cluster[1].wrap(Command::new("sh").args(["-c", r#"ulimit -n 4000 && exec "$0" "$@""#]));
    cluster.start_all();
    let endpoint = cluster.endpoint(0).to_owned();

    let root = format!("root:{}", std::fs::read_to_string(path("root-password")).unwrap().trim());
    let connection = ["--endpoints", &endpoint, "--cacert", &path("ca.pem"), "--user", &root];
    let put = |connection: &[&str]| run(&[&["kv", "put", "a", "1"][..], connection].concat());
    assert_eq!(put(&connection[..4]).status.code(), Some(1), "without a login");
    assert!(put(&connection).status.success(), "{:?}", put(&connection));

    let problems = |exit_code| {
        let output = run(&[&["status", "--check", "--json"], &connection[..]].concat());
        assert_eq!(output.status.code(), Some(exit_code), "{output:?}");
        let mut report: Value = serde_json::from_slice(&output.stdout).unwrap();
        let findings: Vec<Finding> = serde_json::from_value(report["findings"].take()).unwrap();
        findings.into_iter().map(|finding| finding.problem).collect::<String>()
    };
    let found = problems(0);
    assert!(found.contains("n2 may open only 4000 files"), "{found}");
    assert!(!found.contains("respond"), "{found}");
    cluster[2].kill();
    // For the first seconds, a silent node is only a note.
    wait_until("the doctor finds a problem", || {
        !run(&[&["status", "--check"], &connection[..]].concat()).status.success()
    });
    let found = problems(1);
    assert!(
        found.contains("n3 ") && found.contains(" not respond") && !found.contains("n3 runs"),
        "{found}"
    );
    cluster.kill_all();
    assert!(problems(3).contains(&endpoint), "{}", problems(3));
}
