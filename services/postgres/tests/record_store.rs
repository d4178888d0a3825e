//! The store in PostgreSQL behaves like the one in memory.

#![expect(clippy::unwrap_used, reason = "the functions here are parts of tests")]

use quorate_postgres::{Pool, PostgresRecordStore, RECORD_STORE_SQL, connect, in_time};
use quorate_record_store::{
    Commit, Committed, Condition, Freshness, MemoryRecordStore, RecordStore, RecordStoreError,
    Write,
};
use quorate_tls::TlsOptions;
use std::time::Duration;

fn put(key: &str, value: &'static str, lease: Option<i64>) -> Write {
    Write::Put { key: key.to_owned(), value: value.into(), lease }
}

fn commit(conditions: &[(&str, i64)], writes: Vec<Write>) -> Commit {
    let condition =
        |(key, revision): &(&str, i64)| Condition { key: (*key).to_owned(), revision: *revision };
    Commit { conditions: conditions.iter().map(condition).collect(), writes }
}

async fn written(
    record_store: &dyn RecordStore,
    conditions: &[(&str, i64)],
    writes: Vec<Write>,
) -> i64 {
    match record_store.commit(commit(conditions, writes)).await.unwrap() {
        Committed::At(revision) => revision,
        Committed::Conflict(keys) => panic!("{keys:?}"),
    }
}

async fn keys(
    record_store: &dyn RecordStore,
    prefix: &str,
    after: &str,
    limit: usize,
) -> Vec<String> {
    let found = record_store.scan(prefix, after, limit, Freshness::Linearizable).await.unwrap();
    found.into_iter().map(|entry| entry.key).collect()
}

async fn check(record_store: &dyn RecordStore) {
    let first =
        written(record_store, &[("a/1", 0)], vec![put("a/1", "x", None), put("a/2", "y", None)])
            .await;
    let second = written(record_store, &[("a/1", first)], vec![put("a/1", "z", None)]).await;
    assert!(second > first);
    let stale = record_store
        .commit(commit(&[("a/1", first), ("a/2", first), ("b", 1)], vec![]))
        .await
        .unwrap();
    assert_eq!(stale, Committed::Conflict(vec!["a/1".to_owned(), "b".to_owned()]));
    let found = record_store.get("a/1").await.unwrap().unwrap();
    assert_eq!((&found.value[..], found.revision), (&b"z"[..], second));
    assert_eq!(record_store.get("a/").await.unwrap(), None, "this is only a prefix");

    written(
        record_store,
        &[],
        vec![put("a-1", "", None), put("a/é", "", None), put("b", "", None)],
    )
    .await;
    assert_eq!(keys(record_store, "a/", "", 10).await, ["a/1", "a/2", "a/é"]);
    assert_eq!(keys(record_store, "a/", "a/1", 1).await, ["a/2"]);
    written(record_store, &[], vec![Write::Delete { key: "a/2".to_owned() }]).await;
    assert_eq!(keys(record_store, "a", "", 10).await, ["a-1", "a/1", "a/é"]);

    let lease = record_store.lease(Duration::from_secs(60)).await.unwrap();
    written(record_store, &[], vec![put("c", "", Some(lease))]).await;
    assert!(
        record_store.renew(lease).await.unwrap() && !record_store.renew(lease + 1).await.unwrap()
    );
    assert_eq!(keys(record_store, "c", "", 10).await, ["c"]);
}

#[tokio::test]
async fn records_are_compared_and_leases_expire() {
    check(&MemoryRecordStore::default()).await;
    let Some(database) = quorate_processes::postgres_database() else { return };
    let record_store =
        PostgresRecordStore::open(database.parse().unwrap(), TlsOptions::default()).await.unwrap();
    check(&record_store).await;

    let lease = record_store.lease(Duration::from_millis(50)).await.unwrap();
    written(&record_store, &[], vec![put("d", "", Some(lease))]).await;
    while record_store.get("d").await.unwrap().is_some() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(!record_store.renew(lease).await.unwrap(), "an expired lease does not return");
    written(&record_store, &[("d", 0)], vec![]).await;
    let late = record_store.commit(commit(&[], vec![put("d", "", Some(lease))])).await;
    assert!(
        matches!(late, Err(RecordStoreError::Unavailable(_))),
        "another lease can help: {late:?}"
    );
    let invalid = record_store.commit(commit(&[], vec![put("a\0", "", None)])).await;
    assert!(matches!(invalid, Err(RecordStoreError::Refused(_))), "{invalid:?}");

    // Of two that create the same key, one succeeds.
    let create = || record_store.commit(commit(&[("e", 0)], vec![put("e", "", None)]));
    let (one, other) = tokio::join!(create(), create());
    let created =
        [one, other].into_iter().filter(|created| matches!(created, Ok(Committed::At(_))));
    assert_eq!(created.count(), 1);
}

