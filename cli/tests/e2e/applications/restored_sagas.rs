//! A restored cluster continues no saga by itself, and repeats nothing that has ended.

use crate::harness::cluster::{Cluster, steady};
use crate::harness::process::{run, wait_until};
use crate::harness::web::Web;
use serde_json::{Value, json};

const APPROVAL: &str =
    "[saga]\nname = 'approval'\n[[step]]\nname = 'approve'\nkind = 'wait'\nsignal = true";

#[test]
#[ignore = "slow"]
fn restored_sagas_wait_for_an_operator() {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup").display().to_string();
    let old = Cluster::start(&steady().nodes(1));
    assert_eq!(
        Web::as_root(old.endpoint(0)).send("PUT /v1/sagas/definitions/approval", APPROVAL).status,
        200
    );
    old.run("saga start approval {} --id a1");
    old.run(&format!("snapshot save --all {backup}"));

    // With the old token and names, the cluster even has the same id.
    let mut new = Cluster::prepare(&steady().nodes(1));
    let data = new[0].data.display().to_string();
    let members = format!("n1={}", new[0].addresses.peer);
    let restored = run(&[
        "snapshot",
        "restore",
        &backup,
        "--cluster-token",
        "e2e",
        "--data-dir",
        &data,
        "--cluster",
        &members,
    ]);
    assert!(restored.status.success(), "{restored:?}");
    new.start_all();

    wait_until("health reports the saga", || {
        let doctor = run(&["status", "--check", "--json", "--endpoints", new.endpoint(0)]);
        String::from_utf8_lossy(&doctor.stdout).contains("A restore has parked 1 saga")
    });
    assert!(new.run("saga list --because restored").contains("a1"));
    new.run("saga resume --because restored --yes");
    assert!(!new.run("saga list --needs-operator").contains("a1"));
    new.run("saga signal a1 approve {}");
    assert!(new.run("saga show a1").contains("completed"));
}

#[test]
fn a_restore_ends_locks_and_keeps_idempotency_keys_and_ended_sagas() {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup").display().to_string();
    let send = |cluster: &Cluster, line: &str, body: Value| -> Value {
        let web = Web::as_root(cluster.endpoint(0)).with("idempotency-key", "k");
        serde_json::from_str(&web.send(line, &body.to_string()).body).unwrap()
    };
    let pay = |cluster: &Cluster| {
        send(cluster, "POST /v1/idempotency/pay", json!({ "fingerprint": "f" }))
    };
    let count = |cluster: &Cluster| {
        send(cluster, "POST /v1/keyspaces/redis/commands", json!(["INCR", "n"]))
    };

    let old = Cluster::start(&steady().nodes(1));
    assert_eq!(
        Web::as_root(old.endpoint(0)).send("PUT /v1/sagas/definitions/approval", APPROVAL).status,
        200
    );
    old.run("saga start approval {} --id a1");
    old.run("saga signal a1 approve {}");
    let paid = json!({ "attempt": pay(&old)["attempt"], "response": { "status": 201 } });
    assert_eq!(send(&old, "PUT /v1/idempotency/pay", paid)["state"], "done");
    assert_eq!(count(&old)["result"], 1);
    let lease = send(&old, "POST /v3/lease/grant", json!({ "TTL": 600 }));
    send(&old, "POST /v3/lock/lock", json!({ "name": "am9i", "lease": lease["ID"] }));
    assert!(old.run("kv get --prefix job/").contains("job/"));
    old.run(&format!("backup enable {backup}"));

    let mut new = Cluster::prepare(&steady().nodes(1));
    let node =
        format!("--data-dir {} --cluster n1={}", new[0].data.display(), new[0].addresses.peer);
    let line = format!("backup restore-cluster {backup} --cluster-token e2e {node}");
    let restored = run(&Vec::from_iter(line.split(' ')));
    assert!(restored.status.success(), "{restored:?}");
    new.start_all();

    assert_eq!(new.run("kv get --prefix job/"), "");
    assert!(new.run("saga start approval {} --id a1 --wait 1s").contains("completed"));
    assert_eq!(pay(&new)["state"], "done");
    assert_eq!(count(&new)["result"], 1);
}
