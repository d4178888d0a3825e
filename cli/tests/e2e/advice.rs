//! The fixes that `quorate status` prints work on a cluster with TLS and logins.

use crate::harness::cluster::{Cluster, secured};
use crate::harness::process::wait_until;
use quorate_health::{Health, Kind};

/// The commands of the finding of this kind, without the program.
fn fixes(cluster: &Cluster, kind: Kind) -> Vec<String> {
    let mut command = cluster.command();
    command.args(["status", "--json", "--endpoints", &cluster.endpoints(), "--cacert"]);
    let output = command.arg(cluster.ca_file()).output().unwrap();
    let health: Health = serde_json::from_slice(&output.stdout).unwrap();

    let findings = health.findings.iter().filter(|finding| finding.kind == kind);
    let lines = findings.flat_map(|finding| finding.fix.lines());
    let commands = lines.map(|line| line.split_once("    # ").unwrap().0);
    commands.map(|command| command.strip_prefix("quorate ").unwrap().to_owned()).collect()
}

/// Waits for a finding, runs its commands, and waits for its end.
fn follow(cluster: &Cluster, kind: Kind) {
    wait_until("the finding appears", || !fixes(cluster, kind).is_empty());
    for command in fixes(cluster, kind) {
        cluster.run(&command);
    }
    wait_until("the finding ends", || fixes(cluster, kind).is_empty());
}

#[test]
#[ignore = "slow"]
fn printed_fixes_end_their_findings() {
    let cluster = Cluster::start(&secured());

    cluster.run("redis client pause 600000 write");
    follow(&cluster, Kind::ClientsPaused);

    let mut curl = std::process::Command::new("curl");
    curl.args([
        "-fs",
        "--noproxy",
        "*",
        "--user",
        &format!("root:{}", quorate_processes::ROOT_PASSWORD),
    ]);
    curl.args(["--data", r#"{"action": "ACTIVATE", "alarm": "CORRUPT", "memberID": "255"}"#]);
    curl.arg("--cacert").arg(cluster.ca_file());
    let address = quorate_health::text::address(cluster.endpoint(0));
    let Ok(raised) = curl.arg(format!("https://{address}/v3/maintenance/alarm")).output() else {
        return quorate_processes::skip("curl is not installed");
    };
    assert!(raised.status.success(), "{raised:?}");
    assert_eq!(cluster.run("kv alarm disarm nospace"), "");
    assert_eq!(cluster.run("kv alarm list"), "CORRUPT\tmember ff\n");
    follow(&cluster, Kind::ReplicaDiffers);
}