/// Rows that no lease will ever delete.
const STRANDED: &str = "SELECT count(*) FROM quorate_record_store
    WHERE lease IS NOT NULL AND NOT EXISTS (SELECT FROM quorate_lease WHERE id = lease)";

#[tokio::test]
async fn keys_are_deleted_with_their_lease() {
    let Some(database) = quorate_processes::postgres_database() else { return };
    let config = database.parse().unwrap();
    let client = connect(&config, &TlsOptions::default()).await.unwrap();
    // The installed function is older than this release.
    client.batch_execute(RECORD_STORE_SQL).await.unwrap();
    client.batch_execute("COMMENT ON FUNCTION quorate_commit IS 'version 0'").await.unwrap();
    // Only the owner can update it.
    client
        .batch_execute("CREATE ROLE guest LOGIN; GRANT CREATE ON SCHEMA public TO guest")
        .await
        .unwrap();
    let guest = database.replace("postgres@", "guest@").parse().unwrap();
    let refused =
        PostgresRecordStore::open(guest, TlsOptions::default()).await.err().unwrap().to_string();
    assert!(refused.contains("start it once as their owner"), "{refused}");
    let record_store = PostgresRecordStore::open(config, TlsOptions::default()).await.unwrap();

    // A row whose lease does not exist does not prevent anything.
    client
        .batch_execute("INSERT INTO quorate_record_store VALUES ('a', '', 1, 1000000)")
        .await
        .unwrap();
    assert_eq!(record_store.get("a").await.unwrap(), None);
    written(&record_store, &[("a", 0)], vec![put("a", "", None)]).await;

    // Leases expire at every moment of a commit.
    let many = "WITH lease AS (
            INSERT INTO quorate_lease (lifetime, expires_at)
            SELECT '1s', clock_timestamp() + number * interval '50 us' FROM generate_series(1, 1000) AS number
            RETURNING id
        ) INSERT INTO quorate_record_store SELECT 'many/' || id, '', 1, id FROM lease";
    client.batch_execute(many).await.unwrap();
    let left = "SELECT count(*) FROM quorate_lease";
    while client.query_one(left, &[]).await.unwrap().get::<_, i64>(0) > 0 {
        written(&record_store, &[], vec![]).await;
    }
    assert_eq!(client.query_one(STRANDED, &[]).await.unwrap().get::<_, i64>(0), 0);
}

#[tokio::test]
async fn a_connection_is_used_again_when_it_has_responded() {
    let Some(database) = quorate_processes::postgres_database() else { return };
    let pool = Pool::new(database.parse().unwrap(), TlsOptions::default(), 2);
    // Returns the server's process, and the connection.
    let open = async || {
        let client = pool.client().await.unwrap();
        let row = client.query_one("SELECT pg_backend_pid()", &[]).await.unwrap();
        (row.get::<_, i32>(0), client)
    };
    let (first, client) = open().await;
    client.release();
    let (process, client) = open().await;
    assert_eq!(process, first);
    // A statement whose caller has left, as if the server hung.
    let hung = client.batch_execute("SELECT pg_sleep(1000)");
    in_time(Duration::from_millis(20), hung).await.unwrap_err();
    drop(client);
    let (second, client) = open().await;
    assert_ne!(second, first, "it does not wait for the hung one");
    client.release();
    let (process, client) = open().await;
    assert_eq!(process, second);
    client.discard();
    assert_ne!(open().await.0, second);
}
