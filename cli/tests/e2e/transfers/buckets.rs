//! A backup in S3, with a private certificate, a credentials file, and outages.

use crate::harness::cluster::{Cluster, steady};
use crate::harness::process::{Process, free_address};
use crate::harness::redis::Redis;
use crate::harness::s3::{ACCESS_KEY, S3};
use std::fs;
use std::process::Command;
use std::time::Duration;

const WAITING: &str = "waiting up to 2 minutes for the backup";
const FROM: &str = "--from s3://bucket";

#[test]
#[ignore = "slow"]
fn a_restore_waits_for_a_bucket_but_not_for_wrong_settings() {
    let dir = tempfile::tempdir().unwrap();
    let s3 = S3::start(dir.path());
    let cluster = Cluster::start(&steady().nodes(1));
    Redis::log_in(&cluster, 0, "root").until("SET cart lamp", "OK");

    // Only the command has these files.
    let aws = dir.path().join(".aws");
    let profile =
        |name, key| format!("[{name}]\naws_access_key_id={key}\naws_secret_access_key=s\n");
    fs::create_dir(&aws).unwrap();
    fs::write(aws.join("credentials"), profile("default", ACCESS_KEY) + &profile("old", "unknown"))
        .unwrap();
    let command = |line: &str| {
        let mut command = cluster.command();
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("AWS_")) {
            command.env_remove(name);
        }
        command.env("QUORATE_ENDPOINTS", cluster.endpoint(0));
        command.env("HOME", dir.path()).env("TMPDIR", dir.path());
        command.env("AWS_ENDPOINT_URL", &s3.url).env("AWS_CA_BUNDLE", &s3.certificate);
        command.arg("backup").args(line.split(' '));
        command
    };
    let fails_at_once = |command: &mut Command, expect: &str| {
        let output = command.output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(text.contains(expect) && !text.contains(WAITING), "{text}");
        assert_eq!(output.status.code(), Some(1), "{text}");
    };

    fails_at_once(command("enable s3://bucket").env_remove("AWS_CA_BUNDLE"), "--s3-cacert");
    let mut enable = command("enable s3://bucket --s3-cacert");
    let enabled = enable.arg(&s3.certificate).env_remove("AWS_CA_BUNDLE").output().unwrap();
    assert!(enabled.status.success(), "{enabled:?}");

    let verify = format!("verify {FROM}");
    fails_at_once(command(&verify).env_remove("AWS_CA_BUNDLE"), "--s3-cacert");
    fails_at_once(command(&verify).env("AWS_PROFILE", "old"), "403");
    fails_at_once(command(&verify).env("AWS_PROFILE", "typo"), "profile typo");
    s3.set_busy(Some(""));
    fails_at_once(&mut command("status"), "503");

    // Each kind of object, directly and through the node.
    for (number, (prefix, line)) in [
        ("cluster", verify.clone()),
        ("manifests", "log redis".to_owned()),
        ("shards", format!("restore redis --as direct {FROM}")),
        ("shards", "restore redis --as through-node".to_owned()),
    ]
    .into_iter()
    .enumerate()
    {
        s3.set_busy(Some(prefix));
        let mut process = Process::start(&mut command(&line), &dir.path().join(number.to_string()));
        process.wait_for(WAITING);
        s3.set_busy(None);
        assert!(process.wait().success(), "{line}");
    }

    let mut refused = command(&format!("{verify} --s3-endpoint http://{}", free_address()));
    Process::start(&mut refused, &dir.path().join("refused")).wait_for(WAITING);
}

#[test]
#[ignore = "slow"]
fn an_undo_deletes_no_key_that_a_full_bucket_lacks() {
    let dir = tempfile::tempdir().unwrap();
    let s3 = S3::start(dir.path());
    let cluster = Cluster::start(&steady().nodes(1));
    let command = |line: &str| {
        let mut command = cluster.command();
        command.env("QUORATE_ENDPOINTS", cluster.endpoint(0)).env("TMPDIR", dir.path());
        command.env("AWS_ACCESS_KEY_ID", ACCESS_KEY).env("AWS_SECRET_ACCESS_KEY", "s");
        command.env("AWS_ENDPOINT_URL", &s3.url).env("AWS_CA_BUNDLE", &s3.certificate);
        command.arg("backup").args(line.split(' '));
        command
    };
    let enabled = command("enable s3://bucket --json").output().unwrap();
    let status: serde_json::Value = serde_json::from_slice(&enabled.stdout).unwrap();
    let at = status["keyspaces"][1]["windows"][0]["until"].as_str().unwrap();

    s3.set_full(true);
    let mut redis = Redis::log_in(&cluster, 0, "root");
    redis.until("SET order paid", "OK");
    // A backup may be 15 seconds behind.
    std::thread::sleep(Duration::from_secs(16));

    let line = format!("restore redis --in-place --yes --at {at}");
    let mut undo = Process::start(&mut command(&line), &dir.path().join("undo"));
    undo.wait_for("waits until the backup has the present keys");
    redis.check("GET order", "paid");

    s3.set_full(false);
    assert!(undo.wait().success());
    redis.check("EXISTS order", "0");
}
