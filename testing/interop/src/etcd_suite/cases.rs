//! The tests of the suite: what each needs of a server, and which cluster it uses.

use super::scene::Scene;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

/// The test files of the suite.
pub(super) const FILES: [&str; 2] = ["client", "namespace"];

/// One test of the suite.
pub(super) struct Case {
    /// Its file under `tests/`.
    pub(super) file: &'static str,
    pub(super) name: &'static str,
    /// The requests that it makes.
    needs: &'static str,
    /// The cluster that it uses.
    pub(super) scene: Scene,
    /// It opens its own connection, without TLS.
    pub(super) plain_only: bool,
}

const fn runs(name: &'static str, needs: &'static str) -> Case {
    Case { file: "client", name, needs, scene: Scene::Three, plain_only: false }
}

pub(super) const CASES: [Case; 29] = [
    runs("test_put", "Put"),
    runs("test_get", "Put, Range"),
    runs("test_get_stream", "Put, RangeStream"),
    runs("test_get_stream_chunked", "Put, RangeStream (several pieces)"),
    runs("test_delete", "Put, DeleteRange, Range (count)"),
    runs("test_compact", "Put, Range (revision), Compact"),
    runs("test_txn", "Put, Txn, Range"),
    runs("test_watch", "Watch (create, cancel), Put"),
    runs("test_grant_revoke", "LeaseGrant, LeaseRevoke"),
    runs("test_keep_alive", "LeaseGrant, LeaseKeepAlive, LeaseRevoke"),
    runs("test_time_to_live", "LeaseGrant, LeaseTimeToLive, LeaseRevoke"),
    runs("test_leases", "LeaseGrant, LeaseLeases, LeaseRevoke"),
    runs("test_status", "Status"),
    runs("test_alarm", "Alarm (get, deactivate)"),
    runs("test_defragment", "Defragment"),
    runs("test_hash", "Hash"),
    runs("test_hash_kv", "HashKV"),
    runs("test_snapshot", "Snapshot"),
    Case { scene: Scene::FirstLeads, ..runs("test_move_leader", "MemberList, Status, MoveLeader") },
    runs("test_remove_and_add_endpoint", "Put, Range"),
    Case { file: "namespace", ..runs("test_namespace_kv", "Put, Range, DeleteRange") },
    runs("test_lock", "v3lock Lock, Unlock"),
    runs("test_election", "v3election, all calls"),
    runs("test_auth", "AuthEnable, Authenticate"),
    runs("test_auth_refresh_token", "AuthEnable, Authenticate, token expiry"),
    Case {
        plain_only: true,
        ..runs(
            "test_auth_refresh_token_once_for_concurrent_calls",
            "AuthEnable, token expiry, metrics",
        )
    },
    runs("test_role", "RoleAdd, RoleGet, RoleGrantPermission and others"),
    runs("test_user", "UserAdd, UserGet, UserGrantRole and others"),
    Case {
        scene: Scene::FourthComes,
        ..runs("test_cluster", "MemberAdd, MemberPromote, MemberList, MemberRemove")
    },
];

/// The tests as a Markdown table, which `docs/reference/etcd.md` contains.
pub(super) fn table() -> String {
    let mut table = "| test | calls | |\n|---|---|---|\n".to_owned();
    for case in &CASES {
        let how = case.scene.description();
        writeln!(table, "| {} | {} | passes{how} |", case.name, case.needs)
            .expect("a String takes everything");
    }
    table
}

/// Checks that every test of the suite has an entry.
///
/// # Errors
/// The tests without one.
pub(super) fn need_complete_table(suite: &Path) -> Result<(), String> {
    for file in FILES {
        let path = suite.join(format!("tests/{file}.rs"));
        let text = fs::read_to_string(&path)
            .map_err(|source| format!("cannot read {}: {source}", path.display()))?;
        let tests =
            text.lines().filter_map(|line| line.strip_prefix("async fn test_")?.split('(').next());
        let unknown: Vec<_> = tests.filter(|name| !has_row(file, name)).collect();
        if !unknown.is_empty() {
            return Err(format!("tests of {file} without a row in the table: {unknown:?}"));
        }
    }
    Ok(())
}

fn has_row(file: &str, name: &str) -> bool {
    CASES.iter().any(|case| case.file == file && case.name.strip_prefix("test_") == Some(name))
}

#[cfg(test)]
mod tests {
    use super::{CASES, has_row, table};

    #[test]
    fn the_page_on_compatibility_shows_the_table() {
        let page = include_str!("../../../../docs/reference/etcd.md");
        assert!(page.contains(&table()), "docs/reference/etcd.md should contain:\n{}", table());
    }

    #[test]
    fn each_test_has_one_row() {
        for case in &CASES {
            assert_eq!(
                CASES.iter().filter(|other| other.name == case.name).count(),
                1,
                "{}",
                case.name
            );
            assert!(!case.needs.is_empty());
        }
        assert!(
            has_row("client", "put")
                && !has_row("client", "namespace_kv")
                && !has_row("client", "unheard_of")
        );
    }
}
