//! The status shows what each application gets.

use crate::harness::cluster::{Cluster, launcher, steady};
use crate::harness::process::{run, survey, wait_until};
use crate::harness::redis::Redis;
use quorate_health::{Health, Kind, Severity};
use std::io::Write;
use std::net::TcpStream;

/// The requests and failures of a user in the last minute.
fn counts(health: &Health, name: Option<&str>) -> (u64, u64) {
    let user = health.users.iter().find(|user| user.name.as_deref() == name);
    user.map_or((0, 0), |user| (user.recent.requests, user.recent.failures))
}

#[test]
fn each_protocol_and_each_failed_login_counts_for_its_user() {
    let cluster = Cluster::start(&steady());
    cluster.run("user create shop:pw --role root");
    // After a linearizable read, a node knows the user.
    cluster.iter().for_each(|node| _ = node.run("kv get a --prefix"));
    let put = |node, user| {
        run(&["kv", "put", "a", "1", "--user", user, "--endpoints", cluster.endpoint(node)])
    };

    assert!(put(0, "shop:pw").status.success());
    assert!(!put(1, "shop:stale").status.success());
    let mut redis = Redis::connect(&cluster[2].addresses.redis);
    assert!(redis.text("GET a").contains("NOAUTH"));
    assert!(redis.text("AUTH shop stale").contains("WRONGPASS"));
    redis.check("AUTH shop pw", "OK");
    redis.check("SET a 1", "OK");
    assert!(redis.text("LPUSH a 1").contains("WRONGTYPE"));

    wait_until("all nodes have reported", || {
        let health = survey(cluster.endpoint(0)).health;
        let (requests, failures) = counts(&health, Some("shop"));
        // The command may repeat its login.
        requests - failures == 2 && failures >= 3 && counts(&health, None).1 > 0
    });
    let status = cluster.run("status");
    assert!(status.starts_with("3 of 3 nodes up. Last minute: "), "{status}");
    assert!(
        status.lines().any(|line| line.starts_with("shop ") && line.contains(" ms")),
        "{status}"
    );
}

#[test]
fn a_failed_handshake_counts_on_each_port() {
    let cluster = Cluster::start(&launcher().nodes(1).tls());
    let failures = || {
        let survey: quorate_admin::survey::Survey =
            serde_json::from_str(&cluster.run("status --json")).unwrap();
        counts(&survey.health, None).1
    };

    for address in [&cluster[0].addresses.client, &cluster[0].addresses.redis] {
        let before = failures();
        let mut plain = TcpStream::connect(address).unwrap();
        plain.write_all(b"GET / HTTP/1.1\r\n\r\n").unwrap();
        wait_until("the handshake has counted", || failures() > before);
    }
}

#[test]
#[ignore = "slow"]
fn a_stale_password_is_a_warning_until_the_application_succeeds() {
    let cluster = Cluster::start(&steady());
    cluster.run("user create shop:pw --role root");
    let has_warning = || {
        survey(cluster.endpoint(0)).health.findings.iter().any(|finding| {
            (finding.kind, finding.severity) == (Kind::RequestsFail, Severity::Warning)
                && finding.subject.user.as_deref() == Some("shop")
        })
    };
    let guess = || Redis::connect(&cluster[1].addresses.redis).text("AUTH shop stale");

    wait_until("health warns", || guess().contains("WRONGPASS") && has_warning());

    let mut application = Redis::log_in(&cluster, 2, "shop");
    wait_until("the guesses of a stranger are only a note", || {
        application.check("SET a 1", "OK");
        guess().contains("WRONGPASS") && !has_warning()
    });
}
