//! This version reads the data directory and the backup of each release. `cli/fixtures/record.py`
//! has written them.

use crate::harness::process::{free_address, run, start, take_turn};
use crate::harness::redis::Redis;
use std::path::Path;
use std::process::Command;

const RELEASES: [&str; 1] = ["0.1.0"];

fn succeed(line: &str) -> String {
    let output = run(&line.split(' ').collect::<Vec<_>>());
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn the_data_and_the_backup_of_each_release_are_read() {
    if ["tar", "gzip"]
        .iter()
        .any(|program| Command::new(program).arg("--version").output().is_err())
    {
        return quorate_processes::skip("tar or gzip is not installed");
    }

    let _turn = take_turn();
    for release in RELEASES {
        let dir = tempfile::tempdir().unwrap();
        let base = dir.path().to_str().unwrap();
        let archive = format!("{}/fixtures/{release}.tar.gz", env!("CARGO_MANIFEST_DIR"));
        assert!(
            Command::new("tar")
                .args(["-xzf", &archive, "--no-same-owner", "-C", base])
                .status()
                .unwrap()
                .success()
        );
        check_node(&format!("--data-dir {base}/data"), &dir.path().join("data.log"));

        let restored = format!("--data-dir {base}/restored --cluster-token restored");
        succeed(&format!(
            "backup restore-cluster {base}/backup --encryption-key-file {base}/key --keep-leases {restored}"
        ));
        check_node(&restored, &dir.path().join("restored.log"));
    }
}

fn check_node(flags: &str, log: &Path) {
    let [clients, redis] = [free_address(), free_address()];
    let line = format!("serve {flags} --listen-client {clients} --listen-redis {redis}");
    let mut node = start(&line.split(' ').collect::<Vec<_>>(), log);
    node.wait_for("ready: ");
    let as_user = |user, line: &str| {
        succeed(&format!("{line} --user {user}:pw --endpoints {clients} --timeout 30s"))
    };
    assert_eq!(as_user("shop", "kv get --prefix in-"), "in-log\tnew\nin-tables\tnew\n");
    assert!(as_user("root", "kv lease ttl abc --with-keys").contains("leased"));
    assert!(as_user("root", "saga show order-1").contains("approve"));
    as_user("shop", "kv put later 1");

    let mut redis = Redis::log_in_at(&redis, "root");
    for keyspace in ["redis", "players", "carts", "likes"] {
        redis.until(&format!("KEYSPACE {keyspace}"), "OK");
        for place in ["in-tables", "in-log"] {
            redis.until(&format!("GET {place}:string"), "text");
            redis.check(&format!("EXPIRETIME {place}:string"), "Integer(9000000000)");
            redis.check(&format!("INCR {place}:counter"), "Integer(8)");
            redis.check(&format!("HGET {place}:hash field"), "value");
            redis.check(&format!("SCARD {place}:set"), "Integer(300)");
            redis.check(&format!("ZRANK {place}:scores bob"), "Integer(1)");
            redis.check(&format!("PFCOUNT {place}:visitors"), "Integer(2)");
            redis.check(&format!("ZSCORE {place}:board ann"), "42");
            if ["redis", "players"].contains(&keyspace) {
                redis.check(&format!("LINDEX {place}:list 1"), "second");
                redis.check(&format!("XACK {place}:stream workers 1-1"), "Integer(1)");
                redis.check("FCALL seven 0", "Integer(7)");
            }
        }
    }
}
