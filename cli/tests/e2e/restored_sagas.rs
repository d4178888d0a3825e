//! A restored cluster continues no saga by itself.

use crate::cluster::{Cluster, steady};
use crate::process::{run, wait_until};
use crate::web::Web;

const APPROVAL: &str = "[saga]\nname = 'approval'\n[[step]]\nname = 'approve'\nkind = 'wait'\nsignal = true";

#[test]
#[ignore = "slow"]
fn restored_sagas_wait_for_an_operator() {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup").display().to_string();
    let old = Cluster::start(&steady().nodes(1));
    assert_eq!(Web::new(old.endpoint(0)).send("PUT /v1/sagas/definitions/approval", APPROVAL).status, 200);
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
